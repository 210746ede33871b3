//! `jangbu migrate cutover`: ends the writes to the source, if the ledger has all its rows and balances.
//!
//! ```text
//!     reconcile ─► catch up ─► BEGIN, create the write block ─► catch up ─► compare all balances ─► COMMIT
//!                              └──────────────── the source's writers wait ────────────────────────┘
//! ```
//!
//! Invariants
//! * The write block is committed only with equal balances, and if both sides have the same accounts, and the same
//!   transfers since the reconciliation. After anything else it is absent, and the source takes writes.

use std::{
    collections::HashMap,
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::Args;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_formats::import::extract::Extract;
use jangbu_ledger::Cursor;
use jangbu_program::{
    failure::{Failure, Kind},
    interruption, output, text,
};
use serde::Serialize;
use tokio::time::timeout;

use super::{
    failback,
    follow::{Loader, SourcePoller},
};
use crate::{
    compare::Sums,
    config::{Change, Migration},
    difference::{Accepted, DifferenceKind},
    postgres::{Scope, within},
    records,
    source_comparison::{self, Balances},
    target::{self, Position, RETRY_TIMEOUT, Target},
    write_block::{self, Creation},
};

#[derive(Debug, Args)]
#[group(id = "cutover")]
#[command(after_help = "Examples:
  jangbu migrate cutover migrate.toml --dry-run
  jangbu migrate cutover migrate.toml --pause-max 2s

Run this command while `jangbu migrate run` is running. It first reconciles both sides. Then, in one transaction,
it creates triggers that block writes to the tables in `write_block`, copies the last rows and compares all balances.

Exit code 0 means that the write block is in place: switch the application to Jangbu. Exit code 6 means that it
may be in place: run the command again until it exits with code 0 or reports that there is no write block.
With any other code, this run changed nothing in the source: 3 means a difference was found, and 4 a timeout.")]
pub struct Arguments {
    /// The migration file.
    config: PathBuf,
    /// The maximum time that an INSERT, UPDATE or DELETE has to wait, from 100ms to 1h. PostgreSQL enforces this limit,
    /// except while the commit is waiting for a synchronous standby.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = pause)]
    pause_max: Duration,
    /// A file of known differences from `jangbu reconcile`, with a reason in each row.
    #[arg(long, value_name = "FILE")]
    accept: Option<PathBuf>,
    /// Print the SQL without running it.
    #[arg(long)]
    dry_run: bool,
}

fn pause(text: &str) -> Result<Duration, String> {
    let bounds = Duration::from_millis(100)..=Duration::from_secs(3_600);
    let pause = text::duration(text)?;
    if bounds.contains(&pause) { Ok(pause) } else { Err("must be between 100ms and 1h".into()) }
}

#[derive(Default, Serialize)]
struct Report {
    write_blocked: bool,
    /// The write block existed before this command, which compared nothing.
    already: bool,
    pause_ms: u64,
    accounts_compared: u64,
    accounts_with_holds: u64,
    /// The source has the ledger's change events up to here.
    cursor: String,
}

/// Both sides' positions before the reconciliation.
struct Reconciled {
    watermark: Option<String>,
    cursor: Cursor,
}

impl Arguments {
    /// Reconciles both sides and creates the write block, unless it exists already. Prints the result.
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let mut migration = Migration::read(&self.config)?;
        if !self.dry_run {
            migration.read_declarations(&global.client()?).await?;
        }
        let mut poller = SourcePoller::connect(&migration).await?;
        let creation = Creation::of(&poller.source, &migration, self.pause_max).await?;
        for change in [Change::Account, Change::Transfer] {
            if !migration.failback.is_empty() && !migration.failback.contains_key(&change) {
                let name = change.name();
                output::note(format!(
                    "warning: [failback] has no statement `{name}`: `failback` will stop at the first new {name}"
                ));
            }
        }

        if self.dry_run {
            let Creation { prepare, raise } = creation;
            let rest = "-- The last rows are copied, all balances compared, and the ledger's cursor is stored in the state.\nCOMMIT;";
            return output::line(&format!("{prepare}\n{raise}\n{rest}"));
        }

        let client = global.client()?.with_retry_timeout(RETRY_TIMEOUT);
        let accepted = Accepted::read(self.accept.as_deref())?;
        let target = Target { client: &client };
        // The watermark is read before the cursor, so every row that is copied after the cursor is after the watermark.
        let watermark = poller.stored_watermark(target).await?;
        let reconciled = Reconciled { watermark, cursor: target::now(target).await?.0.cursor };
        let was_write_blocked = write_block::existing(&poller.source, &migration.write_block).await?.is_some();
        if !was_write_blocked {
            let (_, differences) = source_comparison::compare(&migration, target, source_comparison::WAIT).await?;
            accepted.require_all(differences)?;
        }

        // Another cutover holds this lock while it runs.
        poller.lock().await?;
        write_block::require_no_creation(&poller.source).await?;
        let report = match write_block::existing(&poller.source, &migration.write_block).await? {
            Some(position) => {
                position.require_in_history(target).await?;
                Report { write_blocked: true, already: true, cursor: position.cursor.to_string(), ..Report::default() }
            }
            None if was_write_blocked => {
                return Err(Failure::new(Kind::Conflict, "the write block was dropped in the meantime")
                    .advise("run the command again"));
            }
            None => {
                // The statements are checked only now. Earlier, the check could wait for the locks of a write block
                // that is being created.
                failback::prepare(&poller.source, &migration).await?;
                self.cut_over(&mut poller, &creation, target, reconciled, &accepted).await?
            }
        };
        output::show(global.output, &report, Report::text)
    }

    /// Catches up, blocks the source's writers, copies the last rows and compares. Commits the write block only if both
    /// sides agree within `pause_max`.
    async fn cut_over(
        &self,
        poller: &mut SourcePoller<'_>,
        creation: &Creation,
        target: Target<'_>,
        reconciled: Reconciled,
        accepted: &Accepted,
    ) -> Result<Report, Failure> {
        // After the second pass only the rows of a moment are left.
        let mut loader = Loader::reconciled(target);
        poller.pass(&mut loader, false).await?;
        poller.pass(&mut loader, false).await?;
        let copied = poller.source.read(Scope { from: reconciled.watermark.as_deref(), ..Scope::ALL }).await?.extract;
        loader.load(&copied, false).await?;
        let (checked, differences) = source_comparison::compare_since(&copied, target, reconciled.cursor).await?;
        accepted.require_all(differences)?;

        // Forgetting the count makes the last pass read all accounts, whose balances are then compared.
        poller.accounts_count = None;
        let writer = poller.source.source.connect_to_write().await?;
        interruption::progress("there is no write block");
        writer.execute(&creation.prepare).await.map_err(within("there is no write block"))?;

        let began = Instant::now();
        let compared = timeout(self.pause_max, async {
            writer.execute(&creation.raise).await.map_err(|failure| match failure.kind {
                Kind::Unavailable => failure.advise(
                    "a long-running transaction is writing, or `write_block` doesn't list the tables in the order in \
                     which they are written; try again",
                ),
                _ => failure,
            })?;
            let (extract, _) = poller.pass(&mut loader, false).await?;
            let (position, differences) = source_comparison::compare_since(&extract, target, checked.cursor).await?;
            accepted.require_all(differences)?;
            Ok::<_, Failure>((position, compare_accounts(&extract, target, position, accepted).await?))
        });
        let compared = match compared.await {
            Ok(compared) if began.elapsed() < self.pause_max => compared,
            _ => {
                let message = format!("catching up and comparing took more than {:?}", self.pause_max);
                Err(Failure::new(Kind::Unavailable, message)
                    .advise("try again when no long-running transaction is open, or use a longer --pause-max"))
            }
        };
        // Dropping the connection rolls its transaction back.
        let (position, report) = compared.map_err(|failure| Failure {
            message: format!("there is no write block, and the source still accepts writes: {failure}"),
            kind: if failure.kind == Kind::OutcomeUnknown { Kind::Unavailable } else { failure.kind },
            ..failure
        })?;

        interruption::progress("the balances matched");
        let commit = format!("{}; {}; COMMIT", position.update(), write_block::record_cutover(target));
        let committed = timeout(self.pause_max, interruption::track("the write block", writer.execute(&commit))).await;
        committed.unwrap_or_else(|_| Err(Failure::general("no response"))).map_err(|failure| {
            Failure::new(Kind::OutcomeUnknown, format!("the write block may or may not exist: {failure}"))
                .advise("run the command again: it reports whether the write block exists, or retries the cutover")
        })?;
        Ok(Report { pause_ms: began.elapsed().as_millis() as u64, cursor: position.cursor.to_string(), ..report })
    }
}

