//! Reads CSV files of accounts and transfers, and defines the options that say how.
//!
//! Not here: parsing the rows (`ops/formats/src/import`).

use std::{collections::BTreeSet, fs::File, path::Path};

use clap::Args;
use jangbu_formats::import::{
    amount::{Notation, Scale},
    csv, date,
    extract::{Extract, Origin},
};
use jangbu_program::{failure::Failure, interruption, progress, time_zone::TimeZone};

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
    /// A column that ids are derived from, where the file has none. May be repeated. Equal rows of one file get
    /// different ids. Another text makes another id, so import files as the bank wrote them.
    #[arg(long, value_name = "COLUMN")]
    id_from: Vec<String>,
    /// Accepts any text as an id, by hashing it. Lower-case UUIDs and decimal numbers without leading zeros stay what
    /// they are.
    #[arg(long)]
    text_ids: bool,
    /// How the file writes 1234.56, such as 1,234.56 or 1.234,56. Without it, only 1234.56 and 1234 are read, and what
    /// could be two amounts is refused.
    #[arg(long, value_name = "EXAMPLE")]
    amount_format: Option<Notation>,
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
    date_order: date::Order,
    /// The IANA time zone of dates and times without an offset from UTC, such as Europe/Berlin.
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<TimeZone>,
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
    /// Confirms that quoted cells may span lines. Without it they are refused, as stray quotes would hide the rows
    /// between them.
    #[arg(long)]
    multiline: bool,
}

impl ReadingOptions {
    /// Converts the options into the parser's settings. Fails if they name a field twice.
    pub fn reading(&self) -> Result<csv::CsvOptions, Failure> {
        let mut fields = BTreeSet::new();
        for (field, _) in self.map.iter().chain(&self.set) {
            if !fields.insert(field) {
                let message = format!("--map and --set name `{field}` more than once");
                return Err(Failure::usage(message).advise("choose one"));
            }
        }

        let options = self.clone();
        Ok(csv::CsvOptions {
            map: options.map.into_iter().collect(),
            set: options.set.into_iter().collect(),
            id_from: options.id_from,
            text_ids: options.text_ids,
            notation: options.amount_format,
            currency: options.currency,
            scale: Scale::All(options.scale),
            forward_if: options.forward_if,
            reverse_if: options.reverse_if,
            date_order: options.date_order,
            time_zone: options.time_zone,
            newest_first: options.newest_first,
            no_header: options.no_header,
            separator: options.separator.as_ref().map(|name| if name == "tab" { b'\t' } else { name.as_bytes()[0] }),
            skip_lines: options.skip_lines,
            multiline: options.multiline,
        })
    }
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
    reading: &csv::CsvOptions,
    is_whole_history: bool,
) -> Result<Extract, Failure> {
    let open = |path: &Path| File::open(path).map_err(|error| Failure::unreadable(path, &error));
    let transfers = open(transfers)?;
    let accounts = accounts.map(open).transpose()?;
    let bar = progress::bytes("reading", transfers.metadata()?.len());
    let extract = Extract::read(bar.wrap_read(transfers), accounts, reading, Origin::File, is_whole_history);
    bar.finish_and_clear();
    interruption::check()?;
    extract
}
