//! Guards a recovery's point of no return: the moment when an operator first allows writes on the recovered cluster.
//!
//! Until then, the recovery is *pending*. Only the old cluster can have changed, so its return is the best outcome, and
//! nothing stops it. Before the leader proposes the change that first allows writes:
//! 1. The leader records the request, and the operator's confirmations, in the audit trail.
//! 2. The survivor checks that no old node is running.
//! 3. The survivor is *armed*: it adds the old cluster to the predecessors in its identity file. From then on, its
//!    refusals stop the old nodes (`stop_notice.rs`).
//!
//! Every node can find a pending recovery in the audit trail, in the command that last suspended writes. The survivor
//! also has it in a side file.
//!
//! Invariants
//! * Writes are allowed only after the survivor is armed, or after the operator has confirmed that the old nodes are
//!   destroyed. A survivor that later finds writes allowed arms itself.
//! * Nothing disarms a survivor.
//! * No check runs while an entry is applied, so the replicas never disagree about one.
//!
//! Not here: the check of the old backup, which only the operator can read (`ops/cli/src/recovery/old_cluster.rs`).

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use jangbu_proto::{
    cluster::v1::{
        AuditRecord, ChangeSuspension, PendingRecovery, RecoveryConfirmation, SupersedeRequest,
        change_suspension::Change,
    },
    reason,
};
use jangbu_raft_store::{
    StateReader, StoreError,
    control::{Suspension, suspension_in},
    panics::poisoned,
};
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::administration::{Actor, Administration};
use crate::{
    error::CallError,
    peers::{
        Peers, Purpose,
        identity::hex,
        old_nodes::{self, OldNodeCalls},
    },
};

/// How many audit records are read at a time. The wanted record is usually among the newest.
const RECORDS_PER_READ: u64 = 100;

/// How long a status waits for the audit trail. A stalled disk must not keep a node from reporting.
const STATUS_LIMIT: Duration = Duration::from_millis(500);

/// How often a survivor checks whether writes were allowed without it.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub struct RecoveryGuard {
    administration: Arc<Administration>,
    peers: Arc<Peers>,
    old_node_calls: Arc<OldNodeCalls>,
    /// The lock that is held while writes are suspended or resumed.
    changing: tokio::sync::Mutex<()>,
    last_reported: Mutex<Option<PendingRecovery>>,
}

impl RecoveryGuard {
    pub fn new(administration: Arc<Administration>, peers: Arc<Peers>, old_node_calls: Arc<OldNodeCalls>) -> Self {
        Self { administration, peers, old_node_calls, changing: Default::default(), last_reported: Mutex::default() }
    }

    /// Returns the pending recovery for this node's status. Blocks on the disk, at most for `STATUS_LIMIT`.
    pub async fn report(&self) -> Option<PendingRecovery> {
        let found = timeout(STATUS_LIMIT, self.pending()).await;
        let mut last_reported = self.last_reported.lock().unwrap_or_else(poisoned);
        if let Ok(Ok(pending)) = found {
            *last_reported = pending;
        }
        last_reported.clone()
    }

    /// Changes the suspension. If that first allows writes after a recovery, the old cluster is superseded before. Runs
    /// on the leader, and blocks on a quorum and on the survivor.
    pub async fn change_suspension(
        &self,
        caller: &Actor,
        mut change: ChangeSuspension,
        confirmation: RecoveryConfirmation,
        deadline: Instant,
    ) -> Result<AuditRecord, CallError> {
        let allows_writes = match &change.change {
            Some(Change::SuspendWrites(suspend)) => !suspend.allowed_writers.is_empty(),
            Some(Change::ResumeWrites(_)) => true,
            _ => return self.administration.change_suspension(caller, change, deadline).await,
        };
        let _turn = timeout_at(deadline, self.changing.lock()).await.map_err(|_| CallError::NotProposed)?;
        self.administration.reader.check(deadline).await?;
        let mut pending = match self.pending().await {
            Err(_) if confirmation.accepts_data_loss => None,
            found => found?,
        };

        if allows_writes && let Some(recovery) = pending.take() {
            // A change that would be refused must not stop the old cluster.
            self.administration.check_suspension_change(caller, &change)?;
            let detail = audit_detail(&recovery, confirmation);
            let work = self.supersede(&recovery, confirmation, deadline);
            self.administration.audited(caller, "supersede", detail, deadline, work).await?;
        }
        if let Some(Change::SuspendWrites(suspend)) = &mut change.change {
            suspend.pending_recovery = pending;
        }
        self.administration.change_suspension(caller, change, deadline).await
    }

    /// Arms this node, which must be the survivor, unless an old node is running. Blocks on the old nodes and the disk.
    pub async fn arm(&self, accepts_data_loss: bool, deadline: Instant) -> Result<(), CallError> {
        let identity = &self.peers.common.identity;
        self.administration.reader.check(deadline).await?;
        let Some(recovery) = self.pending().await?.filter(|recovery| !identity.supersedes(recovery)) else {
            return Ok(());
        };
        if !accepts_data_loss {
            let silent = self.old_node_calls.check_silent();
            let unreachable = old_nodes::check_unreachable(&self.peers, &recovery);
            tokio::try_join!(unreachable, silent).map_err(old_node_is_running)?;
        }
        Ok(identity.supersede(&recovery).await?)
    }

