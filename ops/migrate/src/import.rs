//! `jangbu import`: creates accounts and transfers from CSV files, and compares the balances.
//!
//! ```text
//!     formats/src/import   CSV to an extract: the rows, and what is wrong with them
//!     plan                 which rows are new, and in which order the ledger accepts them
//!     repeats              finds new rows that the ledger already has under other ids
//!     dry_run              tries rows with the ledger's rules, on a copy of their accounts
//!     controls             whether the credential may create the control transfers among the rows
//!     run                  creates what is planned, through failovers
//!     report               the result
//! ```
//!
//! `jangbu migrate` uses the same steps.
//!
//! Invariants
//! * If any row of a file is invalid or would be refused, nothing is created.
//! * An import can be interrupted and repeated: ids come from the file, so nothing is created twice.

pub mod controls;
pub mod dry_run;
pub mod plan;
mod repeats;
pub mod report;
pub mod run;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use jangbu_client::Client;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_formats::import::extract::{Draft, Extract, NewIds};
use jangbu_program::{charts, failure::Failure, output, progress, text};
use jangbu_proto::chart::Charts;

use self::{plan::Plan, report::Report};
use crate::{
    csv_files::{ReadingOptions, existing_ids, read_files},
    declarations,
    target::{RETRY_TIMEOUT, Target},
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu import payments.csv --format csv --accounts accounts.csv --in-currency --dry-run
  jangbu import payments.csv --format csv --map id=nr --map amount=betrag --amount-format 1.234,56

Transfer CSV columns:     id debit_account_id credit_account_id amount ledger code
  optional:               pending_id original_id limit user_data_128 user_data_64 user_data_32 timeout flags
                          reference memo timestamp debit_balance_after credit_balance_after journal closed_until
                          effective_at
Account CSV columns:      id ledger code
  optional:               user_data_128 user_data_64 user_data_32 flags balance reference memo
Files must be UTF-8, with cells separated by commas, semicolons, tabs or |. Amounts are minor units, such as cents,
unless you specify --in-currency. A negative amount is written as -5.00, 5.00- or (5.00). Dates are written as
2025-12-01, 2025. 12. 1. or 1 Dec 2025, or with --date-order as 01.12.2025 or 12/1/2025. A time such as 14:15 or
2:15 PM may follow.

A bank statement has no ids and covers a single account. This statement is for account 41, whose
payments come from and go to account 9000:
  Date;Text;Out;In;Balance
  2025-12-01;Salary;;250,000;250,000
  2025-12-02;Coffee;450;;249,550
Import it with:
  jangbu import statement.csv --format csv --accounts accounts.csv --amount-format 1,234.56 \\
    --set debit_account_id=41 --set credit_account_id=9000 --set ledger=392 --set code=1 \\
    --map amount=Out --map reverse_amount=In --map debit_balance_after=Balance \\
    --map timestamp=Date --time-zone Asia/Tokyo \\
    --id-from debit_account_id --id-from Date --id-from Balance
If one column holds both directions, with a minus sign for outgoing payments:
    --set debit_account_id=9000 --set credit_account_id=41 --map signed_amount=Amount
If a column contains D for outgoing payments and C for incoming payments:
    --map amount=Amount --forward-if Side=D --reverse-if Side=C
If amounts have decimals, and the ledger is declared with its time zone:
    --set ledger=eur --in-currency

Every row is first checked against the ledger's rules. Nothing is created if any row is invalid (exit code 2),
doesn't match the recorded balances (3), would be refused or appears to be booked under another id (7). If an end
balance differs, the exit code is 3.
You can safely rerun an interrupted import: existing records are skipped.")]
pub struct Arguments {
    /// The CSV file of transfers.
    pub file: PathBuf,
    /// The format of the input: csv.
    #[arg(long, value_parser = format)]
    pub format: Format,
    /// Only validate the rows, against the cluster's accounts or, if no cluster is specified, against an empty cluster.
    #[arg(long)]
    pub dry_run: bool,
    /// A file of accounts to create first.
    #[arg(long, value_name = "FILE")]
    pub accounts: Option<PathBuf>,
    /// Timestamp each row with its import time. Required if the cluster has records or expired holds that are newer
    /// than the rows.
    #[arg(long)]
    pub reset_timestamps: bool,
    /// Events per request, 1 to 8189.
    #[arg(long, default_value_t = 8_189, value_parser = clap::value_parser!(u32).range(1..=8_189))]
    pub batch: u32,
    /// How long to retry while the cluster is unavailable.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = text::duration)]
    pub retry_timeout: Duration,
    #[command(flatten)]
    pub reading: ReadingOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Comma-separated values with a header line.
    Csv,
}

fn format(text: &str) -> Result<Format, &'static str> {
    match text {
        "csv" => Ok(Format::Csv),
        "export" => Err("an export can't be imported; to copy a cluster, use `jangbu backup restore`"),
        _ => Err("must be csv"),
    }
}

