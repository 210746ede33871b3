//! `jangbu migrate failback`: applies the ledger's changes to the write-blocked source, by the SQL in migrate.toml.
//!
//! Invariants
//! * Each change is applied once: its statement and the position commit together, and only if the position is the one
//!   read. A transfer that `--accept` lists as extra is left out.
//! * Changes are applied only from the cluster of the cutover, and not from a restored copy of it.
//! * A statement commits only if the query of transfers then returns the payment.
//! * `--finish` succeeds only if the ledger had no change that the source lacks when the write block was gone.
//! * `--finish` checks its preconditions before it changes anything, and again just before and after it commits the
//!   removal of the write block. So it also detects a write for which the suspension was lifted in between.
//! * A change without a statement for its kind stops the command. Neither its chain nor anything after it is applied.
//! * A linked chain, such as the legs of a group of steps, is applied in one transaction. If a part of it can't come
//!   back, the command stops before the chain, and so does each later run.
//! * The events of all ledgers are read, because nothing in a chain's last transfer shows that it ends a chain.

mod preconditions;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use clap::Args;
use jangbu_client::{ChangeEvent, ChangeEvents, EventStream};
use jangbu_cluster::connection::GlobalOptions;
use jangbu_formats::import::extract::{Extract, posted};
use jangbu_ledger::{
    Account, AccountFlags, AccountId, ChangeEventsFilter, EventKind, Transfer, TransferFlags, TransferId,
};
use jangbu_program::{
    connection,
    failure::{Failure, Kind},
    interruption,
    output::{self, Output},
    text,
};
use jangbu_proto::json::{AccountView, ChangeEventView};
use serde::Serialize;
use tokio_postgres::{Statement, types::Type};

use self::preconditions::Preconditions;
use super::persist;
use crate::{
    compare,
    config::{Change, Migration},
    difference::{Accepted, Difference, DifferenceKind},
    import::report,
    postgres::{self, Connection, Scope, within},
    records, source_comparison,
    target::{self, Position, RETRY_TIMEOUT, Target},
    write_block,
};

/// How many events a transaction applies, unless one chain has more. The transaction holds the locks of their rows.
const PAGE: u32 = 500;

const BOOK_BY_HAND: &str = "suspend writes, then update the source with the extra transfers that `jangbu reconcile` \
    lists, or with the hold's expiry";

const REPAIR: &str = "the write block is still in place: correct [failback], then run `SET jangbu.back = on` as the \
    role that ran `cutover` and correct the rows; or use --accept";

const NOT_APPLIED: &str = "the change was rolled back: correct the statement or the source, and run the command again. \
    If the source can't store the record, see --accept in docs/reference/migration.md";

const PARTIAL_CHAIN: &str = "no part of the chain was applied, and the write block is still in place. Make the source \
    accept the whole chain, or reverse the chain and list all of it in --accept: see this message in \
    docs/reference/migration.md";

#[derive(Debug, Args)]
#[group(id = "failback")]
#[command(after_help = "Examples:
  # run continuously after the cutover
  jangbu migrate failback migrate.toml
  # to switch back
  jangbu suspend writes
  jangbu migrate failback migrate.toml --finish

[failback] in migrate.toml has a statement for each kind of change that the application makes: transfer, refund,
pending, post, void, expiry, control. All parameters are text: $1 id, $2 debit account, $3 credit account,
$4 amount, $5 pending id, $6 the change event as JSON. For `account`: $1 id, $2 the new account as JSON.
The command exits with code 7 if a change has no statement, if a restore has lost events, or if only part of
a linked chain or group would be copied back. The credential needs the reader role for all ledgers,
or with --finish the auditor role.")]
pub struct Arguments {
    /// The migration file.
    config: PathBuf,
    /// Catch up, reconcile, and drop the write block. Requires that the cluster's writes are suspended.
    #[arg(long)]
    finish: bool,
    /// Comma-separated numbers of the ledgers that stay in Jangbu. --finish refuses if any other ledger has changed
    /// since the cutover and isn't copied back.
    #[arg(long, value_name = "LEDGERS", value_delimiter = ',', requires = "finish")]
    ignore_ledgers: Vec<u32>,
    /// A file of known differences from `jangbu reconcile`, with a reason in each row. Records that the file lists as
    /// extra aren't applied.
    #[arg(long, value_name = "FILE")]
    accept: Option<PathBuf>,
    /// Print the SQL without running it.
    #[arg(long)]
    dry_run: bool,
}

