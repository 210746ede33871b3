//! Reads migrate.toml, which names a source and maps it to accounts and transfers. Reference:
//! docs/reference/migration.md.
//!
//! Invariants
//! * An error in reading it quotes no line and no value: a URL with a password can be under any key.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use clap::{
    Parser,
    error::{ContextKind, ErrorKind},
};
use jangbu_client::Client;
use jangbu_formats::import::{amount::Scale, csv::CsvOptions, extract::Extract};
use jangbu_program::{charts, failure::Failure, progress, small_file};
use serde::Deserialize;

use crate::{
    csv_files::{self, ReadingOptions},
    declarations,
    postgres::{Postgres, Scope},
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    source: Option<String>,
    accounts: Option<String>,
    transfers: Option<String>,
    accounts_file: Option<PathBuf>,
    transfers_file: Option<PathBuf>,
    #[serde(default)]
    import_options: Vec<String>,
    /// The decimal places: one number, or a table with a number for each ledger.
    scale: Option<toml::Value>,
    #[serde(default)]
    in_currency: bool,
    #[serde(default)]
    text_ids: bool,
    #[serde(default)]
    write_block: Vec<String>,
    #[serde(default)]
    writable: Vec<String>,
    #[serde(default)]
    failback: BTreeMap<Change, String>,
}

/// What `failback` can have a statement for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Change {
    Account,
    Transfer,
    Refund,
    Pending,
    Post,
    Void,
    Expiry,
    Control,
}

impl Change {
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct ImportOptions {
    #[command(flatten)]
    reading: ReadingOptions,
}

pub struct Migration {
    pub path: PathBuf,
    pub source: Source,
    /// The tables whose writes the cutover blocks.
    pub write_block: Vec<String>,
    /// The other tables that the queries may read.
    pub writable: Vec<String>,
    pub failback: BTreeMap<Change, String>,
    /// The cluster whose declarations were read. The ids of a file's rows are looked up in it.
    client: Option<Client>,
}

pub enum Source {
    Postgres(Box<Postgres>),
    Files { accounts: PathBuf, transfers: PathBuf, reading: Box<CsvOptions> },
}

impl Migration {
    /// Reads and validates a migration's file. Doesn't connect to the source.
    pub fn read(path: &Path) -> Result<Migration, Failure> {
        let invalid = |reason: &str| Failure::usage(format!("{}: {reason}", path.display()));
        let text = small_file::read_toml(path)?;
        let file: File = toml::from_str(&text).map_err(|error| {
            invalid(&toml_reason(&text, error)).advise("see `jangbu migrate --help` for an example")
        })?;

        // Later errors quote the names of files and tables, so a misplaced URL would reveal its password.
        let files = [("accounts_file", &file.accounts_file), ("transfers_file", &file.transfers_file)];
        let files = files.into_iter().filter_map(|(key, name)| Some((key, name.as_ref()?.to_str()?)));
        for (key, name) in files.chain(file.write_block.iter().map(|table| ("write_block", table.as_str()))) {
            if name.contains("://") || name.contains("password=") {
                return Err(
                    invalid(&format!("{key}: expected a name, not a URL")).advise("specify the database in `source`")
                );
            }
        }

        let mut arguments = file.import_options.clone();
        if file.text_ids {
            arguments.push("--text-ids".into());
        }
        if file.in_currency {
            arguments.push("--in-currency".into());
        }
        let options = ImportOptions::try_parse_from(arguments);
        let options = options.map_err(|error| {
            // An unknown option isn't named, because clap would quote the user's text, which may have a password.
            let option = match error.get(ContextKind::InvalidArg) {
                Some(option) if error.kind() != ErrorKind::UnknownArgument => format!(": {option}"),
                _ => String::new(),
            };
            invalid(&format!("import_options: {}{option}", error.kind()))
                .advise("see `jangbu import --help` for the options")
        })?;
        let mut reading = options.reading.reading()?;
        if let Some(value) = &file.scale {
            if file.import_options.iter().any(|option| option.starts_with("--scale")) {
                return Err(invalid("scale: also set by --scale in import_options").advise("remove one of them"));
            }
            if matches!(reading.scale, Scale::Declared(_)) {
                return Err(invalid("scale: can't be combined with in_currency").advise("remove `scale`"));
            }
            reading.scale = scale(value).ok_or_else(|| {
                invalid(&format!("scale: expected 0 to {} decimal places", Scale::PLACES_MAX))
                    .advise("use `scale = 2`, or set the decimal places per ledger: `scale = { 978 = 2, 392 = 0 }`")
            })?;
        }

        let beside = |name: PathBuf| path.parent().unwrap_or(path).join(name);
        let source = match (file.source, file.accounts, file.transfers, file.accounts_file, file.transfers_file) {
            (Some(_), ..) if !file.import_options.is_empty() => {
                return Err(invalid("import_options: applies only to files; in a query, map columns with AS"));
            }
            (Some(url), Some(accounts), Some(transfers), None, None) => {
                let postgres = Postgres::new(&url, &accounts, &transfers, reading);
                Source::Postgres(Box::new(postgres.map_err(|reason| invalid(&format!("source: {reason}")))?))
            }
            (None, None, None, Some(accounts), Some(transfers)) => {
                Source::Files { accounts: beside(accounts), transfers: beside(transfers), reading: Box::new(reading) }
            }
            _ => {
                return Err(invalid(
                    "specify either source, accounts and transfers, or accounts_file and transfers_file",
                ));
            }
        };
        Ok(Migration {
            path: path.into(),
            source,
            write_block: file.write_block,
            writable: file.writable,
            failback: file.failback,
            client: None,
        })
    }

