//! `jangbu migrate run`: copies the source, then polls it for the rows from a watermark on.
//!
//! A transaction draws its position before it commits, so a row can appear below the highest position that was read.
//! The watermark therefore advances only behind a barrier:
//!
//! ```text
//!     note the highest position, then the open transactions ─► all of them have ended ─► read once more
//!         ─► advance to the noted position
//! ```
//!
//! Meanwhile each pass reads from the old watermark, and leaves out the rows that the ledger has.
//!
//! Invariants
//! * Every row below the watermark is in the ledger, if positions come from an uncached sequence, or are a
//!   `timestamptz` from `now()`.
//! * A stored watermark counts only for the same source and query, and for a cluster whose history has its cursor.
//! * Passes never overlap, also between processes: each holds `PASS_LOCK`.

use std::{
    collections::{BTreeSet, HashSet},
    io,
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::Args;
use jangbu_client::ClientError;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_formats::import::extract::{Extract, Problem, ProblemKind};
use jangbu_ledger::{ChangeEventsFilter, EVENTS_MAX};
use jangbu_program::{
    atomic_file, connection,
    failure::{Failure, IoContext as _, Kind},
    interruption,
    output::{self, Output},
    progress, text,
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::persist;
use crate::{
    config::{Migration, Source},
    excerpt::first_lines,
    import::{
        plan::{OTHER_LEDGERS, Plan},
        report,
        run::{self, Loaded},
    },
    postgres::{Connection, Scope},
    target::{RETRY_TIMEOUT, Target},
    write_block,
};

/// Keys of PostgreSQL's advisory locks: "jangbu" in ASCII, and a number.
const POLLER_LOCK: i64 = 0x6a61_6e67_6275_0001;
const PASS_LOCK: i64 = 0x6a61_6e67_6275_0002;

/// The shortest time between two lines of progress, unless the output is JSON.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// How long the source may have no new transfer before `run` checks that it still follows the primary.
const QUIET_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[group(id = "follow")]
#[command(after_help = "Examples:
  jangbu migrate run migrate.toml
  # add rows that `jangbu reconcile` reports as missing
  jangbu migrate run migrate.toml --rescan --once

This command never writes to the source. It waits while the source or the cluster is unavailable, and exits after
the cutover. If a row is invalid or would be refused, it stops before sending that row. The watermark is stored
in migrate.toml.state; without that file, all rows are read again. A file source is copied only once.")]
pub struct Arguments {
    /// The migration file.
    config: PathBuf,
    /// Exit once the rows that exist now have been copied to the ledger.
    #[arg(long)]
    once: bool,
    /// Timestamp each row with its import time. Required if the cluster has records that are newer than the rows.
    #[arg(long)]
    reset_timestamps: bool,
    /// Read all rows again, and add any that are missing.
    #[arg(long)]
    rescan: bool,
    /// Copy rows even if their accounts have transfers that aren't in the source, such as rows that were deleted there.
    #[arg(long)]
    allow_extra: bool,
    /// The interval between polls.
    #[arg(long, value_name = "DURATION", default_value = "200ms", value_parser = text::duration)]
    interval: Duration,
}

/// A line of progress.
#[derive(Default, Serialize)]
struct Status {
    accounts_created: u64,
    transfers_created: u64,
    rows_read: u64,
    /// The longest that a row of this pass can have been in the source and not in the ledger, since the start of `run`.
    lag_ms: u64,
    watermark: Option<String>,
}

impl Arguments {
    /// Copies files once. Follows a database until the cutover, or for one pass with `--once`.
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let mut migration = Migration::read(&self.config)?;
        let client = global.client()?.with_retry_timeout(RETRY_TIMEOUT);
        // The first call to the cluster isn't retried for long, so that wrong endpoints are reported soon.
        let impatient = client.with_retry_timeout(Duration::ZERO);
        if self.once || matches!(migration.source, Source::Files { .. }) {
            migration.read_declarations(&impatient).await?;
        } else {
            persist(async || migration.read_declarations(&impatient).await).await?;
        }
        let mut loader = Loader {
            target: Target { client: &client },
            keeps_dates: !self.reset_timestamps,
            is_reconciled: false,
            first_load: Some(FirstLoad { allows_different: self.rescan, allows_extra: self.allow_extra }),
            different: HashSet::new(),
        };
        if let Source::Files { .. } = migration.source {
            let began = Instant::now();
            let (extract, _) = migration.read_all().await?;
            let loaded = loader.load(&extract, true).await?;
            Status::of(&extract, &loaded, began, None).show(global.output)?;
        } else if self.once {
            self.follow(&migration, &mut loader, global.output).await?;
        } else {
            return persist(async || self.follow(&migration, &mut loader, global.output).await).await;
        }
        match loader.different.len() {
            0 => Ok(()),
            count => Err(Failure::new(
                Kind::Unhealthy,
                format!("{count} row(s) already exist in the ledger with different fields"),
            )
            .advise("the other rows were copied; `jangbu reconcile` shows the differences")),
        }
    }

    /// Copies new rows in passes until the source is write-blocked. Fails if another `run` follows the same database.
    async fn follow(&self, migration: &Migration, loader: &mut Loader<'_>, output: Output) -> Result<(), Failure> {
        let mut poller = SourcePoller::connect(migration).await?;
        // The session of a poller that was just killed needs a moment to end.
        if let Some(holder) = poller.try_lock(POLLER_LOCK, Duration::from_secs(3)).await? {
            // After a lost connection the lock may still be this command's own.
            let kind = if loader.first_load.is_some() { Kind::Conflict } else { Kind::Unavailable };
            return Err(Failure::new(
                kind,
                format!("another `jangbu migrate run` is following this database: {holder}"),
            )
            .advise("stop the other process first; if it has disconnected, its session times out within 30 s"));
        }

        let mut began = Instant::now();
        let mut printer = StatusPrinter { output, shown_at: None, unshown: Status::default() };
        let mut quiet_since = Instant::now();
        loop {
            poller.lock().await?;
            let rescan = self.rescan && loader.first_load.is_some();
            if let Some(position) = write_block::existing(&poller.source, &migration.write_block).await? {
                position.require_in_history(loader.target).await?;
                if rescan {
                    return Err(Failure::new(
                        Kind::Conflict,
                        "the source is write-blocked, so rows are no longer copied",
                    )
                    .advise(
                        "book any missing row directly in the ledger, with the id that `jangbu reconcile` reports",
                    ));
                }
                output::note("the source is write-blocked: there is nothing more to follow");
                return Ok(());
            }
            let previous = std::mem::replace(&mut began, Instant::now());
            let (extract, loaded) = poller.pass(loader, rescan).await?;
            poller.source.execute(&format!("SELECT pg_advisory_unlock({PASS_LOCK})")).await?;

            let status = Status::of(&extract, &loaded, previous, poller.watermark.clone());
            drop(extract);
            printer.add(status)?;

            if self.once {
                return Ok(());
            }
            interruption::progress("the ledger has the source's rows up to the last poll");
            if loaded.transfers_created > 0 {
                quiet_since = Instant::now();
            } else if quiet_since.elapsed() >= QUIET_MAX {
                poller.source.check_is_primary().await?;
                quiet_since = Instant::now();
            }
            sleep(self.interval).await;
        }
    }
}

/// Prints the lines of progress, and adds up the passes between two lines.
struct StatusPrinter {
    output: Output,
    shown_at: Option<Instant>,
    unshown: Status,
}

impl StatusPrinter {
    /// Adds a pass. Prints a line after the first pass, and later if records were created and a line is due.
    fn add(&mut self, mut status: Status) -> Result<(), Failure> {
        let unshown = std::mem::take(&mut self.unshown);
        status.accounts_created += unshown.accounts_created;
        status.transfers_created += unshown.transfers_created;
        status.lag_ms = status.lag_ms.max(unshown.lag_ms);

        let has_news = status.accounts_created + status.transfers_created > 0;
        let is_due = match self.shown_at {
            None => true,
            Some(shown_at) => has_news && (self.output == Output::Json || shown_at.elapsed() >= STATUS_INTERVAL),
        };
        if is_due {
            status.show(self.output)?;
            self.shown_at = Some(Instant::now());
        } else if has_news {
            self.unshown = status;
        }
        Ok(())
    }
}

impl Status {
    fn of(extract: &Extract, loaded: &Loaded, since: Instant, watermark: Option<String>) -> Status {
        let Loaded { accounts_created, transfers_created, .. } = *loaded;
        let rows_read = extract.len() as u64;
        let lag_ms = since.elapsed().as_millis() as u64;
        Status { accounts_created, transfers_created, rows_read, lag_ms, watermark }
    }

    fn show(&self, output: Output) -> Result<(), Failure> {
        if output == Output::Json {
            return output::json_line(self);
        }
        let accounts = text::grouped(self.accounts_created);
        let transfers = text::grouped(self.transfers_created);
        let watermark = self.watermark.as_ref().map(|at| format!(", watermark {at}")).unwrap_or_default();
        let lag = self.lag_ms as f64 / 1e3;
        output::line(&format!("created {accounts} accounts and {transfers} transfers; lag {lag:.1} s{watermark}"))
    }
}

/// Plans and creates the rows of extracts.
pub struct Loader<'a> {
    target: Target<'a>,
    keeps_dates: bool,
    /// The caller compares the rows itself, and knows which differences are accepted.
    is_reconciled: bool,
    /// The checks of the first load. They are removed once rows were loaded or reconciled.
    first_load: Option<FirstLoad>,
    /// The rows that were updated after their copy. They stop nothing, as no run can change them.
    different: HashSet<String>,
}

