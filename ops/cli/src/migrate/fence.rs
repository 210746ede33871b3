//! The fence: triggers that refuse every write to the source's tables, except those of `jangbu migrate back`.
//!
//! It is a trigger because `REVOKE` doesn't stop a table's owner. All of it depends on the schema `jangbu_migration`, which
//! also has the position of `back`, so it is created in one transaction and dropped in one.
//!
//! Invariants
//! * From the first lock that blocks an INSERT, UPDATE or DELETE, PostgreSQL itself ends the transaction after `pause_max`,
//!   whatever happens to this process. Only a commit that waits for a synchronous standby takes longer.

use std::time::Duration;

use jangbu_ledger::{ChangeEventsFilter, Cursor};

use super::{
    config::Migration,
    postgres::{Connection, literal, within},
};
use crate::{
    error::{Failure, Kind},
    import::plan::Target,
    output,
};

/// Without its `COMMIT`. Dropping a trigger locks out readers too, so it neither waits long nor keeps its locks long.
/// Only the triggers go by `CASCADE`: a user's object that depends on the rest makes it fail.
pub const DROP: &str = "BEGIN;
SET LOCAL lock_timeout = '1s';
SET LOCAL idle_in_transaction_session_timeout = '5s';
DROP TABLE jangbu_migration.state;
DROP FUNCTION jangbu_migration.fence() CASCADE;
DROP SCHEMA jangbu_migration;";

/// The advisory lock of the transaction that creates the fence; the next key after those of `follow.rs`.
const CREATION_LOCK: i64 = 0x6a61_6e67_6275_0003;

/// Fails while another transaction creates a fence: one whose commit waits for a standby is invisible, and yet will stand.
pub async fn require_no_creation(source: &Connection<'_>) -> Result<(), Failure> {
    let lock = format!("SET LOCAL lock_timeout = '2s'; SELECT pg_advisory_xact_lock({CREATION_LOCK})");
    source.execute(&lock).await.map_err(|failure| {
        Failure::new(Kind::OutcomeUnknown, format!("an earlier cut-over may still commit its fence: {failure}")).advise(
            "its commit may be waiting for a synchronous standby: see pg_stat_activity, and run the command again",
        )
    })
}

/// Up to where the ledger's changes are in the source.
#[derive(Clone, Copy, PartialEq)]
pub struct Position {
    pub cursor: Cursor,
    /// Accounts have no change events: those up to this log time are in the source.
    pub log_time: u64,
}

impl Position {
    /// `None` if there is no fence. Trusts the schema only if its owner could write to these tables anyway: its `state`
    /// could be a view that runs that role's code as this one.
    pub async fn read(source: &Connection<'_>, fence: &[String]) -> Result<Option<Position>, Failure> {
        let query = "SELECT pg_get_userbyid(nspowner)::text, EXISTS (SELECT FROM pg_class WHERE oid = to_regclass($1::text)::oid \
                AND pg_has_role(nspowner, relowner, 'MEMBER')) FROM pg_namespace WHERE nspname = 'jangbu_migration'";
        let Some(schema) = source.rows(query, &[&fence.first()]).await?.pop() else { return Ok(None) };
        if !schema.get::<_, bool>(1) {
            let message = format!(
                "the schema jangbu_migration belongs to {}, who doesn't own the tables of `fence`",
                schema.get::<_, &str>(0)
            );
            return Err(Failure::new(Kind::Conflict, message)
                .advise("a database has one migration at a time: see who created it"));
        }
        let state = source.rows("SELECT cursor, log_time FROM jangbu_migration.state", &[]).await;
        let Some(state) = unless_dropped(source, state).await? else { return Ok(None) };
        let position = state.last().and_then(|row| {
            let (cursor, log_time) = (row.try_get::<_, &str>(0).ok()?, row.try_get::<_, i64>(1).ok()?);
            Some(Position { cursor: cursor.parse().ok()?, log_time: log_time.try_into().ok()? })
        });
        position.map(Some).ok_or_else(|| Failure::general("jangbu_migration.state has no valid position"))
    }

    /// Fails if this cluster lacks the fence's last event; a restored copy may have it. Blocks on a quorum.
    pub async fn require_in_history(self, target: Target<'_>) -> Result<(), Failure> {
        let filter = ChangeEventsFilter { limit: 1, ..ChangeEventsFilter::after(self.cursor) };
        match target.client.get_change_events(&filter).await.map_err(Failure::from) {
            Err(failure) if failure.kind == Kind::Conflict => Err(failure.advise(
                "the source is fenced, and has rows that this cluster lacks. If it is the right cluster, stop all writers of both, \
                 run `DROP SCHEMA jangbu_migration CASCADE` in the source, then `jangbu migrate run` and `cutover` again",
            )),
            read => read.map(drop),
        }
    }

    /// The statement that stores it.
    pub fn update(self) -> String {
        format!("UPDATE jangbu_migration.state SET cursor = '{}', log_time = {}", self.cursor, self.log_time)
    }
}

