//! The loop that keeps a copy current: reads a page of events and the new accounts, and commits them with the position.
//!
//! While the copy is behind, the next page is read and encoded while PostgreSQL writes the current one.
//!
//! Invariants
//! * A commit ends between two chains, and the copy then has both accounts of each of its events.
//! * Each session begins at the stored position. So neither a commit of unknown outcome nor a restored database makes
//!   a duplicate or a gap.
//! * At most two pages of events and one page of accounts are in memory. A failed commit discards all of them.
//! * A session touches the copy only after this publisher's earlier sessions have ended, so sessions don't pile up.

use std::time::{Duration, Instant};

use futures_util::{FutureExt as _, future::try_join};
use jangbu_client::{ChangeEvents, Cursor, Declaration, EventStream};
use jangbu_program::{
    Failure,
    backoff::Backoff,
    failure::Kind,
    postgres::{Role, Servers},
};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tracing::{info, warn};

use super::{
    Options,
    books::{AccountCursor, AccountPage, Books},
    database::{Database, Position},
    declarations,
    rows::{self, EncodedRows, Rows},
};
use crate::{
    metrics::Metrics,
    source::{ALL_LEDGERS, Retries, Source},
};

/// The server itself cancels a statement this long after `--sink-timeout`, in case no new session can end it. Until
/// then, a new session can find out what the statement waits for.
const STATEMENT_GRACE: Duration = Duration::from_secs(10);

/// How often a copy of one ledger asks for accounts that no event has named. For each query, the node scans all
/// accounts that other ledgers have created since this ledger's last account.
const ACCOUNTS_INTERVAL: Duration = Duration::from_secs(10);

/// How often the declarations are read. They have no change events.
const DECLARATIONS_INTERVAL: Duration = Duration::from_secs(1);

/// How often a second publisher tries to take the lock.
const LOCK_INTERVAL: Duration = Duration::from_millis(250);

/// The least time between two commits of a writer that is caught up. Without it, each payment would be a commit.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

/// How often a writer that is behind logs its position.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Writes until a failure that no retry can cure, or, with `--once`, until the copy is caught up.
pub(super) async fn run(source: Source, servers: Servers, options: &Options) -> Result<(), Failure> {
    let metrics = Metrics::start(&options.metrics).await?;
    let ledger = options.ledger.unwrap_or(ALL_LEDGERS);
    let retries = Retries::new(&source, options.once, &metrics);
    let mut books = Books { client: source.client, ledger, retries: Some(retries) };
    // A credential that may not read the ledgers is refused here, before a copy is created for them.
    books.accounts_after(AccountCursor::START).await?;

    // The random name tells this publisher's sessions from those of all other publishers.
    let servers = servers
        .with_application_name(format!("jangbu-publish {:016x}", rand::random::<u64>()))
        .with_statement_timeout(options.sink_timeout.saturating_add(STATEMENT_GRACE));
    let backoff = metrics.backoff("sink");
    let mut writer = Writer { ledger, options, rewind_to: options.rewind_to, backoff, metrics };
    loop {
        match writer.run_session(&mut books, &servers).await {
            Err(failure) if failure.kind == Kind::Unavailable => writer.backoff.failed(&failure.message).await,
            ended => return ended,
        }
    }
}

struct Writer<'a> {
    ledger: u32,
    options: &'a Options,
    /// `--rewind-to` is forgotten at the first commit, because it was meant for a restore before this start.
    rewind_to: Option<Cursor>,
    backoff: Backoff,
    metrics: Metrics,
}

/// A session that holds the lock.
struct Session {
    database: Database,
    position: Position,
    /// The declarations that this session has applied or refused, if it has read them yet.
    declarations: Option<Vec<Declaration>>,
    /// Why some of these declarations weren't applied.
    conflicts: Vec<String>,
}

/// A page of events that ends between two chains, and is ready to be written.
struct EventPage {
    rows: [EncodedRows; 2],
    events_count: usize,
    /// The timestamp of the newest account that an event names, or 0 if there is no event.
    account_timestamp_max: u64,
    /// The next page begins after this cursor.
    cursor: Cursor,
    has_more: bool,
    read_at: Instant,
}

