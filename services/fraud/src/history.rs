//! Replays past transfers, from a cluster or from CSV files, and says which of them were frauds.

use std::{
    collections::{HashMap, HashSet},
    path::{Path, PathBuf},
};

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use jangbu_client::{
    Account, AccountId, Amount, ChangeEvent, ChangeEventsFilter, Client, Cursor, EventStream, Transfer, TransferFlags,
    TransferId, system_clock,
};
use jangbu_program::{
    Failure, connection,
    table::{self, Columns, NamedRow, Others},
    text, time_zone,
};

use crate::{
    access::Access,
    cases::{Cases, Verdict},
    config::{Config, Side},
    detector::{Detector, Finding},
    features::{Event, Verdicts},
    model::Model,
    window::{DAY, SECOND_NS},
};

#[derive(Args)]
pub(crate) struct History {
    /// Evaluate payments starting from this day: a date, or a duration before now, such as 30d. Earlier payments are
    /// only used to fill the windows. Default: 30d, or all payments with --csv.
    #[arg(long, value_name = "DAY")]
    since: Option<String>,
    /// Read transfers from this file instead of a cluster. The file has the same columns as for `jangbu import`, and
    /// must be in chronological order. May be repeated.
    #[arg(long, value_name = "FILE", requires = "accounts")]
    csv: Vec<PathBuf>,
    /// A CSV file of the accounts that those transfers use: id, code, and optionally user_data_32 and timestamp.
    #[arg(long, value_name = "FILE", requires = "csv")]
    accounts: Option<PathBuf>,
    /// Read each transfer's time from this column, in seconds since 1970, instead of from `timestamp`.
    #[arg(long, value_name = "COLUMN", requires = "csv")]
    seconds_column: Option<String>,
    /// A CSV file that lists the fraudulent transfers in its `id` column. Default: the payments of each account and day
    /// that has a fraud verdict.
    #[arg(long, value_name = "FILE")]
    labels: Option<PathBuf>,
    #[command(flatten)]
    access: Access,
}

/// A transfer of the replay.
pub(crate) struct Replayed<'a> {
    pub(crate) event: Event<'a>,
    /// The detector's result, or `None` if the transfer is not a payment or was made before `--since`.
    pub(crate) finding: Option<Finding>,
    pub(crate) is_fraud: bool,
}

impl History {
    /// Runs each past transfer through a detector, and calls `visit` with the result. Blocks on a quorum, unless it
    /// reads files.
    ///
    /// With `--labels`, that file says which transfers were frauds. Otherwise the reviewers' verdicts say it.
    pub(crate) async fn replay(
        &self,
        config: &Config,
        model: Option<&Model>,
        mut visit: impl FnMut(Replayed<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let since = match &self.since {
            Some(day) => parse_day("--since", day, config)?,
            None if self.csv.is_empty() => parse_day("--since", "30d", config)?,
            None => 0,
        };
        let mut detector = Detector::new(config, model, since);
        let start = detector.history_start();
        let mut unseen_labels = match &self.labels {
            Some(path) => read_labels(path)?,
            None => HashSet::new(),
        };

        let bar = ProgressBar::no_length();
        bar.set_style(ProgressStyle::with_template("{human_pos} transfers").expect("it is a template"));
        let mut observe = |verdicts: &Verdicts, event: Event<'_>, is_confirmed: bool| {
            let is_fraud =
                if self.labels.is_some() { unseen_labels.remove(&event.transfer.id.0) } else { is_confirmed };
            bar.inc(1);
            visit(Replayed { event, finding: detector.observe(verdicts, event), is_fraud })
        };
        let replayed = match &self.accounts {
            Some(accounts) => self.replay_files(config, accounts, |event| observe(&Verdicts::new(), event, false)),
            None => self.replay_ledger(config, start, observe).await,
        };
        bar.finish_and_clear();

        if replayed.is_ok() && !unseen_labels.is_empty() {
            eprintln!("warning: {} id(s) in --labels don't match any transfer that was read", unseen_labels.len());
        }
        replayed
    }

