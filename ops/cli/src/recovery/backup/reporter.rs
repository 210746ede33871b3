//! Tells the nodes how much of the log a continuous backup has stored, so that they can report its lag.
//!
//! The reports come from a task of their own, and continue while the storage hangs. So the nodes can tell a backup that
//! can't store anything from one that isn't running.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use jangbu_cluster::{connection::GlobalOptions, nodes};
use jangbu_program::{
    failure::{Failure, Kind},
    operator::Operator,
    output,
};
use jangbu_proto::cluster_id::ClusterId;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The time limit of one report, so that a node that hangs doesn't delay the reports to the others.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// How often the cluster's members are listed again.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(60);

/// Reports a backup's progress until it is dropped.
pub(super) struct Reporter {
    /// The last entry that is stored, or 0 while the location has no complete backup.
    stored_index: Arc<AtomicU64>,
    _task: JoinSet<()>,
}

impl Reporter {
    /// Starts to report on the backup in `location` to the nodes of the cluster `cluster_id`.
    pub(super) fn start(global: &GlobalOptions, cluster_id: ClusterId, location: String) -> Reporter {
        let global = GlobalOptions { cluster_id: Some(cluster_id), timeout: REPORT_TIMEOUT, ..global.clone() };
        let stored_index = Arc::new(AtomicU64::new(0));
        let mut task = JoinSet::new();
        task.spawn(report(global, location, stored_index.clone()));
        Reporter { stored_index, _task: task }
    }

    pub(super) fn set_stored_index(&self, index: u64) {
        self.stored_index.store(index, Ordering::Relaxed);
    }
}

async fn report(global: GlobalOptions, location: String, stored_index: Arc<AtomicU64>) {
    let mut members = Vec::new();
    let mut list_members_at = Instant::now();
    let mut last_refusal = None;
    loop {
        sleep(REPORT_INTERVAL).await;
        if Instant::now() >= list_members_at
            && let Ok(listed) = list_members(&global).await
        {
            members = listed;
            list_members_at = Instant::now() + MEMBERS_INTERVAL;
        }
        let index = stored_index.load(Ordering::Relaxed);
        if index == 0 {
            continue;
        }

        let results = join_all(members.iter().map(|member| member.report_backup(index, location.clone()))).await;
        let failures: Vec<Failure> = results.into_iter().filter_map(Result::err).collect();
        if failures.len() == members.len() {
            list_members_at = Instant::now();
        }
        // The backup itself reports unreachable nodes. A node that refuses the report leaves it unmonitored.
        let refusal =
            failures.into_iter().find(|failure| failure.kind == Kind::Conflict).map(|failure| failure.message);
        if let Some(message) = &refusal
            && refusal != last_refusal
        {
            output::note(format!("warning: the cluster doesn't monitor this backup: {message}"));
        }
        last_refusal = refusal;
    }
}

async fn list_members(global: &GlobalOptions) -> Result<Vec<Operator>, Failure> {
    nodes::ask_all(global).await?.iter().map(|node| global.operator(&node.endpoint)).collect()
}
