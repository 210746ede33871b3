//! `jangbu reconcile`: compares the ledger with a migration's source.
//!
//! Invariants
//! * It writes to neither side.
//!
//! Not here: the comparison (`source_comparison.rs`), and its result (`difference.rs`).

use std::{path::PathBuf, time::Duration};

use clap::Args;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_program::{
    failure::{Failure, Kind},
    output, text,
};
use serde::Serialize;

use crate::{
    config::Migration,
    difference::{self, Accepted, Difference},
    excerpt::first_lines,
    source_comparison::{self, Manifest},
    target::{RETRY_TIMEOUT, Target},
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu reconcile migrate.toml --out differences.csv
  jangbu reconcile migrate.toml -o json > manifest.json

Reports records that are missing from the ledger, exist only in the ledger or differ, and balances that don't match.
Exits with code 3 if it finds any differences. The command is read-only, so both sides can stay in use.")]
pub struct Arguments {
    /// The migration file.
    file: PathBuf,
    /// Where to write any differences, as CSV. Default: differences.csv in the same directory as the migration file.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// A file of known differences in the same format as --out, with a reason in each row.
    #[arg(long, value_name = "FILE")]
    accept: Option<PathBuf>,
    /// How long to wait for `migrate run` or `migrate failback` to make progress before reporting rows as missing or
    /// extra.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = text::duration)]
    wait: Duration,
}

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    manifest: Manifest,
    /// How many differences were left out, as known.
    accepted: usize,
    differences: Vec<Difference>,
}

impl Arguments {
    /// Compares the ledger with the source, and reports the differences that aren't accepted. Fails if there is one.
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let accepted = Accepted::read(self.accept.as_deref())?;
        let mut migration = Migration::read(&self.file)?;
        let client = global.client()?.with_retry_timeout(RETRY_TIMEOUT);
        migration.read_declarations(&client).await?;
        let (manifest, mut differences) =
            source_comparison::compare(&migration, Target { client: &client }, self.wait).await?;

        let accepted = accepted.remove_from(&mut differences);
        let count = differences.len();
        let out = self.out.clone().unwrap_or_else(|| self.file.with_file_name("differences.csv"));
        if self.out.is_some() || count > 0 || difference::is_unexplained(&out) {
            let inputs = [Some(&self.file), self.accept.as_ref()].into_iter().flatten();
            difference::write(&out, self.out.is_some(), &differences, inputs)?;
        }

        let mut pairs = manifest.pairs();
        if accepted > 0 {
            pairs.push(("accepted differences", text::grouped(accepted as u64)));
        }
        pairs.push(("differences", text::grouped(count as u64)));
        output::show(global.output, &Report { manifest, accepted, differences }, |report| {
            let lines = first_lines(
                report.differences.iter().map(Difference::to_string),
                "see the file or -o json for the full list",
            );
            [output::pairs(pairs)].into_iter().chain(lines).collect::<Vec<_>>().join("\n")
        })?;

        match count {
            0 => Ok(()),
            _ => Err(Failure::new(Kind::Unhealthy, format!("{count} difference(s), listed in {}", out.display()))
                .advise(
                    "correct them; to accept a difference, copy the header and its row to another file, fill in the \
                     reason, and pass that file to --accept",
                )),
        }
    }
}