impl Arguments {
    /// Returns the arguments that import two CSV files with default settings.
    pub fn csv(transfers: PathBuf, accounts: PathBuf) -> Arguments {
        Arguments {
            file: transfers,
            format: Format::Csv,
            dry_run: false,
            accounts: Some(accounts),
            reset_timestamps: false,
            batch: 8_189,
            retry_timeout: RETRY_TIMEOUT,
            reading: ReadingOptions::default(),
        }
    }

    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let report = self.report_of(global).await?;
        output::show(global.output, &report, Report::text)?;
        report.check()
    }

    fn client(&self, global: &GlobalOptions) -> Result<Client, Failure> {
        Ok(global.client()?.with_retry_timeout(self.retry_timeout))
    }

    /// Reads the files, with the cluster's declarations if they are needed. Blocks on the disk and on a quorum.
    async fn draft(&self, global: &GlobalOptions) -> Result<Draft, Failure> {
        let mut reading = self.reading.reading()?;
        let accounts = self.accounts.as_deref();
        // Invalid rows are reported without waiting for the cluster, unless a declared time zone may make them valid.
        if !declarations::are_required(&reading) {
            let draft = read_files(&self.file, accounts, &reading)?;
            let can_read_again = self.file.is_file() && accounts.is_none_or(Path::is_file);
            if !draft.unfinished().is_missing_time_zone() || !can_read_again {
                return Ok(draft);
            }
        }
        let charts = if global.has_cluster()? { charts::read(&self.client(global)?).await? } else { Charts::default() };
        declarations::apply(&charts, &mut reading)?;
        read_files(&self.file, accounts, &reading)
    }

    /// Reads the files, and gives each row the id that it already has in the cluster, if any. Blocks on the disk and on
    /// a quorum.
    async fn extract(&self, global: &GlobalOptions) -> Result<Extract, Failure> {
        let draft = self.draft(global).await?;
        // An invalid row stops an import, so the ids of the other rows don't matter.
        let is_stopped = self.stops_at_invalid_rows(draft.unfinished());
        let client = if is_stopped { None } else { self.client_unless_offline(global)? };
        let existing = existing_ids(&draft, client.as_ref()).await?;
        draft.finish(&existing, NewIds::ByValue, false)
    }

    /// Returns whether the command ends without a plan. A dry run continues despite invalid rows, so that it reports
    /// all problems at once.
    fn stops_at_invalid_rows(&self, extract: &Extract) -> bool {
        !extract.problems.is_empty() && (!self.dry_run || extract.is_empty())
    }

    /// Returns a client, or `None` for a dry run without a cluster.
    fn client_unless_offline(&self, global: &GlobalOptions) -> Result<Option<Client>, Failure> {
        if self.dry_run && !global.has_cluster()? { Ok(None) } else { self.client(global).map(Some) }
    }

    /// Plans the import of CSV files. Unless this is a dry run or the plan has problems, creates the rows and compares
    /// the balances.
    pub async fn report_of(&self, global: &GlobalOptions) -> Result<Report, Failure> {
        let extract = self.extract(global).await?;
        let mut report = Report::of(&extract, self.file.display().to_string(), self.dry_run);
        if self.stops_at_invalid_rows(&extract) {
            return Ok(report);
        }

        let client = self.client_unless_offline(global)?;
        let target = client.as_ref().map(|client| Target { client });
        let spinner = progress::spinner("validating rows");
        let mut plan = Plan::of(&extract, target).await?;
        if let Some(target) = target {
            let repeated = repeats::find(&extract, &plan, target).await?;
            plan.problems.extend(repeated);
        }
        if !self.reset_timestamps {
            report.dates_failure = plan.keep_dates(&extract, target).await.err();
        }
        plan.report_early_refunds(&extract)?;
        spinner.finish_and_clear();
        plan.check_chains(self.batch as usize)?;
        report.add_plan(&extract, &plan);
        report.check_first_rows(&extract, &plan)?;

        let Some(target) = target else {
            report.warnings.push("no cluster specified: the rows were validated against an empty cluster".into());
            return Ok(report);
        };
        if !target.sees_all_ledgers().await? {
            report.warnings.push(plan::OTHER_LEDGERS.into());
        }
        if self.dry_run {
            plan.controls.check_role(target.client).await?;
        }

        // A wrong closing balance shows that a row of a statement is missing, or was mistaken for an existing transfer.
        // The check comes first, because an import can't be undone.
        let is_sound = report.problems.is_empty() && report.dates_failure.is_none();
        if !self.dry_run && is_sound && (plan.reaches_closing_balances(&extract) || plan.transfers.is_empty()) {
            let loaded = run::run(&extract, &plan, target, self.batch as usize).await?;
            report.compare_as_of(&extract, target, loaded.newest).await?;
            report.loaded = Some(loaded);
        } else if plan.transfers.is_empty() && report.problems.is_empty() {
            report.compare_as_of(&extract, target, plan.newest_there).await?;
        }
        Ok(report)
    }
}