/// The differences that the first read of all rows tolerates in the ledger. By default it tolerates none, because they
/// suggest that another source uses the same ids, or that the ids have changed.
#[derive(Clone, Copy)]
struct FirstLoad {
    allows_different: bool,
    allows_extra: bool,
}

impl<'a> Loader<'a> {
    /// Returns a loader for a source that was just reconciled with the ledger.
    pub fn reconciled(target: Target<'a>) -> Loader<'a> {
        Loader { target, keeps_dates: false, is_reconciled: true, first_load: None, different: HashSet::new() }
    }

    /// Creates the extract's rows that the ledger lacks. Dates are kept only with `is_all`, which says that the extract
    /// has all rows of the source.
    pub async fn load(&mut self, extract: &Extract, is_all: bool) -> Result<Loaded, Failure> {
        stop_at(&extract.problems)?;
        let first_load = if is_all { self.first_load } else { None };
        if first_load.is_some() {
            let unbalanced = extract.unbalanced.iter().map(Problem::to_string);
            for line in first_lines(unbalanced, "run `jangbu migrate assess` for the full list") {
                output::note(format!("warning: {line}"));
            }
        }

        let spinner = is_all.then(|| progress::spinner("validating rows"));
        let mut plan = Plan::of(extract, Some(self.target)).await?;
        if let Some(first_load) = first_load {
            first_load.check_ids(extract, &plan, self.target).await?;
        }
        if is_all && self.keeps_dates {
            match plan.keep_dates(extract, Some(self.target)).await {
                // After the copy, rows get the cluster's time anyway.
                Err(failure) if failure.kind == Kind::Conflict && first_load.is_none() => {}
                kept => kept?,
            }
        }
        plan.report_early_refunds(extract)?;
        if let Some(spinner) = spinner {
            spinner.finish_and_clear();
        }

        let is_tolerated = |problem: &mut Problem| {
            problem.kind == ProblemKind::Different || (problem.kind == ProblemKind::Taken && self.is_reconciled)
        };
        for problem in plan.problems.extract_if(.., is_tolerated) {
            if self.different.insert(problem.to_string()) {
                output::note(format!("warning: {problem}"));
            }
        }
        stop_at(&plan.problems)?;
        plan.check_chains(EVENTS_MAX)?;

        if first_load.is_some() && !plan.transfers.is_empty() {
            if !self.target.sees_all_ledgers().await? {
                output::note(format!("warning: {OTHER_LEDGERS}"));
            }
            let dates = report::dates_text(report::Dates::of(&plan), plan.dates_moved(extract));
            output::note(format!("copying {} transfers; dates {dates}", text::grouped(plan.transfers.len() as u64)));
        }
        let loaded = run::run(extract, &plan, self.target, EVENTS_MAX).await?;
        self.first_load = None;
        Ok(loaded)
    }
}

impl FirstLoad {
    /// Fails if the plan of all rows might book payments on another's account, or a second time under new ids. Blocks
    /// on a quorum.
    async fn check_ids(self, extract: &Extract, plan: &Plan, target: Target<'_>) -> Result<(), Failure> {
        let has_used_id = |problem: &Problem| matches!(problem.kind, ProblemKind::Different | ProblemKind::Taken);
        if !self.allows_different && plan.problems.iter().any(has_used_id) {
            let advice = "give the rows ids that aren't used in the cluster; or, if they were updated after being \
                copied, pass --rescan";
            stop_at(&plan.problems).map_err(|failure| failure.advise(advice))?;
        }
        if self.allows_extra || plan.transfers.is_empty() {
            return Ok(());
        }
        let Some(id) = target.account_with_other_transfers(extract).await? else { return Ok(()) };
        let key = &extract.account_keys[&id];
        let count = plan.transfers.len();
        let message = format!(
            "account {key} has transfers that aren't in the source, so the {count} new row(s) may already be booked \
             under other ids"
        );
        let advice = "keep the ids from the first copy. `jangbu reconcile` reports these transfers as extra; if that \
            is expected, pass --allow-extra";
        Err(Failure::new(Kind::Conflict, message).advise(advice))
    }
}

/// Fails if there are problems, and lists the first of them in the message.
fn stop_at(problems: &[Problem]) -> Result<(), Failure> {
    report::check(problems).map_err(|failure| {
        let lines =
            first_lines(problems.iter().map(Problem::to_string), "run `jangbu migrate assess` for the full list");
        let message = [failure.message].into_iter().chain(lines).collect::<Vec<_>>().join("\n  ");
        Failure::new(failure.kind, message).advise("correct the source or the queries, and run the command again")
    })
}

/// Reads the source in passes.
pub struct SourcePoller<'a> {
    pub source: Connection<'a>,
    path: PathBuf,
    watermark: Option<String>,
    barrier: Option<Barrier>,
    /// The number of accounts in the last pass. Accounts have no position, so they are read again if their number
    /// changes.
    pub accounts_count: Option<i64>,
}

