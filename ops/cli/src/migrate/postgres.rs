//! Connects to the source, and reads its two queries in one snapshot.
//!
//! `COPY` writes a query's rows as CSV to an unnamed temporary file, which the importer's parser then reads. So every SQL type
//! is read as its text, and the transaction is over before the rows are looked at.
//!
//! Invariants
//! * A connection is read-only unless it comes from `connect_to_write`, whose commits are never asynchronous.
//! * The SQL of `migrate` gives operators and functions exactly the types of the built-in ones: otherwise another role's
//!   closer match in the search path would run instead.
//! * The server's certificate and name are verified. Plain text is used only on this machine, or with `sslmode=disable`.

use std::{
    env,
    fs::File,
    io::{BufWriter, Seek as _, Write as _},
    net::IpAddr,
    path::Path,
    pin::pin,
    time::Duration,
};

use futures_util::TryStreamExt as _;
use jangbu_archive::import::{
    csv::Reading,
    extract::{Extract, Origin},
};
use jangbu_shared::dialer;
use tokio_postgres::{
    Client, Config, Row,
    config::{Host, SslMode},
    types::{FromSqlOwned, ToSql},
};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::error::{During as _, Failure, Kind};

const CONNECT_LIMIT: Duration = Duration::from_secs(10);

/// Startup options, not `SET`: a pooler would pass a `SET` on to the application's sessions. Without row security a query
/// fails where it would have lacked rows. The keepalives free the locks of a client that is cut off.
const SETTINGS: &str = "-c TimeZone=UTC -c DateStyle=ISO -c standard_conforming_strings=on -c row_security=off \
    -c extra_float_digits=3 -c tcp_keepalives_idle=10 -c tcp_keepalives_interval=5 -c tcp_keepalives_count=3";

/// Frees the locks of a client that is suspended between two statements. The `options` of `source` can override it.
const IDLE_LIMIT: &str = "-c idle_in_transaction_session_timeout=10s";

/// A database, and the queries that map it.
pub struct Postgres {
    config: Config,
    /// Each is a subquery with the alias `source`.
    pub accounts: String,
    pub transfers: String,
    pub reading: Reading,
}

impl Postgres {
    pub fn new(url: &str, accounts: &str, transfers: &str, reading: Reading) -> Result<Postgres, String> {
        // The library knows no `verify-full`; its `require` is that here.
        let config = url.replace("sslmode=verify-full", "sslmode=require").parse::<Config>();
        // The parser's message would repeat the password.
        // So would the server's, if it were taken for a part of a name.
        let is_plain = |name: Option<&str>| !name.unwrap_or_default().contains([':', '=']);
        let config = config.ok().filter(|config| is_plain(config.get_user()) && is_plain(config.get_dbname()));
        // After an `@` in the password, its rest would go to the resolver.
        let has_at = |host: &Host| matches!(host, Host::Tcp(name) if name.contains('@'));
        let config = config.filter(|config| !config.get_hosts().iter().any(has_at));
        let mut config = config.ok_or({
            "write postgres://USER@HOST:PORT/DATABASE; sslmode can be disable, require or verify-full, and the \
             certificate authority comes from PGSSLROOTCERT"
        })?;
        let is_local = |host: &Host| match host {
            Host::Tcp(name) => name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.is_loopback()),
            Host::Unix(_) => true,
        };
        if config.get_ssl_mode() == SslMode::Prefer {
            let is_local = config.get_hosts().iter().all(is_local) && config.get_hostaddrs().is_empty();
            config.ssl_mode(if is_local { SslMode::Disable } else { SslMode::Require });
        }
        if let (None, Ok(password)) = (config.get_password(), env::var("PGPASSWORD")) {
            config.password(password);
        }
        config.application_name("jangbu").keepalives_idle(CONNECT_LIMIT).keepalives_interval(CONNECT_LIMIT);
        config.keepalives_retries(3).tcp_user_timeout(3 * CONNECT_LIMIT);
        // The line feeds end a comment at the end of a query.
        let subquery = |query: &str| format!("(\n{}\n) AS source", query.trim().trim_end_matches(';'));
        // A NUMERIC has as many zeros at its end as its type says.
        let reading = Reading { notation: Some("1234.56".parse()?), ..reading };
        Ok(Postgres { config, accounts: subquery(accounts), transfers: subquery(transfers), reading })
    }

    /// Changes with the database and with the mapping of transfers.
    pub fn fingerprint(&self) -> String {
        let Postgres { config, transfers, reading, .. } = self;
        // The options can choose the schema. Not the user: `run` and `cutover` share the watermark, and have their own roles.
        let place =
            (config.get_hosts(), config.get_ports(), config.get_dbname().or(config.get_user()), config.get_options());
        let all = format!("{place:?} {transfers} {} {}", reading.scale, reading.text_ids);
        format!("{:016x}", xxhash_rust::xxh3::xxh3_64(all.as_bytes()))
    }

    /// Changes with the mapping of accounts and transfers, and not with the way to the database.
    pub fn mapping(&self) -> String {
        let Postgres { accounts, transfers, reading, .. } = self;
        let all = format!("{accounts} {transfers} {} {}", reading.scale, reading.text_ids);
        format!("{:016x}", xxhash_rust::xxh3::xxh3_64(all.as_bytes()))
    }

    pub async fn connect(&self) -> Result<Connection<'_>, Failure> {
        self.connect_with("-c default_transaction_read_only=on").await
    }

    pub async fn connect_to_write(&self) -> Result<Connection<'_>, Failure> {
        let writer = self.connect_with("-c jangbu.back=on").await?;
        // Not a startup option, which would also lower `remote_apply`.
        let level = "replace(current_setting('synchronous_commit'), 'off', 'on')";
        writer.execute(&format!("SELECT set_config('synchronous_commit', {level}, false)")).await?;
        Ok(writer)
    }

    async fn connect_with(&self, setting: &str) -> Result<Connection<'_>, Failure> {
        let mut config = self.config.clone();
        config.options(format!("{IDLE_LIMIT} {} {SETTINGS} {setting}", self.config.get_options().unwrap_or_default()));
        let tls = match env::var_os("PGSSLROOTCERT").filter(|path| path != "system") {
            Some(path) => dialer::tls_with_ca(Path::new(&path)).during(|| "PGSSLROOTCERT".into())?,
            None => dialer::tls()?,
        };
        let connected = tokio::time::timeout(CONNECT_LIMIT, config.connect(MakeRustlsConnect::new(tls))).await;
        let connected = connected.map_err(|_| Failure::new(Kind::Unavailable, "PostgreSQL: no response"))?;
        let (client, connection) = connected.map_err(failure)?;
        // Its error is also that of the next call. It ends when the client is dropped.
        tokio::spawn(connection);
        Ok(Connection { client, source: self })
    }
}

