//! `jangbu import`: creates accounts and transfers from CSV files or from an export, and compares the balances.
//!
//! ```text
//!     archive/src/import   CSV to an extract: the rows, and what is wrong with them
//!     plan                 which rows are new, and in which order the ledger accepts them;  rehearsal: the rules on a copy
//!     run                  creates what is planned, through failovers
//!     report               the result;  compare: a row against the ledger's record
//!     from_export          a directory of `jangbu export`
//! ```
//!
//! `jangbu migrate` uses the same steps.
//!
//! Invariants
//! * If any row of a file is invalid or would be refused, nothing is created.
//! * An import can be interrupted and repeated: ids come from the file, so nothing is created twice.

pub mod compare;
pub mod from_export;
pub mod plan;
pub mod rehearsal;
pub mod report;
pub mod run;

use std::{
    collections::BTreeSet,
    fs::File,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, ValueEnum};
use jangbu_archive::import::{
    amount::{Notation, Scale},
    csv, date,
    extract::{Extract, Origin},
};
use jangbu_client::Client;
use jangbu_ledger::{Account, AccountFlags, AccountId, Amount, Balances, Transfer, TransferFlags};

use self::{
    plan::{Plan, Target},
    report::Report,
};
use crate::{connection::Global, error::Failure, interruption, output, progress, text};

/// How long to retry while the cluster is unavailable: many elections.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu import payments.csv --format csv --accounts accounts.csv --scale 2 --dry-run
  jangbu import payments.csv --format csv --map id=nr --map amount=betrag --amounts 1.234,56
  # a directory of `jangbu export` (CSV), into an empty cluster
  jangbu import books --format export

CSV columns of transfers: id debit_account_id credit_account_id amount ledger code
  optional:               pending_id original_id limit user_data_128 user_data_64 user_data_32 timeout flags
                          reference memo timestamp debit_balance_after credit_balance_after journal
CSV columns of accounts:  id ledger code
  optional:               user_data_128 user_data_64 user_data_32 flags balance reference memo
Text is UTF-8; cells are separated by commas, semicolons, tabs or |.

A bank's statement has no ids, and the view of one account. Of account 41, whose payments come
from and go to account 9000:
  Date;Text;Out;In;Balance
  2025-12-01;Salary;;2,500.00;2,500.00
  2025-12-02;Coffee;4.50;;2,495.50
is loaded by
  jangbu import statement.csv --format csv --accounts accounts.csv --scale 2 --amounts 1,234.56 \\
    --set debit_account_id=41 --set credit_account_id=9000 --set ledger=700 --set code=1 \\
    --map amount=Out --map reverse_amount=In --map debit_balance_after=Balance \\
    --map timestamp=Date --utc-offset +09:00 \\
    --id-from debit_account_id --id-from Date --id-from Balance
Where one column has both directions, with a minus for what was paid out:
    --set debit_account_id=9000 --set credit_account_id=41 --map signed_amount=Amount
Where a column says D for what was paid out, and C for what came in:
    --map amount=Amount --forward-if Side=D --reverse-if Side=C

Every row is tried with the ledger's rules first. Nothing is created if one is invalid (exit code 2),
doesn't add up to its balance (3) or would be refused (7). An end balance that differs is exit code 3.
An interrupted import can be repeated: what exists already is skipped.")]
pub struct Arguments {
    /// The CSV file, or the directory of an export.
    pub file: PathBuf,
    /// The format of the input.
    #[arg(long, value_enum)]
    pub format: Format,
    /// Only check the rows: on the cluster's accounts or, if no cluster is named, as in an empty cluster.
    #[arg(long)]
    pub dry_run: bool,
    /// csv: a file of accounts to create first.
    #[arg(long, value_name = "FILE")]
    pub accounts: Option<PathBuf>,
    /// csv: gives every row the time of its creation. Needed if the cluster has records that are later than the rows.
    #[arg(long)]
    pub no_dates: bool,
    /// Events per request, 1 to 8189.
    #[arg(long, default_value_t = 8_189, value_parser = clap::value_parser!(u32).range(1..=8_189))]
    pub batch: u32,
    /// How long to retry while the cluster is unavailable.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = text::duration)]
    pub patience: Duration,
    #[command(flatten)]
    pub reading: ReadingOptions,
}

