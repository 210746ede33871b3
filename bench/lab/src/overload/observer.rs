//! Watches the nodes during the experiment, and imports accounts beside it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use jangbu_client::{Client, id};
use jangbu_cluster::{connection, http, local_cluster::LocalCluster};
use jangbu_ledger::{Account, AccountFlags, AccountId};
use jangbu_program::{credentials::SharedTransport, failure::Failure, output};
use tokio::{task::JoinSet, time::sleep};

use super::TIMEOUT;
use crate::{nodes::pids, usage};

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
    probes_failed: Arc<AtomicU64>,
    _tasks: JoinSet<()>,
}

impl Observer {
    pub fn start(cluster: LocalCluster) -> Result<Observer, Failure> {
        let transport = cluster.transport()?;
        let probes_failed = Arc::new(AtomicU64::new(0));
        let mut tasks = JoinSet::new();
        tasks.spawn(import(connection::client(&cluster.client_addresses(), None, TIMEOUT, &transport)?));
        for node in &cluster.nodes {
            for (path, interval, limit) in PROBES {
                tasks.spawn(probe(node.metrics.clone(), path, interval, limit, probes_failed.clone()));
            }
        }
        Ok(Observer { cluster, transport, probes_failed, _tasks: tasks })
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
        self.probes_failed.load(Ordering::Relaxed)
    }

    /// The most that a node has used.
    pub fn memory_mib(&self) -> u64 {
        pids(&self.cluster).into_iter().map(usage::memory_bytes_max).max().unwrap_or(0) >> 20
    }
}

async fn probe(address: String, path: &'static str, interval: Duration, limit: Duration, failed_count: Arc<AtomicU64>) {
    loop {
        let response = http::get(&address, path, limit).await;
        if !response.as_ref().is_some_and(|(status, _)| status.is_success()) {
            output::note(format!("{address}{path} failed: {:?}", response.map(|(_, body)| body)));
            failed_count.fetch_add(1, Ordering::Relaxed);
        }
        sleep(interval).await;
    }
}

/// Accounts of another system: imported transfers would be out of order beside new ones.
async fn import(client: Client) {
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
        // An overloaded node may refuse imports.
        let _ = client.create_accounts(&accounts).await;
        sleep(IMPORT_INTERVAL).await;
    }
}
