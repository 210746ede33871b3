//! The write block: triggers that refuse every write to the source's tables, except those of `jangbu migrate failback`.
//!
//! It is a trigger because `REVOKE` doesn't stop a table's owner. All of it depends on the schema `jangbu_migration`,
//! which also has the position of `failback`, so it is created in one transaction and dropped in one.
//!
//! Invariants
//! * From the first lock that blocks an INSERT, UPDATE or DELETE, PostgreSQL itself ends the transaction after
//!   `pause_max`, whatever happens to this process. Only a commit that waits for a synchronous standby takes longer.

use std::time::Duration;

use jangbu_ledger::{ChangeEventsFilter, Cursor};
use jangbu_program::{
    failure::{Failure, Kind},
    output,
};

use crate::{
    config::Migration,
    postgres::{Connection, literal, within},
    target::{Position, Target},
};

/// The statements that drop the write block, within a transaction. Dropping a trigger locks out readers too, so the
/// transaction neither waits long nor keeps its locks long. Only the triggers go by `CASCADE`: a user's object that
/// depends on the rest makes it fail.
pub const DROP: &str = "\
SET LOCAL lock_timeout = '1s';
SET LOCAL idle_in_transaction_session_timeout = '5s';
DROP TABLE jangbu_migration.state;
DROP FUNCTION jangbu_migration.write_block() CASCADE;
DROP SCHEMA jangbu_migration;";

/// The advisory lock of the transaction that creates the write block; the next key after those of `migrate/follow.rs`.
const CREATION_LOCK: i64 = 0x6a61_6e67_6275_0003;

/// Returns the statement that records the target's cluster and the stored position as those of the cutover.
pub fn record_cutover(target: Target<'_>) -> String {
    let cluster_id = target.client.cluster_id().map_or_else(|| "NULL".to_owned(), |id| format!("'{id}'"));
    format!(
        "UPDATE jangbu_migration.state \
         SET cutover_cursor = cursor, cutover_log_time = log_time, cluster_id = {cluster_id}"
    )
}

/// Fails if the write block was created for another cluster than the target's. The position alone can't show this,
/// because a restored copy has the same history. The target must already have responded to a call.
///
/// A write block of an earlier version has no cluster id, and accepts any cluster.
pub async fn require_same_cluster(source: &Connection<'_>, target: Target<'_>) -> Result<(), Failure> {
    let query = "SELECT to_jsonb(state)->>'cluster_id' FROM jangbu_migration.state";
    let stored = source.value::<Option<String>>(query).await;
    let Some(stored) = unless_dropped(source, stored).await?.flatten() else { return Ok(()) };
    let Some(connected) = target.client.cluster_id() else { return Ok(()) };
    if stored == connected.to_string() {
        return Ok(());
    }
    let message = format!("the source was migrated to cluster {stored}, but the endpoints are of cluster {connected}");
    Err(Failure::new(Kind::Conflict, message).advise(format!(
        "specify the nodes that the application writes to. If a restore or a recovery has replaced that cluster, run \
         this in the source: UPDATE jangbu_migration.state SET cluster_id = '{connected}'"
    )))
}

/// Fails while another transaction creates a write block: one whose commit waits for a standby is invisible, and yet
/// will exist.
pub async fn require_no_creation(source: &Connection<'_>) -> Result<(), Failure> {
    let lock = format!("SET LOCAL lock_timeout = '2s'; SELECT pg_advisory_xact_lock({CREATION_LOCK})");
    source.execute(&lock).await.map_err(|failure| {
        Failure::new(Kind::OutcomeUnknown, format!("an earlier cutover may still commit its write block: {failure}"))
            .advise(
                "its commit may be waiting for a synchronous standby: check pg_stat_activity, and run the command \
                 again",
            )
    })
}

impl Position {
    /// The position before all of the ledger's history.
    pub const START: Position = Position { cursor: Cursor::START, log_time: 0 };