    /// Reads the watched ledger's transfers from the timestamp `start` up to the present.
    ///
    /// `observe` receives the verdicts, each transfer, and whether a reviewer has confirmed a fraud of its payer or its
    /// payee on that day.
    async fn replay_ledger(
        &self,
        config: &Config,
        start: u64,
        mut observe: impl FnMut(&Verdicts, Event<'_>, bool) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let client = self.access.cluster.client()?;
        let end = client.latest_cursor().await.map_err(connection::failure)?;
        let cases = Cases::read(&self.access, config).await?;
        let frauds = cases.all().filter(|case| case.verdict() == Some(Verdict::Fraud));
        let frauds: HashSet<_> =
            frauds.map(|case| (case.alert.on, case.alert.account, case.alert.day.clone())).collect();

        let mut changes = follow(&client, config, start);
        loop {
            let page = changes.next_page().await.map_err(connection::failure)?;
            for event in events(&page.events) {
                let is_confirmed = |side, account: &Account| {
                    // The first test spares most accounts the formatting of the day.
                    cases.verdicts.contains_key(&account.id)
                        && frauds.contains(&(side, account.id.0, config.day(event.transfer.timestamp)))
                };
                let is_fraud = is_confirmed(Side::Payer, event.payer) || is_confirmed(Side::Payee, event.payee);
                observe(&cases.verdicts, event, is_fraud)?;
            }
            if !page.has_more || page.cursor.next_number() >= end.next_number() {
                return Ok(());
            }
        }
    }

    /// Reads the transfers of the `--csv` files, and passes each to `observe` with its two accounts. Fails at the first
    /// row that is invalid, repeated or out of order.
    fn replay_files(
        &self,
        config: &Config,
        accounts_path: &Path,
        mut observe: impl FnMut(Event<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let accounts = read_accounts(accounts_path)?;
        let time_column = self.seconds_column.as_deref().unwrap_or("timestamp");
        let parse_time = if self.seconds_column.is_some() { parse_seconds } else { parse_timestamp };
        let columns = Columns::Named {
            required: &["id", time_column, "debit_account_id", "credit_account_id", "amount", "code"],
            optional: &["ledger", "flags", "original_id"],
            others: Others::Listed,
        };
        let mut seen_ids = HashSet::new();
        let mut previous_timestamp = 0;
        for path in &self.csv {
            // A failure of `observe` isn't the row's fault, so it replaces the reader's error.
            let mut observer_failure: Option<Failure> = None;
            let read = table::read_file(path, columns, |row| {
                if row.parse_optional("ledger", parse_integer)?.is_some_and(|ledger: u32| ledger != config.ledger) {
                    return Err("ledger: doesn't match the ledger in the rules file".into());
                }
                let timestamp = row.parse(time_column, parse_time)?;
                if timestamp < previous_timestamp {
                    return Err(format!("{time_column}: is earlier than in the previous row"));
                }
                previous_timestamp = timestamp;

                let transfer = parse_transfer(row, timestamp)?;
                if !seen_ids.insert(transfer.id) {
                    return Err("id: duplicates an earlier row".into());
                }
                let account = |column: &str| {
                    let id = row.parse(column, text::id)?;
                    accounts.get(&id).ok_or_else(|| format!("{column}: account not found in --accounts"))
                };
                let payer = account("debit_account_id")?;
                let payee = account("credit_account_id")?;
                observe(Event { transfer: &transfer, payer, payee })
                    .map_err(|failure| observer_failure.insert(failure).message.clone())
            });
            observer_failure.map_or(read, Err)?;
        }
        Ok(())
    }
}

/// Parses the transfer in a row, except for its accounts.
fn parse_transfer(row: &NamedRow, timestamp: u64) -> Result<Transfer, String> {
    let mut transfer = Transfer {
        id: TransferId(row.parse("id", text::id)?),
        amount: Amount(row.parse("amount", text::number)?),
        code: row.parse("code", parse_integer)?,
        flags: row.parse_optional("flags", text::transfer_flags)?.unwrap_or_default(),
        timestamp,
        ..Transfer::default()
    };
    if transfer.code == 0 {
        return Err("code: must not be 0: a post must have the same code as its hold".into());
    }
    let mut fields = transfer.shared_fields();
    fields.original_id = TransferId(row.parse_optional("original_id", text::id)?.unwrap_or_default());
    transfer.set_shared_fields(fields).map_err(|invalid| format!("{}: {}", invalid.field, invalid.reason))?;
    if transfer.flags.contains(TransferFlags::REFUND) && fields.original_id == TransferId::ZERO {
        return Err("original_id: a refund must specify the id of the original payment".into());
    }
    if transfer.amount.0 == u128::MAX {
        return Err(
            "amount: specify the amount that was actually posted, not the special value for the full amount".into()
        );
    }
    Ok(transfer)
}

/// Reads the ids of the fraudulent transfers from a CSV file.
fn read_labels(path: &Path) -> Result<HashSet<u128>, Failure> {
    let columns = Columns::Named { required: &["id"], optional: &[], others: Others::Listed };
    let mut ids = HashSet::new();
    table::read_file(path, columns, |row| {
        ids.insert(row.parse("id", text::id)?);
        Ok(())
    })?;
    Ok(ids)
}

/// Reads the accounts of a CSV file, by id. Fails if an id is repeated.
fn read_accounts(path: &Path) -> Result<HashMap<u128, Account>, Failure> {
    let columns =
        Columns::Named { required: &["id", "code"], optional: &["user_data_32", "timestamp"], others: Others::Listed };
    let mut accounts = HashMap::new();
    table::read_file(path, columns, |row| {
        let account = Account {
            id: AccountId(row.parse("id", text::id)?),
            code: row.parse("code", parse_integer)?,
            user_data_32: row.parse_optional("user_data_32", parse_integer)?.unwrap_or_default(),
            timestamp: row.parse_optional("timestamp", parse_timestamp)?.unwrap_or_default(),
            ..Account::default()
        };
        if accounts.insert(account.id.0, account).is_some() {
            return Err("id: duplicates an earlier row".into());
        }
        Ok(())
    })?;
    Ok(accounts)
}

/// Follows the watched ledger from a timestamp on.
pub(crate) fn follow(client: &Client, config: &Config, timestamp_min: u64) -> EventStream {
    client.follow(ChangeEventsFilter {
        ledger: config.ledger,
        timestamp_min,
        ..ChangeEventsFilter::after(Cursor::START)
    })
}

/// Returns the transfers of change events, with their accounts. Expiries are left out, because they repeat their holds.
pub(crate) fn events(changes: &[ChangeEvent]) -> impl Iterator<Item = Event<'_>> {
    let transfers = changes.iter().filter(|change| change.kind.records_transfer());
    transfers.map(|change| Event {
        transfer: &change.transfer,
        payer: &change.debit_account,
        payee: &change.credit_account,
    })
}

/// Parses an option's value, a date or a duration back from now. Returns the timestamp at which that local day begins.
pub(crate) fn parse_day(option: &str, value: &str, config: &Config) -> Result<u64, Failure> {
    if let Ok(day) = time_zone::parse_day(value) {
        return Ok(config.time_zone.start_of_day(day));
    }

    // Without a unit, a mistyped date such as 20261130 would be read as seconds.
    let has_unit = value.ends_with(char::is_alphabetic);
    match text::duration(value) {
        Ok(duration) if has_unit && duration.as_secs() < 36_500 * DAY => {
            // On the local calendar, `1d` is yesterday also if a day had 23 or 25 hours.
            let now = config.time_zone.rules().to_datetime(time_zone::instant(system_clock()()));
            Ok(config.time_zone.start_of_day(now.saturating_sub(duration).date()))
        }
        _ => Err(Failure::usage(format!("{option}: must be a date such as 2026-11-30, or a duration such as 30d"))),
    }
}

/// Parses a timestamp. A time in 1970 is refused, because its number was probably meant in another unit.
fn parse_timestamp(cell: &str) -> Result<u64, String> {
    let timestamp = text::timestamp(cell)?;
    if timestamp < 365 * DAY * SECOND_NS {
        return Err(
            "the time is in 1970: numbers are read as nanoseconds, except in the --seconds-column of a transfers file"
                .into(),
        );
    }
    Ok(timestamp)
}

/// Parses seconds since 1970, and returns them as a timestamp.
fn parse_seconds(cell: &str) -> Result<u64, String> {
    let seconds: u32 = parse_integer(cell)?;
    Ok(u64::from(seconds) * SECOND_NS)
}

fn parse_integer<T: TryFrom<u128>>(cell: &str) -> Result<T, String> {
    T::try_from(text::number(cell)?).map_err(|_| "the value is too large".into())
}
