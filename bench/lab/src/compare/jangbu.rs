//! Jangbu: a cluster of `jangbu dev`, with default settings.

mod unbatched;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use futures_util::{FutureExt as _, future::BoxFuture};
use jangbu_cli::development::{dev, load::Ids};
use jangbu_client::{Client, Consistency, RetryTimer};
use jangbu_cluster::{
    connection,
    local_cluster::{LocalCluster, Node},
};
use jangbu_ledger::{
    Account, AccountFilter, AccountFilterFlags, AccountId, Action, Amount, CreateAccountStatus, CreateTransferStatus,
    EVENTS_MAX, Item, ItemAmount, Name, Portion, Selection, Source, Split, Step, StepStatus, Transfer, TransferFlags,
    TransferId,
};
use jangbu_proto::convert;

use super::{
    system::{Caller, PLACES, System, check_history},
    workload::{Access, Freshness, HISTORY_TRANSFERS_COUNT, Payment, Request, Row, Work},
};
use crate::nodes::{self, Nodes};

const TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(5);
const LEDGER: u32 = 700;
const CODE: u16 = 1;
const STALENESS_MAX: Duration = Duration::from_secs(1);

pub struct Jangbu {
    cluster: LocalCluster,
    killed: Option<Node>,
    _nodes: Nodes,
}

impl Jangbu {
    pub async fn start(directory: &Path) -> Result<Jangbu> {
        // Without encryption, like the other systems.
        let arguments = dev::StartArgs { plaintext: true, ..dev::StartArgs::three_in(directory) };
        let (cluster, nodes) = nodes::start(&arguments, TIMEOUT).await?;
        Ok(Jangbu { cluster, killed: None, _nodes: nodes })
    }

    /// A client that asks node `number` first.
    fn client(&self, number: usize) -> Result<Client> {
        let mut endpoints = self.cluster.client_addresses();
        let count = endpoints.len();
        endpoints.rotate_left(number % count);
        Ok(connection::client(&endpoints, None, TIMEOUT, &self.cluster.transport()?)?)
    }

    async fn kill(&mut self, leads: bool) -> Result<()> {
        let leader = dev::leader(&self.cluster, TIMEOUT).await?.id;
        let node = self.cluster.nodes.iter().find(|node| (node.id == leader) == leads).cloned();
        let node = node.ok_or_else(|| anyhow!("there is no such node"))?;
        dev::kill(&self.cluster, &node, TIMEOUT).await?;
        self.killed = Some(node);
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

    fn open_accounts(&self, count: u64) -> BoxFuture<'_, Result<()>> {
        async move {
            let client = self.client(0)?;
            let numbers: Vec<u64> = (0..count).collect();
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
            let leader = dev::leader(&self.cluster, TIMEOUT).await?.id;
            let leader = self.cluster.nodes.iter().position(|node| node.id == leader).unwrap_or_default();
            let clients_count = match row.access {
                Access::ClientPerNode => PLACES.len(),
                Access::OneClient => 1,
                Access::Unbatched | Access::Http => {
                    let mut nodes = self.cluster.nodes.clone();
                    nodes.rotate_left(leader);
                    return unbatched::callers(row, &nodes).await;
                }
            };
            // The leader's first. All callers of a client share its connection, and it batches their calls.
            let clients: Vec<Client> = (0..clients_count)
                .map(|number| {
                    let client = self.client(leader + number)?;
                    Ok(match row.work {
                        Work::Lookup(freshness) | Work::History(freshness) => {
                            client.with_consistency(consistency(freshness))
                        }
                        _ => client,
                    })
                })
                .collect::<Result<_>>()?;
            let caller = |number: usize| {
                let place = number % clients_count;
                let client = clients[place].clone();
                Box::new(JangbuCaller { client, place, ids: row.ids, is_chain: row.is_chain, held: Vec::new() })
                    as Box<dyn Caller>
            };
            Ok((0..row.callers_count as usize).map(caller).collect())
        }
        .boxed()
    }

    fn kill_follower(&mut self) -> BoxFuture<'_, Result<()>> {
        self.kill(false).boxed()
    }

    fn kill_leader(&mut self) -> Option<BoxFuture<'_, Result<()>>> {
        Some(self.kill(true).boxed())
    }

    fn revive(&mut self) -> BoxFuture<'_, Result<Option<Duration>>> {
        async move {
            let Some(node) = self.killed.take() else { return Ok(None) };
            let began = Instant::now();
            let ready = async { dev::restart(&self.cluster, &node, TIMEOUT).await.map_err(anyhow::Error::from) };
            let ((), serving) = tokio::try_join!(ready, until_it_serves(&node, began))?;
            Ok(Some(serving))
        }
        .boxed()
    }
}

