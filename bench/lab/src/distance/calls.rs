//! The clients of each data centre, and their payments, reads and rides.
//!
//! The clients use TLS, a token for one ledger, and the library's default settings.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures_util::future::try_join_all;
use jangbu_client::{
    Account, AccountId, Amount, Client, ClientConfig, Item, ItemAmount, Name, Portion, Selection, Source, Split,
};
use jangbu_cluster::local_cluster::{LocalCluster, Node};
use jangbu_program::{
    connection,
    credentials::{Credentials, SharedTransport},
    failure::Failure,
};
use jangbu_proto::{
    cluster::v1::{Role, Token},
    token::BearerToken,
};
use tokio::{
    task::JoinSet,
    time::{sleep, sleep_until},
};

use super::{
    TIMEOUT,
    report::{Call, Tally},
};

const LEDGER: u32 = 700;
const CODE: u16 = 1;

/// The riders have the account ids from 1 to this number. The drivers and the accounts of the splits follow.
const LAST_RIDER: u128 = 800;
const LAST_DRIVER: u128 = 1_000;
const FEES: AccountId = AccountId(LAST_DRIVER + 1);
const TAXES: AccountId = AccountId(LAST_DRIVER + 2);

/// The timeout of a hold is longer than any run.
const HOLD_SECONDS: u32 = 3_600;

/// The number of the load's clients in one data centre. `jangbu load` has 16 for all three.
const LOAD_CLIENTS_COUNT: usize = 5;

/// A caller waits this long after an error, so that calls that fail at once don't take the nodes' CPU time.
pub const ERROR_PAUSE: Duration = Duration::from_millis(10);

/// A node and the clients beside it.
pub struct DataCenter {
    pub node: Node,
    pub client: Client,
    /// The load has its own clients, so that a measured call doesn't wait in the library for the load's batches.
    load_clients: Vec<Client>,
}

/// Creates the token and the accounts, and connects all clients.
pub async fn prepare(cluster: &LocalCluster) -> Result<Vec<DataCenter>, Failure> {
    let transport = create_token(cluster).await?;
    let mut data_centers = Vec::new();
    for node in &cluster.nodes {
        // After a linearizable read with a certificate, this node has applied the new token.
        connect(node, &cluster.transport()?).await?;
        let client = connect(node, &transport).await?;
        let load_clients = try_join_all((0..LOAD_CLIENTS_COUNT).map(|_| connect(node, &transport))).await?;
        data_centers.push(DataCenter { node: node.clone(), client, load_clients });
    }

    let account = |id| Account { id: AccountId(id), ledger: LEDGER, code: CODE, ..Account::default() };
    let accounts: Vec<Account> = (1..=TAXES.0).map(account).collect();
    // If an account is refused, the calls that use it fail and are reported.
    data_centers[0].client.create_accounts(&accounts).await.map_err(connection::failure)?;
    Ok(data_centers)
}

/// Creates a writer's token for the ledger, and returns a transport that presents it.
async fn create_token(cluster: &LocalCluster) -> Result<SharedTransport, Failure> {
    let bearer = BearerToken::new("distance", rand::random()).expect("the token's id is valid");
    let token = Token {
        token_id: bearer.id().to_owned(),
        secret_hash: bearer.hash().to_vec().into(),
        role: Role::Writer.into(),
        ledgers: vec![LEDGER],
        ..Token::default()
    };
    cluster.operator(&cluster.nodes[0], TIMEOUT)?.create_token(token).await?;
    let ca = cluster.credentials().ca;
    let credentials = Credentials { ca, token: Some(bearer.to_secret()), ..Credentials::default() };
    Ok(credentials.transport()?.expect("the cluster uses TLS"))
}

