//! Replays past transfers, from a cluster or from CSV files, and says which of them were frauds.

use std::{
    collections::{HashMap, HashSet},
    path::{Path, PathBuf},
};

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use jangbu_client::{
    Account, AccountId, Amount, ChangeEvent, ChangeEventsFilter, Client, Cursor, Follower, Transfer, TransferFlags,
    TransferId, system_clock,
};
use jangbu_shared::{Failure, connection, interruption, text};

use crate::{
    Access,
    cases::{Cases, Verdict},
    config::{Config, Side},
    detector::{Detector, Finding},
    features::{Event, Verdicts},
    model::Model,
    window::{DAY, SECOND_NS},
};

#[derive(Args)]
pub(crate) struct History {
    /// From which day on payments are judged: a date, or a duration back from now, as 30d. Earlier ones only fill the windows.
    /// Default: 30d; with --csv, all.
    #[arg(long, value_name = "DAY")]
    since: Option<String>,
    /// Reads transfers from this file instead of a cluster: columns as for `jangbu import`, in order of time. May be repeated.
    #[arg(long, value_name = "FILE", requires = "accounts")]
    csv: Vec<PathBuf>,
    /// Their accounts: id, code, and optionally user_data_32 and timestamp.
    #[arg(long, value_name = "FILE", requires = "csv")]
    accounts: Option<PathBuf>,
    /// The transfers' column with their time, if it is another than `timestamp` and has seconds since 1970.
    #[arg(long, value_name = "COLUMN", requires = "csv")]
    seconds_column: Option<String>,
    /// A CSV file whose column `id` has the fraudulent transfers. Default: the payments of each account and day with the
    /// verdict fraud.
    #[arg(long, value_name = "FILE")]
    labels: Option<PathBuf>,
    #[command(flatten)]
    access: Access,
}

/// A transfer of the replay.
pub(crate) struct Replayed<'a> {
    pub(crate) event: Event<'a>,
    /// `None`: it is no payment, or is before `--since`.
    pub(crate) finding: Option<Finding>,
    pub(crate) is_fraud: bool,
}

impl History {
    /// Visits each transfer. Blocks on a quorum, unless it reads files.
    pub(crate) async fn replay(
        &self,
        config: &Config,
        model: Option<&Model>,
        mut visit: impl FnMut(Replayed<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let since = self.since.as_deref().or(self.csv.is_empty().then_some("30d"));
        let since = since.map_or(Ok(0), |since| moment("--since", since, config))?;
        let (mut detector, mut labels) = (Detector::new(config, model, since), HashSet::new());
        if let Some(path) = &self.labels {
            read_csv(path, |row| row.get("id", text::id).map(|id| _ = labels.insert(id)))?;
        }
        let (start, bar) = (detector.history_start(), ProgressBar::no_length());
        bar.set_style(ProgressStyle::with_template("{human_pos} transfers").expect("it is a template"));
        let mut observe = |verdicts: &Verdicts, event: Event<'_>, is_confirmed: bool| {
            let is_fraud = if self.labels.is_some() { labels.remove(&event.transfer.id.0) } else { is_confirmed };
            bar.inc(1);
            visit(Replayed { event, finding: detector.observe(verdicts, event), is_fraud })
        };
        let replayed = match &self.accounts {
            Some(accounts) => self.replay_files(config, accounts, |event| observe(&Verdicts::new(), event, false)),
            None => self.replay_ledger(config, start, observe).await,
        };
        bar.finish_and_clear();
        if replayed.is_ok() && !labels.is_empty() {
            eprintln!("warning: {} id(s) of --labels are of no transfer that was read", labels.len());
        }
        replayed
    }