    /// Reads the cluster's declarations, with which the source is read from then on. Blocks on a quorum.
    pub async fn read_declarations(&mut self, client: &Client) -> Result<(), Failure> {
        let charts = charts::read(client).await?;
        self.client = Some(client.clone());
        match &mut self.source {
            Source::Postgres(postgres) => declarations::apply(&charts, &mut postgres.reading),
            Source::Files { reading, .. } => declarations::apply(&charts, reading),
        }
    }

    /// Returns the source's database. Fails if the source consists of files.
    pub fn postgres(&self) -> Result<&Postgres, Failure> {
        match &self.source {
            Source::Postgres(postgres) => Ok(postgres),
            Source::Files { .. } => {
                Err(Failure::usage("this command requires a PostgreSQL source and doesn't support files"))
            }
        }
    }

    /// Returns all rows of the source, and the name of the snapshot if the source is a database.
    pub async fn read_all(&self) -> Result<(Extract, Option<String>), Failure> {
        match &self.source {
            Source::Files { accounts, transfers, reading } => {
                Ok((csv_files::read_history(transfers, accounts, reading, self.client.as_ref()).await?, None))
            }
            Source::Postgres(postgres) => {
                let spinner = progress::spinner("reading the source");
                let snapshot = postgres.connect().await?.read(Scope::ALL).await?;
                spinner.finish_and_clear();
                Ok((snapshot.extract, Some(snapshot.name)))
            }
        }
    }
}

/// Reads the setting `scale`; `None` if it is invalid.
fn scale(value: &toml::Value) -> Option<Scale> {
    let places =
        |value: &toml::Value| u32::try_from(value.as_integer()?).ok().filter(|places| *places <= Scale::PLACES_MAX);
    let Some(table) = value.as_table() else { return places(value).map(Scale::All) };
    let mut by_ledger = BTreeMap::new();
    for (ledger, value) in table {
        // `036` and `36` are two keys for one ledger.
        if by_ledger.insert(ledger.parse().ok()?, places(value)?).is_some() {
            return None;
        }
    }
    Some(Scale::ByLedger(by_ledger))
}

/// Returns the line, column, key and cause of an error, without the value that the parser's message quotes.
fn toml_reason(text: &str, mut error: toml::de::Error) -> String {
    let span = error.span().unwrap_or_default();
    let before = text.get(..span.start).unwrap_or_default();
    let line = before.matches('\n').count() + 1;
    let column = before.chars().rev().take_while(|character| *character != '\n').count() + 1;

    // Without the input, the message is followed by the key's path.
    error.set_input(None);
    let shown = error.to_string();
    let message = error.message();
    let cause = message.split([':', ',', '`', '"']).next().unwrap_or_default().trim_end();
    let is_bare =
        |key: &&str| key.chars().all(|character| character.is_ascii_alphanumeric() || "_-".contains(character));
    let key = match cause {
        "unknown field" | "unknown variant" | "duplicate key" => text.get(span).filter(is_bare),
        _ => shown.strip_prefix(message).and_then(|path| path.split('`').nth(1)),
    };
    let key = key.map(|key| format!("{key}: ")).unwrap_or_default();
    let expected = message.rsplit_once(", expected ").map(|(_, what)| format!(", expected {what}")).unwrap_or_default();
    format!("line {line}, column {column}: {key}{cause}{expected}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_place_and_quotes_no_value() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, expected) in [
            ("\ntext_ids = 'URL'", "line 2, column 12: text_ids: invalid type, expected a boolean"),
            ("scale = 'URL'", "scale: expected 0 to 18"),
            ("scale = { 'URL' = 2 }", "scale: expected 0 to 18"),
            ("scale = { 978 = 19 }", "scale: expected 0 to 18"),
            ("scale = { 36 = 2, 036 = 0 }", "scale: expected 0 to 18"),
            ("scale = 2\nin_currency = true", "scale: can't be combined with in_currency"),
            ("\u{feff}text_ids = 'URL'", "line 1, column 12: text_ids: invalid type"),
            ("write_block = 'URL'", "write_block: invalid type"),
            ("url = 'URL'", "line 1, column 1: url: unknown field, expected one of `source`"),
            ("'URL' = 1", "line 1, column 1: unknown field"),
            ("[failback]\n'URL' = ''", "line 2, column 1: unknown variant"),
            ("source = URL", "line 1, column "),
            ("write_block = ['URL']", "write_block: expected a name"),
            ("accounts_file = 'URL'\ntransfers_file = 't'", "accounts_file: expected a name"),
            ("import_options = ['URL']", "import_options"),
            ("import_options = ['--date-order', 'URL']", "--date-order"),
        ] {
            std::fs::write(file.path(), text.replace("URL", "postgres://me:secret@old/bank")).unwrap();
            let Err(Failure { message, .. }) = Migration::read(file.path()) else { panic!("{text} is accepted") };
            assert!(message.contains(expected) && !message.contains("secret"), "{text}: {message}");
        }
    }
}
