//! A session with the database of a copy: its schema, its lock, its position, and the statements that change it.
//!
//! Invariants
//! * An unqualified name is one of PostgreSQL's own, or is in the copy's schema.
//! * Rows change only in a transaction that has moved the position by compare-and-set.
//! * After an error the session is dropped, which rolls back its transaction.

mod migration;

use std::{collections::BTreeMap, fmt, pin::pin, str::FromStr, time::Duration};

use aws_lc_rs::digest::{SHA256, digest};
use futures_util::SinkExt as _;
use jangbu_client::{Account, AccountId, Cursor};
use jangbu_program::{Failure, failure::Kind};
use tokio_postgres::{
    Client, SimpleQueryMessage,
    types::{FromSqlOwned, ToSql},
};

use super::{
    books::AccountCursor,
    rows::{EVENT_TABLES, EncodedRows, Row, Table},
};
use crate::source::{ALL_LEDGERS, describe_ledger};

const SCHEMA: &str = include_str!("schema.sql");

/// The version of `schema.sql`, and of the rows in it. A new version needs a migration and a fixture.
const FORMAT: i32 = 6;

/// PostgreSQL would cut a longer name.
const NAME_BYTES_MAX: usize = 63;

/// Makes PostgreSQL 14 and later end the session of a publisher that hangs, and so free its lock. A working publisher
/// writes after each long poll.
const LIMIT_IDLE_TIME: &str =
    "SELECT set_config(name, '30s', false) FROM pg_settings WHERE name = 'idle_session_timeout' AND source <> 'client'";

/// Makes PostgreSQL 14 and later end a waiting statement whose client has exited. A server on another system than
/// Linux may refuse the setting.
const NOTICE_CLOSED_CONNECTION: &str = "SELECT set_config(name, '1s', false) FROM pg_settings
    WHERE name = 'client_connection_check_interval' AND source <> 'client' AND version() LIKE '%linux%'";

type Parameters<'a> = &'a [&'a (dyn ToSql + Sync)];

/// The name of a schema. It is displayed as a quoted identifier.
#[derive(Clone)]
pub(super) struct Schema(String);

impl FromStr for Schema {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Schema, Self::Err> {
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err("a schema name must be 1 to 63 bytes long");
        }
        if name.starts_with("pg_") || name == "$user" {
            return Err("this name is reserved by PostgreSQL");
        }
        Ok(Schema(name.to_owned()))
    }
}

impl fmt::Display for Schema {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "\"{}\"", self.0.replace('"', "\"\""))
    }
}

/// The copy has all events and all accounts up to here.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) event: Cursor,
    pub(super) account: AccountCursor,
}

/// The row of `publisher_state`.
pub(super) struct State {
    pub(super) ledger: u32,
    pub(super) position: Position,
    /// The time since the copy was last caught up, if it ever was.
    pub(super) age: Option<Duration>,
}

impl State {
    pub(super) fn check_ledger(&self, ledger: u32) -> Result<(), Failure> {
        if self.ledger == ledger {
            return Ok(());
        }
        let message = format!("the copy is for {}, not for {}", describe_ledger(self.ledger), describe_ledger(ledger));
        Err(Failure::usage(message).advise("use the same --ledger as before, or a different --schema"))
    }
}

/// The settings of a ledger in the copy that determine the figures of its reports.
pub(super) struct StoredLedger {
    pub(super) decimals: u32,
    /// The ledger's own time zone. It is empty if the default applies.
    pub(super) time_zone: String,
}

/// A session that this publisher has abandoned, and that the server still has.
pub(super) struct EarlierSession {
    process_id: i32,
    /// What the session does, such as "waits for a lock on …".
    activity: String,
}

impl fmt::Display for EarlierSession {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "this publisher's earlier session (process {}) {}", self.process_id, self.activity)
    }
}

pub(super) struct Database {
    client: Client,
    schema: Schema,
}

