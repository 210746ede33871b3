//! Parses the address of a database, and opens a session with one of its servers.
//!
//! Invariants
//! * A session has all of `REQUIRED_SETTINGS`, as the server itself reports. So it doesn't pass through a connection
//!   pooler.
//! * Plain text is used only on this machine, or with `sslmode=disable`.
//!
//! Not here: what TLS verifies (`tls_settings.rs`).

use std::{
    env, io,
    net::IpAddr,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{net::lookup_host, sync::Semaphore, time::timeout};
use tokio_postgres::{
    Client, Config, SimpleQueryMessage,
    config::{Host, SslMode, TargetSessionAttrs},
    error::SqlState,
};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::{
    address::{ADDRESS_ADVICE, Address},
    alerts::AlertReader,
    failure,
    tls_settings::TlsSettings,
};
use crate::{
    failure::{Failure, Kind},
    secret_file::{self, SecretFile},
};

/// How long one server may take to open a session, unless the address has a `connect_timeout`.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);

/// The most sessions that may be opening at one server. A session that hangs at its start, as behind a lock on the
/// catalog, takes one of the server's connections even after its client has given up.
const OPENING_SESSIONS_MAX: usize = 3;

/// How long a session that hangs at its start counts as opening. Without this limit, a proxy that neither responds nor
/// closes would keep a program from its database for ever.
const OPENING_LIMIT: Duration = Duration::from_secs(10 * 60);

const DEFAULT_PORT: u16 = 5432;

/// The settings that the migration and the SQL copy depend on. They are sent as startup options, because a pooler would
/// pass a `SET` on to the application's sessions.
const REQUIRED_SETTINGS: [(&str, &str); 8] = [
    ("TimeZone", "UTC"),
    ("DateStyle", "ISO"),
    ("standard_conforming_strings", "on"),
    ("extra_float_digits", "3"),
    // Without row security, a query fails where it would have lacked rows.
    ("row_security", "off"),
    // The keepalives free the locks of a client that is cut off.
    ("tcp_keepalives_idle", "10"),
    ("tcp_keepalives_interval", "5"),
    ("tcp_keepalives_count", "3"),
];

/// The timeouts that replace those of the role or the database, as `Servers::statement_timeout` does. The address's
/// `options` can override them.
///
/// The idle limit frees the locks of a client that is suspended between two statements.
const TIMEOUTS: &str = "-c lock_timeout=0 -c idle_in_transaction_session_timeout=10s";

/// Switches off the timeouts that only newer servers have. An older server would refuse them as startup options.
const DISABLE_NEWER_TIMEOUTS: &str = "SELECT set_config(name, '0', false) FROM pg_settings \
    WHERE name IN ('transaction_timeout', 'idle_session_timeout') AND source <> 'client'";

const POOLER_ADVICE: &str = "the address appears to point to a connection pooler, such as PgBouncer, which doesn't \
    preserve session settings and locks: specify the host and port of the PostgreSQL server itself";

/// The servers that an address names: one, or a primary and its standbys.
pub struct Servers {
    config: Config,
    tls: TlsSettings,
    /// The file whose password replaces that of `config`. It is read for each session.
    password_file: Option<SecretFile<String>>,
    /// Whether the address has `target_session_attrs=primary`.
    asks_for_primary: bool,
    application_name: String,
    /// The sessions' `statement_timeout`, where zero means no limit.
    statement_timeout: Duration,
    /// For each host, the permits to open a session.
    opening_permits: Vec<Arc<Semaphore>>,
    /// Whether the files of certificates and keys have been valid at some time.
    has_loaded_tls: AtomicBool,
}

/// What a server allows a new session.
enum State {
    Writable,
    /// The server is not a standby, but it, the database or the role has `default_transaction_read_only`.
    ReadOnly,
    Standby,
}

/// Which server a session needs.
#[derive(Clone, Copy, PartialEq)]
pub enum Role {
    Primary,
    /// A standby suffices, if the address names only that server and doesn't ask for a primary.
    Any,
}

impl Servers {
    /// Parses a URL, or `key=value` pairs. An error repeats no part of the text, which may have a password.
    pub fn parse(address: &str) -> Result<Servers, &'static str> {
        let mut address = Address::split(address)?;
        let tls = TlsSettings::take_from(&mut address)?;
        let (session_attributes, asks_for_primary) = match address.take("target_session_attrs")?.as_deref() {
            Some("any") | None => (TargetSessionAttrs::Any, false),
            Some("primary") => (TargetSessionAttrs::Any, true),
            Some("read-write") => (TargetSessionAttrs::ReadWrite, false),
            Some(_) => return Err("target_session_attrs must be any, primary or read-write"),
        };
        let mut config = address.to_config()?;
        config.target_session_attrs(session_attributes);
        if has_misplaced_password(&config) {
            return Err(ADDRESS_ADVICE);
        }

        let count = hosts_count(&config);
        let lists_agree = [0, count].contains(&config.get_hosts().len())
            && [0, count].contains(&config.get_hostaddrs().len())
            && [0, 1, count].contains(&config.get_ports().len());
        if count == 0 || !lists_agree {
            return Err("specify at least one host; a list of ports or hostaddr values must have one value per host");
        }

        let ssl_mode = ssl_mode(&config, &tls);
        config.ssl_mode(ssl_mode);
        let password_file = if config.get_password().is_none() { open_password_file()? } else { None };
        if let (None, Some(password)) = (config.get_password(), env::var_os("PGPASSWORD")) {
            config.password(password.as_encoded_bytes());
        }
        Ok(Servers {
            config,
            tls,
            password_file,
            asks_for_primary,
            application_name: "jangbu".into(),
            statement_timeout: Duration::ZERO,
            opening_permits: (0..count).map(|_| Arc::new(Semaphore::new(OPENING_SESSIONS_MAX))).collect(),
            has_loaded_tls: AtomicBool::new(false),
        })
    }

    /// Sets the name that the sessions have in `pg_stat_activity`. The address can't override it.
    pub fn with_application_name(self, application_name: String) -> Servers {
        Servers { application_name, ..self }
    }

    /// Makes the server cancel a statement after this time. By default there is no limit, because reading a whole
    /// history takes long.
    pub fn with_statement_timeout(self, statement_timeout: Duration) -> Servers {
        Servers { statement_timeout, ..self }
    }

    /// Returns a text that changes with the tables that the address reaches. It has the options, which can choose the
    /// schema. It lacks the user, because `run` and `cutover` share a watermark, and have their own roles.
    pub fn identity(&self) -> String {
        let config = &self.config;
        let database = config.get_dbname().or(config.get_user());
        format!("{:?}", (config.get_hosts(), config.get_ports(), database, config.get_options()))
    }

    pub fn has_several(&self) -> bool {
        hosts_count(&self.config) > 1
    }

    /// Opens a session with the first server that answers and has the role. A server that takes writes is preferred,
    /// because the former primary of a switchover may still answer, and only be read-only.
    ///
    /// Returns the host's index too. Fails with `Kind::Unavailable` while there is no such server, as during a
    /// failover.
    pub async fn connect(&self, role: Role) -> Result<(usize, Client), Failure> {
        let count = hosts_count(&self.config);
        let needs_writes = self.config.get_target_session_attrs() == TargetSessionAttrs::ReadWrite;
        let needs_primary = role == Role::Primary || self.asks_for_primary || needs_writes || count > 1;
        let limit = self.config.get_connect_timeout().copied().unwrap_or(CONNECT_LIMIT);

        let tls = self.load_tls()?;

        let mut read_only = Vec::new();
        let mut reasons = Vec::new();
        for index in 0..count {
            let reason = match timeout(limit, self.open_at(index, tls.clone())).await {
                Ok(Ok((client, State::Writable))) => return Ok((index, client)),
                Ok(Ok((_, State::Standby))) if needs_primary => {
                    "PostgreSQL: the server is a standby, but the primary is required".into()
                }
                Ok(Ok(_)) if needs_writes => {
                    "PostgreSQL: the session is read-only, but target_session_attrs is read-write".into()
                }
                Ok(Ok((client, _))) => {
                    read_only.push((index, client));
                    continue;
                }
                Ok(Err(failure)) if failure.kind == Kind::Unavailable => failure.message,
                Ok(Err(failure)) => return Err(failure),
                Err(_) => "PostgreSQL: no response".into(),
            };
            reasons.push(if count == 1 { reason } else { format!("host {}: {reason}", index + 1) });
        }

        if read_only.len() > 1 {
            return Err(Failure::new(
                Kind::Unavailable,
                "PostgreSQL: several hosts are primaries, and all are read-only",
            )
            .advise("remove the former primary from the database address"));
        }
        read_only.pop().ok_or_else(|| {
            Failure::new(Kind::Unavailable, reasons.join("; "))
                .advise("check that the primary is running and is listed in the database address")
        })
    }

    /// Reads the files of certificates and keys. That is done for each session, so that a renewal needs no restart.
    fn load_tls(&self) -> Result<MakeRustlsConnect, Failure> {
        match self.tls.load(self.config.get_ssl_mode()) {
            Ok(config) => {
                self.has_loaded_tls.store(true, Ordering::Relaxed);
                Ok(MakeRustlsConnect::new(config))
            }
            // A renewal replaces the files one after the other, so a later attempt can succeed.
            Err(failure) if self.has_loaded_tls.load(Ordering::Relaxed) => {
                Err(Failure { kind: Kind::Unavailable, ..failure })
            }
            Err(failure) => Err(failure),
        }
    }

    /// Opens a session with one of the hosts. If the caller gives up, the attempt goes on, and keeps its permit until
    /// the server responds.
    async fn open_at(&self, index: usize, tls: MakeRustlsConnect) -> Result<(Client, State), Failure> {
        let unavailable = |why: &str| Failure::new(Kind::Unavailable, format!("PostgreSQL: {why}"));
        let Ok(permit) = self.opening_permits[index].clone().try_acquire_owned() else {
            return Err(unavailable(
                "no response to earlier connection attempts; check whether a system catalog table is locked",
            ));
        };
        let mut config = self.config_of(index);
        if let Err(error) = choose_ip_address(&mut config).await {
            return Err(unavailable(&format!("error connecting to server: {error}")));
        }
        let opening = tokio::spawn(async move {
            let _permit = permit;
            timeout(OPENING_LIMIT, open_session(config, tls)).await
        });
        match opening.await {
            Ok(Ok(opened)) => opened,
            Ok(Err(_)) | Err(_) => Err(unavailable("no response")),
        }
    }

    /// Returns the configuration for one of the hosts. The library's own search for a primary can't be used: it takes a
    /// read-only role for a standby, and waits without end for a host that hangs.
    fn config_of(&self, index: usize) -> Config {
        let all = &self.config;
        let mut config = Config::new();
        match all.get_hosts().get(index) {
            Some(Host::Tcp(name)) => _ = config.host(name),
            Some(Host::Unix(directory)) => _ = config.host_path(directory),
            // The library refuses TLS without a host.
            None => _ = config.host(all.get_hostaddrs()[index].to_string()),
        }
        if let Some(address) = all.get_hostaddrs().get(index) {
            config.hostaddr(*address);
        }
        let port = all.get_ports().get(index).or(all.get_ports().first());
        config.port(port.copied().unwrap_or(DEFAULT_PORT));
        if let Some(user) = all.get_user() {
            config.user(user);
        }
        if let Some(file) = &self.password_file {
            config.password(file.current());
        } else if let Some(password) = all.get_password() {
            config.password(password);
        }
        if let Some(database) = all.get_dbname() {
            config.dbname(database);
        }

        let statement_timeout_ms = i32::try_from(self.statement_timeout.as_millis()).unwrap_or(i32::MAX);
        let timeouts = format!("-c statement_timeout={statement_timeout_ms} {TIMEOUTS}");
        // Of two values for one setting, the later one holds.
        let required = REQUIRED_SETTINGS.map(|(name, value)| format!("-c {name}={value}")).join(" ");
        config
            .options(format!("{timeouts} {} {required}", all.get_options().unwrap_or_default()))
            .application_name(self.application_name.as_str())
            .ssl_mode(all.get_ssl_mode())
            .ssl_negotiation(all.get_ssl_negotiation())
            .channel_binding(all.get_channel_binding())
            .connect_timeout(2 * CONNECT_LIMIT)
            .keepalives_idle(CONNECT_LIMIT)
            .keepalives_interval(CONNECT_LIMIT)
            .keepalives_retries(3)
            .tcp_user_timeout(3 * CONNECT_LIMIT);
        config
    }
}

