//! `jangbu balances`: the posted balances of all accounts as of a time, or the trial balance, as a table, JSON or CSV.
//!
//! Invariants
//! * Standard output holds nothing of the run itself: the report of a closed period is the same each time, byte for
//!   byte.
//! * Rows are formatted as they are written, as there may be millions.
//!
//! Not here: the computation (`balances.rs` and `trial_balance.rs` in `ops/cluster`), and the escaping of CSV cells
//! (`balances/cells.rs`).

mod cells;

use std::io::{self, Write};

use clap::{Args, ValueEnum};
use jangbu_client::Client;
use jangbu_cluster::{
    balances::{BalancesAsOf, LedgerChoice, PostedAccount, TimeBasis},
    connection::GlobalOptions,
    trial_balance::{Totals, TrialBalance},
};
use jangbu_program::{
    charts::LedgerArgument,
    failure::{Failure, Kind},
    output::{self, Output},
    progress, text,
};
use jangbu_proto::json::difference;
use serde::{Serialize, Serializer};

use crate::common::{
    named_options::{PeriodEnd, ledger_number, one_ledger},
    notation::Notation,
};

/// The most columns that a report has: six numbers and a reference.
const COLUMNS_MAX: usize = 7;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  # every account's current balance
  jangbu balances
  # the trial balance at the end of November in Seoul
  jangbu balances --at 2026-11-30T23:59:59.999999999+09:00 --by code
  # the same, including transactions that were booked later but are effective in November
  jangbu balances --at 2026-11-30T23:59:59.999999999+09:00 --by code --effective
  # one ledger's accounts, for a spreadsheet
  jangbu balances --at 2026-11-30 --ledger eur --csv > november.csv

A balance is posted credits minus posted debits, and excludes pending amounts.
CSV and JSON always have numbers and minor units.
The result is exact even while writes continue.
Requires the reader role. Exits with code 3 if the debits and credits of a ledger differ.")]
pub struct Arguments {
    /// Show balances as of this past time, inclusive: RFC 3339, nanoseconds since 1970, or the end of a day in the time
    /// zone of --ledger. Default: the time of the last log entry.
    #[arg(long, value_name = "TIME")]
    at: Option<PeriodEnd>,
    /// Count each transaction step at its effective time instead of its booking time.
    #[arg(long, requires = "at")]
    effective: bool,
    /// Show only the ledger with this name or number. Required if your credential is restricted to specific ledgers.
    #[arg(long, value_parser = one_ledger)]
    ledger: Option<LedgerArgument>,
    /// Show the trial balance: sums by ledger and account code, and a total for each ledger.
    #[arg(long, value_name = "FIELD", value_enum)]
    by: Option<Grouping>,
    /// Write CSV for spreadsheets. Ids, and any reference or number that a spreadsheet would change, are written as
    /// ="...". For scripts, use --output json.
    #[arg(long)]
    csv: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Grouping {
    Code,
}

impl Arguments {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        if self.csv && global.output == Output::Json {
            return Err(Failure::usage("--csv can't be used with --output json"));
        }
        let client = global.client()?;
        let balances = self.read(&client.with_retry_timeout(global.timeout)).await?;
        let is_for_people = global.output == Output::Table && !self.csv;
        let notation = if is_for_people { Notation::read(&client, Vec::new()).await } else { Notation::default() };
        let trial = TrialBalance::of(&balances.accounts);
        let report = Report { balances: &balances, trial: &trial, by: self.by, basis: self.basis() };
        output::stream(|out| match global.output {
            Output::Json => report.write_json(out),
            Output::Table if self.csv => report.write_csv(out),
            Output::Table => report.write_table(out, &notation),
        })?;
        if self.at.is_some() && !balances.is_closed {
            output::note(match self.basis() {
                TimeBasis::Booking => {
                    "these figures are exact; only an import with earlier timestamps could still change them \
                     (docs/guides/month-end.md)"
                }
                TimeBasis::Effective if self.ledger.is_none() => {
                    "a report across all ledgers is never final; to get the final figures for a closed period, add \
                     --ledger N"
                }
                TimeBasis::Effective => {
                    "a late entry can still change these figures; to make them final, run: jangbu close-period"
                }
            });
        }
        let Some(ledger) = trial.unbalanced_ledger() else { return Ok(()) };
        Err(Failure::new(Kind::Unhealthy, format!("debits don't equal credits in ledger {ledger}"))
            .advise("don't use this report; check the replicas: jangbu verify --deep"))
    }

    fn basis(&self) -> TimeBasis {
        if self.effective { TimeBasis::Effective } else { TimeBasis::Booking }
    }

    async fn read(&self, client: &Client) -> Result<BalancesAsOf, Failure> {
        let ledger = ledger_number(self.ledger.as_ref(), client).await?;
        let at = match self.at {
            Some(end) => Some(end.timestamp(ledger, client).await?),
            None => None,
        };
        let ledgers = ledger.map_or(LedgerChoice::All, LedgerChoice::Only);
        let spinner = progress::spinner("reading accounts");
        let read = BalancesAsOf::read(client, at, ledgers, self.basis(), |line| spinner.set_message(line)).await;
        spinner.finish_and_clear();
        read.map_err(|failure| match failure.kind {
            Kind::Denied if ledgers == LedgerChoice::All => failure.advise(
                "use a credential with the reader role; if it is restricted to specific ledgers, add --ledger N",
            ),
            _ => failure,
        })
    }
}

/// A line of the report, with the sums of one account, of all accounts with a code, or of a whole ledger.
#[derive(Serialize)]
struct Row {
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    ledger: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    accounts: Option<u64>,
    debits_posted: String,
    credits_posted: String,
    balance: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    reference: Option<String>,
}

