//! Jangbu: a cluster of `jangbu dev`, with default settings.

mod workers;

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use futures_util::{FutureExt as _, future::BoxFuture};
use jangbu_cli::development::dev;
use jangbu_client::{Client, RetryTimer};
use jangbu_cluster::{connection, local_cluster::LocalCluster};
use jangbu_ledger::{
    Account, AccountFilter, AccountId, Action, Amount, CreateAccountStatus, CreateTransferStatus, EVENTS_MAX, Item,
    ItemAmount, Name, Portion, Selection, Source, Split, Step, StepStatus, Transfer, TransferId,
};
use jangbu_proto::cluster::v1::DeclareLedger;

use self::workers::{Worker, fund_wallets};
use super::{
    system::{Caller, REPLICAS_COUNT, System, check_history},
    workload::{ACCOUNTS_COUNT, Access, HISTORY_TRANSFERS_COUNT, Payment, Request, Row},
};
use crate::{
    declaration::declaration,
    http_pool::Pool,
    nodes::{self, Nodes},
};

const TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// The ledger of the numeric accounts. The named accounts are in another ledger, which is declared.
pub const LEDGER: u32 = 700;
const CODE: u16 = 1;

pub struct Jangbu {
    cluster: LocalCluster,
    cluster_id: String,
    _nodes: Nodes,
}

impl Jangbu {
    pub async fn start(directory: &Path, has_tls: bool) -> Result<Jangbu> {
        let arguments = dev::StartArgs { plaintext: !has_tls, ..dev::StartArgs::three_in(directory) };
        let (cluster, nodes) = nodes::start(&arguments, TIMEOUT).await?;
        let cluster_id = dev::cluster_id(&cluster, TIMEOUT).await?;
        Ok(Jangbu { cluster, cluster_id, _nodes: nodes })
    }

    /// A client that asks node `number` first.
    fn client(&self, number: usize) -> Result<Client> {
        let mut endpoints = self.cluster.client_addresses();
        let count = endpoints.len();
        endpoints.rotate_left(number % count);
        Ok(connection::client(&endpoints, None, TIMEOUT, &self.cluster.transport()?)?)
    }

    /// Waits for a leader, and returns its index among the nodes.
    async fn leader_index(&self) -> Result<usize> {
        let leader = dev::leader(&self.cluster, TIMEOUT).await?.id;
        self.cluster.nodes.iter().position(|node| node.id == leader).context("the leader is an unknown node")
    }

    /// Returns the addresses of the HTTP API, beginning with the leader's.
    async fn http_addresses(&self) -> Result<Vec<String>> {
        let mut addresses = Vec::new();
        for node in &self.cluster.nodes {
            addresses.push(node.api.clone().context("a node has no HTTP API")?);
        }
        addresses.rotate_left(self.leader_index().await?);
        Ok(addresses)
    }

    /// Returns workers that are spread over the nodes.
    async fn workers(&self, count: usize) -> Result<Vec<Box<dyn Caller>>> {
        let addresses = self.http_addresses().await?;
        let mut workers: Vec<Box<dyn Caller>> = Vec::new();
        for number in 0..count {
            let pool = Pool::new(addresses[number % REPLICAS_COUNT].clone(), self.cluster.transport()?);
            workers.push(Box::new(Worker::new(number, pool, &self.cluster_id)));
        }
        Ok(workers)
    }

    async fn kill(&self) -> Result<()> {
        let leader = self.leader_index().await?;
        dev::kill(&self.cluster, &self.cluster.nodes[leader], TIMEOUT).await?;
        Ok(())
    }
}