    /// Reads the position that the write block stores. Returns `None` if there is no write block.
    ///
    /// The schema is trusted only if its owner could write to these tables anyway: its `state` could be a view that
    /// runs the owner's code with this session's privileges.
    pub async fn read(source: &Connection<'_>, write_block: &[String]) -> Result<Option<Position>, Failure> {
        let query = "SELECT pg_get_userbyid(nspowner)::text, EXISTS (SELECT FROM pg_class WHERE oid = to_regclass($1::text)::oid \
                AND pg_has_role(nspowner, relowner, 'MEMBER')) FROM pg_namespace WHERE nspname = 'jangbu_migration'";
        let Some(schema) = source.rows(query, &[&write_block.first()]).await?.pop() else { return Ok(None) };
        if !schema.get::<_, bool>(1) {
            let message = format!(
                "the schema jangbu_migration belongs to {}, which doesn't own the tables in `write_block`",
                schema.get::<_, &str>(0)
            );
            return Err(Failure::new(Kind::Conflict, message)
                .advise("a database supports only one migration at a time: find out who created the schema"));
        }

        Position::select(source, "SELECT cursor, log_time FROM jangbu_migration.state").await
    }

    /// Reads the position of the cutover from a write block that [`Position::read`] has accepted. Returns the start of
    /// the history if the write block is gone, or was created by a version that didn't record the position.
    pub async fn of_cutover(source: &Connection<'_>) -> Result<Position, Failure> {
        let query = "SELECT coalesce(fields->>'cutover_cursor', '0-0'), \
            coalesce((fields->>'cutover_log_time')::bigint, 0) \
            FROM (SELECT to_jsonb(state) AS fields FROM jangbu_migration.state) AS stored";
        Ok(Position::select(source, query).await?.unwrap_or(Position::START))
    }

    /// Runs a query that returns a cursor and a log time. Returns `None` if the write block has been dropped.
    async fn select(source: &Connection<'_>, query: &str) -> Result<Option<Position>, Failure> {
        let state = source.rows(query, &[]).await;
        let Some(state) = unless_dropped(source, state).await? else { return Ok(None) };
        let position = state.last().and_then(|row| {
            let cursor: &str = row.try_get(0).ok()?;
            let log_time: i64 = row.try_get(1).ok()?;
            Some(Position { cursor: cursor.parse().ok()?, log_time: log_time.try_into().ok()? })
        });
        position.map(Some).ok_or_else(|| Failure::general("jangbu_migration.state has no valid position"))
    }

    /// Fails if this cluster lacks the write block's last event; a restored copy may have it. Blocks on a quorum.
    pub async fn require_in_history(self, target: Target<'_>) -> Result<(), Failure> {
        let filter = ChangeEventsFilter { limit: 1, ..ChangeEventsFilter::after(self.cursor) };
        match target.client.get_change_events(&filter).await.map_err(Failure::from) {
            Err(failure) if failure.kind == Kind::Conflict => Err(failure.advise(
                "the source is write-blocked and has rows that are missing from this cluster. If this is the right \
                 cluster, stop all writes to both sides, run `DROP SCHEMA jangbu_migration CASCADE` in the source, \
                 then run `jangbu migrate run` and `cutover` again",
            )),
            read => read.map(drop),
        }
    }

    /// Returns the statement that stores this position in the source.
    pub fn update(self) -> String {
        format!("UPDATE jangbu_migration.state SET cursor = '{}', log_time = {}", self.cursor, self.log_time)
    }
}

/// Returns the stored position, if a write block exists. Fails if the write block doesn't cover these tables, or was
/// created for other queries.
pub async fn existing(source: &Connection<'_>, write_block: &[String]) -> Result<Option<Position>, Failure> {
    let Some(position) = Position::read(source, write_block).await? else { return Ok(None) };
    unless_dropped(source, check_matches(source, write_block).await.map(|()| position)).await
}

/// Turns a failed read into `None` if `failback --finish` has dropped the write block since its schema was seen.
async fn unless_dropped<T>(source: &Connection<'_>, read: Result<T, Failure>) -> Result<Option<T>, Failure> {
    let is_dropped = "SELECT NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'jangbu_migration')";
    if read.is_err() && source.value::<bool>(is_dropped).await? { Ok(None) } else { read.map(Some) }
}