/// The position, if the fence stands. Fails if there is one that doesn't cover these tables, or was created for other queries.
pub async fn standing(source: &Connection<'_>, fence: &[String]) -> Result<Option<Position>, Failure> {
    let Some(position) = Position::read(source, fence).await? else { return Ok(None) };
    unless_dropped(source, check_matches(source, fence).await.map(|()| position)).await
}

/// `None` instead of a failure if `back --finish` has dropped the fence since its schema was seen.
async fn unless_dropped<T>(source: &Connection<'_>, read: Result<T, Failure>) -> Result<Option<T>, Failure> {
    let is_dropped = "SELECT NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'jangbu_migration')";
    if read.is_err() && source.value::<bool>(is_dropped).await? { Ok(None) } else { read.map(Some) }
}

async fn check_matches(source: &Connection<'_>, fence: &[String]) -> Result<(), Failure> {
    let tables = tables(source, fence).await?;
    let mapping = source.source.mapping();
    if source.value::<String>("SELECT mapping FROM jangbu_migration.state").await? != mapping {
        return Err(Failure::new(Kind::Conflict, "the database has a fence for other queries than this file's").advise(format!(
            "a database has one migration at a time, so map all its ledgers in one file. If this is that file, and you have \
             edited a query that still returns the same rows: UPDATE jangbu_migration.state SET mapping = '{mapping}'"
        )));
    }
    let open: Vec<&Table> = tables.iter().filter(|table| table.trigger != Trigger::Always).collect();
    if let Some(table) = open.first() {
        let message = format!("the database has a fence, but table {} takes writes", table.name);
        let repair: String = open.iter().map(|table| table.repair_triggers()).collect();
        return Err(Failure::new(Kind::Conflict, message).advise(format!(
            "the table is new, or its trigger was changed. Run this as its owner, then `jangbu reconcile` to see what was \
             written meanwhile, and then this command again:\n{}",
            repair.trim_end()
        )));
    }
    Ok(())
}

/// Returns the statements that move each sequence of these tables past its column's values, except those beyond its range.
/// Runs none.
pub async fn setval_statements(source: &Connection<'_>, fence: &[String]) -> Result<Vec<String>, Failure> {
    let query =
        "SELECT quote_ident(attname::text), name, sequence, (SELECT seqmax FROM pg_sequence WHERE seqrelid = sequence::regclass::oid)
        FROM (SELECT $1::text::regclass::text AS name) AS fenced
            JOIN pg_attribute ON attrelid = name::regclass::oid, pg_get_serial_sequence(name, attname::text) AS sequence
        WHERE NOT attisdropped AND sequence IS NOT NULL";
    let mut statements = Vec::new();
    for name in fence {
        for row in source.rows(query, &[name]).await? {
            let (column, table, sequence): (&str, &str, _) = (row.get(0), row.get(1), literal(row.get(2)));
            let (value, max) = (format!("greatest(max({column})::bigint, nextval({sequence}))"), row.get::<_, i64>(3));
            statements.push(format!("SELECT setval({sequence}, {value}) FROM {table} WHERE {column} <= {max};"));
        }
    }
    Ok(statements)
}

struct Table {
    /// Quoted as SQL needs it.
    name: String,
    /// A partition, which gets its row triggers from its parent.
    inherits_triggers: bool,
    trigger: Trigger,
}

/// The state of a table's trigger `jangbu_fence`.
#[derive(PartialEq)]
enum Trigger {
    Absent,
    /// The trigger is disabled, at least for logical replication.
    Disabled,
    Always,
}

impl Table {
    /// Returns the statements that fence the table, each on an indented line.
    fn create_triggers(&self) -> String {
        let name = &self.name;
        let create = |trigger: &str, events: &str, unit: &str| {
            // With ALWAYS, a trigger fires for logical replication too.
            format!(
                "  CREATE TRIGGER {trigger} {events} ON {name} FOR EACH {unit} EXECUTE FUNCTION jangbu_migration.fence();
  ALTER TABLE {name} ENABLE ALWAYS TRIGGER {trigger};\n"
            )
        };
        let for_truncate = create("jangbu_fence_truncate", "BEFORE TRUNCATE", "STATEMENT");
        if self.inherits_triggers {
            return for_truncate;
        }
        create("jangbu_fence", "AFTER INSERT OR UPDATE OR DELETE", "ROW") + &for_truncate
    }

    /// Returns the statements that add the table to a fence that stands.
    fn repair_triggers(&self) -> String {
        let name = &self.name;
        if self.trigger == Trigger::Absent {
            return format!("  DROP TRIGGER IF EXISTS jangbu_fence_truncate ON {name};\n{}", self.create_triggers());
        }
        format!("  ALTER TABLE {name} ENABLE ALWAYS TRIGGER jangbu_fence;\n")
    }
}