/// The session, and reads.
impl Database {
    /// Prepares a new session for the copy in this schema.
    pub(super) async fn open(client: Client, schema: &Schema) -> Result<Database, Failure> {
        let database = Database { client, schema: schema.clone() };
        // PostgreSQL searches `pg_catalog` first, as the path doesn't name it.
        database.run(&format!("SET search_path = {schema}, pg_temp")).await?;
        database.run(NOTICE_CLOSED_CONNECTION).await?;

        let encoding: String = database.value("SHOW server_encoding", &[]).await?;
        if encoding != "UTF8" {
            return Err(Failure::usage(format!(
                "the database's encoding is {encoding}, which can't represent all Unicode text"
            ))
            .advise("use a database that was created with ENCODING 'UTF8'"));
        }
        Ok(database)
    }

    /// Asks the server to end the role's other sessions that have this session's `application_name`. Returns those
    /// sessions as they were before.
    pub(super) async fn terminate_earlier_sessions(&self) -> Result<Vec<EarlierSession>, Failure> {
        let mut sessions = Vec::new();
        for row in self.query(include_str!("earlier_sessions.sql"), &[]).await? {
            let process_id: i32 = row.try_get("pid").map_err(failure)?;
            sessions.push(EarlierSession { process_id, activity: row.try_get("activity").map_err(failure)? });
            // If the role may not do this, the server's timeouts end the session.
            let terminated = self.query("SELECT pg_terminate_backend($1)", &[&process_id]).await;
            if let Err(failure) = terminated
                && failure.kind != Kind::Denied
            {
                return Err(failure);
            }
        }
        Ok(sessions)
    }

    /// Takes the schema's advisory lock until the session ends. Returns false if another publisher has the lock.
    pub(super) async fn try_lock(&self) -> Result<bool, Failure> {
        self.run(LIMIT_IDLE_TIME).await?;
        self.value("SELECT pg_try_advisory_lock($1)", &[&self.lock_key()]).await
    }

    /// Returns the id of the server process that has the schema's advisory lock.
    pub(super) async fn lock_holder(&self) -> Result<Option<i32>, Failure> {
        let query = "SELECT min(pid) FROM pg_locks JOIN pg_database ON pg_database.oid = database
            WHERE datname = current_database() AND locktype = 'advisory' AND granted
                AND objsubid = 1 AND ((classid::bigint << 32) | objid::bigint) = $1";
        self.value(query, &[&self.lock_key()]).await
    }

    fn lock_key(&self) -> i64 {
        let hash = digest(&SHA256, format!("jangbu-publish {}", self.schema).as_bytes());
        i64::from_be_bytes(*hash.as_ref().first_chunk().expect("a hash has 32 bytes"))
    }

    /// Returns the names of the publications that have a table of the copy, or `None` if there is no such publication.
    pub(super) async fn publications(&self) -> Result<Option<String>, Failure> {
        let query = "SELECT string_agg(DISTINCT pubname::text, ', ') FROM pg_publication_tables WHERE schemaname = $1";
        self.value(query, &[&self.schema.0]).await
    }

