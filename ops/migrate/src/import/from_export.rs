//! Imports an export into an empty cluster, as imported events with their original timestamps.
//!
//! ```text
//!     check      reads all files: nothing is created unless their sums match the manifest and each step is whole
//!     create     accounts, then transfers, steps and expiries in the order of their timestamps (history.rs)
//!     compare    every account with the file's; the digest of all balances with the manifest's
//! ```
//!
//! The import keeps ids, amounts, user data, text, flags, order and timestamps. A pending transfer loses its timeout,
//! as there is no clock that it could refer to; an expired one is voided by a transfer whose id is derived from the
//! time. An account that a transfer closed is created open, and closed by that transfer. Likewise, control transfers
//! restore its limit and its freeze.
//!
//! The ledger accepts no legs. Each step of a transaction is rebuilt from its legs (`step.rs`), and the legs that the
//! ledger books for it are compared with the exported ones.
//!
//! Invariants
//! * An interrupted import can be repeated: what exists stays, and what differs is reported.
//! * Memory holds one request, the ids of accounts that were closed, and the open holds that have a timeout.
//!
//! Not here: the files (`archive/src/export`), what an import can't keep (docs/operating/import-export.md).

mod history;
mod step;

use std::{collections::BTreeSet, path::Path, time::Instant};

use jangbu_archive::export::{
    columns::{Expiry, Record, Row as _},
    manifest::{Manifest, Sums, Tally},
    table::{self, Format, csv},
};
use jangbu_client::Client;
use jangbu_ledger::{
    Account, AccountFlags, AccountId, CreateAccountStatus, CreateTransferStatus, EVENTS_MAX, QueryFilter,
    QueryFilterFlags, STEPS_MAX, Step, StepRefusal, StepResult, StepStatus, Transfer, TransferFlags,
};
use jangbu_shared::{
    failure::{Failure, Kind},
    output::{self, Output},
    progress, text,
};
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use self::{history::History, step::RebuiltStep};
use super::{
    controls::Controls,
    run::{Requests, create_transfers, record_progress, stop_at_limit},
};
use crate::{records, target::Target};

pub struct Options<'a> {
    pub directory: &'a Path,
    /// The maximum number of events in a request.
    pub batch: usize,
}

#[derive(Debug, Serialize)]
pub struct Report {
    directory: String,
    /// The id of the cluster that was exported.
    cluster_id: String,
    log_index: u64,
    dry_run: bool,
    accounts_created: u64,
    accounts_already_there: u64,
    transfers_created: u64,
    transfers_already_there: u64,
    /// The number of pending transfers that had expired. Each is created and then voided.
    expiries_voided: u64,
    /// The number of open pending transfers that lose their timeout.
    timeouts_dropped: u64,
    /// The digest of the balances in the ledger after the import. A dry run has none.
    balances_digest: Option<String>,
    seconds: f64,
}

/// Imports an export and prints the report. Without a client, this is a dry run that only checks the files.
pub async fn run(options: &Options<'_>, client: Option<&Client>, output: Output) -> Result<(), Failure> {
    let began = Instant::now();
    let manifest = Manifest::read(options.directory)?;
    if manifest.format == Format::Parquet {
        let message = format!("{} is an export as Parquet, which can't be imported", options.directory.display());
        return Err(Failure::usage(message).advise("export again as CSV: jangbu export OUT --format csv"));
    }

    let CheckedFiles { closed_later, controls } =
        tokio::task::block_in_place(|| check_files(options.directory, &manifest)).map_err(|mut failure| {
            failure.message.push_str("; nothing was imported");
            failure
        })?;
    let mut report = Report {
        directory: options.directory.display().to_string(),
        cluster_id: manifest.cluster_id.clone(),
        log_index: manifest.log_index,
        dry_run: client.is_none(),
        accounts_created: 0,
        accounts_already_there: 0,
        transfers_created: 0,
        transfers_already_there: 0,
        expiries_voided: manifest.sums.expiries_count,
        timeouts_dropped: manifest.pendings_expiring_count,
        balances_digest: None,
        seconds: 0.0,
    };

    if let Some(client) = client {
        let import = Import { options, client, manifest: &manifest, closed_later: &closed_later };
        import.check_empty().await?;
        controls.check_role(client).await?;
        let accounts = import.accounts().await?;
        let transfers = import.transfers().await?;
        report.accounts_created = accounts.created;
        report.accounts_already_there = accounts.exists;
        report.transfers_created = transfers.created;
        report.transfers_already_there = transfers.exists;
        report.balances_digest = Some(import.compare().await?);
    }
    report.seconds = began.elapsed().as_secs_f64();
    output::show(output, &report, text_of)
}