impl Row {
    fn of_account(account: &PostedAccount) -> Row {
        Row {
            id: Some(account.id.to_string()),
            ledger: account.ledger,
            code: Some(account.code),
            accounts: None,
            debits_posted: account.debits.to_string(),
            credits_posted: account.credits.to_string(),
            balance: difference(account.credits, account.debits),
            reference: Some(account.reference.to_string()),
        }
    }

    fn of_totals(ledger: u32, code: Option<u16>, totals: &Totals) -> Row {
        Row {
            id: None,
            ledger,
            code,
            accounts: Some(totals.accounts_count),
            debits_posted: totals.debits.to_string(),
            credits_posted: totals.credits.to_string(),
            balance: totals.balance(),
            reference: None,
        }
    }

    /// Returns the row's cells in the order of [`Report::columns`].
    fn cells(self, notation: &Notation) -> Vec<String> {
        let code = self.code.map_or_else(|| "total".to_owned(), |code| notation.account_kind(self.ledger, code));
        let mut cells = Vec::with_capacity(COLUMNS_MAX);
        cells.extend(self.id);
        cells.push(notation.ledger(self.ledger));
        cells.push(code);
        cells.extend(self.accounts.map(|count| count.to_string()));
        cells.push(notation.amount(self.ledger, self.debits_posted));
        cells.push(notation.amount(self.ledger, self.credits_posted));
        cells.push(notation.amount(self.ledger, self.balance));
        cells.extend(self.reference);
        cells
    }
}

struct Report<'a> {
    balances: &'a BalancesAsOf,
    trial: &'a TrialBalance,
    by: Option<Grouping>,
    basis: TimeBasis,
}

impl Report<'_> {
    fn columns(&self) -> &'static [&'static str] {
        match self.by {
            None => &["id", "ledger", "code", "debits_posted", "credits_posted", "balance", "reference"],
            Some(Grouping::Code) => &["ledger", "code", "accounts", "debits_posted", "credits_posted", "balance"],
        }
    }

    /// Returns a row for each account. With `--by code`, returns each ledger's codes, followed by the ledger's total.
    fn rows(&self) -> Box<dyn Iterator<Item = Row> + '_> {
        match self.by {
            None => Box::new(self.balances.accounts.iter().map(Row::of_account)),
            Some(Grouping::Code) => Box::new(self.trial.ledgers.iter().flat_map(move |(&ledger, total)| {
                let codes = self.trial.codes.range((ledger, 0)..=(ledger, u16::MAX));
                let codes = codes.map(move |(&(_, code), totals)| Row::of_totals(ledger, Some(code), totals));
                codes.chain([Row::of_totals(ledger, None, total)])
            })),
        }
    }

    /// Aligns the columns in two passes: `output::table` would hold every cell in memory.
    fn write_table(&self, out: &mut dyn Write, notation: &Notation) -> io::Result<()> {
        let heading: Vec<String> =
            self.columns().iter().map(|name| name.trim_end_matches("_posted").to_uppercase()).collect();
        let lines = || std::iter::once(heading.clone()).chain(self.rows().map(|row| row.cells(notation)));
        // Only the numbers are aligned. The reference comes last, and needs no width.
        let mut widths = [0usize; COLUMNS_MAX - 1];
        for cells in lines() {
            for (width, cell) in widths.iter_mut().zip(cells) {
                *width = cell.len().max(*width);
            }
        }
        let basis = if self.basis == TimeBasis::Effective { ", by effective time" } else { "" };
        writeln!(out, "as of {}{basis}\n", text::timestamp_text(self.balances.at))?;
        for cells in lines() {
            let numbers = cells.iter().zip(widths).map(|(cell, width)| format!("{:>width$}", text::printable(cell)));
            let reference = cells.get(widths.len()).filter(|cell| !cell.is_empty()).map(|cell| text::printable(cell));
            writeln!(out, "{}", numbers.chain(reference).collect::<Vec<_>>().join("  "))?;
        }
        Ok(())
    }

    fn write_csv(&self, out: &mut dyn Write) -> io::Result<()> {
        let at = text::timestamp_text(self.balances.at);
        let time_column = if self.basis == TimeBasis::Effective { "effective_at" } else { "at" };
        writeln!(out, "{time_column},{}", self.columns().join(","))?;
        for row in self.rows() {
            let values = row.cells(&Notation::default());
            let escaped = self.columns().iter().zip(values).map(|(column, value)| match *column {
                "id" | "reference" => cells::text_cell(&value),
                _ => cells::number_cell(value),
            });
            writeln!(out, "{at},{}", escaped.collect::<Vec<_>>().join(","))?;
        }
        Ok(())
    }

    fn write_json(&self, out: &mut dyn Write) -> io::Result<()> {
        #[derive(Serialize)]
        struct Json<'a> {
            at: String,
            timestamp: String,
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            effective: bool,
            closed: bool,
            #[serde(serialize_with = "rows_without_totals")]
            rows: &'a Report<'a>,
            totals: Vec<Row>,
        }
        let json = Json {
            at: text::timestamp_text(self.balances.at),
            timestamp: self.balances.at.to_string(),
            effective: self.basis == TimeBasis::Effective,
            closed: self.balances.is_closed,
            rows: self,
            totals: self.trial.ledgers.iter().map(|(ledger, totals)| Row::of_totals(*ledger, None, totals)).collect(),
        };
        serde_json::to_writer_pretty(&mut *out, &json)?;
        writeln!(out)
    }
}

fn rows_without_totals<S: Serializer>(report: &Report<'_>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(report.rows().filter(|row| row.code.is_some()))
}