/// Returns a client of one node. It makes a linearizable read, so that no measured call includes a handshake.
async fn connect(node: &Node, transport: &SharedTransport) -> Result<Client, Failure> {
    let config = ClientConfig { transport: transport.clone(), learns_cluster_id: true, ..ClientConfig::default() };
    let client = Client::connect([node.client.clone()], config).map_err(connection::failure)?;
    client.lookup_accounts(&[FEES]).await.map_err(connection::failure)?;
    Ok(client)
}

/// Sends `rate` calls a second in an open loop. Each latency counts from when the call was due.
pub async fn offer_load(data_centers: &[DataCenter], rate: u32, duration: Duration) -> Tally {
    let clients: Vec<&Client> = data_centers.iter().flat_map(|data_center| &data_center.load_clients).collect();
    let mut tasks = JoinSet::new();
    let mut total = Tally::default();
    let mut due_at = Instant::now();
    let end = due_at + duration;
    while due_at < end {
        sleep_until(due_at.into()).await;
        let index: usize = rand::random_range(0..clients.len());
        let client = clients[index].clone();
        let call = if rand::random::<bool>() { Call::Transaction } else { Call::Read };
        tasks.spawn(async move {
            let mut tally = Tally::default();
            let outcome = send(&client, call).await;
            tally.record(due_at, outcome);
            tally
        });
        // A finished task keeps its memory until it is joined.
        while let Some(finished) = tasks.try_join_next() {
            total = total.merge(finished.expect("a call doesn't panic"));
        }
        due_at += Duration::from_secs(1) / rate;
    }
    tasks.join_all().await.into_iter().fold(total, Tally::merge)
}

/// Books rides in a closed loop. The callers of a data centre share one client, as the tasks of a service do.
pub async fn book_rides(data_centers: &[DataCenter], callers_count: u32, duration: Duration) -> Tally {
    let end = Instant::now() + duration;
    let mut tasks = JoinSet::new();
    for data_center in data_centers.iter().cycle().take(callers_count as usize) {
        let client = data_center.client.clone();
        tasks.spawn(async move {
            let mut tally = Tally::default();
            while Instant::now() < end {
                let began = Instant::now();
                let outcome = ride(&client).await;
                if outcome.is_err() {
                    sleep(ERROR_PAUSE).await;
                }
                tally.record(began, outcome);
            }
            tally
        });
    }
    tasks.join_all().await.into_iter().fold(Tally::default(), Tally::merge)
}

/// Pays a fare, or reads a rider's account.
pub async fn send(client: &Client, call: Call) -> anyhow::Result<()> {
    match call {
        Call::Transaction => {
            let id = client.next_id().to_string();
            client.transactions(LEDGER).pay(&id, vec![random_fare()]).await?;
        }
        Call::Read => {
            let found = client.lookup_accounts(&[random_rider()]).await?;
            ensure!(found.value.len() == 1, "a rider's account doesn't exist");
        }
    }
    Ok(())
}

/// Holds a fare, and captures it with two splits.
async fn ride(client: &Client) -> anyhow::Result<()> {
    let transactions = client.transactions(LEDGER);
    let id = client.next_id().to_string();
    let fare = random_fare();
    transactions.hold(&id, vec![fare.clone()], HOLD_SECONDS).await?;

    let splits =
        [FEES, TAXES].map(|account_id| Split { account_id, code: CODE, portion: Portion::Amount(Amount(100)) });
    let captured = Item { sources: Vec::new(), splits: splits.to_vec(), ..fare };
    transactions.capture(&id, Selection::Listed(vec![captured])).await?;
    Ok(())
}

fn random_fare() -> Item {
    let driver = AccountId(rand::random_range(LAST_RIDER + 1..=LAST_DRIVER));
    Item {
        name: Name::EMPTY,
        amount: ItemAmount::Exactly(Amount(2_000)),
        code: Some(CODE),
        to: Some(driver),
        sources: vec![Source::new(random_rider())],
        splits: Vec::new(),
    }
}

fn random_rider() -> AccountId {
    AccountId(rand::random_range(1..=LAST_RIDER))
}