/// Formats the report for people.
fn text_of(report: &Report) -> String {
    let counted =
        |created: u64, there: u64| format!("{} ({} already there)", text::grouped(created), text::grouped(there));
    let mut pairs = vec![(
        "export",
        format!("{}: cluster {} as of entry {}", report.directory, report.cluster_id, text::grouped(report.log_index)),
    )];
    match &report.balances_digest {
        None => pairs.push(("created", "nothing: this is a dry run; the files are complete".into())),
        Some(digest) => {
            pairs.push(("accounts created", counted(report.accounts_created, report.accounts_already_there)));
            pairs.push(("transfers created", counted(report.transfers_created, report.transfers_already_there)));
            pairs.push((
                "digest of balances",
                format!("{digest}, as in the export; every exported account was compared"),
            ));
        }
    }
    pairs.push(("expired, now voided", text::grouped(report.expiries_voided)));
    pairs.push(("took", format!("{:.1} s", report.seconds)));
    let table = output::pairs(pairs);
    match report.timeouts_dropped {
        0 => table,
        count => format!(
            "{table}\n{} pending transfer(s) have lost their timeout and won't expire: post or void them",
            text::grouped(count)
        ),
    }
}

/// What an import must know about an export's transfers before it creates the accounts.
struct CheckedFiles {
    /// The accounts that a transfer of the export closes.
    closed_later: BTreeSet<AccountId>,
    controls: Controls,
}

/// Reads all files, rebuilds their steps, and compares their sums with the manifest. Blocks on the disk.
fn check_files(directory: &Path, manifest: &Manifest) -> Result<CheckedFiles, Failure> {
    for file in &manifest.files {
        table::check(directory, file)?;
    }

    let mut tally = Tally::default();
    let mut closed_later = BTreeSet::new();
    let mut controls = Controls::default();
    for account in csv::Reader::<Account>::open(directory)? {
        tally.account(&account?);
    }
    let transfers = csv::Reader::<Transfer>::open(directory)?.inspect(|row| {
        if let Ok(transfer) = row {
            tally.transfer(transfer);
            controls.note(transfer);
            closed_later.extend(records::closed_by(transfer));
        }
    });
    History::new(transfers, csv::Reader::<Expiry>::open(directory)?, salt_of(manifest)).check()?;
    for expiry in csv::Reader::<Expiry>::open(directory)? {
        tally.expiry(&expiry?);
    }

    let found = tally.finish();
    if found == manifest.sums {
        return Ok(CheckedFiles { closed_later, controls });
    }
    let message = format!("the tables don't match the manifest: {}", difference(&found, &manifest.sums));
    Err(Failure::new(Kind::Unhealthy, message).advise("export again"))
}

/// Describes the first difference between the files' sums and the manifest's.
fn difference(found: &Sums, expected: &Sums) -> String {
    let counts = [
        ("accounts", found.accounts_count, expected.accounts_count),
        ("transfers", found.transfers_count, expected.transfers_count),
        ("expiries", found.expiries_count, expected.expiries_count),
    ];
    for (what, found, expected) in counts {
        if found != expected {
            return format!("{found} {what}, and {expected} were exported");
        }
    }
    match found.ledgers.iter().zip(&expected.ledgers).find(|(found, expected)| found != expected) {
        Some((found, _)) => format!("the sums of ledger {} differ", found.ledger),
        None => format!("the digest of balances is {}, and was {}", found.balances_digest, expected.balances_digest),
    }
}