/// Polls one node until it has answered a payment and a lookup. Returns the time since `began`.
async fn until_it_serves(node: &Node, began: Instant) -> Result<Duration> {
    let transfer = Transfer {
        id: jangbu_client::id(),
        debit_account_id: account_id(0),
        credit_account_id: account_id(1),
        amount: Amount(1),
        ledger: LEDGER,
        code: CODE,
        ..Transfer::default()
    };
    while let Err(error) = pay_and_look_up(node, &transfer).await {
        if began.elapsed() > TIMEOUT {
            return Err(error).with_context(|| format!("node {} does not serve", node.id));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(began.elapsed())
}

/// On a new connection and without the library, whose backoff and failover would distort the time.
async fn pay_and_look_up(node: &Node, transfer: &Transfer) -> Result<()> {
    let mut client = unbatched::connect_grpc(node).await?;
    let reply = client.create_transfers(convert::transfers_to_wire(std::slice::from_ref(transfer))).await?.into_inner();
    let status = convert::results::<CreateTransferStatus>(&reply.results, 1)?[0].status;
    let stands = matches!(status, CreateTransferStatus::Created | CreateTransferStatus::Exists);
    ensure!(stands, "a transfer is refused: {}", status.name());
    unbatched::lookup_grpc(&mut client, 0, Freshness::Linearizable).await?
}

fn consistency(freshness: Freshness) -> Consistency {
    match freshness {
        Freshness::Linearizable => Consistency::Linearizable,
        Freshness::BoundedStaleness => Consistency::BoundedStaleness(STALENESS_MAX),
        Freshness::Local => Consistency::Local,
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
        Some(status) => bail!("an account is refused: {}", status.name()),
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
    place: usize,
    ids: Ids,
    /// Whether an order is booked as a linked chain, instead of a transaction.
    is_chain: bool,
    /// The pending transfers of the last `Hold`.
    held: Vec<Transfer>,
}

impl JangbuCaller {
    fn next_id(&self) -> TransferId {
        TransferId(self.ids.generate(|| self.client.next_id()))
    }

    fn transfers(&self, payments: &[Payment], flags: TransferFlags) -> Vec<Transfer> {
        let transfer = |payment: &Payment| Transfer {
            id: self.next_id(),
            debit_account_id: account_id(payment.debit),
            credit_account_id: account_id(payment.credit),
            amount: Amount(u128::from(payment.amount)),
            ledger: LEDGER,
            code: CODE,
            flags: if payment.linked { flags.with(TransferFlags::LINKED) } else { flags },
            ..Transfer::default()
        };
        payments.iter().map(transfer).collect()
    }

    fn next_transaction_id(&self) -> Name {
        Name::new(&format!("{:032x}", self.next_id().0)).expect("hexadecimal digits are a name")
    }

    async fn pay_order(&self, legs: &[Payment; 3]) -> Result<()> {
        let pay = Action::Pay { items: vec![item(legs)] };
        self.book(self.next_transaction_id(), pay, legs.len()).await
    }

    async fn ride(&self, legs: &[Payment; 3]) -> Result<()> {
        let transaction_id = self.next_transaction_id();
        let held = Item { splits: Vec::new(), ..item(legs) };
        let hold = Action::Hold { items: vec![held], timeout: 0 };
        self.book(transaction_id.clone(), hold, 1).await?;

        let captured = Item { code: None, to: None, sources: Vec::new(), ..item(legs) };
        let capture = Action::Capture { items: Selection::Listed(vec![captured]) };
        self.book(transaction_id, capture, legs.len()).await
    }

    /// Books one step, and checks that it has the expected number of legs.
    async fn book(&self, transaction_id: Name, action: Action, legs_count: usize) -> Result<()> {
        let steps = [Step::new(LEDGER, transaction_id, action)];
        let mut timer = RetryTimer::start(TIMEOUT).with_pause(RETRY_PAUSE);
        let result = loop {
            match self.client.create_steps(&steps).await {
                Ok(mut results) => break results.remove(0),
                Err(error) => timer.wait_or_give_up(error).await.map_err(connection::failure)?,
            }
        };
        let is_booked = matches!(result.status, StepStatus::Created | StepStatus::Exists);
        ensure!(is_booked, "a step is refused: {}", result.status);
        ensure!(
            result.legs.len() == legs_count,
            "a step has booked {} legs instead of {legs_count}",
            result.legs.len()
        );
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
        refused.map_or(Ok(()), |status| Err(anyhow!("a transfer is refused: {}", status.name())))
    }
}

impl Caller for JangbuCaller {
    fn ask<'a>(&'a mut self, request: &'a Request) -> BoxFuture<'a, Result<()>> {
        async move {
            match request {
                Request::Pay(payments) => self.create(&self.transfers(payments, TransferFlags::NONE)).await,
                Request::Order(legs) if self.is_chain => self.create(&self.transfers(legs, TransferFlags::NONE)).await,
                Request::Order(legs) => self.pay_order(legs).await,
                Request::Ride(legs) => self.ride(legs).await,
                Request::Hold(payments) => {
                    self.held = self.transfers(payments, TransferFlags::PENDING);
                    self.create(&self.held).await
                }
                Request::Post => {
                    let post = |hold: &Transfer| Transfer {
                        id: self.next_id(),
                        pending_id: hold.id,
                        flags: TransferFlags::POST_PENDING_TRANSFER,
                        ..hold.clone()
                    };
                    self.create(&self.held.iter().map(post).collect::<Vec<_>>()).await
                }
                Request::Lookup(number) => {
                    let found =
                        self.client.lookup_accounts(&[account_id(*number)]).await.map_err(connection::failure)?;
                    one_found(found.value.len(), *number)
                }
                Request::History(number) => {
                    let filter = AccountFilter {
                        account_id: account_id(*number),
                        limit: HISTORY_TRANSFERS_COUNT,
                        flags: AccountFilterFlags::DEBITS
                            .with(AccountFilterFlags::CREDITS)
                            .with(AccountFilterFlags::REVERSED),
                        ..AccountFilter::default()
                    };
                    let history = self.client.get_account_transfers(&filter).await.map_err(connection::failure)?;
                    check_history(history.value.items.len(), *number)
                }
            }
        }
        .boxed()
    }

    fn place(&self) -> usize {
        self.place
    }
}

/// Checks that a lookup has found the account, or the workload would measure something else.
pub fn one_found(count: usize, number: u64) -> Result<()> {
    match count {
        1 => Ok(()),
        _ => bail!("account {number} doesn't exist"),
    }
}
