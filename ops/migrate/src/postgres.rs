//! Connects to the source, and reads its two queries in one snapshot.
//!
//! `COPY` writes a query's rows as CSV to an unnamed temporary file, which the importer's parser then reads. So every
//! SQL type is read as its text, and the transaction is over before the rows are looked at.
//!
//! Invariants
//! * A connection is read-only unless it comes from `connect_to_write`, whose commits are never asynchronous.
//! * The SQL of `migrate` gives operators and functions exactly the types of the built-in ones: otherwise another
//!   role's closer match in the search path would run instead.

mod position;

use std::{
    env,
    fs::File,
    io::{BufWriter, Seek as _, Write as _},
    pin::pin,
};

use futures_util::TryStreamExt as _;
use jangbu_formats::import::{
    csv::CsvOptions,
    extract::{Extract, Origin},
};
pub use jangbu_program::postgres::failure;
use jangbu_program::{
    failure::{Failure, IoContext as _, Kind},
    postgres::{Role, Servers},
};
use tokio_postgres::{
    Client, Row,
    types::{FromSqlOwned, ToSql},
};

pub use self::position::PositionType;
use crate::declarations;

const READ_ONLY: &str = "SET default_transaction_read_only = on";

/// Begins the transaction of a read. A database in SQL_ASCII can hold any bytes. It sends them unchecked, because the
/// parser names the row and the column that aren't UTF-8, which PostgreSQL's own error doesn't.
const BEGIN_READ: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; \
    SELECT set_config('client_encoding', 'SQL_ASCII', true) WHERE getdatabaseencoding() = 'SQL_ASCII'";

/// A database, and the queries that map it.
pub struct Postgres {
    servers: Servers,
    /// The query of accounts, as a subquery with the alias `source`.
    pub accounts: String,
    /// The query of transfers, as a subquery with the alias `source`.
    pub transfers: String,
    pub reading: CsvOptions,
}

impl Postgres {
    pub fn new(url: &str, accounts: &str, transfers: &str, reading: CsvOptions) -> Result<Postgres, String> {
        let servers = Servers::parse(url)?;
        // The line feeds end a comment at the end of a query.
        let subquery = |query: &str| format!("(\n{}\n) AS source", query.trim().trim_end_matches(';'));
        // A NUMERIC has as many zeros at its end as its type says.
        let reading = CsvOptions { notation: Some("1234.56".parse()?), ..reading };
        Ok(Postgres { servers, accounts: subquery(accounts), transfers: subquery(transfers), reading })
    }

    /// Returns a hash that changes with the database and with the mapping of transfers.
    pub fn fingerprint(&self) -> String {
        let Postgres { servers, transfers, reading, .. } = self;
        let all = format!("{} {transfers} {} {}", servers.identity(), reading.scale, reading.text_ids);
        format!("{:016x}", xxhash_rust::xxh3::xxh3_64(all.as_bytes()))
    }

    /// Returns a hash that changes with the mapping of accounts and transfers, but not with the database's address.
    pub fn mapping(&self) -> String {
        let Postgres { accounts, transfers, reading, .. } = self;
        let all = format!("{accounts} {transfers} {} {}", reading.scale, reading.text_ids);
        format!("{:016x}", xxhash_rust::xxh3::xxh3_64(all.as_bytes()))
    }

    /// Opens a read-only session, which may be with a standby.
    pub async fn connect(&self) -> Result<Connection<'_>, Failure> {
        self.connect_with(Role::Any, READ_ONLY).await
    }

    /// Opens a read-only session with the primary. Only the primary shows the open transactions and the locks.
    pub async fn connect_to_primary(&self) -> Result<Connection<'_>, Failure> {
        self.connect_with(Role::Primary, READ_ONLY).await
    }

    /// Opens a session with the primary that may write, also to write-blocked tables.
    pub async fn connect_to_write(&self) -> Result<Connection<'_>, Failure> {
        let writer = self.connect_with(Role::Primary, "SET jangbu.back = on").await?;
        // Not a startup option, which would also lower `remote_apply`.
        let level = "replace(current_setting('synchronous_commit'), 'off', 'on')";
        writer.execute(&format!("SELECT set_config('synchronous_commit', {level}, false)")).await?;
        Ok(writer)
    }

    async fn connect_with(&self, role: Role, setting: &str) -> Result<Connection<'_>, Failure> {
        let (host_index, client) = self.servers.connect(role).await?;
        client.batch_execute(setting).await.map_err(failure)?;
        Ok(Connection { client, source: self, host_index })
    }
}

pub struct Connection<'a> {
    pub client: Client,
    pub source: &'a Postgres,
    /// Which host of the address the session is with.
    host_index: usize,
}

/// Which rows to read.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    /// The position of the first transfer to read, or `None` to read all. It is inclusive, because a later row can get
    /// the same position.
    pub from: Option<&'a str>,
    /// The accounts are left out if there are this many.
    pub unless_accounts_count: Option<i64>,
}

impl Scope<'_> {
    pub const ALL: Scope<'static> = Scope { from: None, unless_accounts_count: None };
}

pub struct Snapshot {
    /// The snapshot's name, as `pg_current_snapshot()` returns it.
    pub name: String,
    pub extract: Extract,
    pub accounts_count: i64,
}

