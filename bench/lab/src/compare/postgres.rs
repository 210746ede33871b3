//! PostgreSQL: a primary and two standbys, of which one must have synced before a commit returns (`ANY 1`).
//!
//! The ledger's functions are in `postgres.sql`.
//!
//! Not here: failover, as PostgreSQL has none of its own.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use futures_util::{FutureExt as _, future::BoxFuture};
use jangbu_cli::development::{dev, load::Ids};
use jangbu_cluster::{local_cluster::free_ports, process::ProcessHandle};
use tokio_postgres::{Client, NoTls, Statement, error::SqlState};

use super::{
    jangbu::one_found,
    system::{Caller, System, check_history},
    workload::{Freshness, Mix, Payment, Request, Row, Work},
};
use crate::{postgres::Programs, process};

const SCHEMA: &str = include_str!("postgres.sql");
const DATABASE: &str = "postgres";
/// More connections are slower on a small machine; additional callers share them.
const CONNECTIONS_MAX: u32 = 64;
/// Each order or ride locks the fee account until it commits. With more connections, PostgreSQL spends its CPU time on
/// waking those that wait for this lock, and books fewer orders.
const CONTENDED_CONNECTIONS_MAX: u32 = 4;
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Of all three replicas. Everything is synced; the other settings favour throughput.
const SETTINGS: &str = "\
fsync = on
synchronous_commit = on
full_page_writes = on
shared_buffers = 1GB
max_wal_size = 8GB
checkpoint_timeout = 1h
wal_compression = on
max_connections = 200
wal_level = replica
max_wal_senders = 10
hot_standby = on
listen_addresses = '127.0.0.1'
logging_collector = off
";

pub struct Postgres {
    programs: Programs,
    directory: PathBuf,
    ports: Vec<u16>,
    /// The primary first; `None` while killed.
    processes: Vec<Option<ProcessHandle>>,
    killed: Option<usize>,
    /// Ids are unique over all workloads.
    next_caller: AtomicI64,
}

impl Postgres {
    pub async fn start(directory: &Path) -> Result<Postgres> {
        let mut postgres = Postgres {
            programs: Programs::find(directory)?,
            directory: directory.to_path_buf(),
            ports: free_ports(3).context("looking for free ports")?,
            processes: (0..3).map(|_| None).collect(),
            killed: None,
            next_caller: AtomicI64::new(0),
        };
        postgres.programs.initialize(&postgres.data(0)).await?;
        postgres.configure(0, "synchronous_standby_names = 'ANY 1 (standby1, standby2)'\n")?;
        // The standbys don't exist yet, so the primary must not wait for them.
        postgres.spawn(0, &["-c", "synchronous_standby_names="])?;
        let client = postgres.until_it_serves(0).await?;
        client.batch_execute(SCHEMA).await?;
        for standby in [1, 2] {
            postgres.copy(standby).await?;
            postgres.spawn(standby, &[])?;
            postgres.until_it_serves(standby).await?;
        }
        postgres.stop(0).await?;
        postgres.spawn(0, &[])?;
        postgres.until_standbys_follow().await?;
        Ok(postgres)
    }

    fn data(&self, replica: usize) -> String {
        self.directory.join(format!("replica-{replica}")).display().to_string()
    }

    fn configure(&self, replica: usize, more: &str) -> Result<()> {
        let path = Path::new(&self.data(replica)).join("postgresql.conf");
        let own = format!("port = {}\nunix_socket_directories = '{}'\n", self.ports[replica], self.directory.display());
        let known = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        fs::write(&path, format!("{known}\n{SETTINGS}{own}{more}")).with_context(|| path.display().to_string())
    }

    /// A standby is a copy of the primary that follows it.
    async fn copy(&self, standby: usize) -> Result<()> {
        let source = format!("host=127.0.0.1 port={} user=postgres application_name=standby{standby}", self.ports[0]);
        self.programs
            .run("pg_basebackup", &["-D", &self.data(standby), "-d", &source, "-R", "-X", "stream", "-c", "fast"])
            .await?;
        self.configure(standby, "")
    }