/// A line of progress.
#[derive(Serialize)]
struct Applied {
    accounts: usize,
    events: usize,
    cursor: String,
}

impl Arguments {
    /// Applies the ledger's changes until the write block is gone. With `--finish`, catches up and drops the block.
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let mut migration = Migration::read(&self.config)?;
        migration.postgres()?;
        if self.dry_run {
            let statements =
                migration.failback.iter().map(|(change, sql)| format!("-- for each {}:\n{sql};\n", change.name()));
            let update = "UPDATE jangbu_migration.state SET cursor = …, log_time = …;";
            let check = "-- The ledger is checked for later changes.\nCOMMIT;";
            let drop = if self.finish { format!("BEGIN;\n{}\n{check}", write_block::DROP) } else { String::new() };
            return output::line(&format!("BEGIN;\n{update}\n{}COMMIT;\n{drop}", statements.collect::<String>()));
        }

        let client = global.client()?.with_retry_timeout(RETRY_TIMEOUT);
        let accepted = Accepted::read(self.accept.as_deref())?;
        persist(async || migration.read_declarations(&client).await).await?;
        let postgres = migration.postgres()?;
        let target = Target { client: &client };
        let mut has_seen_write_block = false;
        let caught_up = persist(async || {
            let Some(mut failback) = Failback::start(&migration, target, &accepted, global.output).await? else {
                return Ok(None);
            };
            has_seen_write_block = true;
            if !self.finish {
                loop {
                    failback.apply_page().await?;
                }
            }

            let cutover = Position::of_cutover(&failback.writer).await?;
            let preconditions =
                Preconditions::require(global, target, &failback.ledgers, &self.ignore_ledgers, cutover).await?;
            while failback.apply_page().await? {}
            Ok(Some((failback, preconditions)))
        });

        let Some((failback, preconditions)) = caught_up.await? else {
            output::note("there is no write block: the source accepts writes");
            if !self.finish && !has_seen_write_block {
                return Err(Failure::new(Kind::Conflict, "failback can only start after the cutover")
                    .advise("run `jangbu migrate cutover` first"));
            }
            if self.finish {
                // The position of the cutover was dropped with the write block.
                let copied = records::ledgers(&migration.read_all().await?.0);
                Preconditions::require(global, target, &copied, &self.ignore_ledgers, Position::START).await?;
            }
            warn_of_sequences(
                &write_block::setval_statements(&postgres.connect().await?, &migration.write_block).await?,
            );
            // A failover may have lost the write block, or a `--finish` was killed before its last check. The source's
            // later rows are not an error.
            let (compared, mut differences) = source_comparison::compare(&migration, target, Duration::ZERO).await?;
            warn_of_holds(compared.accounts_with_holds);
            differences
                .retain(|difference| matches!(difference.kind, DifferenceKind::Extra | DifferenceKind::Different));
            return accepted.require_all(differences).map_err(|failure| failure.advise(BOOK_BY_HAND));
        };
        Self::reconcile_and_unblock(&failback, &preconditions, &migration, global).await
    }

    /// Drops the write block if both sides agree, and prints the result.
    async fn reconcile_and_unblock(
        failback: &Failback<'_>,
        preconditions: &Preconditions<'_>,
        migration: &Migration,
        global: &GlobalOptions,
    ) -> Result<(), Failure> {
        let (compared, mut differences) =
            source_comparison::compare(migration, failback.target, Duration::ZERO).await?;
        failback.compare_holds(&mut differences).await?;
        // A change during the comparison causes differences, which must not be repaired by hand.
        failback.require_unchanged(preconditions).await.map_err(within("the write block is still in place"))?;
        failback.accepted.require_all(differences).map_err(|failure| failure.advise(REPAIR))?;

        let sequences = write_block::setval_statements(&failback.writer, &migration.write_block).await?;
        failback.drop_write_block(preconditions).await?;
        warn_of_sequences(&sequences);
        warn_of_holds(compared.accounts_with_holds);

        let finished = serde_json::json!({
            "write_blocked": false,
            "ledgers": failback.ledgers,
            "cursor": failback.position.cursor.to_string(),
            "accounts_with_holds": compared.accounts_with_holds,
        });
        output::show(global.output, &finished, |_| {
            let ledgers: Vec<String> = failback.ledgers.iter().map(u32::to_string).collect();
            let ledgers = ledgers.join(", ");
            format!(
                "both sides match, and the write block was dropped: the source accepts writes\nledgers compared: \
                 {ledgers}"
            )
        })
    }
}