/// How to read a CSV file.
#[derive(Clone, Debug, Default, PartialEq, Args)]
#[command(next_help_heading = "Reading CSV")]
pub struct ReadingOptions {
    /// The column of a field of transfers, as FIELD=COLUMN. May be repeated.
    #[arg(long, value_name = "FIELD=COLUMN", value_parser = field)]
    map: Vec<(String, String)>,
    /// A field's value in all transfers, as FIELD=VALUE. May be repeated.
    #[arg(long, value_name = "FIELD=VALUE", value_parser = field)]
    set: Vec<(String, String)>,
    /// A column that ids are derived from, where the file has none. May be repeated. Equal rows of one file get different ids.
    /// Another text makes another id, so import files as the bank wrote them.
    #[arg(long, value_name = "COLUMN")]
    id_from: Vec<String>,
    /// Accepts any text as an id, by hashing it. Lower-case UUIDs and decimal numbers without leading zeros stay what they are.
    #[arg(long)]
    text_ids: bool,
    /// How the file writes 1234.56, such as 1,234.56 or 1.234,56. Without it, only 1234.56 and 1234 are read, and what could
    /// be two amounts is refused.
    #[arg(long, value_name = "EXAMPLE")]
    amounts: Option<Notation>,
    /// The currency's sign or code that stands before or after amounts.
    #[arg(long, value_name = "SIGN")]
    currency: Option<String>,
    /// Decimal places between the file's unit and the ledger's; at 2, 12.50 is 1250.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=i64::from(Scale::PLACES_MAX)))]
    scale: u32,
    /// A value of a direction column whose rows move money from the debit to the credit account. May be repeated.
    #[arg(long, value_name = "COLUMN=VALUE", value_parser = pair, requires = "reverse_if")]
    forward_if: Vec<(String, String)>,
    /// A value of that column whose rows move money the other way. May be repeated.
    #[arg(long, value_name = "COLUMN=VALUE", value_parser = pair, requires = "forward_if")]
    reverse_if: Vec<(String, String)>,
    /// The order of year, month and day in dates: ymd, dmy or mdy.
    #[arg(long, value_name = "ORDER", default_value = "ymd")]
    dates: date::Order,
    /// The offset from UTC of dates and times that have none, such as +09:00.
    #[arg(long, value_name = "OFFSET", allow_hyphen_values = true)]
    utc_offset: Option<date::Offset>,
    /// The file begins with its newest row.
    #[arg(long)]
    newest_first: bool,
    /// The file has no header; its columns are called 1, 2, 3 and so on. Needs --separator.
    #[arg(long)]
    no_header: bool,
    /// Between cells: ',', ';', '|' or tab. By default the one in the header.
    #[arg(long, value_name = "CHARACTER", value_parser = [",", ";", "|", "tab"], hide_possible_values = true)]
    separator: Option<String>,
    /// Lines above the header.
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    skip_lines: u64,
    /// Confirms that quoted cells may span lines. Without it they are refused, as stray quotes would hide the rows between them.
    #[arg(long)]
    multiline: bool,
}