pub struct Connection<'a> {
    pub client: Client,
    pub source: &'a Postgres,
}

/// Which rows to read.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    /// Transfers after this position; `None`: all.
    pub after: Option<&'a str>,
    /// The accounts are left out if there are this many.
    pub unless_accounts_count: Option<i64>,
}

impl Scope<'_> {
    pub const ALL: Scope<'static> = Scope { after: None, unless_accounts_count: None };
}

pub struct Snapshot {
    /// As `pg_current_snapshot()` returns it.
    pub name: String,
    pub extract: Extract,
    pub accounts_count: i64,
}

impl Connection<'_> {
    pub async fn execute(&self, statements: &str) -> Result<(), Failure> {
        self.client.batch_execute(statements).await.map_err(failure)
    }

    pub async fn rows(&self, query: &str, parameters: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>, Failure> {
        self.client.query(query, parameters).await.map_err(failure)
    }

    /// The first column of a query's rows.
    pub async fn column<T: FromSqlOwned>(&self, query: &str) -> Result<Vec<T>, Failure> {
        self.rows(query, &[]).await?.iter().map(|row| row.try_get(0).map_err(failure)).collect()
    }

    /// The value of a query that returns one.
    pub async fn value<T: FromSqlOwned>(&self, query: &str) -> Result<T, Failure> {
        self.client.query_one(query, &[]).await.and_then(|row| row.try_get(0)).map_err(failure)
    }

    /// The query of transfers, with a clause.
    pub fn transfers(&self, columns: &str, clause: &str) -> String {
        format!("SELECT {columns} FROM {} {clause}", self.source.transfers)
    }

    /// Blocks on the database and on the disk. After an error the connection can't be used.
    pub async fn read(&self, scope: Scope<'_>) -> Result<Snapshot, Failure> {
        self.execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
        let name = self.value("SELECT pg_current_snapshot()::text").await?;
        let counted = self.value(&format!("SELECT count(*) FROM {}", self.source.accounts)).await;
        let accounts_count = counted.map_err(within("accounts"))?;
        let accounts = match scope.unless_accounts_count == Some(accounts_count) {
            true => None,
            false => {
                Some(self.copy(&format!("SELECT * FROM {}", self.source.accounts)).await.map_err(within("accounts"))?)
            }
        };
        let transfers = self.copy_transfers(scope.after).await?;
        self.execute("COMMIT").await?;
        Ok(Snapshot { name, extract: self.extract(transfers, accounts, scope.after)?, accounts_count })
    }

    /// Reads the transfers after a position, in the transaction that is open.
    pub async fn read_transfers(&self, after: Option<&str>) -> Result<Extract, Failure> {
        self.extract(self.copy_transfers(after).await?, None, after)
    }

    /// The highest position; `None` if there is none from `from` on.
    pub async fn highest_position(&self, from: Option<&str>) -> Result<Option<String>, Failure> {
        let condition = from.map_or_else(|| "IS NOT NULL".into(), |at| format!(">= {}", literal(at)));
        let clause = format!("WHERE source.position {condition} ORDER BY source.position DESC LIMIT 1");
        let highest = self.column(&self.transfers("source.position::text AS highest", &clause)).await;
        Ok(highest.map_err(within("transfers"))?.pop())
    }

    fn extract(&self, transfers: File, accounts: Option<File>, after: Option<&str>) -> Result<Extract, Failure> {
        let mut extract = tokio::task::block_in_place(|| {
            Extract::read(transfers, accounts, &self.source.reading, Origin::Query, after.is_none())
        })?;
        // NULL is what an outer join or an empty sum gives. Were it not compared, a lost balance would pass.
        let [balance, held] = ["balance", "debits_pending"].map(|it| extract.account_fields.contains(it).then_some(0));
        for row in &mut extract.accounts {
            (row.balance, row.debits_pending) = (row.balance.or(balance), row.debits_pending.or(held));
        }
        Ok(extract)
    }

    async fn copy_transfers(&self, after: Option<&str>) -> Result<File, Failure> {
        // A row without a position is read, so that it is refused and not lost.
        let after = after.map(|at| format!("WHERE source.position > {} OR source.position IS NULL", literal(at)));
        let query = self.transfers("*", &format!("{} ORDER BY source.position, source.id", after.unwrap_or_default()));
        self.copy(&query).await.map_err(within("transfers"))
    }

    async fn copy(&self, query: &str) -> Result<File, Failure> {
        let copy = format!("COPY ({query}) TO STDOUT (FORMAT csv, HEADER)");
        let mut rows = pin!(self.client.copy_out(&copy).await.map_err(failure)?);
        let place = || format!("a temporary file in {}", env::temp_dir().display());
        let mut file = BufWriter::new(tempfile::tempfile().during(place)?);
        while let Some(bytes) = rows.try_next().await.map_err(failure)? {
            file.write_all(&bytes).during(place)?;
        }
        file.rewind().during(place)?;
        Ok(file.into_parts().0)
    }
}