fn warn_of_holds(accounts_count: u64) {
    if accounts_count > 0 {
        output::note(format!(
            "warning: {accounts_count} account(s) have pending transfers, which the application must post, void or expire in the source"
        ));
    }
}

fn warn_of_sequences(statements: &[String]) {
    if !statements.is_empty() {
        output::note(format!(
            "warning: if [failback] inserted ids into a column that uses a sequence, run this before the application \
             starts:\n{}",
            statements.join("\n")
        ));
    }
}

/// Prepares the statements of `[failback]`, which checks their syntax, names and types. Runs none.
pub async fn prepare(source: &Connection<'_>, migration: &Migration) -> Result<BTreeMap<Change, Statement>, Failure> {
    let mut statements = BTreeMap::new();
    for (change, sql) in &migration.failback {
        let types = vec![Type::TEXT; if *change == Change::Account { 2 } else { 6 }];
        let statement = source.client.prepare_typed(sql, &types).await.map_err(postgres::failure);
        let statement = statement.map_err(advise_after_hint("correct the statement, and run the command again"));
        statements.insert(*change, statement.map_err(within(&format!("failback.{}", change.name())))?);
    }
    Ok(statements)
}

/// Adds advice, and keeps PostgreSQL's hint before it.
fn advise_after_hint(advice: &'static str) -> impl Fn(Failure) -> Failure {
    move |failure| {
        let hint = failure.advice.as_ref().map(|hint| format!("{hint} ")).unwrap_or_default();
        failure.advise(format!("{hint}{advice}"))
    }
}

/// Returns whether the column `id` of one of the source's queries has the type `uuid`.
async fn has_uuids(source: &Connection<'_>, query: &str) -> Result<bool, Failure> {
    let ids = source.client.prepare(&format!("SELECT source.id FROM {query}")).await.map_err(postgres::failure)?;
    Ok(*ids.columns()[0].type_() == Type::UUID)
}

/// A session that applies the ledger's changes to the source.
struct Failback<'a> {
    writer: Connection<'a>,
    target: Target<'a>,
    accepted: &'a Accepted,
    output: Output,
    statements: BTreeMap<Change, Statement>,
    events: EventStream,
    ledgers: BTreeSet<u32>,
    /// The point in the ledger's history up to which the source has all changes.
    position: Position,
    /// The highest value in the column `position` of the source's transfers.
    highest: Option<String>,
    /// The source's rows at the start. They show which ids the source has, and how it writes them.
    extract: Extract,
    has_account_uuids: bool,
    has_transfer_uuids: bool,
    /// Whether the database's encoding lacks characters. SQL_ASCII takes any bytes, and can't decode an escape.
    needs_escapes: bool,
}

impl<'a> Failback<'a> {
    /// Reads the source, and follows the ledger from the stored position. Returns `None` if there is no write block.
    async fn start(
        migration: &'a Migration,
        target: Target<'a>,
        accepted: &'a Accepted,
        output: Output,
    ) -> Result<Option<Failback<'a>>, Failure> {
        let postgres = migration.postgres()?;
        let reader = postgres.connect_to_primary().await?;
        write_block::require_no_creation(&reader).await?;
        let Some(position) = write_block::existing(&reader, &migration.write_block).await? else { return Ok(None) };
        if !target.sees_all_ledgers().await? {
            return Err(hidden_ledgers());
        }
        write_block::require_same_cluster(&reader, target).await?;
        let writer = postgres.connect_to_write().await?;
        let statements = prepare(&writer, migration).await?;
        let has_account_uuids = has_uuids(&reader, &postgres.accounts).await?;
        let has_transfer_uuids = has_uuids(&reader, &postgres.transfers).await?;

        let extract = reader.read(Scope::ALL).await?.extract;
        if extract.accounts.is_empty() {
            report::check(&extract.problems)?;
        }
        let ledgers = records::ledgers(&extract);
        let highest = reader.highest_position(None).await?;