impl ReadingOptions {
    pub fn reading(&self) -> Result<csv::Reading, Failure> {
        let mut fields = BTreeSet::new();
        if let Some((field, _)) = self.map.iter().chain(&self.set).find(|(field, _)| !fields.insert(field)) {
            return Err(Failure::usage(format!("--map and --set name `{field}` more than once")).advise("choose one"));
        }
        let options = self.clone();
        Ok(csv::Reading {
            map: options.map.into_iter().collect(),
            set: options.set.into_iter().collect(),
            id_from: options.id_from,
            text_ids: options.text_ids,
            notation: options.amounts,
            currency: options.currency,
            scale: Scale::All(options.scale),
            forward_if: options.forward_if,
            reverse_if: options.reverse_if,
            dates: options.dates,
            utc_offset: options.utc_offset,
            newest_first: options.newest_first,
            no_header: options.no_header,
            separator: options.separator.as_ref().map(|name| if name == "tab" { b'\t' } else { name.as_bytes()[0] }),
            skip_lines: options.skip_lines,
            multiline: options.multiline,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Comma-separated values with a header line.
    Csv,
    /// A directory written by `jangbu export` as CSV: into an empty cluster, with the original timestamps.
    Export,
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write a name, `=` and a value")?;
    Ok((name.to_string(), value.to_string()))
}

fn field(text: &str) -> Result<(String, String), String> {
    let (field, value) = pair(text)?;
    match csv::TRANSFER_FIELDS.contains(&field.as_str()) {
        true => Ok((field, value)),
        false => Err(format!("there is no field `{field}`; there are: {}", csv::TRANSFER_FIELDS.join(", "))),
    }
}

/// Reads CSV files. Blocks on the disk.
pub fn read_files(
    transfers: &Path,
    accounts: Option<&Path>,
    reading: &csv::Reading,
    is_whole_history: bool,
) -> Result<Extract, Failure> {
    let open = |path: &Path| File::open(path).map_err(|error| Failure::unreadable(path, &error));
    let (transfers, accounts) = (open(transfers)?, accounts.map(open).transpose()?);
    let bar = progress::bytes("reading", transfers.metadata()?.len());
    let extract = Extract::read(bar.wrap_read(transfers), accounts, reading, Origin::File, is_whole_history);
    bar.finish_and_clear();
    interruption::check()?;
    extract
}

/// The ledgers of an extract's accounts and transfers.
pub fn ledgers(extract: &Extract) -> BTreeSet<u32> {
    let of_transfers = extract.control_totals().ledgers.into_iter().map(|total| total.ledger);
    extract.accounts.iter().map(|row| row.account.ledger).chain(of_transfers).collect()
}

/// Returns the accounts that a transfer closes.
pub fn closed_by(transfer: &Transfer) -> impl Iterator<Item = AccountId> {
    let debit = transfer.flags.contains(TransferFlags::CLOSING_DEBIT).then_some(transfer.debit_account_id);
    let credit = transfer.flags.contains(TransferFlags::CLOSING_CREDIT).then_some(transfer.credit_account_id);
    debit.into_iter().chain(credit)
}

/// Returns an account without what transfers have changed: its balances, its limit, a freeze, and the flag `closed` if it is among
/// `closed_later`.
pub fn as_created(account: &Account, closed_later: &BTreeSet<AccountId>) -> Account {
    let mut flags = account.flags.without(AccountFlags::FROZEN);
    if closed_later.contains(&account.id) {
        flags = flags.without(AccountFlags::CLOSED);
    }
    let mut created = Account { flags, limit: Amount::ZERO, ..account.clone() };
    created.set_balances(Balances::default());
    created
}

impl Arguments {
    /// Transfers and accounts in CSV files, with default settings.
    pub fn csv(transfers: PathBuf, accounts: PathBuf) -> Arguments {
        Arguments {
            file: transfers,
            format: Format::Csv,
            dry_run: false,
            accounts: Some(accounts),
            no_dates: false,
            batch: 8_189,
            patience: RETRY_TIMEOUT,
            reading: ReadingOptions::default(),
        }
    }

    pub async fn run(self, global: &Global) -> Result<(), Failure> {
        if self.format == Format::Export {
            return self.run_export(global).await;
        }
        let report = self.report_of(global).await?;
        output::show(global.output, &report, Report::text)?;
        report.check()
    }

    fn client(&self, global: &Global) -> Result<Client, Failure> {
        Ok(global.client()?.with_retry_timeout(self.patience))
    }

    async fn run_export(&self, global: &Global) -> Result<(), Failure> {
        if self.accounts.is_some() || self.no_dates || self.reading != ReadingOptions::default() {
            let message = "--accounts, --no-dates and the options for reading CSV don't apply to an export";
            return Err(Failure::usage(message).advise("leave them out"));
        }
        let client = if self.dry_run { None } else { Some(self.client(global)?) };
        let options = from_export::Options { directory: &self.file, batch: self.batch as usize };
        from_export::run(&options, client.as_ref(), global.output).await
    }

    /// Plans, and unless it is a dry run creates and compares.
    pub async fn report_of(&self, global: &Global) -> Result<Report, Failure> {
        let extract = read_files(&self.file, self.accounts.as_deref(), &self.reading.reading()?, false)?;
        let mut report = Report::of(&extract, self.file.display().to_string(), self.dry_run);
        // A dry run goes on, to name everything at once.
        if !extract.problems.is_empty() && (!self.dry_run || extract.is_empty()) {
            return Ok(report);
        }
        let client = if self.dry_run && !global.has_cluster()? { None } else { Some(self.client(global)?) };
        let target = client.as_ref().map(|client| Target { client });
        let spinner = progress::spinner("trying the rows");
        let mut plan = Plan::of(&extract, target).await?;
        if !self.no_dates {
            report.dates_failure = plan.keep_dates(&extract, target).await.err();
        }
        spinner.finish_and_clear();
        plan.check_chains(self.batch as usize)?;
        report.add_plan(&extract, &plan);
        let Some(target) = target else {
            report.warnings.push("no cluster is named: the rows were tried as in an empty cluster".into());
            return Ok(report);
        };
        if !target.sees_all_ledgers().await? {
            report.warnings.push(plan::OTHER_LEDGERS.into());
        }
        if self.dry_run {
            plan.controls.check_role(target.client).await?;
        }
        // A statement's closing balance shows that a row is missing or taken for another, which can't be undone afterwards.
        let is_closing_right = extract.closing_balances.iter().all(|(id, balance)| plan.balance(*id) == Some(*balance));
        let is_sound = report.problems.is_empty() && report.dates_failure.is_none();
        if !self.dry_run && is_sound && (is_closing_right || plan.transfers.is_empty()) {
            let loaded = run::run(&extract, &plan, target, self.batch as usize).await?;
            report.compare_as_of(&extract, target, loaded.newest).await?;
            report.loaded = Some(loaded);
        } else if plan.transfers.is_empty() && report.problems.is_empty() {
            report.compare_as_of(&extract, target, plan.newest_there).await?;
        }
        Ok(report)
    }
}
