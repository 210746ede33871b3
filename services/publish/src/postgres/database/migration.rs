//! Migrates a copy in place, by giving it the missing tables and the views of `schema.sql`.
//!
//! Each view is replaced rather than dropped, so that it keeps its grants and the views that analysts have built on it.
//! PostgreSQL replaces a view only if the existing columns keep their positions, so new columns are added at the end.

use jangbu_program::Failure;
use tracing::info;

use super::{Database, FORMAT, SCHEMA, failure};

/// The formats whose tables of the books are those of [`FORMAT`].
const MIGRATED_FORMATS: [i32; 2] = [4, 5];

impl Database {
    /// Migrates the copy in one transaction, if it has an older format that can be migrated. Needs the lock.
    pub(in crate::postgres) async fn migrate(&self, allow_subscribers: bool) -> Result<(), Failure> {
        let Some(format) = self.format().await? else { return Ok(()) };
        if !MIGRATED_FORMATS.contains(&format) {
            return Ok(());
        }

        self.run("BEGIN").await?;
        if !allow_subscribers {
            self.check_no_subscriber().await?;
        }
        for statement in SCHEMA.split("\nCREATE TABLE ").skip(1) {
            let (definition, _) = statement.split_once(";\n").expect("a statement ends with its line");
            self.run(&format!("CREATE TABLE IF NOT EXISTS {definition}")).await?;
        }
        self.run(include_str!("migration.sql")).await?;
        for statement in SCHEMA.split("\nCREATE VIEW ").skip(1) {
            let (name, rest) = statement.split_once(" AS\n").expect("a view's query begins on a new line");
            let (query, _) = rest.split_once(";\n").expect("a statement ends with its line");
            self.replace_view(name, query).await?;
        }
        self.run(include_str!("../comments.sql")).await?;
        self.query("UPDATE publisher_state SET format = $1", &[&FORMAT]).await?;
        self.commit().await?;
        info!(from = format, to = FORMAT, "migrated the copy");
        Ok(())
    }

    /// Creates a view, or replaces its query. The view keeps the order of its columns, and options such as
    /// `security_invoker`.
    async fn replace_view(&self, name: &str, query: &str) -> Result<(), Failure> {
        let view = format!("{}.{name}", self.schema);
        let existing_columns = "SELECT ARRAY(
            SELECT attname::text FROM pg_attribute WHERE attrelid = to_regclass($1) AND attnum > 0 ORDER BY attnum)";
        let mut columns: Vec<String> = self.value(existing_columns, &[&view]).await?;
        for column in self.client.prepare(query).await.map_err(failure)?.columns() {
            if !columns.iter().any(|name| name == column.name()) {
                columns.push(column.name().to_owned());
            }
        }
        let quoted: Vec<String> = columns.iter().map(|name| format!("\"{}\"", name.replace('"', "\"\""))).collect();
        let quoted = quoted.join(", ");

        let existing_options = "SELECT coalesce(min('WITH (' || array_to_string(reloptions, ', ') || ')'), '')
            FROM pg_class WHERE oid = to_regclass($1)";
        let options: String = self.value(existing_options, &[&view]).await?;
        self.run(&format!("CREATE OR REPLACE VIEW {view} {options} AS SELECT {quoted} FROM ({query}) AS {name}"))
            .await?;
        Ok(())
    }
}

/// Returns the failure for a copy that doesn't have the current format.
pub(super) fn other_format(format: i32) -> Failure {
    let advice = if MIGRATED_FORMATS.contains(&format) {
        "start the publisher without --verify, which migrates the copy in place"
    } else if format > FORMAT {
        "use the version that wrote the copy, or create a new copy with a different --schema"
    } else {
        "its tables have changed, so rebuild it from the cluster: create a new copy with a different --schema, \
         recreate your analysts' views and grants there, and then drop the old schema"
    };
    Failure::usage(format!("the copy has format {format}, but this version requires format {FORMAT}")).advise(advice)
}