struct Import<'a> {
    options: &'a Options<'a>,
    client: &'a Client,
    manifest: &'a Manifest,
    closed_later: &'a BTreeSet<AccountId>,
}

/// Counts the records that this command has created, and those that existed before it.
///
/// A status can't tell them apart, because the command's own retry gets `exists` too. A timestamp can: records are
/// created in the order of their timestamps.
struct Counts {
    /// The timestamp of the newest record before this command; 0 if there was none.
    newest_before: u64,
    created: u64,
    exists: u64,
}

impl Counts {
    fn after(newest_before: Option<u64>) -> Counts {
        Counts { newest_before: newest_before.unwrap_or(0), created: 0, exists: 0 }
    }

    fn add(&mut self, timestamp: u64) {
        if timestamp > self.newest_before {
            self.created += 1;
        } else {
            self.exists += 1;
        }
    }
}

fn newest_record() -> QueryFilter {
    QueryFilter { limit: 1, flags: QueryFilterFlags::REVERSED, ..QueryFilter::default() }
}

impl Import<'_> {
    /// Fails unless the cluster is empty, or begins with the first account of this export, as after an interruption.
    async fn check_empty(&self) -> Result<(), Failure> {
        let filter = QueryFilter { limit: 1, ..QueryFilter::default() };
        let first = self.client.query_accounts(&filter).await?.value;
        let Some(there) = first.first() else { return Ok(()) };
        let ours = self.rows::<Account>()?.next().transpose()?;
        if ours.is_some_and(|account| account.id == there.id && account.timestamp == there.timestamp) {
            return Ok(());
        }
        Err(Failure::new(
            Kind::Conflict,
            format!("the cluster isn't empty: it has account {}, which isn't the first of this export", there.id),
        )
        .advise("an export keeps its timestamps, which only an empty cluster accepts: create a new one"))
    }

    fn rows<R: Record>(&self) -> Result<csv::Reader<R>, Failure> {
        csv::Reader::open(self.options.directory)
    }

    /// Creates the export's accounts. Fails at the first account that is refused.
    async fn accounts(&self) -> Result<Counts, Failure> {
        let bar = progress::bar("accounts", self.manifest.sums.accounts_count);
        record_progress(&bar);
        let filter = newest_record();
        let newest = self.client.query_accounts(&filter).await?.value;
        let mut counts = Counts::after(newest.first().map(|account| account.timestamp));
        let is_linked = |account: &Account| account.flags.contains(AccountFlags::LINKED);
        // An account's flags differ if an interrupted import has already created the transfer that closes it. This
        // hides no other difference, because `compare` checks all fields of every account.
        let exists = |account: &Account, status| match status {
            CreateAccountStatus::ExistsWithDifferentFlags => self.closed_later.contains(&account.id),
            status => status == CreateAccountStatus::Exists,
        };

        let rows = self.rows::<Account>()?.map(|account| account.map(|account| self.as_created(&account)));
        let mut requests = Requests::new(rows, self.options.batch);
        while let Some(accounts) = requests.next(is_linked)? {
            let created = self.client.create_accounts(&accounts).await?;
            for (account, result) in accounts.iter().zip(&created.results) {
                match result.status {
                    status if status == CreateAccountStatus::Created || exists(account, status) => {
                        counts.add(account.timestamp)
                    }
                    status @ CreateAccountStatus::ImportedEventTimestampMustNotAdvance => {
                        return Err(refused("account", account.id.0, status.name()).advise(CLOCK_IS_BEHIND));
                    }
                    status => return Err(refused("account", account.id.0, status.name()).advise(OTHER_WRITER)),
                }
            }
            bar.inc(accounts.len() as u64);
            record_progress(&bar);
        }
        bar.finish_and_clear();
        Ok(counts)
    }

    /// Creates the export's transfers and steps, and a void for each expiry. Fails at the first refusal.
    async fn transfers(&self) -> Result<Counts, Failure> {
        let sums = &self.manifest.sums;
        let bar = progress::bar("transfers", sums.transfers_count + sums.expiries_count);
        let filter = newest_record();
        let newest = self.client.query_transfers(&filter).await?.value.items;
        let mut counts = Counts::after(newest.first().map(|transfer| transfer.timestamp));
        let show_progress = |counts: &Counts| {
            bar.set_position(counts.created + counts.exists);
            record_progress(&bar);
        };

        let mut history = History::new(self.rows::<Transfer>()?, self.rows::<Expiry>()?, salt_of(self.manifest));
        let mut attempt = None;
        while !history.is_finished() {
            let transfers = std::iter::from_fn(|| history.next_transfer().transpose());
            let mut requests = Requests::new(transfers, self.options.batch);
            while let Some(transfers) = requests.next(|transfer| transfer.flags.contains(TransferFlags::LINKED))? {
                self.create_transfers(&transfers, &mut counts).await?;
                show_progress(&counts);
            }

            let steps = history.next_steps(self.options.batch.min(STEPS_MAX))?;
            self.create_steps(&steps, &mut attempt, &mut counts).await?;
            show_progress(&counts);
        }
        bar.finish_and_clear();
        Ok(counts)
    }

    async fn create_transfers(&self, transfers: &[Transfer], counts: &mut Counts) -> Result<(), Failure> {
        let target = Target { client: self.client };
        for (transfer, result) in transfers.iter().zip(create_transfers(target, transfers).await?) {
            match result.status {
                CreateTransferStatus::Created | CreateTransferStatus::Exists => counts.add(transfer.timestamp),
                status @ CreateTransferStatus::ImportedEventTimestampMustNotAdvance => {
                    return Err(refused("transfer", transfer.id.0, status.name()).advise(CLOCK_IS_BEHIND));
                }
                status => return Err(refused("transfer", transfer.id.0, status.name()).advise(OTHER_WRITER)),
            }
        }
        Ok(())
    }

    /// Books steps, and fails unless each has the exported legs. `attempt` is the attempt with which this import sends
    /// its steps. It is unknown until the first step that the cluster lacks.
    async fn create_steps(
        &self,
        steps: &[RebuiltStep],
        attempt: &mut Option<u16>,
        counts: &mut Counts,
    ) -> Result<(), Failure> {
        if steps.is_empty() {
            return Ok(());
        }
        if attempt.is_none()
            && let Some(first_new) = steps.iter().find(|step| step.legs[0].timestamp > counts.newest_before)
        {
            *attempt = Some(self.unused_attempt(first_new).await?);
        }

        for (step, result) in steps.iter().zip(self.send_steps(steps, attempt.unwrap_or(1)).await?) {
            check_step(step, &result)?;
            for leg in &step.legs {
                counts.add(leg.timestamp);
            }
        }
        Ok(())
    }

    /// Returns an attempt of which no earlier import has left a refusal, as one does if the cluster's clock is behind.
    ///
    /// An import ends with the request that was refused, so the first step that the cluster lacks has the highest
    /// refused attempt. That step is sent alone: once a later step is booked, its timestamp would be too old for good.
    async fn unused_attempt(&self, first_new: &RebuiltStep) -> Result<u16, Failure> {
        let results = self.send_steps(std::slice::from_ref(first_new), 1).await?;
        match results[0].refusal.as_ref().and_then(StepRefusal::next_attempt) {
            Some(next_attempt) => Ok(next_attempt),
            None => check_step(first_new, &results[0]).map(|()| 1),
        }
    }

    /// Sends one request and returns its results. Fails if a step wasn't admitted. Blocks on a quorum.
    async fn send_steps(&self, steps: &[RebuiltStep], attempt: u16) -> Result<Vec<StepResult>, Failure> {
        let request: Vec<Step> = steps.iter().map(|rebuilt| Step { attempt, ..rebuilt.step.clone() }).collect();
        let results = self.client.create_steps(&request).await?;
        stop_at_limit(results.iter().map(|result| result.status.code()))?;
        Ok(results)
    }

    /// Compares every account in the ledger with the file's, and returns the digest of their balances.
    async fn compare(&self) -> Result<String, Failure> {
        let bar = progress::bar("comparing", self.manifest.sums.accounts_count);
        let mut requests = Requests::new(self.rows::<Account>()?, EVENTS_MAX);
        let mut tally = Tally::default();
        while let Some(rows) = requests.next(|_| false)? {
            let ids: Vec<AccountId> = rows.iter().map(|account| account.id).collect();
            // The lookup returns the accounts in the order of the ids, and leaves out the missing ones.
            let found = self.client.lookup_accounts(&ids).await?.value;
            let mut found = found.iter().peekable();
            for row in &rows {
                let account = found.next_if(|account| account.id == row.id).cloned().unwrap_or_default();
                check_account(row, &account)?;
                tally.account(&account);
            }
            bar.inc(rows.len() as u64);
        }
        bar.finish_and_clear();
        Ok(tally.finish().balances_digest)
    }

    /// Returns the event that creates an account: without balances, limit and freeze, and open if a transfer closes it
    /// later.
    fn as_created(&self, account: &Account) -> Account {
        let created = records::as_created(account, self.closed_later);
        Account { flags: created.flags.with(AccountFlags::IMPORTED), ..created }
    }
}

