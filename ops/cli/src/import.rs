//! `jangbu import`: creates accounts and transfers from CSV files or from an export, and compares the balances.
//!
//! ```text
//!     archive/src/import   CSV files to a plan: what would be created, and what is wrong with the files
//!     run                  creates what is planned, retries through failovers, compares the sums
//!     report               the result
//!     from_export          a directory of `jangbu export`, streamed rather than planned
//! ```
//!
//! Invariants
//! * If any row of a file is invalid, nothing is created.
//! * An import can be interrupted and repeated: ids come from the file, so nothing is created twice.

pub mod from_export;
pub mod report;
pub mod run;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, ValueEnum};
use jangbu_archive::import::{amount::Notation, csv};

use crate::{
    connection::Global,
    error::Failure,
    import::report::{EndBalances, Report},
    output, text,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu import payments.csv --format csv --accounts accounts.csv --scale 2 --dry-run
  jangbu import payments.csv --format csv --map id=nr --map amount=betrag --amounts 1.234,56
  # a directory of `jangbu export` (CSV), into an empty cluster
  jangbu import books --format export

CSV columns of transfers: id debit_account_id credit_account_id amount ledger code
  optional:               pending_id user_data_128 user_data_64 user_data_32 timeout flags reference memo
CSV columns of accounts:  id ledger code
  optional:               user_data_128 user_data_64 user_data_32 flags balance reference memo
Text is UTF-8; cells are separated by commas, semicolons, tabs or |.

A bank's statement has no ids, and the view of one account. Of account 41, whose payments come
from and go to account 9000:
  Date;Text;Out;In;Balance
  2026-12-01;Salary;;2,500.00;2,512.50
  2026-12-02;Coffee;4.50;;2,508.00
is loaded by
  jangbu import statement.csv --format csv --scale 2 --amounts 1,234.56 \\
    --set debit_account_id=41 --set credit_account_id=9000 --set ledger=700 --set code=1 \\
    --map amount=Out --map reverse_amount=In \\
    --id-from debit_account_id --id-from Date --id-from Balance
Where one column has both directions, with a minus for what was paid out:
    --set debit_account_id=9000 --set credit_account_id=41 --map signed_amount=Amount

An interrupted import can be repeated: what exists already is skipped.")]
pub struct Arguments {
    /// The CSV file, or the directory of an export.
    pub file: PathBuf,
    /// The format of the input.
    #[arg(long, value_enum)]
    pub format: Format,
    /// Only show what would be created.
    #[arg(long)]
    pub dry_run: bool,
    /// csv: a file of accounts to create first.
    #[arg(long, value_name = "FILE")]
    pub accounts: Option<PathBuf>,
    /// csv: the column of a field of transfers, as FIELD=COLUMN. May be repeated.
    #[arg(long, value_name = "FIELD=COLUMN", value_parser = field)]
    pub map: Vec<(String, String)>,
    /// csv: a field's value in all transfers, as FIELD=VALUE. May be repeated.
    #[arg(long, value_name = "FIELD=VALUE", value_parser = field)]
    pub set: Vec<(String, String)>,
    /// csv: a column that ids are derived from, where the file has none. Repeat it: together, they must differ in every row of
    /// every file. Another text makes another id, so import files as the bank wrote them.
    #[arg(long, value_name = "COLUMN")]
    pub id_from: Vec<String>,
    /// csv: how the file writes 1234.56, such as 1,234.56 or 1.234,56. Without it, only 1234.56 and 1234 are read, and what
    /// could be two amounts is refused.
    #[arg(long, value_name = "EXAMPLE")]
    pub amounts: Option<Notation>,
    /// csv: decimal places between the file's unit and the ledger's; at 2, 12.50 is 1250.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=18))]
    pub scale: u32,
    /// csv: confirms that quoted cells may span lines. Without it they are refused, as stray quotes would hide the rows between them.
    #[arg(long)]
    pub multiline: bool,
    /// Events per request, 1 to 8189.
    #[arg(long, default_value_t = 8_189, value_parser = clap::value_parser!(u32).range(1..=8_189))]
    pub batch: u32,
    /// How long to retry while the cluster is unavailable.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = text::duration)]
    pub patience: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Comma-separated values with a header line.
    Csv,
    /// A directory written by `jangbu export` as CSV: into an empty cluster, with the original timestamps.
    Export,
}

fn field(text: &str) -> Result<(String, String), String> {
    let (field, value) = text.split_once('=').ok_or("write the name of a field before `=`")?;
    match csv::TRANSFER_FIELDS.contains(&field) {
        true => Ok((field.to_string(), value.to_string())),
        false => Err(format!("there is no field `{field}`; there are: {}", csv::TRANSFER_FIELDS.join(", "))),
    }
}

/// Reads a text file. CSV doesn't name its encoding, so only UTF-8 is read, which no other encoding is mistaken for.
fn read(path: &Path) -> Result<String, Failure> {
    let bytes = std::fs::read(path).map_err(|error| Failure::unreadable(path, &error))?;
    String::from_utf8(bytes).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = 1 + valid.iter().filter(|byte| **byte == b'\n').count();
        let is_utf16 = error.as_bytes().starts_with(b"\xff\xfe") || error.as_bytes().starts_with(b"\xfe\xff");
        let (encoding, others) = if is_utf16 { ("utf-16", "") } else { ("cp949", " (Korean; Western: windows-1252)") };
        Failure::usage(format!("{} can't be read: line {line} isn't UTF-8", path.display()))
            .advise(format!("convert it first: iconv -f {encoding} -t utf-8 OLD.csv > NEW.csv{others}"))
    })
}