/// Fails unless the existing write block was created for these queries, and blocks each of these tables.
async fn check_matches(source: &Connection<'_>, write_block: &[String]) -> Result<(), Failure> {
    let tables = tables(source, write_block).await?;
    let mapping = source.source.mapping();
    if source.value::<String>("SELECT mapping FROM jangbu_migration.state").await? != mapping {
        return Err(Failure::new(
            Kind::Conflict,
            "the database has a write block that was created for different queries than those in this file",
        )
        .advise(format!(
            "a database supports only one migration at a time, so map all of its ledgers in one file. If this is that \
             file and you have edited a query without changing the rows it returns, run: UPDATE jangbu_migration.state \
             SET mapping = '{mapping}'"
        )));
    }

    let open: Vec<&Table> = tables.iter().filter(|table| table.trigger != Trigger::Always).collect();
    if let Some(table) = open.first() {
        let message = format!("the database has a write block, but table {} accepts writes", table.name);
        let repair: String = open.iter().map(|table| table.repair_triggers()).collect();
        return Err(Failure::new(Kind::Conflict, message).advise(format!(
            "the table is new, or its trigger was changed. Run the following SQL as the table's owner, run `jangbu \
             reconcile` to see what was written in the meantime, and then run this command again:\n{}",
            repair.trim_end()
        )));
    }
    Ok(())
}

/// Returns the statements that move each sequence of these tables past its column's values, except those beyond its
/// range. Runs none.
pub async fn setval_statements(source: &Connection<'_>, write_block: &[String]) -> Result<Vec<String>, Failure> {
    let query =
        "SELECT quote_ident(attname::text), name, sequence, (SELECT seqmax FROM pg_sequence WHERE seqrelid = sequence::regclass::oid)
        FROM (SELECT $1::text::regclass::text AS name) AS blocked
            JOIN pg_attribute ON attrelid = name::regclass::oid, pg_get_serial_sequence(name, attname::text) AS sequence
        WHERE NOT attisdropped AND sequence IS NOT NULL";
    let mut statements = Vec::new();
    for name in write_block {
        for row in source.rows(query, &[name]).await? {
            let column: &str = row.get(0);
            let table: &str = row.get(1);
            let sequence = literal(row.get(2));
            let max: i64 = row.get(3);
            let value = format!("greatest(max({column})::bigint, nextval({sequence}))");
            statements.push(format!("SELECT setval({sequence}, {value}) FROM {table} WHERE {column} <= {max};"));
        }
    }
    Ok(statements)
}

struct Table {
    /// The table's name, quoted as SQL needs it.
    name: String,
    /// Whether the table is a partition, which gets its row triggers from its parent.
    inherits_triggers: bool,
    trigger: Trigger,
}

/// The state of a table's trigger `jangbu_write_block`.
#[derive(PartialEq)]
enum Trigger {
    Absent,
    /// The trigger is disabled, at least for logical replication.
    Disabled,
    Always,
}

impl Table {
    /// Returns the statements that block writes to the table, each on an indented line.
    fn create_triggers(&self) -> String {
        let name = &self.name;
        let create = |trigger: &str, events: &str, unit: &str| {
            // With ALWAYS, a trigger fires for logical replication too.
            format!(
                "  CREATE TRIGGER {trigger} {events} ON {name} FOR EACH {unit} EXECUTE FUNCTION jangbu_migration.write_block();
  ALTER TABLE {name} ENABLE ALWAYS TRIGGER {trigger};\n"
            )
        };
        let for_truncate = create("jangbu_write_block_truncate", "BEFORE TRUNCATE", "STATEMENT");
        if self.inherits_triggers {
            return for_truncate;
        }
        create("jangbu_write_block", "AFTER INSERT OR UPDATE OR DELETE", "ROW") + &for_truncate
    }

    /// Returns the statements that add the table to a write block that exists.
    fn repair_triggers(&self) -> String {
        let name = &self.name;
        if self.trigger == Trigger::Absent {
            return format!(
                "  DROP TRIGGER IF EXISTS jangbu_write_block_truncate ON {name};\n{}",
                self.create_triggers()
            );
        }
        format!("  ALTER TABLE {name} ENABLE ALWAYS TRIGGER jangbu_write_block;\n")
    }
}