impl Connection<'_> {
    /// Fails with `Kind::Unavailable` if a new session would choose another host. A switchover needn't end this
    /// session.
    pub async fn check_is_primary(&self) -> Result<(), Failure> {
        if self.source.servers.has_several() && self.source.connect_to_primary().await?.host_index != self.host_index {
            return Err(Failure::new(Kind::Unavailable, "PostgreSQL: another host has become the primary"));
        }
        Ok(())
    }

    pub async fn execute(&self, statements: &str) -> Result<(), Failure> {
        self.client.batch_execute(statements).await.map_err(failure)
    }

    pub async fn rows(&self, query: &str, parameters: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>, Failure> {
        self.client.query(query, parameters).await.map_err(failure)
    }

    /// Returns the first column of a query's rows.
    pub async fn column<T: FromSqlOwned>(&self, query: &str) -> Result<Vec<T>, Failure> {
        self.rows(query, &[]).await?.iter().map(|row| row.try_get(0).map_err(failure)).collect()
    }

    /// Runs a query that has exactly one row, and returns its first column.
    pub async fn value<T: FromSqlOwned>(&self, query: &str) -> Result<T, Failure> {
        self.client.query_one(query, &[]).await.and_then(|row| row.try_get(0)).map_err(failure)
    }

    /// Returns the name of the database's encoding, if that encoding can't hold all characters of Unicode.
    pub async fn limited_encoding(&self) -> Result<Option<String>, Failure> {
        let encoding: String = self.value("SELECT getdatabaseencoding()::text").await?;
        match encoding.as_str() {
            "UTF8" | "SQL_ASCII" => Ok(None),
            _ => Ok(Some(encoding)),
        }
    }

    /// Returns the SQL that selects these columns from the query of transfers, followed by a clause.
    pub fn transfers(&self, columns: &str, clause: &str) -> String {
        format!("SELECT {columns} FROM {} {clause}", self.source.transfers)
    }

    /// Reads accounts and transfers in one snapshot. Blocks on the database and on the disk. After an error the
    /// connection can't be used.
    pub async fn read(&self, scope: Scope<'_>) -> Result<Snapshot, Failure> {
        self.execute(BEGIN_READ).await?;
        let name = self.value("SELECT pg_current_snapshot()::text").await?;
        let counted = self.value(&format!("SELECT count(*) FROM {}", self.source.accounts)).await;
        let accounts_count = counted.map_err(within("accounts"))?;
        let accounts = if scope.unless_accounts_count == Some(accounts_count) {
            None
        } else {
            let query = format!("SELECT * FROM {}", self.source.accounts);
            Some(self.copy(&query).await.map_err(within("accounts"))?)
        };
        let transfers = self.copy_transfers(scope.from).await?;
        self.execute("COMMIT").await?;
        Ok(Snapshot { name, extract: self.extract(transfers, accounts, scope.from)?, accounts_count })
    }

    /// Reads the transfers from a position on, in the transaction that is open.
    pub async fn read_transfers(&self, from: Option<&str>) -> Result<Extract, Failure> {
        self.extract(self.copy_transfers(from).await?, None, from)
    }

    fn extract(&self, transfers: File, accounts: Option<File>, from: Option<&str>) -> Result<Extract, Failure> {
        let mut extract = tokio::task::block_in_place(|| {
            Extract::read(transfers, accounts, &self.source.reading, Origin::Query, from.is_none())
        })?;
        declarations::check_scale(&self.source.reading, &extract.source_ledgers)?;
        // A NULL, as from an outer join or an empty sum, counts as 0. If it weren't compared, a lost balance would
        // pass.
        let has_balance = extract.account_fields.contains("balance");
        let has_debits_pending = extract.account_fields.contains("debits_pending");
        for row in &mut extract.accounts {
            if has_balance {
                row.balance.get_or_insert(0);
            }
            if has_debits_pending {
                row.debits_pending.get_or_insert(0);
            }
        }
        Ok(extract)
    }

    async fn copy_transfers(&self, from: Option<&str>) -> Result<File, Failure> {
        // A row without a position is read, so that it is refused and not lost.
        let condition = from.map(|at| format!("WHERE source.position >= {} OR source.position IS NULL", literal(at)));
        let query =
            self.transfers("*", &format!("{} ORDER BY source.position, source.id", condition.unwrap_or_default()));
        self.copy(&query).await.map_err(within("transfers"))
    }

    /// Writes a query's rows as CSV to a temporary file, and returns the rewound file.
    async fn copy(&self, query: &str) -> Result<File, Failure> {
        let copy = format!("COPY ({query}) TO STDOUT (FORMAT csv, HEADER)");
        let mut rows = pin!(self.client.copy_out(&copy).await.map_err(failure)?);
        let location = || format!("a temporary file in {}", env::temp_dir().display());
        let mut file = BufWriter::new(tempfile::tempfile().during(location)?);
        while let Some(bytes) = rows.try_next().await.map_err(failure)? {
            file.write_all(&bytes).during(location)?;
        }
        file.rewind().during(location)?;
        Ok(file.into_parts().0)
    }
}

/// Quotes a string as an SQL constant, which takes the type of what it is compared with.
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Names the setting that an error is about.
pub fn within(setting: &str) -> impl Fn(Failure) -> Failure {
    move |failure| match failure.message.contains("column source.position does not exist") {
        true => Failure::usage("transfers: the query has no column `position`").advise(position::ADVICE),
        false => Failure { message: format!("{setting}: {}", failure.message), ..failure },
    }
}
