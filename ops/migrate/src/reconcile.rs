//! `jangbu reconcile`: compares the ledger with a migration's source, or an account with a bank's statement.
//!
//! Invariants
//! * It writes to neither side.
//!
//! Not here: the comparisons (`source_comparison.rs`, `reconcile/statement.rs`), and their result (`difference.rs`).

pub mod statement;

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
    csv_files::ReadingOptions,
    difference::{self, Accepted, Difference, DifferenceKind},
    excerpt::first_lines,
    source_comparison,
    target::{RETRY_TIMEOUT, Target},
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu reconcile migrate.toml --out differences.csv
  jangbu reconcile migrate.toml -o json > manifest.json
  jangbu reconcile statement.csv --account 41 --day 2026-12-24 --time-zone Asia/Seoul --grace 2d \\
    --scale 2 --map reference=Reference --map signed_amount=Amount --map timestamp=Date

Reports records that are missing from the ledger, exist only in the ledger or differ, and balances that don't match.
Exits with code 3 if it finds any differences. The command is read-only, so both sides can stay in use.")]
pub struct Arguments {
    /// The migration file or, with --account, a bank statement in CSV format.
    file: PathBuf,
    /// Where to write any differences, as CSV. Default: differences.csv in the same directory as the input file.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// A file of known differences in the same format as --out, with a reason in each row.
    #[arg(long, value_name = "FILE")]
    accept: Option<PathBuf>,
    /// How long to wait for `migrate run` or `migrate failback` to make progress before reporting rows as missing or
    /// extra.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = text::duration, conflicts_with = "account")]
    wait: Duration,
    #[command(flatten)]
    statement: statement::Options,
    #[command(flatten)]
    reading: ReadingOptions,
}

#[derive(Serialize)]
struct Report<S> {
    #[serde(flatten)]
    summary: S,
    /// How many differences were left out, as known.
    accepted: usize,
    differences: Vec<Difference>,
}

impl Arguments {
    /// Compares the ledger with a statement if `--account` is given, and otherwise with a migration's source.
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let accepted = Accepted::read(self.accept.as_deref())?;
        if self.statement.account.is_some() {
            let compared =
                statement::compare(&self.statement, &self.file, self.reading.reading()?, &global.client()?).await?;
            return self.finish(global, compared.summary.pairs(), compared.summary, compared.differences, &accepted);
        }

        let is_csv = self.file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("csv"));
        if is_csv || self.reading != ReadingOptions::default() {
            return Err(Failure::usage("a statement requires --account")
                .advise("for a migration from files, set the CSV options in `import_options`"));
        }

        let migration = Migration::read(&self.file)?;
        let client = global.client()?.with_retry_timeout(RETRY_TIMEOUT);
        let (manifest, differences) =
            source_comparison::compare(&migration, Target { client: &client }, self.wait).await?;
        self.finish(global, manifest.pairs(), manifest, differences, &accepted)
    }

    /// Writes and prints the differences that aren't accepted. Fails if there is one that isn't in transit.
    fn finish(
        &self,
        global: &GlobalOptions,
        mut pairs: Vec<(&str, String)>,
        summary: impl Serialize,
        mut differences: Vec<Difference>,
        accepted: &Accepted,
    ) -> Result<(), Failure> {
        let accepted = accepted.remove_from(&mut differences);
        let count = differences.iter().filter(|difference| difference.kind != DifferenceKind::InTransit).count();
        let out = self.out.clone().unwrap_or_else(|| self.file.with_file_name("differences.csv"));
        if self.out.is_some() || count > 0 || difference::is_unexplained(&out) {
            let inputs = [Some(&self.file), self.accept.as_ref()].into_iter().flatten();
            difference::write(&out, self.out.is_some(), &differences, inputs)?;
        }

        if accepted > 0 {
            pairs.push(("accepted differences", text::grouped(accepted as u64)));
        }
        pairs.push(("differences", text::grouped(count as u64)));
        output::show(global.output, &Report { summary, accepted, differences }, |report| {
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