impl Arguments {
    /// Transfers and accounts in CSV files, with default settings.
    pub fn csv(transfers: PathBuf, accounts: PathBuf) -> Arguments {
        Arguments {
            file: transfers,
            format: Format::Csv,
            dry_run: false,
            accounts: Some(accounts),
            map: Vec::new(),
            set: Vec::new(),
            id_from: Vec::new(),
            amounts: None,
            scale: 0,
            multiline: false,
            batch: 8_189,
            patience: Duration::from_secs(60),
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

    async fn run_export(&self, global: &Global) -> Result<(), Failure> {
        let given = [
            ("--accounts", self.accounts.is_some()),
            ("--map", !self.map.is_empty()),
            ("--set", !self.set.is_empty()),
            ("--id-from", !self.id_from.is_empty()),
            ("--amounts", self.amounts.is_some()),
            ("--scale", self.scale != 0),
        ];
        if let Some((flag, _)) = given.iter().find(|(_, given)| *given) {
            return Err(Failure::usage(format!("{flag} doesn't apply to an export")).advise("leave it out"));
        }
        let client = if self.dry_run { None } else { Some(global.client()?) };
        let options =
            from_export::Options { directory: &self.file, batch: self.batch as usize, patience: self.patience };
        from_export::run(&options, client.as_ref(), global.output).await
    }

    /// Plans, and unless it is a dry run creates and compares.
    pub async fn report_of(&self, global: &Global) -> Result<Report, Failure> {
        let mut fields = BTreeSet::new();
        if let Some((field, _)) = self.map.iter().chain(&self.set).find(|(field, _)| !fields.insert(field)) {
            return Err(Failure::usage(format!("--map and --set name `{field}` more than once")).advise("choose one"));
        }
        let reading = csv::Reading {
            map: self.map.iter().cloned().collect(),
            set: self.set.iter().cloned().collect(),
            id_from: self.id_from.clone(),
            notation: self.amounts,
            multiline: self.multiline,
            scale: self.scale,
        };
        let transfers = read(&self.file)?;
        let accounts = self.accounts.as_deref().map(read).transpose()?;
        let plan = csv::plan(&transfers, accounts.as_deref(), &reading);
        let mut report = Report::of(&plan, self);
        if self.dry_run || !plan.refused.is_empty() {
            return Ok(report);
        }
        let (loaded, differ) = run::run(&global.client()?, &plan, self.batch as usize, self.patience).await?;
        (report.loaded, report.end_balances_that_differ) = (Some(loaded), EndBalances::of(&plan, Some(differ)));
        Ok(report)
    }
}
