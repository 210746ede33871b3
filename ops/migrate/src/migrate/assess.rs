//! `jangbu migrate assess`: names the source's own errors, by planning its import into an empty cluster.

use std::path::PathBuf;

use clap::Args;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_formats::import::extract::{Extract, Problem, ProblemKind, Record};
use jangbu_program::{
    failure::{Failure, Kind},
    output, progress,
};
use tokio_postgres::types::Type;

use crate::{
    config::{Migration, Source},
    import::{
        plan::{DATES_SLACK, Plan},
        report::Report,
    },
    postgres::{self, Connection, PositionType, literal},
    target::Target,
    write_block,
};

#[derive(Debug, Args)]
#[group(id = "assess")]
#[command(after_help = "Examples:
  jangbu migrate assess migrate.toml
  jangbu migrate assess migrate.toml -o json > assessment.json

Reports rows that are invalid, have a duplicate id, are in the future, would be refused or don't match their
recorded balance. Also reports unbalanced journals, and accounts whose recorded balance isn't the sum of their
rows. Exits with code 3 if it finds any of these problems. No cluster is required, except for `in_currency`. If
you specify one, the command also checks the scale, and whether the original dates can be kept in that cluster.")]
pub struct Arguments {
    /// The migration file.
    config: PathBuf,
}

impl Arguments {
    /// Plans the source's import and prints the report. Fails if a row has a problem or a balance differs.
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let mut migration = Migration::read(&self.config)?;
        let client =
            if global.has_cluster()? { Some(global.client()?.with_retry_timeout(global.timeout)) } else { None };
        if let Some(client) = &client
            && let Err(failure) = migration.read_declarations(client).await
        {
            output::note(format!("warning: failed to apply the cluster's declarations: {failure}"));
        }
        let (extract, _) = migration.read_all().await?;
        if let Some(problem) = &extract.header_problem {
            return Err(Failure::usage(format!("{}: {problem}", self.config.display())));
        }
        let spinner = progress::spinner("validating rows");
        let mut plan = Plan::of(&extract, None).await?;
        let mut report = Report::of(&extract, self.config.display().to_string(), true);
        report.warnings.extend(warnings_of_columns(&extract));
        if let Source::Postgres(postgres) = &migration.source {
            let source = postgres.connect().await?;
            write_block::check_names(&source, &migration).await?;
            report.problems.extend(source.future_positions().await?.into_iter().map(in_future));
            report.warnings.extend(warning_of_order(&extract)?);
            report.warnings.extend(warning_of_running_balances(&extract));
            report.warnings.extend(warnings_of_database(&source).await?);
            report.warnings.extend(warning_of_encoding(&source).await?);
        }

        let target = client.as_ref().map(|client| Target { client });
        match plan.keep_dates(&extract, target).await {
            Err(failure) if failure.kind == Kind::Conflict => {
                report.warnings.push(format!("{failure}; use `run` with --reset-timestamps, or use another cluster"));
            }
            Err(failure) => {
                report.warnings.push(format!("failed to check whether the cluster can keep the dates: {failure}"))
            }
            Ok(()) => {}
        }
        plan.report_early_refunds(&extract)?;
        report.add_plan(&extract, &plan);
        spinner.finish_and_clear();

        output::show(global.output, &report, Report::text)?;
        match (report.problems.len(), report.differing().len()) {
            (0, 0) => Ok(()),
            (rows, balances) => {
                let message =
                    format!("the source has {rows} row(s) with problems, and {balances} balance(s) that differ");
                Err(Failure::new(Kind::Unhealthy, message).advise(advice(&report.problems)))
            }
        }
    }
}

/// Returns what to do about a failed assessment. A bad row funds nothing, so one fault can have many rows refused.
fn advice(problems: &[Problem]) -> &'static str {
    let has_refused_row = problems.iter().any(|problem| problem.kind == ProblemKind::Refused);
    if has_refused_row && problems.len() > 1 {
        "correct the invalid rows and the first refused row, in the source or in the queries, and assess again: later \
         rows may have been refused simply because they depend on funds from these rows"
    } else {
        "correct them in the source or in the queries"
    }
}

fn in_future((key, position): (String, String)) -> Problem {
    let reason =
        format!("position: {position} is in the future, so this row would sort after rows that are added later");
    Problem { kind: ProblemKind::Position, record: Record::Transfer, line: 0, key, reason }
}

/// Warns if the dates show that rows were added below the highest position, as with a random number or with one
/// outlier.
fn warning_of_order(extract: &Extract) -> Result<Option<String>, Failure> {
    let Some(newest) = (0..extract.len()).max_by_key(|index| extract.date(*index)) else { return Ok(None) };
    let newest = extract.row(newest)?;
    let highest = extract.row(extract.len() - 1)?;
    if newest.date <= highest.date + DATES_SLACK {
        return Ok(None);
    }
    Ok(Some(format!(
        "transfers: row {} has the highest `position`, but row {} is dated later. If new rows get lower positions, \
         `run` will miss them",
        highest.key, newest.key
    )))
}

