//! Reads CSV files of accounts and transfers, and defines the options that say how.
//!
//! Not here: parsing the rows (`ops/formats/src/import`).

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    path::Path,
};

use clap::Args;
use jangbu_client::Client;
use jangbu_formats::import::{
    amount::{Notation, Scale},
    csv, date,
    extract::{Draft, Extract, Ids, NewIds, Origin},
};
use jangbu_ledger::{EVENTS_MAX, TransferId};
use jangbu_program::{failure::Failure, interruption, progress, time_zone::TimeZone};

use crate::{declarations, target::Target};

/// How to read a CSV file.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Reading CSV")]
pub struct ReadingOptions {
    /// Read a transfer field from a column, as FIELD=COLUMN. Can be repeated.
    #[arg(long, value_name = "FIELD=COLUMN", value_parser = field)]
    map: Vec<(String, String)>,
    /// Set a field to the same value in all transfers, as FIELD=VALUE. Can be repeated. A declared ledger can be given
    /// by its name.
    #[arg(long, value_name = "FIELD=VALUE", value_parser = field)]
    set: Vec<(String, String)>,
    /// Derive ids from the values in this column if the file has no ids. Can be repeated. Identical rows in one file
    /// get different ids. Specify the same columns for all files from one source.
    #[arg(long, value_name = "COLUMN")]
    id_from: Vec<String>,
    /// Accept any text as an id by hashing it. UUIDs and decimal numbers without leading zeros are used unchanged.
    #[arg(long)]
    text_ids: bool,
    /// How 1234.56 appears in the file, such as 1,234.56 or 1.234,56. By default, only the forms 1234.56 and 1234 are
    /// accepted, and ambiguous amounts are refused.
    #[arg(long, value_name = "EXAMPLE")]
    amount_format: Option<Notation>,
    /// The currency symbol or code that appears before or after amounts.
    #[arg(long, value_name = "SIGN")]
    currency: Option<String>,
    /// Read amounts in the currency of each row's ledger, which must be declared: with 2 decimals, 12.50 becomes 1250.
    /// By default, amounts are minor units.
    #[arg(long, conflicts_with = "scale")]
    in_currency: bool,
    /// For one undeclared ledger, the number of decimal places between the file's unit and the ledger's unit.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=i64::from(Scale::PLACES_MAX)))]
    scale: u32,
    /// A value in the direction column that marks rows moving money from the debit account to the credit account. Can
    /// be repeated.
    #[arg(long, value_name = "COLUMN=VALUE", value_parser = pair, requires = "reverse_if")]
    forward_if: Vec<(String, String)>,
    /// A value in the direction column that marks rows moving money in the opposite direction. Can be repeated.
    #[arg(long, value_name = "COLUMN=VALUE", value_parser = pair, requires = "forward_if")]
    reverse_if: Vec<(String, String)>,
    /// The order of year, month and day in dates, including those in --id-from columns: ymd, dmy or mdy.
    #[arg(long, value_name = "ORDER", default_value = "ymd")]
    date_order: date::Order,
    /// The IANA time zone for dates and times that have no UTC offset, such as Europe/Berlin. Default: the declared
    /// time zone of each row's ledger.
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<TimeZone>,
    /// The file lists the newest row first.
    #[arg(long)]
    newest_first: bool,
    /// The file has no header, and its columns are named 1, 2, 3 and so on. Requires --separator.
    #[arg(long)]
    no_header: bool,
    /// The cell separator: ',', ';', '|' or tab. Default: detected from the header.
    #[arg(long, value_name = "CHARACTER", value_parser = [",", ";", "|", "tab"], hide_possible_values = true)]
    separator: Option<String>,
    /// The number of lines to skip before the header.
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    skip_lines: u64,
    /// Allow quoted cells to span multiple lines. They are refused by default, because stray quotes would hide the rows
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
                let message = format!("`{field}` is specified more than once in --map and --set");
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
            scale: if options.in_currency { Scale::Declared(BTreeMap::new()) } else { Scale::All(options.scale) },
            forward_if: options.forward_if,
            reverse_if: options.reverse_if,
            date_order: options.date_order,
            time_zone: options.time_zone,
            newest_first: options.newest_first,
            no_header: options.no_header,
            separator: options.separator.as_ref().map(|name| if name == "tab" { b'\t' } else { name.as_bytes()[0] }),
            skip_lines: options.skip_lines,
            multiline: options.multiline,
            ..csv::CsvOptions::default()
        })
    }
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_string(), value.to_string()))
}

fn field(text: &str) -> Result<(String, String), String> {
    let (field, value) = pair(text)?;
    match csv::TRANSFER_FIELDS.contains(&field.as_str()) {
        true => Ok((field, value)),
        false => Err(format!("unknown field `{field}`; valid fields: {}", csv::TRANSFER_FIELDS.join(", "))),
    }
}

/// Reads CSV files, and checks the scale. Blocks on the disk.
pub fn read_files(transfers: &Path, accounts: Option<&Path>, reading: &csv::CsvOptions) -> Result<Draft, Failure> {
    let open = |path: &Path| File::open(path).map_err(|error| Failure::unreadable(path, &error));
    let transfers = open(transfers)?;
    let accounts = accounts.map(open).transpose()?;
    let bar = progress::bytes("reading", transfers.metadata()?.len());
    let draft = Draft::read(bar.wrap_read(transfers), accounts, reading, Origin::File);
    bar.finish_and_clear();
    interruption::check()?;
    let draft = draft?;
    declarations::check_scale(reading, &draft.unfinished().source_ledgers)?;
    Ok(draft)
}

/// Reads the files of a migration, which hold the whole history. Blocks on the disk and on a quorum.
pub async fn read_history(
    transfers: &Path,
    accounts: &Path,
    reading: &csv::CsvOptions,
    client: Option<&Client>,
) -> Result<Extract, Failure> {
    let draft = read_files(transfers, Some(accounts), reading)?;
    let existing = existing_ids(&draft, client).await?;
    // A migrated application hashes its keys as they are spelled.
    let is_hashed = reading.text_ids || !reading.id_from.is_empty();
    draft.finish(&existing, if is_hashed { NewIds::BySpelling } else { NewIds::ByValue }, true)
}

/// Returns the draft's candidate ids that the cluster has. Blocks on a quorum, if there are any candidates.
pub async fn existing_ids(draft: &Draft, client: Option<&Client>) -> Result<Ids, Failure> {
    let Some(client) = client else { return Ok(Ids::default()) };
    let candidates = draft.candidates();
    let accounts = Target { client }.accounts(candidates.accounts.into_iter()).await?;
    let mut existing = Ids { accounts: accounts.into_keys().collect(), ..Ids::default() };
    let transfer_ids: Vec<TransferId> = candidates.transfers.into_iter().collect();
    for ids in transfer_ids.chunks(EVENTS_MAX) {
        let transfers = client.lookup_transfers(ids).await?.value;
        existing.transfers.extend(transfers.iter().map(|transfer| transfer.id));
    }
    Ok(existing)
}