impl EventPage {
    /// Waits for the next page of a stream that is at `cursor`, and encodes its rows.
    async fn read(books: &mut Books, stream: &mut EventStream, cursor: Cursor) -> Result<EventPage, Failure> {
        // The box keeps the client's deeply nested future out of the writer's future.
        let ChangeEvents { events, cursor, has_more } = Box::pin(books.events(stream, cursor)).await?;
        let read_at = Instant::now();
        let events_count = events.len();
        let accounts = events.iter().flat_map(|event| [&event.debit_account, &event.credit_account]);
        let account_timestamp_max = accounts.map(|account| account.timestamp).max().unwrap_or(0);

        // On this thread, encoding would delay the statements of the commit in progress.
        let encoding = spawn_blocking(move || rows::of_events(&events).map(Rows::encode));
        let rows = encoding.await.expect("encoding rows doesn't panic");
        Ok(EventPage { rows, events_count, account_timestamp_max, cursor, has_more, read_at })
    }
}

/// What one transaction adds to the copy.
struct Batch<'a> {
    accounts: &'a AccountPage,
    event_rows: &'a [EncodedRows],
    events_count: usize,
    cursor: Cursor,
    /// When the events were read, if the batch leaves out no event or account that the cluster had then.
    caught_up_at: Option<Instant>,
}