    /// Returns those time zones that `AT TIME ZONE` wouldn't read as the IANA zone of that name.
    ///
    /// PostgreSQL first looks for an abbreviation, so `CET` has no summer time. It reads an unknown name as a POSIX
    /// rule, so `UTC+9` is west of Greenwich. `localtime` and `posixrules` depend on the server's machine.
    pub(super) async fn unusable_time_zones(&self, zones: &[&str]) -> Result<Vec<String>, Failure> {
        let query = r#"SELECT ARRAY(
            SELECT zone FROM unnest($1::text[]) AS zone
            WHERE upper(zone COLLATE "C") IN (SELECT abbrev FROM pg_timezone_abbrevs WHERE abbrev NOT IN ('UTC', 'GMT'))
                OR upper(zone COLLATE "C") NOT IN (
                    SELECT upper(name COLLATE "C") FROM pg_timezone_names WHERE name NOT IN ('localtime', 'posixrules')
                ))"#;
        self.value(query, &[&zones]).await
    }

    /// Returns the ledgers that have a currency in the copy, by their numbers.
    pub(super) async fn stored_ledgers(&self) -> Result<BTreeMap<u32, StoredLedger>, Failure> {
        let query = "SELECT ledger, decimals::bigint, coalesce(time_zone, '') AS time_zone FROM ledgers";
        let mut ledgers = BTreeMap::new();
        for row in self.query(query, &[]).await? {
            let decimals = unsigned(&row, "decimals")? as u32;
            let stored = StoredLedger { decimals, time_zone: column(&row, "time_zone")? };
            ledgers.insert(unsigned(&row, "ledger")? as u32, stored);
        }
        Ok(ledgers)
    }

    /// Returns the format of the copy, or `None` if the schema has no copy.
    async fn format(&self) -> Result<Option<i32>, Failure> {
        let table = format!("{}.publisher_state", self.schema);
        if self.value("SELECT to_regclass($1) IS NULL", &[&table]).await? {
            return Ok(None);
        }
        match self.query("SELECT format FROM publisher_state", &[]).await?.as_slice() {
            [row] => column(row, "format").map(Some),
            rows => Err(damaged(format!("{table} has {} rows instead of one", rows.len()))),
        }
    }

    /// Returns the state of the copy, or `None` if the schema has no copy.
    pub(super) async fn state(&self) -> Result<Option<State>, Failure> {
        let Some(format) = self.format().await? else { return Ok(None) };
        if format != FORMAT {
            return Err(migration::other_format(format));
        }

        let query = "SELECT *, extract(epoch FROM now() - caught_up_at)::float8 AS age FROM publisher_state";
        let row = self.client.query_one(query, &[]).await.map_err(failure)?;
        let ledger: Option<i64> = column(&row, "ledger")?;
        let age: Option<f64> = column(&row, "age")?;
        Ok(Some(State {
            ledger: ledger.map_or(ALL_LEDGERS, |ledger| ledger as u32),
            position: Position { event: event_cursor(&row)?, account: account_cursor(&row)? },
            age: age.map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or_default()),
        }))
    }

    /// Returns the copy's last event whose number is at most that of `cursor`.
    pub(super) async fn last_event_until(&self, cursor: Cursor) -> Result<Cursor, Failure> {
        let query = "SELECT * FROM (
                SELECT event_number, event_timestamp_ns FROM transfers
                UNION ALL
                SELECT event_number, expired_at_ns FROM expiries
            ) AS events
            WHERE event_number < $1 ORDER BY event_number DESC LIMIT 1";
        let rows = self.query(query, &[&cursor.next_number().cast_signed()]).await?;
        rows.first().map_or(Ok(Cursor::START), event_cursor)
    }

    /// Returns the newest of these accounts that the copy has too.
    pub(super) async fn newest_account_among(&self, accounts: &[Account]) -> Result<Option<AccountCursor>, Failure> {
        let query = "SELECT id AS account_id, created_at_ns AS account_timestamp_ns FROM accounts
            WHERE (id, created_at_ns) IN (SELECT * FROM unnest($1::text[], $2::bigint[]))
            ORDER BY created_at_ns DESC LIMIT 1";
        let ids: Vec<String> = accounts.iter().map(|account| account.id.0.to_string()).collect();
        let timestamps: Vec<i64> = accounts.iter().map(|account| account.timestamp.cast_signed()).collect();
        self.query(query, &[&ids, &timestamps]).await?.first().map(account_cursor).transpose()
    }

    /// Runs statements, and returns their rows as PostgreSQL prints them.
    pub(super) async fn run(&self, statements: &str) -> Result<Vec<Row>, Failure> {
        let mut rows = Vec::new();
        for message in self.client.simple_query(statements).await.map_err(failure)? {
            if let SimpleQueryMessage::Row(row) = message {
                rows.push((0..row.len()).map(|index| row.get(index).map(String::from)).collect());
            }
        }
        Ok(rows)
    }

    async fn query(&self, query: &str, parameters: Parameters<'_>) -> Result<Vec<tokio_postgres::Row>, Failure> {
        self.client.query(query, parameters).await.map_err(failure)
    }

    /// Runs a query that returns exactly one value.
    async fn value<T: FromSqlOwned>(&self, query: &str, parameters: Parameters<'_>) -> Result<T, Failure> {
        let row = self.client.query_one(query, parameters).await.map_err(failure)?;
        row.try_get(0).map_err(failure)
    }
}