    async fn replay_ledger(
        &self,
        config: &Config,
        start: u64,
        mut observe: impl FnMut(&Verdicts, Event<'_>, bool) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let client = self.access.cluster.client()?;
        let end = client.latest_cursor().await.map_err(connection::failure)?;
        let cases = Cases::read(&self.access, config).await?;
        let frauds = cases.all().filter(|case| case.verdict.is_some_and(|(verdict, _)| verdict == Verdict::Fraud));
        let frauds: HashSet<_> =
            frauds.map(|case| (case.alert.on, case.alert.account, case.alert.day.clone())).collect();
        let mut follower = follow(&client, config, start);
        loop {
            let page = follower.next_page().await.map_err(connection::failure)?;
            for event in events(&page.events) {
                let is_confirmed = |side, account: &Account| {
                    cases.verdicts.contains_key(&account.id)
                        && frauds.contains(&(side, account.id.0, config.day(event.transfer.timestamp)))
                };
                observe(
                    &cases.verdicts,
                    event,
                    is_confirmed(Side::Payer, event.payer) || is_confirmed(Side::Payee, event.payee),
                )?;
            }
            if !page.has_more || page.cursor.next_number() >= end.next_number() {
                return Ok(());
            }
        }
    }

    fn replay_files(
        &self,
        config: &Config,
        accounts_path: &Path,
        mut observe: impl FnMut(Event<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (mut accounts, mut ids) = (HashMap::new(), HashSet::new());
        read_csv(accounts_path, |row| {
            let account = Account {
                id: AccountId(row.get("id", text::id)?),
                code: row.get("code", small)?,
                user_data_32: row.optional("user_data_32", small)?.unwrap_or_default(),
                timestamp: row.optional("timestamp", timestamp)?.unwrap_or_default(),
                ..Account::default()
            };
            accounts.insert(account.id.0, account).map_or(Ok(()), |_| Err(row.invalid("id", "an earlier row has it")))
        })?;
        let (mut last, time_column) = (0, self.seconds_column.as_deref().unwrap_or("timestamp"));
        let seconds = |cell: &str| small::<u32>(cell).map(|seconds| u64::from(seconds) * SECOND_NS);
        for path in &self.csv {
            read_csv(path, |row| {
                if row.optional("ledger", small)?.is_some_and(|ledger: u32| ledger != config.ledger) {
                    return Err(row.invalid("ledger", "it isn't the ledger of the rules"));
                }
                let timestamp =
                    row.get(time_column, if self.seconds_column.is_some() { seconds } else { timestamp })?;
                if timestamp < std::mem::replace(&mut last, timestamp) {
                    return Err(row.invalid(time_column, "it is earlier than the row before"));
                }
                let transfer = &mut Transfer {
                    id: TransferId(row.get("id", text::id)?),
                    amount: Amount(row.get("amount", text::number)?),
                    code: row.get("code", small)?,
                    flags: row.optional("flags", text::transfer_flags)?.unwrap_or_default(),
                    timestamp,
                    ..Transfer::default()
                };
                if !ids.insert(transfer.id) {
                    return Err(row.invalid("id", "an earlier row has it"));
                }
                if transfer.code == 0 {
                    return Err(row.invalid("code", "must not be 0: a post has the code of its hold"));
                }
                let mut fields = transfer.shared_fields();
                fields.original_id = TransferId(row.optional("original_id", text::id)?.unwrap_or_default());
                transfer.set_shared_fields(fields).map_err(|invalid| row.invalid(invalid.field, invalid.reason))?;
                if transfer.flags.contains(TransferFlags::REFUND) && fields.original_id == TransferId::ZERO {
                    return Err(row.invalid("original_id", "a refund needs the id of its payment"));
                }
                if transfer.amount.0 == u128::MAX {
                    return Err(row.invalid("amount", "write the amount that was posted, not the one that means all"));
                }
                let account = |name| {
                    accounts.get(&row.get(name, text::id)?).ok_or_else(|| row.invalid(name, "--accounts lacks it"))
                };
                observe(Event { transfer, payer: account("debit_account_id")?, payee: account("credit_account_id")? })
            })?;
        }
        Ok(())
    }
}

/// Follows the watched ledger from a timestamp on.
pub(crate) fn follow(client: &Client, config: &Config, timestamp_min: u64) -> Follower {
    client.follow(ChangeEventsFilter {
        ledger: config.ledger,
        timestamp_min,
        ..ChangeEventsFilter::after(Cursor::START)
    })
}

/// Without the expiries, which repeat their holds.
pub(crate) fn events(changes: &[ChangeEvent]) -> impl Iterator<Item = Event<'_>> {
    let transfers = changes.iter().filter(|change| change.kind.records_transfer());
    transfers.map(|it| Event { transfer: &it.transfer, payer: &it.debit_account, payee: &it.credit_account })
}

/// The timestamp of the start of a local day: a date, or the day of a duration back from now.
pub(crate) fn moment(option: &str, value: &str, config: &Config) -> Result<u64, Failure> {
    if let Ok(midnight) = text::timestamp(&format!("{value}T00:00:00Z")) {
        return Ok(config.timestamp(midnight / SECOND_NS));
    }
    let back =
        text::duration(value).ok().filter(|back| value.ends_with(char::is_alphabetic) && back.as_secs() < 36_500 * DAY);
    let back =
        back.ok_or_else(|| Failure::usage(format!("{option}: must be a date, as 2026-11-30, or a duration, as 30d")))?;
    Ok(config.timestamp(config.time(system_clock()().saturating_sub(back.as_nanos() as u64)) / DAY * DAY))
}

fn timestamp(cell: &str) -> Result<u64, String> {
    let too_early = "it is in 1970: a number is nanoseconds, except in the transfers' --seconds-column";
    Some(text::timestamp(cell)?).filter(|at| *at >= 365 * DAY * SECOND_NS).ok_or_else(|| too_early.into())
}

fn small<T: TryFrom<u128>>(cell: &str) -> Result<T, String> {
    T::try_from(text::number(cell)?).map_err(|_| "it is too large".into())
}

struct Row<'a> {
    path: &'a Path,
    header: &'a csv::StringRecord,
    cells: &'a csv::StringRecord,
}

fn read_csv(path: &Path, mut visit: impl FnMut(Row<'_>) -> Result<(), Failure>) -> Result<(), Failure> {
    let invalid = |error: csv::Error| Failure::usage(format!("{}: {error}", path.display()));
    let mut reader = csv::Reader::from_path(path).map_err(invalid)?;
    let (header, mut cells) = (reader.headers().map_err(invalid)?.clone(), csv::StringRecord::new());
    while reader.read_record(&mut cells).map_err(invalid)? {
        visit(Row { path, header: &header, cells: &cells })?;
    }
    interruption::check()
}

impl Row<'_> {
    fn get<T>(&self, name: &str, parse: fn(&str) -> Result<T, String>) -> Result<T, Failure> {
        self.optional(name, parse)?.ok_or_else(|| self.invalid(name, "the column is missing, or its cell is empty"))
    }

    fn optional<T>(&self, name: &str, parse: fn(&str) -> Result<T, String>) -> Result<Option<T>, Failure> {
        let cell = self.header.iter().zip(self.cells).find(|(column, cell)| *column == name && !cell.is_empty());
        cell.map(|(_, cell)| parse(cell).map_err(|error| self.invalid(name, &error))).transpose()
    }

    fn invalid(&self, name: &str, why: &str) -> Failure {
        let line = self.cells.position().map_or(0, csv::Position::line);
        Failure::usage(format!("{}, line {line}, {name}: {why}", self.path.display()))
    }
}