    fn spawn(&mut self, replica: usize, more: &[&str]) -> Result<()> {
        let data = self.data(replica);
        let mut arguments = vec!["-D", &data];
        arguments.extend(more);
        let log = self.directory.join(format!("replica-{replica}.log"));
        let process = self.programs.start_server(&arguments, &log)?;
        self.processes[replica] = Some(process);
        Ok(())
    }

    async fn stop(&mut self, replica: usize) -> Result<()> {
        match self.processes[replica].take() {
            // SIGINT: a fast shutdown, which ends all sessions.
            Some(process) => process::end(process, libc::SIGINT, START_TIMEOUT).await,
            None => Ok(()),
        }
    }

    async fn connect(&self, replica: usize) -> Result<Client, tokio_postgres::Error> {
        let target = format!("host=127.0.0.1 port={} user=postgres dbname={DATABASE}", self.ports[replica]);
        let (client, connection) = tokio_postgres::connect(&target, NoTls).await?;
        tokio::spawn(connection); // it ends with its client
        Ok(client)
    }

    async fn until_it_serves(&self, replica: usize) -> Result<Client> {
        let began = Instant::now();
        loop {
            let error = match self.connect(replica).await {
                Ok(client) => match client.simple_query("select 1").await {
                    Ok(_) => return Ok(client),
                    Err(error) => error,
                },
                Err(error) => error,
            };
            if began.elapsed() > START_TIMEOUT {
                let last_line = dev::last_log_message(&self.directory.join(format!("replica-{replica}.log")));
                bail!("PostgreSQL does not serve: {error}; {last_line}");
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn until_standbys_follow(&self) -> Result<()> {
        let client = self.until_it_serves(0).await?;
        let began = Instant::now();
        let following = "select count(*) from pg_stat_replication where state = 'streaming' and sync_state = 'quorum'";
        while client.query_one(following, &[]).await?.get::<_, i64>(0) < 2 {
            if began.elapsed() > START_TIMEOUT {
                bail!("PostgreSQL's standbys do not follow");
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    async fn kill(&mut self, replica: usize) -> Result<()> {
        if let Some(process) = self.processes[replica].take() {
            process::kill_tree(process, START_TIMEOUT).await?;
        }
        self.killed = Some(replica);
        Ok(())
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // Standbys first: a primary waits for them to take the last of its log.
        for process in self.processes.iter_mut().rev().filter_map(Option::take) {
            process::end_blocking(process, libc::SIGQUIT);
        }
    }
}

impl System for Postgres {
    fn name(&self) -> &'static str {
        "postgres"
    }

    fn replicas(&self) -> Vec<u32> {
        process::running_pids(&self.processes)
    }

    /// Chains within one transaction would each need a savepoint, and the other workloads have fewer accounts than the
    /// large one.
    fn can(&self, row: &Row) -> bool {
        !matches!(row.work, Work::Pay { mix: Mix::Chains, .. })
            && row.accounts_count == crate::compare::workload::ACCOUNTS_COUNT
            && row.work != Work::Lookup(Freshness::BoundedStaleness)
    }

    fn open_accounts(&self, count: u64) -> BoxFuture<'_, Result<()>> {
        async move {
            let client = self.until_it_serves(0).await?;
            let last = count as i64 - 1;
            let open = "insert into accounts (id) select generate_series(0, $1::bigint) on conflict do nothing";
            client.execute(open, &[&last]).await?;
            client.batch_execute("vacuum analyze accounts").await?;
            Ok(())
        }
        .boxed()
    }

    /// Removes dead rows and gives the planner its statistics, so that autovacuum doesn't do so during the reads.
    fn finish_preload(&self) -> BoxFuture<'_, Result<()>> {
        async move {
            let client = self.connect(0).await?;
            client.batch_execute("vacuum analyze accounts, transfers").await?;
            Ok(())
        }
        .boxed()
    }

    fn callers<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<Vec<Box<dyn Caller>>>> {
        async move {
            let connections_max = match row.work {
                Work::Order | Work::Ride => CONTENDED_CONNECTIONS_MAX,
                _ => CONNECTIONS_MAX,
            };
            let mut opened = Vec::new();
            for number in 0..row.callers_count.min(connections_max) as usize {
                // Standbys answer from their own state; only the primary has all commits.
                let replica = if row.work == Work::Lookup(Freshness::Local) { number % 3 } else { 0 };
                let client = self.connect(replica).await?;
                opened.push(Arc::new(Connection::prepare(client, row).await?));
            }
            let connections: Arc<[Arc<Connection>]> = opened.into();
            let caller = |number: usize| {
                let connection = connections[number % connections.len()].clone();
                let number = self.next_caller.fetch_add(1, Ordering::Relaxed);
                let others = connections.clone();
                Box::new(PostgresCaller { connection, others, ids: row.ids, next_id: number << 40, held: Vec::new() })
                    as Box<dyn Caller>
            };
            Ok((0..row.callers_count as usize).map(caller).collect())
        }
        .boxed()
    }

    /// A checkpoint on all replicas, so that the killed one has less to replay. Not before other measurements: after a
    /// checkpoint PostgreSQL logs whole pages.
    fn make_ready_for_a_kill(&self) -> BoxFuture<'_, Result<()>> {
        async move {
            for replica in 0..self.ports.len() {
                self.until_it_serves(replica).await?.batch_execute("checkpoint").await?;
            }
            Ok(())
        }
        .boxed()
    }

    fn kill_follower(&mut self) -> BoxFuture<'_, Result<()>> {
        self.kill(1).boxed()
    }

    fn kill_leader(&mut self) -> Option<BoxFuture<'_, Result<()>>> {
        None
    }

