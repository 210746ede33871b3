//! Jangbu: a cluster of `jangbu dev`, with default settings.

mod unbatched;

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use futures_util::{FutureExt as _, future::BoxFuture};
use jangbu_cli::development::{dev, load::Ids};
use jangbu_client::{Client, Consistency, RetryTimer};
use jangbu_cluster::{connection, local_cluster::LocalCluster};
use jangbu_ledger::{
    Account, AccountFilter, AccountId, Action, Amount, CreateAccountStatus, CreateTransferStatus, EVENTS_MAX, Item,
    ItemAmount, Name, Portion, Selection, Source, Split, Step, StepStatus, Transfer, TransferFlags, TransferId,
};

use super::{
    system::{Caller, REPLICAS_COUNT, System, check_history},
    workload::{ACCOUNTS_COUNT, Access, Freshness, HISTORY_TRANSFERS_COUNT, Payment, Request, Row, Work},
};
use crate::nodes::{self, Nodes};

const TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(5);
pub const LEDGER: u32 = 700;
const CODE: u16 = 1;
const STALENESS_MAX: Duration = Duration::from_secs(1);

pub struct Jangbu {
    cluster: LocalCluster,
    cluster_id: String,
    _nodes: Nodes,
}

impl Jangbu {
    pub async fn start(directory: &Path) -> Result<Jangbu> {
        // Without encryption, like the other systems.
        let arguments = dev::StartArgs { plaintext: true, ..dev::StartArgs::three_in(directory) };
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
            let client = self.client(0)?;
            let numbers: Vec<u64> = (0..ACCOUNTS_COUNT).collect();
            for numbers in numbers.chunks(EVENTS_MAX) {
                let accounts: Vec<Account> = numbers.iter().map(|number| account(*number)).collect();
                create_accounts(&client, &accounts).await?;
            }
            Ok(())
        }
        .boxed()
    }

    fn callers<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<Vec<Box<dyn Caller>>>> {
        async move {
            let leader = self.leader_index().await?;
            let clients_count = match row.access {
                Access::ClientPerNode => REPLICAS_COUNT,
                Access::OneClient => 1,
                Access::Unbatched => return unbatched::callers(row, &self.cluster.nodes).await,
                Access::Python => bail!("Python callers run in their own process"),
            };
            // The leader's first. All callers of a client share its connection, and it batches their calls.
            let clients: Vec<Client> = (0..clients_count)
                .map(|number| {
                    let client = self.client(leader + number)?;
                    Ok(match row.work {
                        Work::History(Freshness::BoundedStaleness) => {
                            client.with_consistency(Consistency::BoundedStaleness(STALENESS_MAX))
                        }
                        _ => client,
                    })
                })
                .collect::<Result<_>>()?;
            let caller = |number: usize| {
                let client = clients[number % clients_count].clone();
                Box::new(JangbuCaller { client, ids: row.ids, is_chain: row.is_chain }) as Box<dyn Caller>
            };
            Ok((0..row.callers_count as usize).map(caller).collect())
        }
        .boxed()
    }

    fn python_addresses(&self) -> BoxFuture<'_, Result<String>> {
        async move {
            let leader = self.leader_index().await?;
            let mut addresses = Vec::new();
            for node in &self.cluster.nodes {
                let address = node.api.as_ref().context("a node has no HTTP API")?;
                addresses.push(format!("http://{address}"));
            }
            addresses.rotate_left(leader);
            Ok(addresses.join(","))
        }
        .boxed()
    }

    fn python_environment(&self) -> Vec<(&'static str, String)> {
        vec![("JANGBU_CLUSTER_ID", self.cluster_id.clone())]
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
    ids: Ids,
    /// Whether an order is booked as a linked chain, instead of a transaction.
    is_chain: bool,
}

impl JangbuCaller {
    fn next_id(&self) -> TransferId {
        TransferId(self.ids.generate(|| self.client.next_id()))
    }

    fn transfers(&self, payments: &[Payment]) -> Vec<Transfer> {
        let transfer = |payment: &Payment| Transfer {
            id: self.next_id(),
            debit_account_id: account_id(payment.debit),
            credit_account_id: account_id(payment.credit),
            amount: Amount(u128::from(payment.amount)),
            ledger: LEDGER,
            code: CODE,
            flags: if payment.linked { TransferFlags::LINKED } else { TransferFlags::NONE },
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
                Request::Order(legs) if self.is_chain => self.create(&self.transfers(legs)).await,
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