/// Fails if a name of the settings `write_block` and `writable` is that of no table.
pub async fn check_names(source: &Connection<'_>, migration: &Migration) -> Result<(), Failure> {
    resolve_names(source, "write_block", &migration.write_block).await?;
    resolve_names(source, "writable", &migration.writable).await.map(drop)
}

/// Returns the names of a setting's tables as PostgreSQL prints them. Fails if a name is that of no table.
async fn resolve_names(
    source: &Connection<'_>,
    setting: &'static str,
    names: &[String],
) -> Result<Vec<String>, Failure> {
    let mut resolved = Vec::new();
    for name in names {
        match source.rows("SELECT $1::text::regclass::text", &[name]).await.map_err(within(setting)) {
            Ok(rows) => resolved.extend(rows.iter().map(|row| row.get::<_, String>(0))),
            Err(failure) if failure.kind == Kind::Usage => {
                let example = r#"['"Pay-Svc"."Wallet"']"#;
                return Err(failure.advise(format!(
                    "write each name as in SQL, with double quotes around names that contain capitals or special \
                     characters: {setting} = {example}"
                )));
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(resolved)
}

/// Returns the tables of the setting `write_block`, each followed by its partitions and children.
async fn tables(source: &Connection<'_>, write_block: &[String]) -> Result<Vec<Table>, Failure> {
    if write_block.is_empty() {
        return Err(Failure::usage("write_block: no tables specified")
            .advise(r#"list the tables that hold money: write_block = ["wallets", "payments"]"#));
    }
    resolve_names(source, "write_block", write_block).await?;
    let query = "WITH RECURSIVE tree (oid, is_child) AS (
            SELECT $1::text::regclass::oid, false UNION SELECT inhrelid, true FROM pg_inherits, tree WHERE inhparent = tree.oid)
        SELECT oid::regclass::text, is_child AND relispartition,
            (SELECT tgenabled = 'A' FROM pg_trigger WHERE tgrelid = tree.oid AND tgname = 'jangbu_write_block')
        FROM tree JOIN pg_class USING (oid) ORDER BY is_child";
    let mut tables = Vec::new();
    for name in write_block {
        let rows = source.rows(query, &[name]).await.map_err(within("write_block"))?;
        tables.extend(rows.iter().map(|row| Table {
            name: row.get(0),
            inherits_triggers: row.get(1),
            trigger: match row.get(2) {
                None => Trigger::Absent,
                Some(false) => Trigger::Disabled,
                Some(true) => Trigger::Always,
            },
        }));
    }
    Ok(tables)
}

/// The statements that create a write block, within a transaction.
pub struct Creation {
    /// The statements that begin the transaction and create the schema. They block only sessions that use `LOCK TABLE`,
    /// and no other reader or writer.
    pub prepare: String,
    /// The statement that creates the triggers, and so blocks the tables' writers. It is one statement, so that a
    /// timeout covers all the time for which it holds its locks.
    pub raise: String,
}

impl Creation {
    /// Returns the statements for a migration's tables. Fails if those tables don't cover what the queries read.
    pub async fn of(source: &Connection<'_>, migration: &Migration, pause_max: Duration) -> Result<Creation, Failure> {
        let tables = tables(source, &migration.write_block).await?;
        let writable = resolve_names(source, "writable", &migration.writable).await?;
        check_covers(source, &tables, &writable).await?;
        for name in source.column::<String>("SELECT pubname::text FROM pg_publication WHERE puballtables").await? {
            output::note(format!(
                "warning: publication {name} covers all tables, so replication to each PostgreSQL subscriber will stop \
                 at the write block unless you first run this on the subscriber: CREATE SCHEMA jangbu_migration; \
                 CREATE TABLE jangbu_migration.state (cursor text, log_time bigint, mapping text, \
                 cutover_cursor text, cutover_log_time bigint, cluster_id text)"
            ));
        }

        let role = literal(&source.value::<String>("SELECT session_user::text").await?);
        let mapping = source.source.mapping();
        let pause_ms = pause_max.as_millis();
        // The lock timeout is below PostgreSQL's default deadlock_timeout, so that in a deadlock the cutover gives up,
        // and not a payment.
        let lock_ms = (pause_ms / 4).min(800);
        let statement_ms = pause_ms / 2;
        let names = tables.iter().map(|table| table.name.as_str()).collect::<Vec<_>>().join(", ");
        let prepare = format!(
            "BEGIN;
SET LOCAL idle_in_transaction_session_timeout = {pause_ms};
-- Blocks no INSERT, UPDATE or DELETE, and waits long enough for PostgreSQL to cancel an autovacuum.
SET LOCAL lock_timeout = '5s';
SELECT pg_advisory_xact_lock({CREATION_LOCK});
LOCK TABLE {names} IN SHARE UPDATE EXCLUSIVE MODE;
SET LOCAL lock_timeout = {lock_ms};
SET LOCAL statement_timeout = {statement_ms};
CREATE SCHEMA jangbu_migration;
CREATE TABLE jangbu_migration.state AS SELECT '0-0'::text AS cursor, 0::bigint AS log_time, '{mapping}'::text AS mapping,
  '0-0'::text AS cutover_cursor, 0::bigint AS cutover_log_time, NULL::text AS cluster_id;
ALTER TABLE jangbu_migration.state REPLICA IDENTITY FULL;
GRANT USAGE ON SCHEMA jangbu_migration TO PUBLIC;
GRANT SELECT ON jangbu_migration.state TO PUBLIC;
CREATE FUNCTION jangbu_migration.write_block() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $write_block$ BEGIN
  IF session_user = {role} AND current_setting('jangbu.back', true) = 'on' THEN RETURN NULL; END IF;
  RAISE object_not_in_prerequisite_state USING MESSAGE = format('table %s is write-blocked: this ledger has moved to Jangbu', TG_TABLE_NAME);
END $write_block$;"
        );

        let mut raise = "DO $write_block$ BEGIN\n".to_owned();
        raise.extend(tables.iter().map(Table::create_triggers));
        raise += &format!(
            "  SET LOCAL search_path = pg_catalog, pg_temp;
  PERFORM set_config('idle_in_transaction_session_timeout',
    greatest(1, {pause_ms} - 1000 * extract(epoch FROM clock_timestamp() - statement_timestamp()))::int::text, true);
END $write_block$;"
        );
        Ok(Creation { prepare, raise })
    }
}

/// Refuses a write block on other tables than those of the transfers, or one that leaves out a table of the queries
/// that isn't listed as `writable`.
async fn check_covers(source: &Connection<'_>, write_blocked: &[Table], writable: &[String]) -> Result<(), Failure> {
    for (setting, query) in [("transfers", &source.source.transfers), ("accounts", &source.source.accounts)] {
        // The locks of a query show which tables it reads. A function takes its locks only when it runs, so the query
        // runs to its end, and in this session alone.
        source.execute("BEGIN; SET LOCAL max_parallel_workers_per_gather = 0").await?;
        source
            .rows(&format!("EXPLAIN (ANALYZE, TIMING OFF) SELECT * FROM {query}"), &[])
            .await
            .map_err(within(setting))?;
        let locked = "SELECT DISTINCT relation::regclass::text FROM pg_locks JOIN pg_class ON pg_class.oid = relation \
            WHERE pid = pg_backend_pid() AND relkind IN ('r', 'p', 'm', 'f') AND relnamespace <> 'pg_catalog'::regnamespace::oid";
        let mut open: Vec<String> = source.column(locked).await?;
        source.execute("COMMIT").await?;

        let covered_count = open.extract_if(.., |name| write_blocked.iter().any(|table| table.name == *name)).count();
        let advice = if setting == "transfers" && covered_count == 0 {
            "add the tables that hold transfers to `write_block`"
        } else {
            open.retain(|name| !writable.contains(name));
            "add each table to `write_block`, or list it under this name in `writable` if writes to it don't affect \
             accounts or transfers; both settings go above [failback]"
        };
        if !open.is_empty() {
            let message =
                format!("write_block: the {setting} query reads {}, which would still accept writes", open.join(", "));
            return Err(Failure::usage(message).advise(advice));
        }
    }
    Ok(())
}
