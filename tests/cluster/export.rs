//! Export and import: an export is consistent as of one moment, and an empty cluster imports it with the same balances.

pub(crate) mod transactions;

use std::{fs, path::Path, time::Duration};

use jangbu_ledger::{
    Account, AccountFlags, AccountId, Amount, CreateAccountStatus, CreateTransferStatus, Text, Transfer, TransferFlags,
    TransferId,
};
use jangbu_tests::{Cluster, Consistency, NodeClient, Settings, Signal, Workload, damage, until};
use serde_json::Value;

use crate::backup::{code, json};
use crate::cli::{CONFLICT, DENIED, UNAVAILABLE, UNHEALTHY, USAGE, WELL, exits, told};

const ONE: Settings = Settings { nodes_count: 1, sizes: jangbu_tests::Sizes::Small, tls: true };
const PATIENCE: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
async fn an_export_under_load_is_consistent_and_imports_with_the_same_balances() {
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

    let place = path("backups");
    exits(WELL, &bank, &["backup", "run", &place]);
    let of_backup = json(&["export", &path("of-backup"), "--from", &place, "--format", "parquet"]);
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
        assert!(String::from_utf8_lossy(&refused.stderr).contains(&format!("{out} exists already")), "{refused:?}");
        if format == "parquet" {
            let refused = exits(USAGE, &bank, &["import", &out, "--format", "export"]);
            assert!(String::from_utf8_lossy(&refused.stderr).contains("export again as CSV"), "{refused:?}");
            continue;
        }
        // It keeps its timestamps: only an empty cluster can take it.
        let inhabited = Cluster::start_with(ONE).await;
        create_accounts(&inhabited, &[account(999, AccountFlags::NONE)]).await;
        exits(CONFLICT, &inhabited, &["import", &out, "--format", "export"]);
        drop(inhabited);

        let copy = Cluster::start_with(ONE).await;
        let dry = told(&copy, &["import", &out, "--format", "export", "--dry-run"]);
        assert_eq!((dry["dry_run"].as_bool(), &dry["balances_digest"]), (Some(true), &Value::Null));
        let imported = told(&copy, &["import", &out, "--format", "export", "--batch", "500"]);
        assert_eq!(imported["balances_digest"], exported["balances_digest"], "{imported}");
        let all = exported["transfers_count"].as_u64().map(|transfers| transfers + 1);
        assert_eq!(imported["transfers_created"].as_u64(), all, "and one that voids what had expired: {imported}");
        let again = told(&copy, &["import", &out, "--format", "export"]);
        assert_eq!((again["transfers_created"].as_u64(), again["transfers_already_there"].as_u64()), (Some(0), all));

        let second = export(&copy, &["export", &path(&format!("{format}-again")), "--format", "csv"]);
        assert_eq!(second["balances_digest"], exported["balances_digest"], "exported again: {second}");
        assert_ne!(second["state_digest"], exported["state_digest"], "its history says that it was imported");
        exits(WELL, &copy, &["verify"]);
        assert_same_state(&bank, &copy).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_or_altered_export_is_refused() {
    let mut bank = Cluster::start_with(ONE).await;
    let workload = Workload::start(&bank).await;
    workload.until_progress(1_000, "so that there is something to read").await;
    workload.stop().await;
    let directory = bank.node(1).data.with_file_name("exports");
    fs::create_dir(&directory).expect("a directory");
    let (out, work) = (directory.join("out"), directory.join("out.exporting"));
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
    assert!(refused.contains("notes.txt is no part of an export"), "{refused}");
    fs::remove_file(work.join("notes.txt")).expect("it stayed");
    exits(WELL, &bank, &["export", &out_text]);
    assert!(!work.exists());

    let import = ["import", &out_text, "--format", "export", "--dry-run"];
    code(WELL, &import);
    for table in ["accounts.csv", "transfers.csv", "expiries.csv", "postings.csv"] {
        let whole = fs::read(out.join(table)).expect("it was written");
        damage::flip(&out.join(table), whole.len() as u64 / 2);
        let (_, refused) = code(UNHEALTHY, &import);
        assert!(refused.contains(table) && refused.contains("was changed or damaged since the export"), "{refused}");
        fs::write(out.join(table), &whole).expect("it was there");
    }
    let (_, refused) = code(USAGE, &[&import[..], &["--scale", "2"]].concat());
    assert!(refused.contains("the options for reading CSV don't apply"), "{refused}");
    let manifest = fs::read_to_string(out.join("manifest.json")).expect("it was written");
    let older = manifest.replace(r#""format_version": 5"#, r#""format_version": 3"#);
    fs::write(out.join("manifest.json"), older).expect("it was there");
    let (_, refused) = code(CONFLICT, &import);
    assert!(refused.contains("has format_version 3, and this binary reads 5"), "{refused}");
    fs::remove_file(out.join("manifest.json")).expect("it was written");
    let (_, refused) = code(USAGE, &import);
    assert!(refused.contains("manifest.json") && refused.contains("has completed"), "{refused}");
    bank.node_mut(1).kill();
    code(
        UNAVAILABLE,
        &["export", &directory.join("b").display().to_string(), "--endpoints", &endpoints, "--timeout", "1s"],
    );
    assert_eq!(fs::read_dir(&directory).expect("a directory").count(), 1, "the one that was whole");
}

#[tokio::test(flavor = "multi_thread")]
async fn text_limits_freezes_and_refunds_are_imported_exactly_and_only_by_a_controller() {
    let bank = Cluster::start_with(ONE).await;
    write_wallet(&bank, 100).await;
    let directory = bank.node(1).data.with_file_name("out");
    let out = directory.display().to_string();
    export(&bank, &["export", &out]);
    let transfers = fs::read_to_string(directory.join("transfers.csv")).expect("it was written");
    assert!(transfers.contains(r#",'-HUSH-110,"'=HUSH(""사과""); '@a,b ""#), "{transfers}");

    let copy = Cluster::start_with(ONE).await;
    let import = ["import", &out, "--format", "export"];
    let refused = String::from_utf8_lossy(&exits(DENIED, &copy, &import).stderr).into_owned();
    assert!(refused.contains("nothing was imported") && refused.contains("controller"), "{refused}");
    assert!(wallet(&copy, 100).await.0.is_empty());
    let certs = copy.certs.as_ref().expect("it is secured");
    let files = certs.client("importer", "writer,controller", "all");
    let [ca, cert, key] =
        [certs.dir.join("client-authority.crt"), files.certificate, files.key].map(|path| path.display().to_string());
    let import = [&import[..], &["--ca", &ca, "--cert", &cert, "--key", &key]].concat();
    exits(WELL, &copy, &import);
    assert_eq!(told(&copy, &import)["transfers_created"], 0);

    let (mut accounts, mut transfers) = wallet(&bank, 100).await;
    accounts.iter_mut().for_each(|account| account.flags = account.flags.with(AccountFlags::IMPORTED));
    transfers.iter_mut().for_each(|transfer| transfer.flags = transfer.flags.with(TransferFlags::IMPORTED));
    assert_eq!(wallet(&copy, 100).await, (accounts, transfers));
    assert_wallet_rules_hold(&copy, 100).await;
}

/// Creates accounts and transfers with ids from `base` on, all with text that contains `HUSH`. The first account ends
/// overdrawn, partly refunded and frozen.
pub(crate) async fn write_wallet(cluster: &Cluster, base: u128) {
    let text = |id: u128| Text::new(&format!("-HUSH-{id}"), r#"=HUSH("사과"); @a,b "#).expect("it is valid");
    let (buyer, shop) = (base, base + 1);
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
    let transport = certs.transport(Some(certs.client(&format!("wallet-{base}"), "writer,controller", "all")));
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
    exits(WELL, cluster, &["verify", "--audit"]);
}

fn export(cluster: &Cluster, arguments: &[&str]) -> Value {
    let told = told(cluster, arguments);
    let manifest = fs::read(Path::new(arguments[1]).join("manifest.json")).expect("it was written");
    let manifest: Value = serde_json::from_slice(&manifest).expect("JSON");
    assert_eq!(told["balances_digest"], manifest["balances_digest"]);
    told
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

/// Checks every account and transfer, as far as an import can carry it.
async fn assert_same_state(bank: &Cluster, copy: &Cluster) {
    let ids: Vec<AccountId> = (101..=107).map(AccountId).collect();
    let accounts = async |cluster: &Cluster| {
        cluster.client(1).accounts(&ids, Consistency::Linearizable).await.expect("it serves").1
    };
    let (old, new) = (accounts(bank).await, accounts(copy).await);
    assert_eq!(old.len(), ids.len());
    for (old, new) in old.iter().zip(&new) {
        assert_eq!(*new, Account { flags: old.flags.with(AccountFlags::IMPORTED), ..old.clone() });
    }
    assert!(new[4].flags.contains(AccountFlags::CLOSED) && new[5].flags.contains(AccountFlags::CLOSED));
    assert!(!new[6].flags.contains(AccountFlags::CLOSED), "it was opened again");
    let ids: Vec<TransferId> = (1..=24).map(TransferId).collect();
    let transfers = async |cluster: &Cluster| {
        cluster.client(1).transfers(&ids, Consistency::Linearizable).await.expect("it serves").1
    };
    let (old, new) = (transfers(bank).await, transfers(copy).await);
    assert_eq!(old.len(), 16, "all that weren't refused or never asked for");
    for (old, new) in old.iter().zip(&new) {
        assert_eq!(*new, Transfer { flags: old.flags.with(TransferFlags::IMPORTED), timeout: 0, ..old.clone() });
    }
    // A late duplicate moves nothing, also one of what has expired.
    let expired = Transfer { timeout: 1, ..transfer(11, 103, 104, 300, TransferFlags::PENDING) };
    assert_eq!(statuses(copy, &[expired]).await, [CreateTransferStatus::ExistsWithDifferentFlags.code()]);
}
