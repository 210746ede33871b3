//! Reads migrate.toml, which names a source and maps it to accounts and transfers. Reference: docs/reference/migration.md.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use clap::Parser;
use jangbu_archive::import::{csv::Reading, extract::Extract};
use serde::Deserialize;

use super::postgres::{Postgres, Scope};
use crate::{
    error::Failure,
    import::{self, ReadingOptions},
    progress,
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
    scale: Option<u32>,
    #[serde(default)]
    text_ids: bool,
    #[serde(default)]
    fence: Vec<String>,
    #[serde(default)]
    back: BTreeMap<Change, String>,
}

/// What `back` can have a statement for.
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
    /// The tables that the cut-over fences.
    pub fence: Vec<String>,
    pub back: BTreeMap<Change, String>,
}

pub enum Source {
    Postgres(Box<Postgres>),
    Files { accounts: PathBuf, transfers: PathBuf, reading: Box<Reading> },
}

impl Migration {
    pub fn read(path: &Path) -> Result<Migration, Failure> {
        let invalid = |reason: &str| Failure::usage(format!("{}: {reason}", path.display()));
        let text = std::fs::read_to_string(path).map_err(|error| Failure::unreadable(path, &error))?;
        // Without the line's text, which may have a password.
        let file: File = toml::from_str(&text).map_err(|error| {
            let line = error.span().map_or(1, |span| text[..span.start].matches('\n').count() + 1);
            invalid(&format!("line {line}: {}", error.message())).advise("`jangbu migrate --help` has an example")
        })?;
        let options = file.import_options.iter().cloned().chain(file.scale.map(|scale| format!("--scale={scale}")));
        let options = ImportOptions::try_parse_from(options.chain(file.text_ids.then(|| "--text-ids".into())));
        let options = options.map_err(|error| invalid(error.to_string().lines().next().unwrap_or_default()))?;
        let reading = options.reading.reading()?;
        let beside = |name: PathBuf| path.parent().unwrap_or(path).join(name);
        let source = match (file.source, file.accounts, file.transfers, file.accounts_file, file.transfers_file) {
            (Some(_), ..) if !file.import_options.is_empty() => {
                return Err(invalid("import_options: they apply to files; a query maps its columns with AS"));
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
                    "needs either source, accounts and transfers, or accounts_file and transfers_file",
                ));
            }
        };
        Ok(Migration { path: path.into(), source, fence: file.fence, back: file.back })
    }

    /// For the commands that need a database.
    pub fn postgres(&self) -> Result<&Postgres, Failure> {
        match &self.source {
            Source::Postgres(postgres) => Ok(postgres),
            Source::Files { .. } => Err(Failure::usage("this command needs PostgreSQL as the source, not files")),
        }
    }

    /// All rows of the source, and the name of the snapshot if it is a database.
    pub async fn read_all(&self) -> Result<(Extract, Option<String>), Failure> {
        match &self.source {
            Source::Files { accounts, transfers, reading } => {
                Ok((import::read_files(transfers, Some(accounts), reading, true)?, None))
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
