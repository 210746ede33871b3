//! An export is consistent as of one moment, and its rows are the cluster's records.

pub(crate) mod transactions;

use std::{collections::BTreeMap, fs, path::Path, process::Command, time::Duration};

use jangbu_formats::export::columns::{Kind, Row, TransferRow};
use jangbu_ledger::{
    Account, AccountFlags, AccountId, Amount, Author, CreateAccountStatus, CreateTransferStatus, Text, Transfer,
    TransferFlags, TransferId,
};
use jangbu_tests::{Cluster, Consistency, NodeClient, Settings, Signal, Workload, damage, until};
use serde_json::{Value, json};

use crate::{
    command::{CONFLICT, SUCCESS, UNAVAILABLE, exits, exits_standalone, json_output, json_standalone},
    import::declare,
};

const ONE: Settings = Settings { nodes_count: 1, sizes: jangbu_tests::Sizes::Small, tls: true };
const PATIENCE: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
async fn an_export_under_load_is_consistent_and_has_the_records_of_the_cluster() {
    let bank = Cluster::start_with(Settings::default()).await;
    write_all_kinds_of_books(&bank).await;
    let workload = Workload::start(&bank).await;
    workload.until_progress(300, "before the export").await;
    let directory = bank.node(1).data.with_file_name("exports");
    fs::create_dir(&directory).expect("a directory");
    let path = |name: &str| directory.join(name).display().to_string();

    let under_load = export(&bank, &["export", &path("under-load")]);
    workload.until_progress(100, "behind the export").await;
    for ledger in under_load["ledgers"].as_array().expect("there are some") {
        assert_eq!(ledger["debits_posted"], ledger["credits_posted"], "{under_load}");
        assert_eq!(ledger["debits_pending"], ledger["credits_pending"], "{under_load}");
    }
    let history = workload.stop().await;
    let end = bank.status(1).await;
    assert!(under_load["log_index"].as_u64() < Some(end.applied_index));

    let location = path("backups");
    exits(SUCCESS, &bank, &["backup", "run", &location]);
    let of_backup = json_standalone(&["export", &path("of-backup"), "--from", &location, "--format", "parquet"]);
    for format in ["csv", "parquet"] {
        let out = path(format);
        let exported = export(&bank, &["export", &out, "--format", format]);
        assert_eq!(exported["balances_digest"], of_backup["balances_digest"], "the same books, from a backup");
        assert_eq!(exported["transfers_count"].as_u64(), of_backup["transfers_count"].as_u64());
        assert!(exported["transfers_count"].as_u64() > Some(history.acknowledged_count() as u64), "{exported}");
        assert_eq!(
            (exported["expiries_count"].as_u64(), exported["pendings_expiring_count"].as_u64()),
            (Some(1), Some(1))
        );
        let refused = exits(CONFLICT, &bank, &["export", &out]);
        assert!(String::from_utf8_lossy(&refused.stderr).contains(&format!("{out} already exists")), "{refused:?}");
    }
    assert_all_kinds_are_exported(&bank, &directory.join("csv")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_export_never_has_its_final_name() {
    let mut bank = Cluster::start_with(ONE).await;
    let workload = Workload::start(&bank).await;
    workload.until_progress(1_000, "so that there is something to read").await;
    workload.stop().await;
    let directory = bank.node(1).data.with_file_name("exports");
    fs::create_dir(&directory).expect("a directory");
    let out = directory.join("out");
    let work = directory.join("out.exporting");
    let out_text = out.display().to_string();
    let endpoints = bank.node(1).addresses.client.clone();
    let slowly = ["export", &out_text, "--rate", "1"];
    let half = || bank.start_command(&[1], &slowly, &directory.with_file_name("export.log"));
    let begun = async || until("it reads", async || damage::files_under(&work).len().gt(&2).then_some(())).await;

    let export = half();
    begun().await;
    export.signal(Signal::Interrupt);
    export.ended("of Ctrl-C").await.assert_gave_up_saying(&["nothing was changed", "run the command again"]);
    assert!(!out.exists() && !work.exists(), "nothing is left of it");
    let export = half();
    begun().await;
    export.kill();
    assert!(!out.exists(), "half an export has no name");
    // The next export removes what an interrupted one left; other files in the directory stay.
    fs::write(work.join("notes.txt"), "mine").expect("the directory takes more");
    let refused = String::from_utf8_lossy(&exits(CONFLICT, &bank, &slowly).stderr).into_owned();
    assert!(refused.contains("notes.txt is not part of an export"), "{refused}");
    fs::remove_file(work.join("notes.txt")).expect("it stayed");
    exits(SUCCESS, &bank, &["export", &out_text]);
    assert!(!work.exists());

    bank.node_mut(1).kill();
    exits_standalone(
        UNAVAILABLE,
        &["export", &directory.join("b").display().to_string(), "--endpoints", &endpoints, "--timeout", "1s"],
    );
    assert_eq!(fs::read_dir(&directory).expect("a directory").count(), 1, "the one that was whole");
}

#[tokio::test(flavor = "multi_thread")]
async fn text_limits_freezes_and_refunds_are_exported_exactly() {
    let bank = Cluster::start_with(ONE).await;
    write_wallet(&bank, 100).await;
    let directory = bank.node(1).data.with_file_name("out");
    let out = directory.display().to_string();
    export(&bank, &["export", &out]);
    let transfers = fs::read_to_string(directory.join("transfers.csv")).expect("it was written");
    assert!(transfers.contains(r#",'-HUSH-110,"'=HUSH(""사과""); '@a,b ""#), "{transfers}");

    let records = wallet(&bank, 100).await;
    assert_exported(&directory, &records.0);
    let author = Author::new("wallet-100").expect("it is valid");
    assert_exported(&directory, &rows_by(&author, records.1));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_of_a_cluster_or_a_backup_has_the_names_and_the_declarations() {
    let bank = Cluster::start_with(ONE).await;
    let kinds = "[accounts]\nbank = { type = 'asset' }\nwallet = { type = 'liability', key = 'text' }";
    declare(&bank, &format!("name = 'eur'\nnumber = 978\ncurrency = 'EUR'\ndecimals = 2\n{kinds}"));
    let pay = "transaction pay top-up-1 --ledger eur --from bank --to wallet:alice --amount 50.00";
    exits(SUCCESS, &bank, &Vec::from_iter(pay.split(' ')));
    let path = |name: &str| bank.node(1).data.with_file_name(name).display().to_string();
    let location = path("backups");
    exits(SUCCESS, &bank, &["backup", "run", &location]);

    let of_cluster = export(&bank, &["export", &path("of-cluster")]);
    let of_backup = json_standalone(&["export", &path("of-backup"), "--from", &location]);
    for (name, manifest) in [("of-cluster", of_cluster), ("of-backup", of_backup)] {
        let declared = json!([{"ledger": 978, "name": "eur", "currency": "EUR", "decimals": 2, "time_zone": ""}]);
        assert_eq!(manifest["declarations"], declared, "{name}");
        for (table, row_end) in [
            ("accounts", ",eur,wallet,wallet:alice\n"),
            ("transfers", ",eur,payment,bank,wallet:alice\n"),
            ("postings", ",eur,payment,wallet:alice,bank\n"),
        ] {
            let file = fs::read_to_string(format!("{}/{table}.csv", path(name))).expect("it was written");
            assert!(file.contains(row_end), "{name}: {file}");
        }
    }
}

/// Creates accounts and transfers with ids from `base` on, all with text that contains `HUSH`. The first account ends
/// overdrawn, partly refunded and frozen.
pub(crate) async fn write_wallet(cluster: &Cluster, base: u128) {
    let text = |id: u128| Text::new(&format!("-HUSH-{id}"), r#"=HUSH("사과"); @a,b "#).expect("it is valid");
    let buyer = base;
    let shop = base + 1;
    let mut accounts =
        [account(buyer, AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS), account(shop, AccountFlags::NONE)];
    accounts.iter_mut().for_each(|account| account.text = text(account.id.0));
    create_accounts(cluster, &accounts).await;
    let mut transfers = [
        Transfer { user_data_128: 500, ..transfer(base + 10, buyer, shop, 0, TransferFlags::SETTING_LIMIT) },
        transfer(base + 11, buyer, shop, 300, TransferFlags::NONE),
        refund(base + 12, base, 100),
        transfer(base + 13, buyer, shop, 0, TransferFlags::FREEZING),
    ];
    transfers.iter_mut().for_each(|transfer| transfer.text = text(transfer.id.0));
    let certs = cluster.certs.as_ref().expect("it is secured");
    let transport = certs.transport(Some(certs.client(&format!("wallet-{base}"), "writer,account-admin", "all")));
    let client = NodeClient::new(transport, &cluster.node(1).addresses.client);
    let reply = client.create_transfers(&transfers, PATIENCE).await.expect("it serves");
    assert!(reply.results.iter().all(|result| result.status == CreateTransferStatus::Created.code()), "{reply:?}");
}

fn refund(id: u128, base: u128, amount: u128) -> Transfer {
    Transfer { pending_id: TransferId(base + 11), ..transfer(id, base + 1, base, amount, TransferFlags::REFUND) }
}

/// Reads what `write_wallet` has created.
pub(crate) async fn wallet(cluster: &Cluster, base: u128) -> (Vec<Account>, Vec<Transfer>) {
    let client = cluster.client(cluster.ids()[0]);
    let accounts = client.accounts(&[base, base + 1].map(AccountId), Consistency::Linearizable).await;
    let transfers =
        client.transfers(&[10, 11, 12, 13].map(|id| TransferId(base + id)), Consistency::Linearizable).await;
    (accounts.expect("it serves").1, transfers.expect("it serves").1)
}

/// Checks that the text, the limit, the freeze and the sum of refunds of `write_wallet` are in force.
pub(crate) async fn assert_wallet_rules_hold(cluster: &Cluster, base: u128) {
    use CreateTransferStatus::{Created, DebitAccountFrozen, ExceedsRefundableAmount};
    let (accounts, transfers) = wallet(cluster, base).await;
    assert_eq!(accounts[0].limit, Amount(500));
    assert!(accounts[0].text.memo().contains("HUSH") && transfers[3].text.memo().contains("HUSH"));
    let payment = transfer(base + 20, base, base + 1, 1, TransferFlags::NONE);
    let found = statuses(cluster, &[payment, refund(base + 21, base, 201), refund(base + 22, base, 200)]).await;
    assert_eq!(found, [DebitAccountFrozen.code(), ExceedsRefundableAmount.code(), Created.code()]);
    exits(SUCCESS, cluster, &["verify", "--audit"]);
}

/// Exports the cluster, and checks the manifest's checksums.
fn export(cluster: &Cluster, arguments: &[&str]) -> Value {
    let told = json_output(cluster, arguments);
    let manifest = fs::read(Path::new(arguments[1]).join("manifest.json")).expect("it was written");
    let manifest: Value = serde_json::from_slice(&manifest).expect("JSON");
    assert_eq!(told["balances_digest"], manifest["balances_digest"]);
    for file in manifest["files"].as_array().expect("a list") {
        let path = Path::new(arguments[1]).join(file["name"].as_str().expect("text"));
        let printed = Command::new("sha256sum").arg(path).output().expect("sha256sum is there").stdout;
        assert!(printed.starts_with(file["sha256"].as_str().expect("text").as_bytes()), "{file}");
    }
    told
}

/// Reads a table of a CSV export. Each row maps the names of the columns to its cells, which are still escaped.
fn read_table(directory: &Path, table: &str) -> Vec<BTreeMap<String, String>> {
    let file = fs::read_to_string(directory.join(format!("{table}.csv"))).expect("it was written");
    let mut lines = file.lines().map(cells);
    let names = lines.next().expect("there is a header");
    lines.map(|row| names.iter().cloned().zip(row).collect()).collect()
}

fn cells(line: &str) -> Vec<String> {
    let mut is_quoted = false;
    let is_separator = |character: char| {
        if character == '"' {
            is_quoted = !is_quoted;
        }
        character == ',' && !is_quoted
    };
    line.split(is_separator).map(str::to_owned).collect()
}

/// Checks that a CSV export has these accounts or transfers. Text is compared without the quotes that escape it.
fn assert_exported<R: Row>(directory: &Path, records: &[R]) {
    assert!(!records.is_empty());
    let rows = read_table(directory, R::TABLE);
    let unquoted = |text: &str| text.replace(['"', '\''], "");
    for record in records {
        let id = (R::COLUMNS[0].get)(record).to_string();
        let row = rows.iter().find(|row| row["id"] == id).expect("each record has a row");
        for column in R::COLUMNS {
            let number = (column.get)(record);
            let expected = match column.kind {
                Kind::Flags(to_text) => to_text(number),
                _ => number.to_string(),
            };
            assert_eq!(row[column.name], expected, "{} of {id}", column.name);
        }
        for column in R::TEXT_COLUMNS {
            assert_eq!(unquoted(&row[column.name]), unquoted(&(column.get)(record)), "{} of {id}", column.name);
        }
    }
}

fn rows_by(author: &Author, transfers: Vec<Transfer>) -> Vec<TransferRow> {
    assert!(!author.is_none());
    transfers.into_iter().map(|transfer| TransferRow { transfer, author: author.clone() }).collect()
}

const LEDGER: u32 = 7;

fn account(id: u128, flags: AccountFlags) -> Account {
    let user_data_128 = u128::MAX / id;
    Account { id: AccountId(id), user_data_128, ledger: LEDGER, code: 3, flags, ..Account::default() }
}

fn transfer(id: u128, debit: u128, credit: u128, amount: u128, flags: TransferFlags) -> Transfer {
    let accounts = (AccountId(debit), AccountId(credit));
    Transfer {
        id: TransferId(id),
        debit_account_id: accounts.0,
        credit_account_id: accounts.1,
        amount: Amount(amount),
        user_data_64: u64::MAX / id as u64,
        ledger: LEDGER,
        code: 9,
        flags,
        ..Transfer::default()
    }
}

async fn create_accounts(cluster: &Cluster, accounts: &[Account]) {
    let reply = cluster.client(1).create_accounts(accounts, PATIENCE).await.expect("it serves");
    let created = reply.results.iter().all(|result| result.status == CreateAccountStatus::Created.code());
    assert!(created, "{reply:?}");
}

async fn create(cluster: &Cluster, transfers: &[Transfer]) {
    assert_eq!(statuses(cluster, transfers).await, vec![CreateTransferStatus::Created.code(); transfers.len()]);
}

async fn statuses(cluster: &Cluster, transfers: &[Transfer]) -> Vec<u32> {
    let reply = cluster.client(cluster.ids()[0]).create_transfers(transfers, PATIENCE).await.expect("it serves");
    reply.results.iter().map(|result| result.status).collect()
}

/// Imported, limited, linked, balancing; pending that are open, posted in part, voided, expired; closed by a transfer,
/// opened again, born closed.
async fn write_all_kinds_of_books(bank: &Cluster) {
    use TransferFlags as Is;
    let imported =
        |id, timestamp| Account { timestamp, ..account(id, AccountFlags::IMPORTED.with(AccountFlags::HISTORY)) };
    create_accounts(bank, &[imported(101, 1_000), imported(102, 2_000)]).await;
    let past = |id, timestamp, flags| Transfer { timestamp, ..transfer(id, 101, 102, 5_000, Is::IMPORTED.with(flags)) };
    create(bank, &[past(1, 3_000, Is::NONE), past(2, 4_000, Is::PENDING)]).await;
    let limited = AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.with(AccountFlags::HISTORY);
    create_accounts(
        bank,
        &[
            account(103, limited),
            account(104, AccountFlags::NONE),
            account(105, AccountFlags::CLOSED),
            account(106, AccountFlags::LINKED),
            account(107, AccountFlags::NONE),
        ],
    )
    .await;
    let held = |id, amount, timeout| Transfer { timeout, ..transfer(id, 103, 104, amount, Is::PENDING) };
    let of = |id, pending: u128, amount, flags| Transfer {
        pending_id: TransferId(pending),
        ..transfer(id, 103, 104, amount, flags)
    };
    create(
        bank,
        &[
            transfer(10, 102, 103, 1_000, Is::NONE),
            held(11, 300, 1),
            held(12, 200, 0),
            of(13, 12, 150, Is::POST_PENDING_TRANSFER),
            held(14, 100, 0),
            of(15, 14, 100, Is::VOID_PENDING_TRANSFER),
            held(16, 50, 3_600),
            transfer(17, 103, 104, u128::MAX, Is::BALANCING_DEBIT),
            transfer(18, 102, 106, 1, Is::LINKED),
            transfer(19, 106, 102, 1, Is::NONE),
            transfer(20, 106, 102, 0, Is::PENDING.with(Is::CLOSING_DEBIT)),
            transfer(21, 102, 107, 5, Is::PENDING.with(Is::CLOSING_CREDIT)),
            Transfer { pending_id: TransferId(21), ..transfer(22, 102, 107, 5, Is::VOID_PENDING_TRANSFER) },
        ],
    )
    .await;
    let broke = transfer(23, 103, 104, 300, Is::NONE);
    assert_eq!(statuses(bank, std::slice::from_ref(&broke)).await, [CreateTransferStatus::ExceedsCredits.code()]);
    // What was held comes back by itself, and only then there is enough for this.
    until("the held money is released", async || {
        let (_, accounts) = bank.client(1).accounts(&[AccountId(103)], Consistency::Linearizable).await.ok()?;
        (accounts[0].debits_pending == Amount(50)).then_some(())
    })
    .await;
    create(bank, &[Transfer { id: TransferId(24), ..broke }]).await;
}

/// Compares the records of `write_all_kinds_of_books` with their rows in a CSV export.
async fn assert_all_kinds_are_exported(bank: &Cluster, directory: &Path) {
    let ids: Vec<AccountId> = (101..=107).map(AccountId).collect();
    let accounts = bank.client(1).accounts(&ids, Consistency::Linearizable).await.expect("it serves").1;
    assert_eq!(accounts.len(), ids.len());
    assert_exported(directory, &accounts);

    let ids: Vec<TransferId> = (1..=24).map(TransferId).collect();
    let transfers = bank.client(1).transfers(&ids, Consistency::Linearizable).await.expect("it serves").1;
    assert_eq!(transfers.len(), 16, "all that weren't refused or never asked for");
    assert_exported(directory, &rows_by(&accounts[0].author, transfers));

    assert_eq!(read_table(directory, "expiries")[0]["pending_id"], "11");
}