/// Opens the file in `PGPASSWORD_FILE`, if that variable is set.
fn open_password_file() -> Result<Option<SecretFile<String>>, &'static str> {
    let path = env::var_os("PGPASSWORD_FILE").unwrap_or_default();
    if path.is_empty() {
        return Ok(None);
    }
    match SecretFile::open(Path::new(&path), secret_file::any_text) {
        Ok(file) => Ok(Some(file)),
        // The failure would repeat the variable's value, which may be a password instead of a path.
        Err(_) => Err("PGPASSWORD_FILE must be the path of a readable file that contains the password"),
    }
}

/// Connects to one server, checks the session's settings, and finds out whether the server takes writes.
async fn open_session(config: Config, tls: MakeRustlsConnect) -> Result<(Client, State), Failure> {
    let (client, connection) = config.connect(AlertReader(tls)).await.map_err(startup_failure)?;
    // The connection's error is also that of the next call. The task ends when the client is dropped.
    tokio::spawn(connection);
    check_settings(&client).await?;
    client.batch_execute(DISABLE_NEWER_TIMEOUTS).await.map_err(failure)?;

    let state = if first_column(&client, "SELECT pg_is_in_recovery()").await? == ["t"] {
        State::Standby
    } else if first_column(&client, "SHOW transaction_read_only").await? == ["on"] {
        State::ReadOnly
    } else {
        State::Writable
    };
    Ok((client, state))
}