impl System for Jangbu {
    fn name(&self) -> &'static str {
        "jangbu"
    }

    fn replicas(&self) -> Vec<u32> {
        nodes::pids(&self.cluster)
    }

    fn can(&self, _row: &Row) -> bool {
        true
    }

    fn open_accounts(&self) -> BoxFuture<'_, Result<()>> {
        async move {
            let leader = self.leader_index().await?;
            let client = self.client(leader)?;
            let numbers: Vec<u64> = (0..ACCOUNTS_COUNT).collect();
            for numbers in numbers.chunks(EVENTS_MAX) {
                let accounts: Vec<Account> = numbers.iter().map(|number| account(*number)).collect();
                create_accounts(&client, &accounts).await?;
            }

            let operator = self.cluster.operator(&self.cluster.nodes[leader], TIMEOUT)?;
            operator.declare_ledger(DeclareLedger { declaration: Some(declaration()), correct: false }).await?;
            fund_wallets(&client).await
        }
        .boxed()
    }

    fn callers<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<Vec<Box<dyn Caller>>>> {
        async move {
            if row.access == Access::Workers {
                return self.workers(row.callers_count as usize).await;
            }
            let leader = self.leader_index().await?;
            // The leader's first. All callers of a client share its connection, and it batches their calls.
            let clients: Vec<Client> =
                (0..REPLICAS_COUNT).map(|number| self.client(leader + number)).collect::<Result<_>>()?;
            let caller = |number: usize| {
                let client = clients[number % REPLICAS_COUNT].clone();
                Box::new(JangbuCaller { client }) as Box<dyn Caller>
            };
            Ok((0..row.callers_count as usize).map(caller).collect())
        }
        .boxed()
    }

    fn python_addresses(&self) -> BoxFuture<'_, Result<String>> {
        async move {
            let scheme = if self.cluster.credentials().are_none() { "http://" } else { "" };
            let addresses = self.http_addresses().await?;
            let addresses: Vec<String> = addresses.iter().map(|address| format!("{scheme}{address}")).collect();
            Ok(addresses.join(","))
        }
        .boxed()
    }

    fn python_environment(&self) -> Vec<(&'static str, String)> {
        let mut variables = vec![("JANGBU_CLUSTER_ID", self.cluster_id.clone())];
        let files = self.cluster.credentials();
        for (name, file) in [("JANGBU_CA", files.ca), ("JANGBU_CERT", files.cert), ("JANGBU_KEY", files.key)] {
            variables.extend(file.map(|path| (name, path.display().to_string())));
        }
        variables
    }

    fn kill_leader(&mut self) -> Option<BoxFuture<'_, Result<()>>> {
        Some(self.kill().boxed())
    }
}

/// Zero is not a valid account id.
pub fn account_id(number: u64) -> AccountId {
    AccountId(u128::from(number) + 1)
}

fn account(number: u64) -> Account {
    Account { id: account_id(number), ledger: LEDGER, code: CODE, ..Account::default() }
}

async fn create_accounts(client: &Client, accounts: &[Account]) -> Result<()> {
    let results = client.create_accounts(accounts).await.map_err(connection::failure)?.results;
    let refused = results
        .iter()
        .map(|result| result.status)
        .find(|status| !matches!(status, CreateAccountStatus::Created | CreateAccountStatus::Exists));
    match refused {
        Some(status) => bail!("an account was refused: {}", status.name()),
        None => Ok(()),
    }
}

/// Returns the item of a transaction that books the legs of an order or a ride.
fn item([price, splits @ ..]: &[Payment; 3]) -> Item {
    let split = |leg: &Payment| Split {
        account_id: account_id(leg.credit),
        code: CODE,
        portion: Portion::Amount(Amount(leg.amount.into())),
    };
    Item {
        name: Name::EMPTY,
        amount: ItemAmount::Exactly(Amount(price.amount.into())),
        code: Some(CODE),
        to: Some(account_id(price.credit)),
        sources: vec![Source::new(account_id(price.debit))],
        splits: splits.iter().map(split).collect(),
    }
}

struct JangbuCaller {
    client: Client,
}

impl JangbuCaller {
    fn next_id(&self) -> TransferId {
        TransferId(self.client.next_id())
    }

