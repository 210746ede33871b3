//! PostgreSQL: a primary and two standbys, of which one must have synced before a commit returns (`ANY 1`).
//!
//! The ledger's functions are in `postgres.sql`.
//!
//! Not here: failover, as PostgreSQL has none of its own.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, chown},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use futures_util::{FutureExt as _, future::BoxFuture};
use jangbu_cli::development::dev;
use jangbu_cluster::{local_cluster::free_ports, process::ProcessHandle};
use jangbu_program::issuer::{self, Files};
use tokio_postgres::{Client, NoTls, Statement};

use super::{
    jangbu::one_found,
    system::{Caller, System, check_history},
    workload::{ACCOUNTS_COUNT, Access, Payment, Request, Row, Work, account_name},
};
use crate::{postgres::Programs, process};

const SCHEMA: &str = include_str!("postgres.sql");
const DATABASE: &str = "postgres";
/// More connections are slower on a small machine; additional callers share them, unless they are workers.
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
max_connections = 300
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
    /// The primary first; `None` while stopped.
    processes: Vec<Option<ProcessHandle>>,
    /// Ids are unique over all workloads.
    next_caller: AtomicI64,
}

impl Postgres {
    pub async fn start(directory: &Path, has_tls: bool) -> Result<Postgres> {
        let mut postgres = Postgres {
            programs: Programs::find(directory)?,
            directory: directory.to_path_buf(),
            ports: free_ports(3).context("looking for free ports")?,
            processes: (0..3).map(|_| None).collect(),
            next_caller: AtomicI64::new(0),
        };
        postgres.programs.initialize(&postgres.data(0)).await?;
        postgres.configure(0, "synchronous_standby_names = 'ANY 1 (standby1, standby2)'\n")?;
        if has_tls {
            postgres.enable_tls()?;
        }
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

    /// Gives the primary a certificate. The standbys then replicate over TLS too, as Jangbu's nodes do.
    fn enable_tls(&self) -> Result<()> {
        let certs = self.directory.join("certs");
        issuer::for_local_cluster(&certs, "lab", std::iter::once((1, "127.0.0.1")))?;
        let Files { certificate, key } = Files::node_to_clients(&certs, 1);
        let owner = fs::metadata(self.data(0))?;
        for (source, name) in [(certificate, "server.crt"), (key, "server.key")] {
            let target = Path::new(&self.data(0)).join(name);
            fs::copy(source, &target)?;
            chown(&target, Some(owner.uid()), Some(owner.gid()))?;
        }
        self.configure(0, "ssl = on\n")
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

    fn connection_string(&self, replica: usize) -> String {
        format!("host=127.0.0.1 port={} user=postgres dbname={DATABASE}", self.ports[replica])
    }

    async fn connect(&self, replica: usize) -> Result<Client, tokio_postgres::Error> {
        let (client, connection) = tokio_postgres::connect(&self.connection_string(replica), NoTls).await?;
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
                bail!("PostgreSQL isn't accepting queries: {error}; {last_line}");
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
                bail!("PostgreSQL's standbys aren't replicating");
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    async fn connect_callers(&self, row: &Row) -> Result<Vec<Box<dyn Caller>>> {
        let mut connections = Vec::new();
        for _ in 0..connections_count(row) {
            let client = self.connect(0).await?;
            connections.push(Arc::new(Connection::prepare(client, row).await?));
        }
        let mut callers: Vec<Box<dyn Caller>> = Vec::new();
        for connection in connections.into_iter().cycle().take(row.callers_count as usize) {
            let number = self.next_caller.fetch_add(1, Ordering::Relaxed);
            let uses_names = row.access == Access::Workers;
            callers.push(Box::new(PostgresCaller { connection, uses_names, next_id: number << 40 }));
        }
        Ok(callers)
    }
}

/// Returns the number of connections that the callers of a workload use.
fn connections_count(row: &Row) -> u32 {
    match row.work {
        _ if row.access == Access::Workers => row.callers_count,
        Work::Order | Work::Ride => CONTENDED_CONNECTIONS_MAX,
        _ => row.callers_count.min(CONNECTIONS_MAX),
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

    fn can(&self, row: &Row) -> bool {
        row.access != Access::Python
    }

    fn open_accounts(&self) -> BoxFuture<'_, Result<()>> {
        async move {
            let client = self.until_it_serves(0).await?;
            let last = ACCOUNTS_COUNT as i64 - 1;
            let open = "insert into accounts (id, name) select n, 'wallet:' || n from generate_series(0, $1::bigint) n";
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
        self.connect_callers(row).boxed()
    }

    fn python_addresses(&self) -> BoxFuture<'_, Result<String>> {
        std::future::ready(Ok(self.connection_string(0))).boxed()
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
            Work::Order if row.access == Access::Workers => &["select pay_named_order($1, $2, $3)"],
            Work::Lookup if row.access == Access::Workers => &["select * from accounts where name = $1"],
            Work::Pay { per_request: 1 } => &["select pay($1, $2, $3, $4)"],
            Work::Pay { .. } => &["select pay_many($1, $2, $3, $4)"],
            Work::Order => &["select pay_order($1, $2, $3, $4)"],
            Work::Ride => &["select hold_ride($1, $2, $3, $4)", "select capture_ride($1, $2, $3, $4)"],
            Work::Lookup => &["select * from accounts where id = $1"],
            Work::History => &["(select * from transfers where debit_id = $1 order by id desc limit 10) \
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
    /// Whether the caller refers to accounts by name.
    uses_names: bool,
    next_id: i64,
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
        (first..self.next_id).collect()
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

    async fn many(&mut self, payments: &[Payment]) -> Result<()> {
        let Columns { ids, debits, credits, amounts } = self.columns(payments);
        let Connection { client, statements } = &*self.connection;
        let row = client.query_one(&statements[0], &[&ids, &debits, &credits, &amounts]).await?;
        all_done(row.get(0), ids.len())
    }

    async fn named_order(&mut self, legs: &[Payment; 3]) -> Result<()> {
        let first_id = self.ids(legs.len())[0];
        let names = [legs[0].debit, legs[0].credit, legs[1].credit, legs[2].credit].map(account_name);
        let amounts = legs.map(|leg| i64::from(leg.amount));
        let Connection { client, statements } = &*self.connection;
        let row = client.query_one(&statements[0], &[&first_id, &names.as_slice(), &amounts.as_slice()]).await?;
        all_done(row.get(0), legs.len())
    }

    /// Runs the workload's query for an account, and returns the number of rows.
    async fn read(&self, number: u64) -> Result<usize> {
        let Connection { client, statements } = &*self.connection;
        let rows = if self.uses_names {
            client.query(&statements[0], &[&account_name(number)]).await?
        } else {
            client.query(&statements[0], &[&(number as i64)]).await?
        };
        Ok(rows.len())
    }
}

impl Caller for PostgresCaller {
    fn ask<'a>(&'a mut self, request: &'a Request) -> BoxFuture<'a, Result<()>> {
        async move {
            match request {
                Request::Pay(payments) if payments.len() == 1 => self.one(&payments[0]).await.map(drop),
                Request::Pay(payments) => self.many(payments).await,
                Request::Order(legs) if self.uses_names => self.named_order(legs).await,
                Request::Order(legs) => self.many(legs).await,
                Request::Ride(legs) => self.ride(legs).await,
                Request::Lookup(number) => one_found(self.read(*number).await?, *number),
                Request::History(number) => check_history(self.read(*number).await?, *number),
            }
        }
        .boxed()
    }
}

fn all_done(created: i64, asked: usize) -> Result<()> {
    match created == asked as i64 {
        true => Ok(()),
        false => bail!("PostgreSQL created {created} of {asked} transfers"),
    }
}
