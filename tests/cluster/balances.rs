//! Balances as of a time are exact while writes go on.

use std::{
    collections::BTreeMap,
    time::{SystemTime, UNIX_EPOCH},
};

use jangbu_client::{Client, ClientConfig, id};
use jangbu_ledger::{
    Account, AccountFlags, AccountId, Amount, CreateAccountStatus, CreateTransferStatus, Transfer, TransferFlags,
};
use jangbu_tests::{Cluster, DEADLINE, Settings};
use serde_json::Value;
use tokio::sync::watch;

use crate::command::{CONFLICT, DENIED, GENERAL, SUCCESS, exits, json_output};

/// Imported accounts of ledger 1, with their ids as timestamps: more than one page.
const IMPORTED: u128 = 9_000;

/// What the test has written, by the timestamps in the replies.
#[derive(Default)]
struct Model {
    /// Timestamp and id.
    accounts: Vec<(u64, u128)>,
    /// Those that post their amount.
    transfers: Vec<Transfer>,
}

impl Model {
    async fn open(&mut self, client: &Client, accounts: &[Account]) {
        for (account, result) in accounts.iter().zip(client.create_accounts(accounts).await.unwrap().results) {
            assert_eq!(result.status, CreateAccountStatus::Created);
            self.accounts.push((result.timestamp, account.id.0));
        }
    }

    async fn pay(&mut self, client: &Client, transfers: &[Transfer]) {
        for (transfer, result) in transfers.iter().zip(client.create_transfers(transfers).await.unwrap().results) {
            assert_eq!(result.status, CreateTransferStatus::Created);
            if !transfer.flags.intersects(TransferFlags::PENDING.with(TransferFlags::VOID_PENDING_TRANSFER)) {
                self.transfers.push(Transfer { timestamp: result.timestamp, ..transfer.clone() });
            }
        }
    }

    /// Compares a report with the sums of all transfers up to its time.
    fn check(&self, report: &Value) {
        let number = |value: &Value| value.as_str().unwrap().parse::<u128>().unwrap();
        let at = number(&report["timestamp"]) as u64;
        let existing = self.accounts.iter().filter(|(timestamp, _)| *timestamp <= at);
        let mut expected: BTreeMap<u128, [u128; 2]> = existing.map(|(_, id)| (*id, [0, 0])).collect();
        for transfer in self.transfers.iter().filter(|transfer| transfer.timestamp <= at) {
            expected.get_mut(&transfer.debit_account_id.0).unwrap()[0] += transfer.amount.0;
            expected.get_mut(&transfer.credit_account_id.0).unwrap()[1] += transfer.amount.0;
        }
        let rows = report["rows"].as_array().unwrap();
        assert_eq!(rows.len(), expected.len(), "as of {at}");
        for row in rows {
            let found = [number(&row["debits_posted"]), number(&row["credits_posted"])];
            assert_eq!(expected.remove(&number(&row["id"])), Some(found), "as of {at}: {row}");
        }
    }
}

fn account(id: u128) -> Account {
    Account { id: AccountId(id), ledger: 1, code: 1 + (id % 2) as u16, ..Account::default() }
}

fn transfer(debit: u128, credit: u128, amount: u128, flags: TransferFlags) -> Transfer {
    let debit_account_id = AccountId(debit);
    let credit_account_id = AccountId(credit);
    let amount = Amount(amount);
    Transfer { id: id(), debit_account_id, credit_account_id, amount, ledger: 1, code: 1, flags, ..Transfer::default() }
}

/// Opens accounts, and pays, holds, posts and voids between the pages, until the receiver of the last post's timestamp
/// is dropped.
async fn write(client: Client, mut model: Model, posted_at: watch::Sender<u64>) -> Model {
    for new in IMPORTED + 1.. {
        model.open(&client, &[account(new)]).await;
        let first = 1 + new % 7;
        let last = IMPORTED - new % 5;
        let holds = [50, 60].map(|amount| transfer(first, last, amount, TransferFlags::PENDING));
        model.pay(&client, &[&holds[..], &[transfer(last, new, 3, TransferFlags::NONE)]].concat()).await;
        let resolving =
            |hold: &Transfer, amount, flags| Transfer { pending_id: hold.id, ..transfer(first, last, amount, flags) };
        let post = resolving(&holds[0], 20, TransferFlags::POST_PENDING_TRANSFER);
        model.pay(&client, &[post, resolving(&holds[1], 60, TransferFlags::VOID_PENDING_TRANSFER)]).await;
        if posted_at.send(model.transfers.last().unwrap().timestamp).is_err() {
            break;
        }
    }
    model
}