    fn transfers(&self, payments: &[Payment]) -> Vec<Transfer> {
        let transfer = |payment: &Payment| Transfer {
            id: self.next_id(),
            debit_account_id: account_id(payment.debit),
            credit_account_id: account_id(payment.credit),
            amount: Amount(u128::from(payment.amount)),
            ledger: LEDGER,
            code: CODE,
            ..Transfer::default()
        };
        payments.iter().map(transfer).collect()
    }

    fn next_transaction_id(&self) -> Name {
        Name::new(&format!("{:032x}", self.next_id().0)).expect("hexadecimal digits are a name")
    }

    async fn pay_order(&self, legs: &[Payment; 3]) -> Result<()> {
        let pay = Action::Pay { items: vec![item(legs)] };
        self.book(self.next_transaction_id(), pay, legs[0].amount).await
    }

    async fn ride(&self, legs: &[Payment; 3]) -> Result<()> {
        let transaction_id = self.next_transaction_id();
        let held = Item { splits: Vec::new(), ..item(legs) };
        let hold = Action::Hold { items: vec![held], timeout: 0 };
        self.book(transaction_id.clone(), hold, legs[0].amount).await?;

        let captured = Item { code: None, to: None, sources: Vec::new(), ..item(legs) };
        let capture = Action::Capture { items: Selection::Listed(vec![captured]) };
        self.book(transaction_id, capture, legs[0].amount).await
    }

    /// Books one step, and checks the amount of its item.
    async fn book(&self, transaction_id: Name, action: Action, amount: u32) -> Result<()> {
        let steps = [Step::new(LEDGER, transaction_id, action)];
        let mut timer = RetryTimer::start(TIMEOUT).with_pause(RETRY_PAUSE);
        let result = loop {
            match self.client.create_steps(&steps).await {
                Ok(mut results) => break results.remove(0),
                Err(error) => timer.wait_or_give_up(error).await.map_err(connection::failure)?,
            }
        };
        let is_booked = matches!(result.status, StepStatus::Created | StepStatus::Exists);
        ensure!(is_booked, "a step was refused: {}", result.status);
        let expected = [(Name::EMPTY, Amount(amount.into()))];
        ensure!(result.items == expected, "a step booked {:?} instead of {amount}", result.items);
        Ok(())
    }

    async fn create(&self, transfers: &[Transfer]) -> Result<()> {
        // The default pause would add to the measured time of a failover.
        let mut timer = RetryTimer::start(TIMEOUT).with_pause(RETRY_PAUSE);
        let results = loop {
            match self.client.create_transfers(transfers).await {
                Ok(created) => break created.results,
                Err(error) => timer.wait_or_give_up(error).await.map_err(connection::failure)?,
            }
        };
        let refused = results
            .iter()
            .map(|result| result.status)
            .find(|status| !matches!(status, CreateTransferStatus::Created | CreateTransferStatus::Exists));
        refused.map_or(Ok(()), |status| Err(anyhow!("a transfer was refused: {}", status.name())))
    }
}

impl Caller for JangbuCaller {
    fn ask<'a>(&'a mut self, request: &'a Request) -> BoxFuture<'a, Result<()>> {
        async move {
            match request {
                Request::Pay(payments) => self.create(&self.transfers(payments)).await,
                Request::Order(legs) => self.pay_order(legs).await,
                Request::Ride(legs) => self.ride(legs).await,
                Request::Lookup(number) => {
                    let found =
                        self.client.lookup_accounts(&[account_id(*number)]).await.map_err(connection::failure)?;
                    one_found(found.value.len(), *number)
                }
                Request::History(number) => {
                    let filter = AccountFilter::newest(account_id(*number), HISTORY_TRANSFERS_COUNT);
                    let history = self.client.get_account_transfers(&filter).await.map_err(connection::failure)?;
                    check_history(history.value.items.len(), *number)
                }
            }
        }
        .boxed()
    }
}

/// Checks that a lookup has found the account, or the workload would measure something else.
pub fn one_found(count: usize, number: u64) -> Result<()> {
    match count {
        1 => Ok(()),
        _ => bail!("account {number} doesn't exist"),
    }
}