/// Fails unless the ledger has just the source's accounts, each with its fields, its balance and its pending debits.
async fn compare_accounts(
    extract: &Extract,
    target: Target<'_>,
    at: Position,
    accepted: &Accepted,
) -> Result<Report, Failure> {
    if extract.accounts.iter().any(|row| row.balance.is_none()) {
        return Err(Failure::usage("accounts: the query has no column `balance` to compare")
            .advise("add the column, if necessary as the sum of the account's rows"));
    }

    let listed = source_comparison::rows_by_id(extract);
    let mut found = HashMap::new();
    let mut differences = Vec::new();
    target::each_account(target, &records::ledgers(extract), 1..=at.log_time, |account| {
        if listed.contains_key(&account.id) {
            found.insert(account.id, account);
        } else {
            differences.push(source_comparison::of_account(DifferenceKind::Extra, extract, account.id));
        }
    })
    .await?;

    for row in &extract.accounts {
        match found.get(&row.account.id) {
            Some(account) => differences.extend(source_comparison::of_fields(extract, row, account)),
            None => differences.push(source_comparison::of_account(DifferenceKind::Missing, extract, row.account.id)),
        }
        let account = found.get(&row.account.id).cloned().unwrap_or_default();
        let scale = extract.scale_of_ledger(row.account.ledger);
        let posted = Balances { scale, recorded: row.balance, rows: None, ledger: Sums::of(&account).balance() };
        differences.extend(posted.difference(extract, row.account.id));
        differences.extend(source_comparison::of_held(extract, row, &account));
    }
    accepted.require_all(differences)?;

    let accounts_compared = extract.accounts.len() as u64;
    let accounts_with_holds = found.values().filter(|account| source_comparison::has_holds(account)).count() as u64;
    Ok(Report { write_blocked: true, accounts_compared, accounts_with_holds, ..Report::default() })
}

impl Report {
    fn text(&self) -> String {
        if self.already {
            return format!(
                "the write block is already in place; the source has the ledger's events up to {}",
                self.cursor
            );
        }
        let accounts = text::grouped(self.accounts_compared);
        let pause = self.pause_ms as f64 / 1e3;
        let holds = match self.accounts_with_holds {
            0 => String::new(),
            count => format!(
                "{count} account(s) have pending transfers, which the application must post or void in Jangbu\n"
            ),
        };
        format!(
            "the write block is in place: {accounts} balances were compared, and writes paused for {pause:.2} \
             s\n{holds}next: start `jangbu migrate failback`, and switch the application to Jangbu"
        )
    }
}