/// Fails if a name of the setting `fence` is that of no table.
pub async fn check_names(source: &Connection<'_>, fence: &[String]) -> Result<(), Failure> {
    for name in fence {
        if let Err(failure) = source.rows("SELECT $1::text::regclass::oid", &[name]).await {
            let failure = within("fence")(failure);
            if failure.kind != Kind::Usage {
                return Err(failure);
            }
            return Err(failure.advise(
                r#"write each name as in SQL, where capitals and signs need double quotes: fence = ['"Pay-Svc"."Wallet"']"#,
            ));
        }
    }
    Ok(())
}

/// The tables of the setting `fence`, each followed by its partitions and children.
async fn tables(source: &Connection<'_>, fence: &[String]) -> Result<Vec<Table>, Failure> {
    if fence.is_empty() {
        return Err(Failure::usage("fence: no table is named")
            .advise(r#"name those that hold money: fence = ["wallets", "payments"]"#));
    }
    check_names(source, fence).await?;
    let query = "WITH RECURSIVE tree (oid, is_child) AS (
            SELECT $1::text::regclass::oid, false UNION SELECT inhrelid, true FROM pg_inherits, tree WHERE inhparent = tree.oid)
        SELECT oid::regclass::text, is_child AND relispartition,
            (SELECT tgenabled = 'A' FROM pg_trigger WHERE tgrelid = tree.oid AND tgname = 'jangbu_fence')
        FROM tree JOIN pg_class USING (oid) ORDER BY is_child";
    let mut tables = Vec::new();
    for name in fence {
        let rows = source.rows(query, &[name]).await.map_err(within("fence"))?;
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

/// The statements that create a fence, without their `COMMIT`.
pub struct Creation {
    /// Blocks neither readers nor writers, unless they use `LOCK TABLE`.
    pub prepare: String,
    /// Blocks the writers of the tables. It is one statement, so that no time is left to the client without a timeout.
    pub raise: String,
}

impl Creation {
    pub async fn of(source: &Connection<'_>, migration: &Migration, pause_max: Duration) -> Result<Creation, Failure> {
        let tables = tables(source, &migration.fence).await?;
        check_covers(source, &tables, &migration.unfenced).await?;
        for name in source.column::<String>("SELECT pubname::text FROM pg_publication WHERE puballtables").await? {
            output::note(format!(
                "warning: publication {name} is for all tables, so each PostgreSQL that subscribes to it stops at the fence unless it has \
                 run: CREATE SCHEMA jangbu_migration; CREATE TABLE jangbu_migration.state (cursor text, log_time bigint, mapping text)"
            ));
        }
        let role = literal(&source.value::<String>("SELECT session_user::text").await?);
        let (pause_ms, mapping) = (pause_max.as_millis(), source.source.mapping());
        // Below PostgreSQL's default deadlock_timeout, so that in a deadlock the cut-over gives up, and not a payment.
        let (lock_ms, statement_ms) = ((pause_ms / 4).min(800), pause_ms / 2);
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
CREATE TABLE jangbu_migration.state AS SELECT '0-0'::text AS cursor, 0::bigint AS log_time, '{mapping}'::text AS mapping;
ALTER TABLE jangbu_migration.state REPLICA IDENTITY FULL;
GRANT USAGE ON SCHEMA jangbu_migration TO PUBLIC;
GRANT SELECT ON jangbu_migration.state TO PUBLIC;
CREATE FUNCTION jangbu_migration.fence() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $fence$ BEGIN
  IF session_user = {role} AND current_setting('jangbu.back', true) = 'on' THEN RETURN NULL; END IF;
  RAISE object_not_in_prerequisite_state USING MESSAGE = format('table %s is fenced: this ledger has moved to Jangbu', TG_TABLE_NAME);
END $fence$;"
        );
        let mut raise = "DO $fence$ BEGIN\n".to_owned();
        raise.extend(tables.iter().map(Table::create_triggers));
        raise += &format!(
            "  SET LOCAL search_path = pg_catalog, pg_temp;
  PERFORM set_config('idle_in_transaction_session_timeout',
    greatest(1, {pause_ms} - 1000 * extract(epoch FROM clock_timestamp() - statement_timestamp()))::int::text, true);
END $fence$;"
        );
        Ok(Creation { prepare, raise })
    }
}

/// Refuses a fence around other tables than those of the transfers, or one that leaves out a table of the queries that isn't listed
/// as `unfenced`.
async fn check_covers(source: &Connection<'_>, fenced: &[Table], unfenced: &[String]) -> Result<(), Failure> {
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
        let covered_count = open.extract_if(.., |name| fenced.iter().any(|table| table.name == *name)).count();
        let advice = if setting == "transfers" && covered_count == 0 {
            "add the tables that hold transfers to `fence`"
        } else {
            open.retain(|name| !unfenced.contains(name));
            "add each to `fence`, or under this name to `unfenced` if a write to it changes no account or transfer; both go above [back]"
        };
        if !open.is_empty() {
            let message =
                format!("fence: the query of {setting} reads {}, which would still take writes", open.join(", "));
            return Err(Failure::usage(message).advise(advice));
        }
    }
    Ok(())
}