#[tokio::test(flavor = "multi_thread")]
async fn balances_as_of_a_time_equal_the_sums_of_the_transfers_under_concurrent_writes() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    let config = ClientConfig {
        transport: cluster.transport(),
        deadline: DEADLINE,
        learns_cluster_id: true,
        ..ClientConfig::default()
    };
    let client = Client::connect([cluster.node(1).addresses.client.clone()], config).unwrap();
    let mut model = Model::default();
    let imported = |id: u128| Account { flags: AccountFlags::IMPORTED, timestamp: id as u64, ..account(id) };
    for accounts in (1..=IMPORTED).map(imported).collect::<Vec<_>>().chunks(1_000) {
        model.open(&client, accounts).await;
    }
    let large = 10u128.pow(15);
    let imported = |timestamp| Transfer { timestamp, ..transfer(1, IMPORTED, large, TransferFlags::IMPORTED) };
    model.pay(&client, &[10_000, 10_001].map(imported)).await;
    model.open(&client, &[Account { ledger: 2, ..account(u128::MAX - 1) }]).await;

    let closed =
        |at: &str, ledger: &str| json_output(&cluster, &["balances", "--at", at, "--ledger", ledger])["closed"].clone();
    assert_eq!([closed("100", "1"), closed("10000", "1")], [true, false], "ledger 1 has no later account yet");
    for mistyped in [["--at", "0"], ["--ledger", "3"]] {
        exits(GENERAL, &cluster, &[&["balances"], &mistyped[..]].concat());
    }
    let shown = json_output(&cluster, &["account", "show", "1", "--at", "10000"]);
    assert_eq!(shown[0]["debits_posted"], large.to_string());

    let (sender, mut posted_at) = watch::channel(0);
    let writer = tokio::spawn(write(client, model, sender));
    posted_at.changed().await.unwrap();
    let post = *posted_at.borrow();
    let as_of = |at: u64| json_output(&cluster, &["balances", "--at", &at.to_string()]);
    let mut reports = Vec::from([100, 10_000, post - 1, post].map(as_of));
    reports.push(json_output(&cluster, &["balances"]));
    drop(posted_at);
    let model = writer.await.unwrap();
    // The cluster is idle: its last event is older.
    reports.push(as_of(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as u64));
    reports.iter().for_each(|report| model.check(report));
    exits(CONFLICT, &cluster, &["balances", "--at", &u64::MAX.to_string()]);

    let certs = cluster.certs.as_ref().unwrap();
    let files = certs.client("accountant", "reader", "1");
    let [ca, cert, key] =
        [certs.dir.join("client-authority.crt"), files.certificate, files.key].map(|path| path.display().to_string());
    let as_reader = |code, more: &[&str]| {
        let trial = ["balances", "--at", "10000", "--by", "code", "--ca", &ca, "--cert", &cert, "--key", &key];
        String::from_utf8(exits(code, &cluster, &[&trial[..], more].concat()).stdout).unwrap()
    };
    as_reader(DENIED, &[]);
    let at = "1970-01-01T00:00:00.00001Z";
    assert!(as_reader(SUCCESS, &["--ledger", "1"]).starts_with(&format!("as of {at}\n")));
    let sum = format!(r#""=""{large}""""#);
    let negative = format!(r#""=""-{large}""""#);
    let expected = format!(
        "at,ledger,code,accounts,debits_posted,credits_posted,balance\n\
         {at},1,1,4500,0,{sum},{sum}\n{at},1,2,4500,{sum},0,{negative}\n{at},1,total,9000,{sum},{sum},0\n"
    );
    assert_eq!(as_reader(SUCCESS, &["--ledger", "1", "--csv"]), expected);
}