    fn revive(&mut self) -> BoxFuture<'_, Result<Option<Duration>>> {
        async move {
            let Some(replica) = self.killed.take() else { return Ok(None) };
            self.spawn(replica, &[])?;
            self.until_it_serves(replica).await?;
            self.until_standbys_follow().await?;
            Ok(None)
        }
        .boxed()
    }
}

/// A connection with the prepared statements of one workload.
struct Connection {
    client: Client,
    statements: Vec<Statement>,
}

impl Connection {
    async fn prepare(client: Client, row: &Row) -> Result<Connection> {
        let texts: &[&str] = match row.work {
            Work::Pay { per_request: 1, .. } => &["select pay($1, $2, $3, $4)"],
            Work::Pay { .. } => &["select pay_many($1, $2, $3, $4, hold => false)"],
            Work::TwoPhase { .. } => &["select pay_many($1, $2, $3, $4, hold => true)", "select post_many($1, $2)"],
            Work::Order => &["select pay_order($1, $2, $3, $4)"],
            Work::Ride => &["select hold_ride($1, $2, $3, $4)", "select capture_ride($1, $2, $3, $4)"],
            Work::Lookup(_) => &["select * from accounts where id = $1"],
            Work::History(_) => &["(select * from transfers where debit_id = $1 order by id desc limit 10) \
                union all (select * from transfers where credit_id = $1 order by id desc limit 10) \
                order by id desc limit 10"],
        };
        let mut statements = Vec::new();
        for text in texts {
            statements.push(client.prepare(text).await?);
        }
        Ok(Connection { client, statements })
    }
}

struct PostgresCaller {
    connection: Arc<Connection>,
    /// To fall back to when its replica is killed.
    others: Arc<[Arc<Connection>]>,
    ids: Ids,
    next_id: i64,
    held: Vec<i64>,
}

/// A request's payments, field by field.
struct Columns {
    ids: Vec<i64>,
    debits: Vec<i64>,
    credits: Vec<i64>,
    amounts: Vec<i64>,
}

impl PostgresCaller {
    fn ids(&mut self, count: usize) -> Vec<i64> {
        let first = self.next_id;
        self.next_id += count as i64;
        // Random ids are cut to the 64 bits of the schema's `bigint`.
        (first..self.next_id).map(|id| self.ids.generate(|| id as u128) as i64).collect()
    }