/// Writes, which need the lock.
impl Database {
    /// Creates an empty copy, in a schema that is empty or doesn't exist.
    pub(super) async fn create(&self, ledger: u32, allow_subscribers: bool) -> Result<Position, Failure> {
        let schema = &self.schema;
        let query = "SELECT min(pg_describe_object(classid, objid, objsubid)) FROM pg_depend
            WHERE refclassid = 'pg_namespace'::regclass AND refobjid = to_regnamespace($1) AND deptype = 'n'";
        let foreign_object: Option<String> = self.value(query, &[&schema.to_string()]).await?;
        if let Some(object) = foreign_object {
            return Err(Failure::usage(format!(
                "the schema {schema} is neither empty nor a copy: it contains {object}"
            ))
            .advise("specify a new or empty schema with --schema"));
        }

        self.run("BEGIN").await?;
        // `IF NOT EXISTS` would need the right to create schemas, also if the schema exists.
        if self.value("SELECT to_regnamespace($1) IS NULL", &[&schema.to_string()]).await? {
            self.run(&format!("CREATE SCHEMA {schema}")).await?;
        }
        self.run(SCHEMA).await?;
        self.run(include_str!("comments.sql")).await?;
        if !allow_subscribers {
            self.check_no_subscriber().await?;
        }
        let insert = "INSERT INTO publisher_state
            (format, ledger, event_number, event_timestamp_ns, account_id, account_timestamp_ns)
            VALUES ($1, nullif($2::bigint, 0), 0, 0, '0', 0)";
        self.query(insert, &[&FORMAT, &i64::from(ledger)]).await?;
        self.commit().await?;
        Ok(Position { event: Cursor::START, account: AccountCursor::START })
    }

    /// Fails if logical replication may send the new tables to a subscriber. A PostgreSQL that lacks one published
    /// table stops applying all tables, and dropping the copy doesn't restart it.
    ///
    /// A slot doesn't say which publications its subscriber reads, so each slot for publications counts.
    async fn check_no_subscriber(&self) -> Result<(), Failure> {
        let Some(publications) = self.publications().await? else { return Ok(()) };
        let query = "SELECT string_agg(slot_name::text, ', ') FROM pg_replication_slots
            WHERE database = current_database() AND plugin = 'pgoutput'";
        let slots: Option<String> = self.value(query, &[]).await?;
        let Some(slots) = slots else { return Ok(()) };
        Err(Failure::usage(format!(
            "the copy wasn't created or migrated: its new tables would be included in the publication \
             {publications}, which could stop the subscriber on replication slot {slots}"
        ))
        .advise(
            "use a separate database for the copy. Alternatively, start with --allow-subscribers and create the \
             copy's tables on each subscriber, for example with `pg_dump --schema-only`. Until you do, the subscriber \
             receives no changes for any table",
        ))
    }

    /// Begins a transaction that moves the position. Fails with `Kind::Unavailable` if the position isn't `from`.
    pub(super) async fn begin(&self, from: Position, to: Position) -> Result<(), Failure> {
        let columns = "(event_number, event_timestamp_ns, account_id, account_timestamp_ns)";
        let [from, to] = [from, to].map(|Position { event, account }| {
            format!("({}, {}, '{}', {})", event.number, event.timestamp, account.id.0, account.timestamp)
        });
        let update = format!("BEGIN; UPDATE publisher_state SET {columns} = {to} WHERE {columns} = {from} RETURNING 1");
        if self.run(&update).await?.is_empty() {
            return Err(Failure::new(Kind::Unavailable, "another session has changed the position of the copy"));
        }
        Ok(())
    }