/// Compares an account in the ledger with the exported one, apart from the flag `imported`.
fn check_account(row: &Account, found: &Account) -> Result<(), Failure> {
    if *found == (Account { flags: row.flags.with(AccountFlags::IMPORTED), ..row.clone() }) {
        return Ok(());
    }
    let differs = Account::COLUMNS.iter().find(|column| {
        let imported = if column.name == "flags" { u128::from(AccountFlags::IMPORTED.0) } else { 0 };
        (column.get)(row) | imported != (column.get)(found)
    });
    let what = match differs {
        Some(column) => format!("its {} is {}", column.name, (column.get)(found)),
        None => "it has another reference or memo".into(),
    };
    let message = format!("account {} differs from the export: {what} in the ledger", row.id);
    Err(Failure::new(Kind::Conflict, message).advise(OTHER_WRITER))
}

/// Fails unless a step is booked with exactly the exported legs.
fn check_step(step: &RebuiltStep, result: &StepResult) -> Result<(), Failure> {
    let refused = || Failure::new(Kind::Conflict, format!("{} was refused: {}", step.name(), result.status));
    match result.status {
        StepStatus::Created | StepStatus::Exists => step.check_legs(&result.legs),
        StepStatus::ImportedEventTimestampMustNotAdvance => Err(refused().advise(CLOCK_IS_BEHIND)),
        _ => Err(refused().advise(OTHER_WRITER)),
    }
}