/// If the host's name has several IP addresses, chooses the first that accepts a connection. The library would let a
/// silent address use up all the time.
///
/// That connection is only a probe, because the library sets keepalives only on a socket that it has opened itself.
async fn choose_ip_address(config: &mut Config) -> io::Result<()> {
    let ([Host::Tcp(name)], &[port]) = (config.get_hosts(), config.get_ports()) else { return Ok(()) };
    if !config.get_hostaddrs().is_empty() {
        return Ok(());
    }
    let addresses_count = lookup_host((name.as_str(), port)).await?.count();
    if addresses_count > 1 {
        let probe = jangbu_transport::connect_tcp(name, port).await?;
        config.hostaddr(probe.peer_addr()?.ip());
    }
    Ok(())
}

/// Fails unless the server got each required setting at the start of this session. A pooler drops the settings, or
/// replays them by `SET` on a session that it shares.
async fn check_settings(client: &Client) -> Result<(), Failure> {
    let arrived = first_column(client, "SELECT name FROM pg_settings WHERE source = 'client'").await?;
    for (name, _) in REQUIRED_SETTINGS {
        if !arrived.iter().any(|arrived| arrived == name) {
            let message = format!("the session setting `{name}` didn't reach PostgreSQL");
            return Err(Failure::usage(message).advise(POOLER_ADVICE));
        }
    }
    Ok(())
}