    pub(super) async fn commit(&self) -> Result<(), Failure> {
        self.run("COMMIT").await.map(drop)
    }

    pub(super) async fn insert(&self, EncodedRows { table, text }: &EncodedRows) -> Result<(), Failure> {
        if text.is_empty() {
            return Ok(());
        }
        let statement = format!("COPY {} ({}) FROM STDIN", table.name, table.columns);
        let mut sink = pin!(self.client.copy_in(&statement).await.map_err(failure)?);
        sink.send(text.clone()).await.map_err(failure)?;
        sink.finish().await.map(drop).map_err(failure)
    }

    /// Deletes the rows of these ledgers from a table.
    pub(super) async fn delete_ledgers(&self, table: &Table, ledgers: &[u32]) -> Result<(), Failure> {
        let ledgers: Vec<i64> = ledgers.iter().copied().map(i64::from).collect();
        self.query(&format!("DELETE FROM {} WHERE ledger = ANY($1)", table.name), &[&ledgers]).await.map(drop)
    }

    /// Records that the copy has everything that the cluster had `age` ago.
    pub(super) async fn mark_caught_up(&self, age: Duration) -> Result<(), Failure> {
        let update = "UPDATE publisher_state SET caught_up_at = clock_timestamp() - make_interval(secs => $1)";
        self.query(update, &[&age.as_secs_f64()]).await.map(drop)
    }

    /// Deletes all events and accounts after `to`, in one transaction.
    pub(super) async fn rewind(&self, from: Position, to: Position) -> Result<(), Failure> {
        self.begin(from, to).await?;
        self.run("SET LOCAL statement_timeout = 0").await?;
        for table in EVENT_TABLES {
            self.run(&format!("DELETE FROM {} WHERE event_number >= {}", table.name, to.event.next_number())).await?;
        }
        self.run(&format!("DELETE FROM accounts WHERE created_at_ns > {}", to.account.timestamp)).await?;
        self.run("UPDATE publisher_state SET caught_up_at = NULL").await?;
        self.commit().await
    }
}

fn event_cursor(row: &tokio_postgres::Row) -> Result<Cursor, Failure> {
    Ok(Cursor { number: unsigned(row, "event_number")?, timestamp: unsigned(row, "event_timestamp_ns")? })
}

fn account_cursor(row: &tokio_postgres::Row) -> Result<AccountCursor, Failure> {
    let id: String = column(row, "account_id")?;
    let id = id.parse().map_err(|_| damaged("the position's account_id is not a valid id".to_owned()))?;
    Ok(AccountCursor { id: AccountId(id), timestamp: unsigned(row, "account_timestamp_ns")? })
}

fn unsigned(row: &tokio_postgres::Row, name: &str) -> Result<u64, Failure> {
    let number: i64 = column(row, name)?;
    number.try_into().map_err(|_| damaged(format!("{name} is negative")))
}

fn column<T: FromSqlOwned>(row: &tokio_postgres::Row, name: &str) -> Result<T, Failure> {
    row.try_get(name).map_err(|error| damaged(format!("{name}: {error}")))
}

fn damaged(why: String) -> Failure {
    Failure::new(Kind::Unhealthy, format!("the copy is damaged: {why}")).advise(
        "the copy was modified by something other than the publisher; create a new copy with a different --schema",
    )
}

/// Converts an error of PostgreSQL. Whatever an operator can cure while the publisher waits is `Kind::Unavailable`.
fn failure(error: tokio_postgres::Error) -> Failure {
    let code = error.code().map(|code| code.code().to_owned()).unwrap_or_default();
    let failure = jangbu_program::postgres::failure(error);
    match code.as_bytes() {
        // The disk or the memory is full, the disk fails, or the server has become read-only.
        [b'5', b'3' | b'8', ..] | b"25006" => Failure { kind: Kind::Unavailable, ..failure },
        // A key is taken.
        b"23505" => failure
            .advise("something other than the publisher added a row to the copy: run with --verify to identify it"),
        _ => failure,
    }
}