/// Names the likely cause if several rows don't add up to their recorded balances. One wrong balance affects at most
/// two rows.
fn warning_of_running_balances(extract: &Extract) -> Option<String> {
    let count = extract.unbalanced.iter().filter(|problem| problem.kind == ProblemKind::BalanceAfter).count();
    if count <= 2 {
        return None;
    }
    Some(format!(
        "transfers: {count} recorded balances don't match the preceding rows. Most likely, `position` doesn't reflect \
         the order in which the rows changed the balances, because `now()` returns the transaction's start time. Use a \
         sequence value that is assigned while the accounts are locked"
    ))
}

/// Returns warnings about columns that are risky to copy, or that later steps need and the source lacks.
fn warnings_of_columns(extract: &Extract) -> Vec<String> {
    let mut warnings = Vec::new();
    for (table, fields) in [("accounts", &extract.account_fields), ("transfers", &extract.transfer_fields)] {
        for text in ["reference", "memo"].into_iter().filter(|text| fields.contains(text)) {
            warnings.push(format!(
                "{table}: text in `{text}` can never be erased from the ledger: don't copy personal data"
            ));
        }
    }
    let unrecorded = extract.accounts.iter().filter(|row| row.balance.is_none()).count();
    if unrecorded > 0 {
        warnings.push(format!("accounts: {unrecorded} have no `balance`, which the cutover requires"));
    }
    if extract.transfer_fields.contains("pending_id") && !extract.account_fields.contains("debits_pending") {
        warnings.push(
            "accounts: without `debits_pending`, the cutover doesn't compare the amounts reserved by holds".into(),
        );
    }
    if !extract.has_refunds && !extract.is_empty() {
        warnings.push(
            "transfers: no row is a refund, so Jangbu could refund a payment that the source has already refunded: set \
             the `refund` flag on the source's refunds, and set `original_id` to the refunded payment"
                .into(),
        );
    }
    warnings
}

/// Warns if the ledger can hold text that the database can't take back.
async fn warning_of_encoding(source: &Connection<'_>) -> Result<Option<String>, Failure> {
    let Some(encoding) = source.limited_encoding().await? else { return Ok(None) };
    Ok(Some(format!(
        "the database encoding {encoding} can't represent characters such as emoji, so a `failback` statement that \
         reads the event's JSON will fail on them: don't allow these characters in the new application's text"
    )))
}

/// Returns warnings about the database's indexes, types, privileges and sequences.
async fn warnings_of_database(source: &Connection<'_>) -> Result<Vec<String>, Failure> {
    let mut warnings = Vec::new();
    if let Some(highest) = source.highest_position(None).await? {
        // The planner still scans the table if it has no other way.
        source.execute("SET enable_seqscan = off").await?;
        let poll = source.transfers("1", &format!("WHERE source.position >= {}", literal(&highest)));
        let plan = source.column::<String>(&format!("EXPLAIN {poll}")).await?.concat();
        if plan.contains("Seq Scan") || !plan.contains("Index Cond") {
            warnings.push("transfers: `position` has no index, so each poll reads all rows: create an index".into());
        }
    }

    let query = source.client.prepare(&source.transfers("source.id", "")).await.map_err(postgres::failure)?;
    if [Type::INT4, Type::INT8].contains(query.columns()[0].type_()) {
        let advice =
            "for `failback`, change the id columns to numeric(39), or have the new application choose ids that fit";
        warnings.push(format!("transfers: `id` is too narrow for the 128-bit ids that Jangbu generates: {advice}"));
    }
    if source.position_type().await? == PositionType::LocalTime {
        warnings.push(
            "transfers: `position` has no time zone, so `run` can miss rows: use a sequence or a timestamptz".into(),
        );
    }
    if let Some(outlier) = source.outlying_position().await? {
        warnings.push(format!(
            "transfers: the `position` {outlier} is far above most others. If new rows get lower positions, `run` will \
             miss them"
        ));
    }

    let open = "SELECT name::text FROM unnest(current_schemas(false)) AS name \
        WHERE has_schema_privilege('public'::name, name::text, 'CREATE')";
    warnings.extend(source.column::<String>(open).await?.iter().map(|name| {
        format!("any role can create functions in schema {name}, which the queries may then call: REVOKE CREATE ON SCHEMA {name} FROM PUBLIC")
    }));
    let cached = source.column::<String>("SELECT seqrelid::regclass::text FROM pg_sequence WHERE seqcache > 1").await?;
    let cached = cached.iter().map(|name| {
        format!(
            "sequence {name} is cached: if `position` comes from it, `run` will miss rows; ALTER SEQUENCE {name} CACHE \
             1"
        )
    });
    Ok(warnings.into_iter().chain(cached).collect())
}