/// A string as an SQL constant, which takes the type of what it is compared with.
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Names the setting that an error is about.
pub fn within(setting: &str) -> impl Fn(Failure) -> Failure {
    move |failure| match failure.message.contains("column source.position does not exist") {
        true => Failure::usage("transfers: the query has no column `position`").advise(
            "add one that the database fills from a sequence, or a timestamptz from now(), as in `seq AS position`",
        ),
        false => Failure { message: format!("{setting}: {}", failure.message), ..failure },
    }
}

/// An error of the database, with its exit code.
pub fn failure(error: tokio_postgres::Error) -> Failure {
    let Some(reply) = error.as_db_error() else {
        let (what, cause) = (error.to_string(), dialer::root_cause(&error));
        let message =
            if what == cause { format!("PostgreSQL: {what}") } else { format!("PostgreSQL: {what}: {cause}") };
        return match what.as_str() {
            "error performing TLS handshake" => Failure::new(Kind::Denied, message)
                .advise("the server needs TLS 1.3 and a certificate for its name; PGSSLROOTCERT names the file of its authority"),
            "invalid configuration" | "authentication error" => {
                Failure::new(Kind::Denied, message).advise("check `source`; the password comes from PGPASSWORD")
            }
            _ if error.is_closed() => Failure::new(Kind::Unavailable, message)
                .advise("see PostgreSQL's log: it also ends the session of a command that stalls in a transaction"),
            _ if what.contains("server") => Failure::new(Kind::Unavailable, message),
            _ => Failure::general(message),
        };
    };
    // By SQLSTATE: https://www.postgresql.org/docs/current/errcodes-appendix.html
    let kind = match reply.code().code().as_bytes() {
        [b'2', b'8', ..] | b"42501" => Kind::Denied,
        [b'0', b'8', ..] | [b'4', b'0', ..] | [b'5', b'7', ..] | b"53300" | b"55P03" | b"25P03" => Kind::Unavailable,
        [b'4', b'2', ..] | [b'2', b'2', ..] | b"3D000" | b"25006" => Kind::Usage,
        _ => Kind::General,
    };
    Failure { advice: reply.hint().map(String::from), ..Failure::new(kind, format!("PostgreSQL: {}", reply.message())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_text_is_used_only_on_this_machine_or_on_request() {
        for (url, mode) in [
            ("postgres://old/bank", SslMode::Require),
            ("postgres://old/bank?sslmode=prefer", SslMode::Require),
            ("postgres://localhost,old/bank", SslMode::Require),
            ("postgres://localhost/bank?hostaddr=192.0.2.1", SslMode::Require),
            ("postgres://localhost/bank?sslmode=verify-full", SslMode::Require),
            ("postgres://old/bank?sslmode=disable", SslMode::Disable),
            ("postgres://127.0.0.1/bank", SslMode::Disable),
            ("host=/run/postgresql", SslMode::Disable),
        ] {
            assert_eq!(Postgres::new(url, "", "", Reading::default()).unwrap().config.get_ssl_mode(), mode, "{url}");
        }
    }

    #[test]
    fn a_password_in_the_wrong_place_is_neither_sent_nor_printed() {
        for url in [
            "postgres://old/bank&password=secret",
            "host=old user=me:secret",
            "pg+x://me:secret@old/bank?a=b",
            "postgres://me:a@secret@old/bank",
        ] {
            assert!(Postgres::new(url, "", "", Reading::default()).is_err_and(|why| !why.contains("secret")), "{url}");
        }
    }
}