fn refused(what: &str, id: u128, status: &str) -> Failure {
    Failure::new(Kind::Conflict, format!("{what} {id} was refused: {status}"))
}

const CLOCK_IS_BEHIND: &str =
    "its timestamp is later than this cluster's time: compare the clocks, and repeat the import later";
const OTHER_WRITER: &str = "was anything else written to this cluster? Start again with an empty one";

/// Returns an exported transfer as the ledger has it after the import.
fn imported(transfer: Transfer) -> Transfer {
    Transfer { flags: transfer.flags.with(TransferFlags::IMPORTED), timeout: 0, ..transfer }
}

/// Returns the high half of the voids' ids. It is derived from the files' SHA-256, so no writer can have chosen such an
/// id for an exported transfer.
fn salt_of(manifest: &Manifest) -> u64 {
    xxh3_64(manifest.files.iter().map(|file| file.sha256.as_str()).collect::<String>().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_full_and_never_split_a_chain() {
        let requests = |events: &str, batch: usize| {
            let mut requests = Requests::new(events.chars().map(Ok), batch);
            let mut all = Vec::new();
            while let Some(request) = requests.next(|event| event.is_uppercase())? {
                all.push(request.into_iter().collect::<String>());
            }
            Ok::<_, Failure>(all.join(" "))
        };
        assert_eq!(requests("abcdefgh", 3).unwrap(), "abc def gh");
        assert_eq!(requests("abCDe", 4).unwrap(), "ab CDe");
        assert_eq!(requests("aBCDe", 4).unwrap(), "a BCDe");
        assert!(requests("aBCDEf", 4).unwrap_err().message.contains("chain"));
    }
}