/// A position that was the highest, and the transactions that can still add rows below it.
struct Barrier {
    position: String,
    open: BTreeSet<String>,
}

/// The content of the state file beside migrate.toml.
#[derive(Serialize, Deserialize)]
struct Stored {
    source: String,
    watermark: String,
    /// The ledger's latest change event when the watermark advanced.
    cursor: String,
}

impl<'a> SourcePoller<'a> {
    pub async fn connect(migration: &'a Migration) -> Result<SourcePoller<'a>, Failure> {
        let source = migration.postgres()?.connect_to_primary().await?;
        let path = migration.path.with_added_extension("state");
        Ok(SourcePoller { source, path, watermark: None, barrier: None, accounts_count: None })
    }

    /// Waits for the pass of another process to end, and keeps out the next.
    pub async fn lock(&self) -> Result<(), Failure> {
        let Some(holder) = self.try_lock(PASS_LOCK, Duration::from_secs(10)).await? else { return Ok(()) };
        Err(Failure::new(Kind::Unavailable, format!("the migration lock is held by {holder}"))
            .advise("wait for that copy or cutover to finish, or terminate its session with pg_terminate_backend"))
    }

    /// Takes an advisory lock and returns `None`. If the lock isn't free within `wait`, describes its holder instead.
    async fn try_lock(&self, key: i64, wait: Duration) -> Result<Option<String>, Failure> {
        let wait_ms = wait.as_millis();
        match self.source.execute(&format!("SET LOCAL lock_timeout = {wait_ms}; SELECT pg_advisory_lock({key})")).await
        {
            Err(failure) if failure.kind == Kind::Unavailable => {}
            locked => return locked.map(|()| None),
        }
        // If the cause was a lost connection and not the lock's timeout, this query fails too.
        let query = "SELECT pid, usename::text FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE locktype = 'advisory' \
            AND granted AND datname = current_database() AND classid = $1 AND objid = $2";
        let holder = self.source.rows(query, &[&((key >> 32) as u32), &(key as u32)]).await?.pop();
        Ok(Some(holder.map_or("a session that has just ended".into(), |row| {
            format!("session {} of role {}", row.get::<_, i32>(0), row.get::<_, Option<&str>>(1).unwrap_or_default())
        })))
    }

    /// Creates what the source has and the ledger lacks. Call `lock` first. Blocks on the source and on a quorum.
    pub async fn pass(&mut self, loader: &mut Loader<'_>, rescan: bool) -> Result<(Extract, Loaded), Failure> {
        self.watermark = self.stored_watermark(loader.target).await?;
        if let Some(first_load) = &mut loader.first_load {
            // A stored watermark is of the same query, so the ids haven't changed.
            first_load.allows_extra |= self.watermark.is_some();
        }
        if self.watermark.is_some() && self.source.highest_position(self.watermark.as_deref()).await?.is_none() {
            // The source was restored, and draws these positions again.
            self.watermark = None;
            self.barrier = None;
        }

        let from = if rescan { None } else { self.watermark.clone() };
        if self.barrier.is_none() {
            self.barrier = self.note_barrier().await?;
        }
        // Waiting a moment is cheaper than reading all rows twice.
        let deadline = Instant::now() + if from.is_none() { Duration::from_secs(2) } else { Duration::ZERO };
        while !self.has_settled().await? && Instant::now() < deadline {
            sleep(Duration::from_millis(20)).await;
        }
        let settled = self.barrier.take_if(|barrier| barrier.open.is_empty());

        let (extract, loaded) = loop {
            let unless_accounts_count = if from.is_some() { self.accounts_count } else { None };
            let snapshot = self.source.read(Scope { from: from.as_deref(), unless_accounts_count }).await?;
            self.accounts_count = Some(snapshot.accounts_count);
            if self.barrier.is_none() {
                self.barrier = self.note_barrier().await?;
            }
            match loader.load(&snapshot.extract, from.is_none()).await {
                // The accounts weren't read, as their number is unchanged. But one may have been added and another
                // deleted, so the read is repeated with them.
                Err(failure) if failure.kind == Kind::Conflict && unless_accounts_count == self.accounts_count => {
                    self.accounts_count = None;
                }
                loaded => break (snapshot.extract, loaded?),
            }
        };

        if let Some(Barrier { position, .. }) = settled
            && self.watermark.as_ref() != Some(&position)
        {
            self.store_watermark(position, &extract, loader.target).await?;
        }
        Ok((extract, loaded))
    }

    /// Notes the highest position, and then the open transactions. Returns `None` while the source has no transfer
    /// whose position can be a watermark.
    async fn note_barrier(&self) -> Result<Option<Barrier>, Failure> {
        let Some(position) = self.source.highest_position(self.watermark.as_deref()).await? else { return Ok(None) };
        Ok(Some(Barrier { position, open: self.open_transactions().await? }))
    }

    /// Returns the open transactions, except those of other databases and of autovacuum, which has no user. They are
    /// found by their locks, because a transaction that has only drawn from a sequence is in no snapshot.
    async fn open_transactions(&self) -> Result<BTreeSet<String>, Failure> {
        let query = "SELECT virtualxid FROM pg_locks WHERE locktype = 'virtualxid' AND granted AND pid <> pg_backend_pid() \
            AND pid NOT IN (SELECT pid FROM pg_stat_activity WHERE datname <> current_database() OR usesysid IS NULL)";
        Ok(self.source.column(query).await?.into_iter().collect())
    }

    /// Removes the transactions that have ended from the barrier, and returns whether none is left.
    async fn has_settled(&mut self) -> Result<bool, Failure> {
        let open = self.open_transactions().await?;
        // One of the barrier's transactions may have been prepared, which releases its lock. Prepared transactions are
        // read after the open ones, so that none is missed.
        let prepared = "SELECT transaction::text FROM pg_prepared_xacts WHERE database = current_database()";
        let prepared: Vec<String> = self.source.column(prepared).await?;
        let Some(barrier) = &mut self.barrier else { return Ok(true) };
        barrier.open.retain(|transaction| open.contains(transaction));
        barrier.open.extend(prepared);
        Ok(barrier.open.is_empty())
    }

    /// Returns the state file's watermark, if it is for this source and the cluster's history has its cursor.
    pub async fn stored_watermark(&self, target: Target<'_>) -> Result<Option<String>, Failure> {
        let bytes = match atomic_file::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes.during(|| self.path.display().to_string())?,
        };
        let Ok(Stored { source, watermark, cursor }) = serde_json::from_slice(&bytes) else { return Ok(None) };
        if source != self.source.source.fingerprint() {
            return Ok(None);
        }
        let Ok(cursor) = cursor.parse() else { return Ok(None) };

        let filter = ChangeEventsFilter { limit: 1, ..ChangeEventsFilter::after(cursor) };
        // This can be a command's first call to the cluster, which should report wrong endpoints soon.
        let client = target.client.with_retry_timeout(Duration::ZERO);
        match client.get_change_events(&filter).await {
            Err(ClientError::HistoryChanged { .. }) => Ok(None),
            read => read.map(|_| Some(watermark)).map_err(connection::failure),
        }
    }

    /// Writes a new watermark to the state file. Fails if the cluster has lost rows that were copied.
    async fn store_watermark(
        &mut self,
        watermark: String,
        loaded: &Extract,
        target: Target<'_>,
    ) -> Result<(), Failure> {
        let cursor = target.client.latest_cursor().await?.to_string();
        // A restored cluster may have begun to answer within the pass. The rows are checked after the cursor is read,
        // because the cursor shows any later loss.
        let lacking = Plan::of(loaded, Some(target)).await?;
        let has_older_rows = self.watermark.is_none() || self.stored_watermark(target).await?.is_some();
        if !(has_older_rows && lacking.accounts.is_empty() && lacking.transfers.is_empty()) {
            return Err(Failure::new(Kind::Unavailable, "the cluster has lost rows that were copied")
                .advise("run the command again to copy them"));
        }

        let stored = Stored { source: self.source.source.fingerprint(), watermark, cursor };
        let bytes = serde_json::to_vec(&stored).map_err(io::Error::other)?;
        atomic_file::replace(&self.path, &bytes, 0o600).during(|| self.path.display().to_string())?;
        self.watermark = Some(stored.watermark);
        Ok(())
    }
}