    /// Arms a survivor once writes are allowed, in case they were allowed while it was down, or by an older binary.
    pub async fn arm_when_writes_are_allowed(self: Arc<Self>) {
        let identity = &self.peers.common.identity;
        while let Some(recovery) = identity.pending_recovery() {
            // Before the node has caught up, its state may not yet include the recovery's own suspension.
            let has_caught_up = self.administration.reader.staleness().is_some();
            if has_caught_up
                && !self.state().read_suspension(Suspension::refuses_all_writes)
                && let Err(error) = identity.supersede(&recovery).await
            {
                tracing::error!(%error, "failed to record that the old cluster is superseded");
            }
            sleep(CHECK_EVERY).await;
        }
    }

    /// Makes the checks that the operator hasn't overridden, and has the survivor armed.
    async fn supersede(
        &self,
        recovery: &PendingRecovery,
        confirmation: RecoveryConfirmation,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let RecoveryConfirmation {
            is_backup_unchanged,
            accepts_data_loss,
            are_old_nodes_destroyed,
            ignores_old_backup,
        } = confirmation;
        let has_backup = recovery.old_clusters.iter().any(|cluster| !cluster.backup_location.is_empty());
        if has_backup && !is_backup_unchanged && !ignores_old_backup && !accepts_data_loss {
            return Err(refused(
                "the old cluster's backup hasn't been checked; run the command again with a current version of jangbu",
            ));
        }
        if let Some(cluster) = recovery.old_clusters.iter().find(|cluster| cluster.is_unstoppable)
            && !are_old_nodes_destroyed
        {
            return Err(refused(format!(
                "no node can stop cluster {}, because the survivor of its recovery is gone. Destroy the disks of all \
                 its nodes, and confirm that with --old-nodes-destroyed",
                hex(&cluster.cluster_id)
            )));
        }
        if are_old_nodes_destroyed && !accepts_data_loss {
            old_nodes::check_unreachable(&self.peers, recovery).await.map_err(old_node_is_running)?;
        }

        // The other half of the time is for the entries that follow.
        let limit = Instant::now() + deadline.saturating_duration_since(Instant::now()) / 2;
        let survivor_id = recovery.survivor_id;
        let armed = timeout_at(limit, self.ask_survivor(survivor_id, accepts_data_loss, limit)).await;
        match armed.unwrap_or_else(|_| Err(CallError::internal("it didn't respond in time"))) {
            Ok(()) => Ok(()),
            Err(refusal @ CallError::Precondition { .. }) => Err(refusal),
            Err(_) if are_old_nodes_destroyed => Ok(()),
            Err(error) => {
                tracing::warn!(survivor_id, %error, "failed to arm the survivor of the recovery");
                Err(refused(format!(
                    "only node {survivor_id} can stop the old nodes, but it hasn't confirmed that it does. Start it, and \
                     run this command again. If it is lost or was removed, destroy the disks of all old nodes, and \
                     confirm that with --old-nodes-destroyed"
                )))
            }
        }
    }

    async fn ask_survivor(&self, survivor_id: u64, accepts_data_loss: bool, limit: Instant) -> Result<(), CallError> {
        if survivor_id == self.peers.common.identity.node_id {
            return self.arm(accepts_data_loss, limit).await;
        }
        let raft = &self.administration.membership.raft;
        let membership = raft.server_metrics().borrow_watched().membership_config.clone();
        let node = membership.membership().get_node(&survivor_id);
        let node = node.ok_or_else(|| CallError::internal("it isn't a member"))?;
        let link = self.peers.link(survivor_id, node, Purpose::Control);
        let request = SupersedeRequest { envelope: Some(link.envelope()), accepts_data_loss };
        match async { link.client()?.supersede(request).await }.await {
            Ok(_) => Ok(()),
            Err(status) if reason::details(&status).reason == reason::REFUSED => Err(refused(status.message())),
            Err(status) => Err(CallError::internal(status.message())),
        }
    }

    /// Returns the recovery that is pending according to this node. Blocks on the disk while writes are suspended.
    async fn pending(&self) -> Result<Option<PendingRecovery>, StoreError> {
        if let Some(own) = self.peers.common.identity.pending_recovery() {
            return Ok(Some(own));
        }
        if !self.state().read_suspension(Suspension::refuses_all_writes) {
            return Ok(None);
        }
        let (_, mut unread_count, _) = self.state().audit(1, 1).await?;
        while unread_count > 0 {
            let count = unread_count.min(RECORDS_PER_READ);
            unread_count -= count;
            let (records, ..) = self.state().audit(unread_count + 1, count as usize).await?;
            if let Some(suspension) = records.iter().rev().find_map(suspension_in) {
                return Ok(suspension.pending_recovery);
            }
        }
        Ok(None)
    }

    fn state(&self) -> &StateReader {
        &self.administration.state
    }
}

fn audit_detail(recovery: &PendingRecovery, confirmation: RecoveryConfirmation) -> String {
    let mut parts = Vec::new();
    for cluster in &recovery.old_clusters {
        parts.push(format!("cluster {} after entry {}", hex(&cluster.cluster_id), cluster.diverges_after_index));
    }
    if confirmation.accepts_data_loss {
        parts.push("--accept-data-loss".into());
    }
    if confirmation.ignores_old_backup {
        parts.push("--ignore-old-backup".into());
    }
    if confirmation.are_old_nodes_destroyed {
        parts.push("--old-nodes-destroyed".into());
    }
    parts.join(", ")
}

fn old_node_is_running(finding: String) -> CallError {
    refused(format!(
        "{finding}. The old cluster may have payments that this cluster is missing. If a majority of its voters can \
         run, abandon this recovery (docs/operating/recovery.md). Otherwise disable its nodes, or override this check \
         with --accept-data-loss"
    ))
}

fn refused(message: impl Into<String>) -> CallError {
    CallError::precondition(reason::REFUSED, message)
}