/// Runs a query without preparing it: a prepared statement would stay behind in a pooled session.
async fn first_column(client: &Client, query: &str) -> Result<Vec<String>, Failure> {
    let mut values = Vec::new();
    for message in client.simple_query(query).await.map_err(startup_failure)? {
        if let SimpleQueryMessage::Row(row) = message {
            values.extend(row.get(0).map(String::from));
        }
    }
    Ok(values)
}

/// Converts an error at the start of a session. Poolers refuse startup options with codes that PostgreSQL has no cause
/// for here.
fn startup_failure(error: tokio_postgres::Error) -> Failure {
    let pooler_codes = [SqlState::PROTOCOL_VIOLATION, SqlState::FEATURE_NOT_SUPPORTED];
    if error.code().is_some_and(|code| pooler_codes.contains(code)) {
        return Failure::usage(failure(error).message).advise(POOLER_ADVICE);
    }
    failure(error)
}

fn hosts_count(config: &Config) -> usize {
    config.get_hosts().len().max(config.get_hostaddrs().len())
}

/// Returns whether a name seems to hold a part of the password. The server's errors would repeat it, or the resolver
/// would get it.
fn has_misplaced_password(config: &Config) -> bool {
    let has_separator = |name: Option<&str>| name.unwrap_or_default().contains([':', '=']);
    let has_at = |host: &Host| matches!(host, Host::Tcp(name) if name.contains('@'));
    has_separator(config.get_user()) || has_separator(config.get_dbname()) || config.get_hosts().iter().any(has_at)
}

/// Decides between TLS and plain text. The library's `Prefer` would let the network choose plain text.
fn ssl_mode(config: &Config, tls: &TlsSettings) -> SslMode {
    if tls.mode != SslMode::Prefer {
        return tls.mode;
    }
    let needs_tls = |host: &Host| match host {
        Host::Tcp(name) => !is_loopback(name) || tls.has_client_certificate(),
        Host::Unix(_) => false,
    };
    if config.get_hosts().iter().any(needs_tls) || !config.get_hostaddrs().is_empty() {
        SslMode::Require
    } else {
        SslMode::Disable
    }
}

fn is_loopback(name: &str) -> bool {
    name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.is_loopback())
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
            ("postgres://localhost/bank?sslmode=verify-ca&sslrootcert=ca.crt", SslMode::Require),
            ("postgres://localhost/bank?sslcert=me.crt&sslkey=me.key", SslMode::Require),
            ("postgres://old/bank?sslmode=disable", SslMode::Disable),
            ("postgres://127.0.0.1/bank", SslMode::Disable),
            ("host=/run/postgresql", SslMode::Disable),
        ] {
            assert_eq!(Servers::parse(url).unwrap().config.get_ssl_mode(), mode, "{url}");
        }
    }

    #[test]
    fn a_password_in_the_wrong_place_is_neither_sent_nor_printed() {
        for url in [
            "postgres://old/bank&password=secret",
            "host=old user=me:secret",
            "host=old sslpassword=secret",
            "postgres://localhost/bank?ssl%6dode=require&password=secret",
            "pg+x://me:secret@old/bank?a=b",
            "postgres://me:a@secret@old/bank",
        ] {
            assert!(Servers::parse(url).is_err_and(|why| !why.contains("secret")), "{url}");
        }
    }
}
