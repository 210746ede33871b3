//! Watches the nodes during the experiment, and imports accounts beside it.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use jangbu_client::{Client, id};
use jangbu_cluster::{connection, http, local_cluster::LocalCluster};
use jangbu_ledger::{Account, AccountFlags, AccountId, CreateAccountStatus};
use jangbu_program::{credentials::SharedTransport, failure::Failure, output};
use tokio::{task::JoinSet, time::sleep};

use super::TIMEOUT;
use crate::{nodes::pids, usage};

const CPU_INTERVAL: Duration = Duration::from_millis(100);

/// As in ops/deploy/helm/templates/_node.tpl.
const PROBES: [(&str, Duration, Duration); 2] = [
    ("/livez", Duration::from_secs(10), Duration::from_secs(5)),
    ("/readyz", Duration::from_secs(2), Duration::from_secs(3)),
];

/// An import that leaves the nodes time for everything else.
const IMPORT_INTERVAL: Duration = Duration::from_millis(500);
const IMPORT_BATCH: u64 = 100;

pub struct Observer {
    pub cluster: LocalCluster,
    pub transport: SharedTransport,
    seen: Arc<Seen>,
    _tasks: JoinSet<()>,
}

#[derive(Default)]
struct Seen {
    /// CPU time of all nodes since their start.
    cpu_seconds: Mutex<Vec<(Instant, f64)>>,
    probes_failed: AtomicU64,
    imported: AtomicU64,
}

impl Observer {
    pub fn start(cluster: LocalCluster) -> Result<Observer, Failure> {
        let transport = cluster.transport()?;
        let seen = Arc::new(Seen::default());
        let mut tasks = JoinSet::new();
        tasks.spawn(sample_cpu(pids(&cluster), seen.clone()));
        tasks.spawn(import(connection::client(&cluster.client_addresses(), None, TIMEOUT, &transport)?, seen.clone()));
        for node in &cluster.nodes {
            for (path, interval, limit) in PROBES {
                tasks.spawn(probe(node.metrics.clone(), path, interval, limit, seen.clone()));
            }
        }
        Ok(Observer { cluster, transport, seen, _tasks: tasks })
    }

    /// The nodes' CPU time between two moments.
    pub fn cpu_seconds(&self, from: Instant, until: Instant) -> f64 {
        let samples = self.seen.cpu_seconds.lock().unwrap_or_else(PoisonError::into_inner);
        // Samples are close together, so the next one will do.
        let at =
            |time: Instant| samples.iter().find(|(at, _)| *at >= time).or(samples.last()).map_or(0.0, |(_, cpu)| *cpu);
        at(until) - at(from)
    }

    /// The highest term of any node: each election raises it.
    pub async fn term(&self) -> Result<u64, Failure> {
        let mut term = 0;
        for node in &self.cluster.nodes {
            term = term.max(self.cluster.operator(node, TIMEOUT)?.status().await?.term);
        }
        Ok(term)
    }

    pub fn probes_failed(&self) -> u64 {
        self.seen.probes_failed.load(Ordering::Relaxed)
    }

    pub fn imported(&self) -> u64 {
        self.seen.imported.load(Ordering::Relaxed)
    }

    /// The most that a node has used.
    pub fn memory_mib(&self) -> u64 {
        pids(&self.cluster).into_iter().map(usage::memory_bytes_max).max().unwrap_or(0) >> 20
    }
}

async fn sample_cpu(pids: Vec<u32>, seen: Arc<Seen>) {
    loop {
        let cpu_seconds = pids.iter().filter_map(|pid| usage::cpu_seconds(*pid)).sum();
        seen.cpu_seconds.lock().unwrap_or_else(PoisonError::into_inner).push((Instant::now(), cpu_seconds));
        sleep(CPU_INTERVAL).await;
    }
}

async fn probe(address: String, path: &'static str, interval: Duration, limit: Duration, seen: Arc<Seen>) {
    loop {
        let response = http::get(&address, path, limit).await;
        if !response.as_ref().is_some_and(|(status, _)| status.is_success()) {
            output::note(format!("{address}{path} failed: {:?}", response.map(|(_, body)| body)));
            seen.probes_failed.fetch_add(1, Ordering::Relaxed);
        }
        sleep(interval).await;
    }
}

/// Accounts of another system: imported transfers would be out of order beside new ones.
async fn import(client: Client, seen: Arc<Seen>) {
    loop {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos() as u64);
        let account = |number: u64| Account {
            id: AccountId(id().0),
            ledger: 800,
            code: 1,
            flags: AccountFlags::IMPORTED,
            timestamp: now - IMPORT_BATCH + number,
            ..Account::default()
        };
        let accounts: Vec<Account> = (0..IMPORT_BATCH).map(account).collect();
        if let Ok(created) = client.create_accounts(&accounts).await {
            let is_created = |status| status == CreateAccountStatus::Created;
            let count = created.results.iter().filter(|result| is_created(result.status)).count();
            seen.imported.fetch_add(count as u64, Ordering::Relaxed);
        }
        sleep(IMPORT_INTERVAL).await;
    }
}