    fn columns(&mut self, payments: &[Payment]) -> Columns {
        Columns {
            ids: self.ids(payments.len()),
            debits: payments.iter().map(|payment| payment.debit as i64).collect(),
            credits: payments.iter().map(|payment| payment.credit as i64).collect(),
            amounts: payments.iter().map(|payment| i64::from(payment.amount)).collect(),
        }
    }

    /// Books or holds one transfer, and returns its id.
    async fn one(&mut self, payment: &Payment) -> Result<i64> {
        let id = self.ids(1)[0];
        let debit = payment.debit as i64;
        let credit = payment.credit as i64;
        let Connection { client, statements } = &*self.connection;
        let row = client.query_one(&statements[0], &[&id, &debit, &credit, &i64::from(payment.amount)]).await?;
        all_done(i64::from(row.get::<_, bool>(0)), 1)?;
        Ok(id)
    }

    async fn ride(&mut self, legs: &[Payment; 3]) -> Result<()> {
        let hold_id = self.one(&legs[0]).await?;
        let Columns { ids, credits, amounts, .. } = self.columns(legs);
        let Connection { client, statements } = &*self.connection;
        let row = client.query_one(&statements[1], &[&hold_id, &ids, &credits, &amounts]).await?;
        all_done(row.get(0), ids.len())
    }

    async fn many(&mut self, payments: &[Payment]) -> Result<Vec<i64>> {
        let Columns { ids, debits, credits, amounts } = self.columns(payments);
        let Connection { client, statements } = &*self.connection;
        let row = client.query_one(&statements[0], &[&ids, &debits, &credits, &amounts]).await?;
        all_done(row.get(0), ids.len())?;
        Ok(ids)
    }

    /// Returns how many were found. A standby may be killed meanwhile; the primary isn't.
    async fn lookup(&mut self, number: u64) -> Result<usize> {
        let ask = async |connection: &Connection| {
            connection.client.query(&connection.statements[0], &[&(number as i64)]).await.map(|found| found.len())
        };
        loop {
            match ask(&self.connection).await {
                Ok(count) => return Ok(count),
                Err(error) if !is_replica_killed(&error) => return Err(error.into()),
                Err(error) => {
                    let asked = self.connection.clone();
                    let live = |other: &&Arc<Connection>| !other.client.is_closed() && !Arc::ptr_eq(other, &asked);
                    self.connection = self.others.iter().find(live).ok_or(error)?.clone();
                }
            }
        }
    }

    async fn post(&mut self) -> Result<()> {
        let held = std::mem::take(&mut self.held);
        let ids = self.ids(held.len());
        let Connection { client, statements } = &*self.connection;
        let row = client.query_one(&statements[1], &[&ids, &held]).await?;
        all_done(row.get(0), ids.len())
    }
}

impl Caller for PostgresCaller {
    fn ask<'a>(&'a mut self, request: &'a Request) -> BoxFuture<'a, Result<()>> {
        async move {
            match request {
                Request::Pay(payments) if payments.len() == 1 => self.one(&payments[0]).await.map(drop),
                Request::Pay(payments) => self.many(payments).await.map(drop),
                Request::Order(legs) => self.many(legs).await.map(drop),
                Request::Ride(legs) => self.ride(legs).await,
                Request::Hold(payments) => {
                    self.held = self.many(payments).await?;
                    Ok(())
                }
                Request::Post => self.post().await,
                Request::Lookup(number) => one_found(self.lookup(*number).await?, *number),
                Request::History(number) => {
                    let Connection { client, statements } = &*self.connection;
                    let history = client.query(&statements[0], &[&(*number as i64)]).await?;
                    check_history(history.len(), *number)
                }
            }
        }
        .boxed()
    }
}

/// A killed replica closes its connections, or sends a last error.
fn is_replica_killed(error: &tokio_postgres::Error) -> bool {
    error.is_closed() || matches!(error.code(), Some(&SqlState::ADMIN_SHUTDOWN | &SqlState::CRASH_SHUTDOWN))
}

fn all_done(created: i64, asked: usize) -> Result<()> {
    match created == asked as i64 {
        true => Ok(()),
        false => bail!("PostgreSQL created {created} of {asked} transfers"),
    }
}