        // An outage is reported to the operator at once, and `persist` then starts again.
        let client = target.client.with_retry_timeout(Duration::ZERO);
        let events = client.follow(ChangeEventsFilter { limit: PAGE, ..ChangeEventsFilter::after(position.cursor) });
        Ok(Some(Failback {
            writer,
            target,
            accepted,
            output,
            statements,
            events,
            ledgers,
            position,
            highest,
            extract,
            has_account_uuids,
            has_transfer_uuids,
            needs_escapes: reader.limited_encoding().await?.is_some(),
        }))
    }

    /// Reads the next change events, up to the end of a chain. Waits a moment if there are none.
    async fn read_whole_chains(&mut self) -> Result<ChangeEvents, Failure> {
        let mut events: Vec<ChangeEvent> = Vec::new();
        loop {
            let page =
                self.events.next_page().await.map_err(connection::failure).map_err(|failure| match failure.kind {
                    Kind::Conflict => failure.advise(
                        "the source has payments that are missing from this cluster: run `jangbu reconcile` to list \
                         them",
                    ),
                    _ => failure,
                })?;
            events.extend(page.events);
            // A token file is read again when it changes, so the credential may have become narrower since the start.
            if self.position.cursor.next_number() + (events.len() as u64) < page.cursor.next_number() {
                return Err(hidden_ledgers());
            }
            if events.last().is_none_or(|last| !last.continues) {
                return Ok(ChangeEvents { events, ..page });
            }
        }
    }

    /// Returns whether an event is to be applied: it is of one of the source's ledgers, and `--accept` doesn't list it.
    fn comes_back(&self, event: &ChangeEvent) -> bool {
        let transfer = &event.transfer;
        self.ledgers.contains(&transfer.ledger)
            && !self.accepted.contains(&source_comparison::extra(&self.extract, transfer))
    }

    /// Returns whether the source has an event's transfer already, because it was booked on one side by hand.
    fn is_in_source(&self, event: &ChangeEvent) -> bool {
        event.kind.records_transfer() && self.extract.find(event.transfer.id).is_some()
    }

    /// Fails if one event of a chain would be applied, and another one left out.
    fn require_whole(&self, chain: &[ChangeEvent]) -> Result<(), Failure> {
        let Some(applied) = chain.iter().find(|event| self.comes_back(event) && !self.is_in_source(event)) else {
            return Ok(());
        };
        let Some(left_out) = chain.iter().find(|event| !self.comes_back(event)) else { return Ok(()) };

        let ledger = left_out.transfer.ledger;
        let cause = if self.ledgers.contains(&ledger) {
            "which --accept excludes".to_owned()
        } else {
            format!("which belongs to ledger {ledger}, where the source has no accounts")
        };
        let message = format!(
            "only part of a chain would be copied back: transfer {} is linked to transfer {}, {cause}",
            applied.transfer.id, left_out.transfer.id
        );
        Err(Failure::new(Kind::Conflict, message).advise(PARTIAL_CHAIN))
    }

    /// Fails if a chain needs a statement that `[failback]` lacks.
    fn require_statements(&self, chain: &[ChangeEvent]) -> Result<(), Failure> {
        for event in chain {
            let change = change_of(event);
            if self.comes_back(event) && !self.statements.contains_key(&change) {
                return Err(no_statement(change, event.transfer.id.0));
            }
        }
        Ok(())
    }

    /// Ends a page before the first chain that can't be applied. Returns the error for that chain.
    fn end_before_refused_chain(&self, page: &mut ChangeEvents) -> Option<Failure> {
        let mut kept_count = 0;
        for chain in page.events.split_inclusive(|event| !event.continues) {
            if let Err(failure) = self.require_whole(chain).and_then(|()| self.require_statements(chain)) {
                page.events.truncate(kept_count);
                page.cursor = page.events.last().map_or(self.position.cursor, ChangeEvent::cursor);
                return Some(failure);
            }
            kept_count += chain.len();
        }
        None
    }

    /// Returns the accounts up to a log time that the source lacks, as they were created. Blocks on a quorum.
    async fn new_accounts(&self, events: &[ChangeEvent], log_time: u64) -> Result<Vec<Account>, Failure> {
        let mut created = Vec::new();
        let timestamps = self.position.log_time + 1..=log_time;
        target::each_account(self.target, &self.ledgers, timestamps, |account| created.push(account)).await?;
        // An imported account can be dated before the position; then its first event shows it.
        let named = events.iter().flat_map(|event| [&event.debit_account, &event.credit_account]);

        let mut seen = BTreeSet::new();
        let mut accounts = Vec::new();
        for account in created.iter().chain(named) {
            let is_new = !self.extract.account_keys.contains_key(&account.id) && seen.insert(account.id);
            if !is_new {
                continue;
            }
            let extra = source_comparison::of_account(DifferenceKind::Extra, &self.extract, account.id);
            if !self.accepted.contains(&extra) {
                accounts.push(account);
            }
        }

        let mut closed_later = BTreeSet::new();
        if accounts.iter().any(|account| account.flags.contains(AccountFlags::CLOSED)) {
            let note_closing = |event: &ChangeEvent| {
                closed_later.extend(records::closed_by(&event.transfer));
                Ok(())
            };
            target::each_event(self.target, &self.ledgers, self.position.cursor, note_closing).await?;
        }
        Ok(accounts.into_iter().map(|account| records::as_created(account, &closed_later)).collect())
    }

    /// Applies the next change events, and the accounts created before them. Waits a moment if there are none.
    /// Returns whether there are more.
    async fn apply_page(&mut self) -> Result<bool, Failure> {
        let mut page = self.read_whole_chains().await?;
        let refusal = self.end_before_refused_chain(&mut page);
        page.events.retain(|event| self.comes_back(event));
        let events = &page.events;
        let log_time = target::now(self.target).await?.0.log_time;
        let accounts = self.new_accounts(events, log_time).await?;

        let next = Position { cursor: page.cursor, log_time };
        self.begin(next, events.is_empty() && accounts.is_empty()).await?;
        for account in &accounts {
            self.apply_account(account).await?;
            let key = self.account_key(account.id);
            self.extract.account_keys.insert(account.id, key);
        }
        for event in events {
            if !self.is_in_source(event) {
                self.apply_event(event).await?;
            }
        }
        self.check_booked(events).await?;
        self.writer.execute("COMMIT").await?;
        self.position = next;

        let applied = Applied { accounts: accounts.len(), events: events.len(), cursor: next.cursor.to_string() };
        self.show_progress(&applied)?;
        match refusal {
            Some(failure) => Err(failure),
            None => Ok(page.has_more),
        }
    }

    /// Records the cursor for the message of an interruption, and prints a line if anything was applied.
    fn show_progress(&self, applied: &Applied) -> Result<(), Failure> {
        let has_changes = applied.accounts + applied.events > 0;
        interruption::progress(format!("the source has the ledger's events up to {}", applied.cursor));
        match self.output {
            _ if !has_changes => {}
            Output::Json => output::json_line(applied)?,
            Output::Table => {
                output::line(&format!(
                    "applied {} accounts and {} events, up to {}",
                    applied.accounts, applied.events, applied.cursor
                ))?;
            }
        }
        Ok(())
    }

    /// Adds the differences in `debits_pending`. Blocks on the source and on a quorum.
    async fn compare_holds(&self, differences: &mut Vec<Difference>) -> Result<(), Failure> {
        let extract = self.writer.read(Scope { from: self.highest.as_deref(), ..Scope::ALL }).await?.extract;
        let rows = source_comparison::rows_by_id(&extract);
        target::each_account(self.target, &self.ledgers, 1..=self.position.log_time, |account| {
            if let Some(row) = rows.get(&account.id) {
                differences.extend(source_comparison::of_held(&extract, row, &account));
            }
        })
        .await
    }

    /// Drops the write block, unless the ledger has changed by the time that the locks are taken.
    async fn drop_write_block(&self, preconditions: &Preconditions<'_>) -> Result<(), Failure> {
        let begin_and_drop = format!("BEGIN;\n{}", write_block::DROP);
        if let Err(failure) =
            self.writer.execute(&begin_and_drop).await.map_err(within("the write block is still in place"))
        {
            return Err(match failure.kind {
                Kind::Unavailable => {
                    failure.advise("run the command again when no long-running transaction is reading the tables")
                }
                Kind::General => failure.advise("drop or move your own objects that depend on jangbu_migration"),
                _ => failure,
            });
        }

        // The transaction is still open. After an error the connection is dropped, which rolls the transaction back.
        self.require_unchanged(preconditions).await.map_err(within("the write block is still in place"))?;

        // The ledger is checked again, because it may have changed just before the commit.
        let commit_and_check = async {
            self.writer.execute("COMMIT").await?;
            match self.require_unchanged(preconditions).await {
                Err(refusal) if refusal.kind == Kind::Conflict => Ok(Some(refusal)),
                checked => checked.map(|()| None),
            }
        };
        match interruption::track("dropping the write block", commit_and_check).await {
            Ok(None) => Ok(()),
            Ok(Some(refusal)) => {
                let message = format!("the write block was dropped, but {refusal}");
                Err(Failure::new(Kind::Unhealthy, message).advise(BOOK_BY_HAND))
            }
            Err(failure) => {
                Err(Failure::new(Kind::OutcomeUnknown, format!("the write block may or may not exist: {failure}"))
                    .advise("run the command again"))
            }
        }
    }

    /// Fails if a precondition no longer holds, or if the source's ledgers have a change event or an account after the
    /// position. Blocks on a quorum.
    async fn require_unchanged(&self, preconditions: &Preconditions<'_>) -> Result<(), Failure> {
        preconditions.check().await?;

        let Failback { target, ledgers, position, .. } = self;
        let mut count = 0;
        let now = target::each_event(*target, ledgers, position.cursor, |_| {
            count += 1;
            Ok(())
        });
        let timestamps = position.log_time + 1..=now.await?.log_time;
        target::each_account(*target, ledgers, timestamps, |_| count += 1).await?;
        if count > 0 {
            let message = "the ledger changed during the comparison: a hold expired, or writes were briefly resumed";
            return Err(Failure::new(Kind::Conflict, message)
                .advise("keep writes suspended, and run the command again: it copies the change back"));
        }
        Ok(())
    }

    /// Begins a transaction that moves the stored position to `next`.
    ///
    /// Fails with `Kind::Unavailable`, so that the command starts again, if another `failback` has finished or moved
    /// the position. An empty page tolerates a moved position: other ledgers' events move it all the time, and
    /// `--finish` would never get its turn.
    async fn begin(&self, next: Position, is_empty: bool) -> Result<(), Failure> {
        let Position { cursor, log_time } = self.position;
        // A suspended `failback` keeps the position locked until PostgreSQL ends its session.
        self.writer.execute("BEGIN; SET LOCAL lock_timeout = '5s'").await?;
        let update = format!("{} WHERE cursor = '{cursor}' AND log_time = {log_time} RETURNING 1", next.update());
        match self.writer.rows(&update, &[]).await {
            Ok(rows) if is_empty || !rows.is_empty() => Ok(()),
            Err(failure) if failure.kind != Kind::Usage => Err(within("jangbu_migration.state")(failure)),
            _ => Err(Failure::new(
                Kind::Unavailable,
                "another `jangbu migrate failback` has advanced the position or has finished",
            )),
        }
    }

    /// Fails unless the query of transfers now returns each event that moved money, with its id, accounts and amount.
    /// If the query has effective times, it must also return the event's.
    async fn check_booked(&mut self, events: &[ChangeEvent]) -> Result<(), Failure> {
        let moved = events.iter().filter(|event| event.kind.records_transfer() && posted(&event.transfer) > 0);
        let mut unseen: Vec<&ChangeEvent> = moved.collect();
        let movement = |transfer: &Transfer| (transfer.debit_account_id, transfer.credit_account_id, posted(transfer));
        // The new rows are after the highest position, unless the statement chooses their positions. In that case a
        // second read searches all rows.
        for from in [self.highest.as_deref(), None] {
            if !unseen.is_empty() {
                if from.is_none() {
                    // The session is idle while the whole history is parsed.
                    self.writer.execute("SET LOCAL idle_in_transaction_session_timeout = '10min'").await?;
                }
                let rows = self.writer.read_transfers(from).await?;
                let row = |id| rows.find(id).and_then(|index| rows.row(index).ok());
                let agrees = |row: &Transfer, booked: &Transfer| {
                    movement(row) == movement(booked) && compare::effective_time(&rows, row, booked).is_none()
                };
                unseen.retain(|event| row(event.transfer.id).is_none_or(|row| !agrees(&row.transfer, &event.transfer)));
            }
        }

        if let Some(event) = unseen.first() {
            let name = change_of(event).name();
            let id = event.transfer.id;
            let message = format!(
                "failback.{name}: after the statement ran, the query didn't return transfer {id} with the expected \
                 accounts and amount (and effective time, if the query has `effective_at`)"
            );
            return Err(Failure::new(Kind::Conflict, message).advise(
                "the change was rolled back; the statement must store $1 as the id, the query must return that id, and \
                 the id must be unique",
            ));
        }
        if let Some(highest) = self.writer.highest_position(self.highest.as_deref()).await? {
            self.highest = Some(highest);
        }
        Ok(())
    }

    async fn apply_account(&self, account: &Account) -> Result<(), Failure> {
        let json = self.json(&AccountView::from(account))?;
        self.execute(Change::Account, account.id.0, &[Some(self.account_key(account.id)), Some(json)]).await
    }

    /// Runs the statement for an event's kind of change, with its six parameters.
    async fn apply_event(&self, event: &ChangeEvent) -> Result<(), Failure> {
        let transfer = &event.transfer;
        let amount = i128::try_from(transfer.amount.0);
        let amount = amount.map_err(|_| {
            Failure::new(Kind::Conflict, format!("transfer {}: the amount doesn't fit in 127 bits", transfer.id))
                .advise(
                    "reverse the transfer in the ledger, and pass the `jangbu reconcile` rows for both transfers to \
                     --accept",
                )
        })?;
        let named_id = transfer.named_id();
        let parameters = [
            Some(self.transfer_key(transfer.id)?),
            Some(self.account_key(transfer.debit_account_id)),
            Some(self.account_key(transfer.credit_account_id)),
            Some(text::decimal_text(amount, self.extract.scale_of_ledger(transfer.ledger))),
            if named_id == TransferId::ZERO { None } else { Some(self.transfer_key(named_id)?) },
            Some(self.json(&ChangeEventView::from(event))?),
        ];
        self.execute(change_of(event), transfer.id.0, &parameters).await
    }

    async fn execute(&self, change: Change, id: u128, parameters: &[Option<String>]) -> Result<(), Failure> {
        let statement = self.statements.get(&change).ok_or_else(|| no_statement(change, id))?;
        let rows = self.writer.client.execute_raw(statement, parameters).await.map_err(postgres::failure);
        let applied = rows.and_then(|rows| match rows {
            0 => Err(Failure::new(Kind::Conflict, "the statement neither changed nor returned a row")),
            _ => Ok(()),
        });
        let applied = applied.map_err(advise_after_hint(NOT_APPLIED));
        applied.map_err(|failure| within(&format!("failback.{}, for id {id}", change.name()))(failure))
    }

    /// Returns a record as JSON, which is pure ASCII if the database's encoding lacks characters. PostgreSQL converts
    /// each parameter to that encoding, even one that the statement doesn't use.
    fn json(&self, view: &impl Serialize) -> Result<String, Failure> {
        let json = serde_json::to_string(view).map_err(std::io::Error::other)?;
        let escape =
            |unit: u16| if unit < 0x80 { char::from(unit as u8).to_string() } else { format!("\\u{unit:04x}") };
        Ok(if self.needs_escapes { json.encode_utf16().map(escape).collect() } else { json })
    }

    fn account_key(&self, id: AccountId) -> String {
        self.extract.account_keys.get(&id).cloned().unwrap_or_else(|| id_text(id.0, self.has_account_uuids))
    }

    fn transfer_key(&self, id: TransferId) -> Result<String, Failure> {
        match self.extract.find(id) {
            Some(index) => Ok(self.extract.row(index)?.key),
            None => Ok(id_text(id.0, self.has_transfer_uuids)),
        }
    }
}

fn change_of(event: &ChangeEvent) -> Change {
    match event.kind {
        EventKind::SinglePhase if event.transfer.flags.intersects(TransferFlags::CONTROL) => Change::Control,
        EventKind::SinglePhase if event.transfer.flags.contains(TransferFlags::REFUND) => Change::Refund,
        EventKind::SinglePhase => Change::Transfer,
        EventKind::Pending => Change::Pending,
        EventKind::Posted => Change::Post,
        EventKind::Voided => Change::Void,
        EventKind::Expired => Change::Expiry,
    }
}

fn no_statement(change: Change, id: u128) -> Failure {
    let name = change.name();
    Failure::new(Kind::Conflict, format!("[failback] has no statement `{name}`, which is required for id {id}"))
        .advise(format!("add `{name} = \"…\"`, and run the command again: it resumes from this change"))
}

fn hidden_ledgers() -> Failure {
    let message = "the credential doesn't cover all ledgers, so the command can't check that linked chains are copied \
        back in full";
    Failure::new(Kind::Denied, message).advise("use a credential with the reader role for all ledgers")
}

fn id_text(id: u128, is_uuid: bool) -> String {
    let hex = format!("{id:032x}");
    if is_uuid { [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-") } else { id.to_string() }
}