impl Writer<'_> {
    async fn run_session(&mut self, books: &mut Books, servers: &Servers) -> Result<(), Failure> {
        let mut session = self.open(servers).await?;
        loop {
            match self.follow(books, &mut session).await {
                Err(changed) if changed.kind == Kind::Conflict => self.rewind(books, &mut session, changed).await?,
                ended => return ended,
            }
        }
    }

    /// Connects, waits for the lock, and creates or migrates the copy if necessary.
    async fn open(&mut self, servers: &Servers) -> Result<Session, Failure> {
        let (_, client) = servers.connect(Role::Primary).await?;
        let database = in_time(self.options, Database::open(client, &self.options.schema)).await?;
        self.end_earlier_sessions(&database).await?;
        if !in_time(self.options, database.try_lock()).await? {
            self.stand_by(&database).await?;
        }
        in_time(self.options, database.migrate(self.options.allow_subscribers)).await?;
        let position = match in_time(self.options, database.state()).await? {
            Some(state) => {
                state.check_ledger(self.ledger)?;
                state.position
            }
            None => in_time(self.options, database.create(self.ledger, self.options.allow_subscribers)).await?,
        };
        if let Some(publications) = in_time(self.options, database.publications()).await? {
            warn!(%publications, "the copy's tables are published: any subscriber without them will stop replicating");
        }
        info!(schema = %self.options.schema, cursor = %position.event, "publishing");
        Ok(Session { database, position, declarations: None, conflicts: Vec::new() })
    }

    /// Ends the sessions that this publisher has abandoned, and waits until they are gone. Logs what they waited for.
    async fn end_earlier_sessions(&mut self, database: &Database) -> Result<(), Failure> {
        let mut sessions = in_time(self.options, database.terminate_earlier_sessions()).await?;
        for session in &sessions {
            warn!("{session}; terminating that session");
        }
        while let Some(session) = sessions.pop() {
            self.backoff.failed(&session.to_string()).await;
            sessions = in_time(self.options, database.terminate_earlier_sessions()).await?;
        }
        Ok(())
    }

    /// Waits until it has the lock. Meanwhile, the metrics show the lag of the other publisher.
    async fn stand_by(&mut self, database: &Database) -> Result<(), Failure> {
        let process_id = in_time(self.options, database.lock_holder()).await?;
        info!(process_id, "another session holds the lock on this copy; waiting to take over");
        while !in_time(self.options, database.try_lock()).await? {
            if let Some(state) = in_time(self.options, database.state()).await? {
                state.check_ledger(self.ledger)?;
                if let Some(caught_up_at) = state.age.and_then(|age| Instant::now().checked_sub(age)) {
                    self.metrics.caught_up(caught_up_at);
                }
            }
            self.backoff.succeeded();
            sleep(LOCK_INTERVAL).await;
        }
        Ok(())
    }

    /// Copies page after page. Fails with `Kind::Conflict` if the cluster's history has changed.
    async fn follow(&mut self, books: &mut Books, session: &mut Session) -> Result<(), Failure> {
        let mut stream = books.follow(session.position.event);
        let mut reported_at = Instant::now();
        let mut accounts_due_at = Instant::now();
        let mut declarations_due_at = Instant::now();
        let mut page = EventPage::read(books, &mut stream, session.position.event).await?;
        loop {
            let EventPage { events_count, cursor, has_more, read_at, .. } = page;

            if read_at >= declarations_due_at || (self.options.once && !has_more) {
                self.update_declarations(books, session).await?;
                declarations_due_at = Instant::now() + DECLARATIONS_INTERVAL;
            }

            // The accounts are read after the events, and so include the accounts of these events.
            let reads_accounts = read_at >= accounts_due_at || self.needs_accounts(&page, session.position.account);
            let accounts = if reads_accounts {
                let accounts = self.last_account_page(books, session).await?;
                accounts_due_at = Instant::now() + ACCOUNTS_INTERVAL;
                accounts
            } else {
                AccountPage { accounts: Vec::new(), cursor: session.position.account, has_more: false }
            };
            let caught_up_at = (reads_accounts && !has_more).then_some(read_at);
            let batch = Batch { accounts: &accounts, event_rows: &page.rows, events_count, cursor, caught_up_at };

            if has_more {
                // A failed commit cancels the read. A failed read must not cancel the commit, because a rewind reuses
                // the session and its position.
                let commit = in_time(self.options, self.commit(session, batch));
                let read = EventPage::read(books, &mut stream, cursor).map(Ok::<_, Failure>);
                let ((), next_page) = try_join(commit, read).await?;
                page = next_page?;
                if reported_at.elapsed() >= PROGRESS_INTERVAL {
                    info!(%cursor, "catching up");
                    reported_at = Instant::now();
                }
            } else {
                in_time(self.options, self.commit(session, batch)).await?;
                self.metrics.caught_up(read_at);
                if self.options.once {
                    info!(%cursor, "caught up");
                    if session.conflicts.is_empty() {
                        return Ok(());
                    }
                    return Err(Failure::usage(session.conflicts.join("\n")));
                }
                sleep(COMMIT_INTERVAL.saturating_sub(read_at.elapsed())).await;
                page = EventPage::read(books, &mut stream, cursor).await?;
            }
        }
    }

    /// Reads the declarations, and writes them if they have changed.
    async fn update_declarations(&self, books: &mut Books, session: &mut Session) -> Result<(), Failure> {
        let declared = Box::pin(books.declarations()).await?;
        if session.declarations.as_ref() != Some(&declared) {
            let applied = declarations::apply(&session.database, session.position, &declared, &self.options.rescales);
            session.conflicts = in_time(self.options, applied).await?;
            session.declarations = Some(declared);
        }
        Ok(())
    }

    /// Returns whether the accounts after `copied` are read with this page, without waiting for `ACCOUNTS_INTERVAL`.
    fn needs_accounts(&self, page: &EventPage, copied: AccountCursor) -> bool {
        let names_new_account = page.account_timestamp_max > copied.timestamp;
        let is_last_page = self.options.once && !page.has_more;
        self.ledger == ALL_LEDGERS || names_new_account || is_last_page
    }

    /// Reads the new accounts. Commits each page but the last, which it returns.
    async fn last_account_page(&mut self, books: &mut Books, session: &mut Session) -> Result<AccountPage, Failure> {
        loop {
            let accounts = books.accounts_after(session.position.account).await?;
            if !accounts.has_more {
                return Ok(accounts);
            }
            let cursor = session.position.event;
            let batch = Batch { accounts: &accounts, event_rows: &[], events_count: 0, cursor, caught_up_at: None };
            in_time(self.options, self.commit(session, batch)).await?;
        }
    }

    async fn commit(&mut self, session: &mut Session, batch: Batch<'_>) -> Result<(), Failure> {
        let database = &session.database;
        let accounts = &batch.accounts.accounts;
        let position = Position { event: batch.cursor, account: batch.accounts.cursor };

        database.begin(session.position, position).await?;
        database.insert(&rows::of_accounts(accounts).encode()).await?;
        for rows in batch.event_rows {
            database.insert(rows).await?;
        }
        if let Some(caught_up_at) = batch.caught_up_at {
            database.mark_caught_up(caught_up_at.elapsed()).await?;
        }
        database.commit().await?;

        session.position = position;
        self.rewind_to = None;
        self.backoff.succeeded();
        self.metrics.events.inc_by(batch.events_count as u64);
        Ok(())
    }

    /// Rewinds the copy to `--rewind-to`. Without that option, or if its event isn't in both histories, fails with
    /// `changed` and advice.
    async fn rewind(&mut self, books: &mut Books, session: &mut Session, mut changed: Failure) -> Result<(), Failure> {
        let from = session.position;
        if let Some(cursor) = self.rewind_to {
            let objection = match self.common_event(books, session, cursor).await? {
                None => "is not an event that both the cluster and the copy have",
                Some(event) if books.is_within_chain(event).await? => "would leave a partial chain in the copy",
                Some(event) => {
                    let to = Position { event, account: self.last_common_account(books, session).await? };
                    warn!(from = %from.event, to = %to.event, "the history has changed: rewinding");
                    // This has no time limit, because it may delete any number of rows.
                    session.database.rewind(from, to).await?;
                    session.position = to;
                    self.rewind_to = None;
                    return Ok(());
                }
            };
            changed.message += &format!("; --rewind-to {cursor} {objection}");
        }

        let last = books.last_event_until(from.event).await?;
        let remedy = match self.common_event(books, session, last).await? {
            Some(Cursor::START) => format!("--rewind-to {last}, which deletes ALL events from the copy"),
            Some(_) => format!("--rewind-to {last}"),
            None => format!(
                "--rewind-to set to the last event that both the cluster and the copy have; {last} is not common to \
                 both"
            ),
        };
        Err(changed.advise(format!("check that this is the right cluster; after a restore, start again with {remedy}")))
    }

    /// Returns the copy's last event up to `cursor`, if the copy and the cluster have the same history that far.
    ///
    /// That event is `cursor` itself, except in a copy of one ledger, which lacks the events of the others.
    async fn common_event(
        &self,
        books: &mut Books,
        session: &Session,
        cursor: Cursor,
    ) -> Result<Option<Cursor>, Failure> {
        let copied = in_time(self.options, session.database.last_event_until(cursor)).await?;
        let may_be_of_other_ledger =
            self.ledger != ALL_LEDGERS && cursor.next_number() <= session.position.event.next_number();
        let is_common = (copied == cursor || may_be_of_other_ledger)
            && books.last_event_until(cursor).await? == cursor
            && books.last_event_until(copied).await? == copied;
        Ok(is_common.then_some(copied))
    }

    /// Returns the newest account that both the cluster and the copy have.
    async fn last_common_account(&self, books: &mut Books, session: &Session) -> Result<AccountCursor, Failure> {
        let mut timestamp_max = session.position.account.timestamp;
        loop {
            let accounts = books.accounts_until(timestamp_max).await?;
            let Some(oldest) = accounts.last() else { return Ok(AccountCursor::START) };
            if let Some(common) = in_time(self.options, session.database.newest_account_among(&accounts)).await? {
                return Ok(common);
            }
            timestamp_max = oldest.timestamp - 1;
        }
    }
}

/// Waits for work of the database, for at most `--sink-timeout`. After that, the session must be abandoned.
async fn in_time<T>(options: &Options, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let limit = options.sink_timeout;
    match timeout(limit, work).await {
        Ok(result) => result,
        Err(_) => Err(Failure::new(Kind::Unavailable, format!("PostgreSQL: no response within {limit:?}"))),
    }
}
