//! The command line's part in first allowing writes after a recovery, which stops the old cluster permanently: its
//! options, its announcement, and the check of the old backup.
//!
//! Not here: the check of the old nodes, and the audit record (`node/src/group/pending_recovery.rs`).

use clap::Args;
use futures_util::future::join_all;
use jangbu_cluster::{connection::GlobalOptions, nodes::OPTIONAL_STATUS_TIMEOUT};
use jangbu_formats::backup::repository::Location;
use jangbu_program::{
    failure::{Failure, Kind},
    operator::Operator,
    output, text,
};
use jangbu_proto::cluster::v1::{OldCluster, RecoveryConfirmation, StatusReply};
use tokio::time::timeout;

use super::{Divergence, backup::catalog};

#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Options for first allowing writes after a recovery")]
pub struct OldClusterOptions {
    /// The old cluster's backup, if this machine doesn't reach it at the location that `jangbu recover` has read. If a
    /// pending recovery was recovered again, specify each old cluster's backup, the oldest first.
    #[arg(long, value_name = "LOCATION")]
    old_backup: Vec<String>,
    /// Continue even if the old backup has grown, or can't be checked. The old nodes are still checked.
    #[arg(long)]
    ignore_old_backup: bool,
    /// Skip the checks of both the old nodes and the old backup. This stops even an old cluster that is serving.
    #[arg(long)]
    accept_data_loss: bool,
    /// Confirm that the disks of all old nodes are destroyed. Required if the survivor is down or was removed.
    #[arg(long)]
    old_nodes_destroyed: bool,
}

impl OldClusterOptions {
    /// Announces that the old cluster will be stopped, and checks its backup. Returns what the operator has confirmed.
    /// Only the options are returned if no recovery is pending.
    pub async fn confirm(&self, global: &GlobalOptions, operator: &Operator) -> Result<RecoveryConfirmation, Failure> {
        let options = RecoveryConfirmation {
            is_backup_unchanged: false,
            accepts_data_loss: self.accept_data_loss,
            are_old_nodes_destroyed: self.old_nodes_destroyed,
            ignores_old_backup: self.ignore_old_backup,
        };
        let statuses = statuses_while_suspended(global, operator).await?;
        let Some(recovery) = statuses.iter().find_map(|status| status.pending_recovery.as_ref()) else {
            return Ok(options);
        };
        for cluster in &recovery.old_clusters {
            output::note(format!(
                "Allowing writes stops the old cluster, {}, permanently.\nPayments that it acknowledged may be missing \
                 after {}.",
                text::hex(&cluster.cluster_id),
                Divergence::new(cluster.diverges_after_index, cluster.diverges_after_time)
            ));
        }
        if self.accept_data_loss {
            return Ok(options);
        }
        if statuses.iter().any(|status| status.role == "Leader" && status.pending_recovery.is_none()) {
            let message = "the leader doesn't know of the pending recovery, so it wouldn't check the old nodes";
            return Err(Failure::new(Kind::Conflict, message)
                .advise(format!("upgrade its binary, or run: jangbu leader move {}", recovery.survivor_id)));
        }
        if self.ignore_old_backup {
            return Ok(options);
        }
        let with_backups = recovery.old_clusters.iter().filter(|cluster| !cluster.backup_location.is_empty());
        for (place, cluster) in with_backups.enumerate() {
            check_backup(self.old_backup.get(place).unwrap_or(&cluster.backup_location), cluster).await?;
        }
        Ok(RecoveryConfirmation { is_backup_unchanged: true, ..options })
    }
}

/// Returns the statuses of the voters and learners that respond, or none unless all writes are suspended. A single
/// status isn't enough, because a node with an older binary doesn't report a pending recovery.
async fn statuses_while_suspended(global: &GlobalOptions, operator: &Operator) -> Result<Vec<StatusReply>, Failure> {
    let first = match operator.status().await {
        // The change is denied too, and its error names the roles that it needs.
        Err(failure) if failure.kind == Kind::Denied => return Ok(Vec::new()),
        status => status?,
    };
    let suspension = first.suspension.clone().unwrap_or_default();
    let refuses_all_writes = suspension.writes_suspended && suspension.allowed_writers.is_empty();
    if !refuses_all_writes && first.pending_recovery.is_none() {
        return Ok(Vec::new());
    }
    let members = first.members.iter().filter_map(|member| member.node.as_ref()).filter(|node| !node.read_replica);
    let asked = members.map(|node| async {
        let member = global.operator(&node.client_address).ok()?;
        timeout(OPTIONAL_STATUS_TIMEOUT, member.status()).await.ok()?.ok()
    });
    let mut statuses: Vec<StatusReply> = join_all(asked).await.into_iter().flatten().collect();
    statuses.retain(|status| status.cluster_id == first.cluster_id);
    statuses.push(first);
    Ok(statuses)
}

/// Fails if an old cluster's backup has grown since the recovery, or can't be listed.
async fn check_backup(location: &str, cluster: &OldCluster) -> Result<(), Failure> {
    let last_index = last_archived(location, cluster).await.map_err(|failure| {
        Failure::new(Kind::Conflict, format!("failed to check whether the old backup has grown: {failure}")).advise(
            "give this command access to the backup, with --old-backup if it has another location here; or skip this \
             check with --ignore-old-backup",
        )
    })?;
    // A backup may store entries late that the survivor has too.
    if last_index <= cluster.backup_index.max(cluster.diverges_after_index) {
        return Ok(());
    }
    let message = format!(
        "the old backup at {location} has grown from entry {} to entry {last_index}, so the old cluster has run since \
         the recovery",
        cluster.backup_index
    );
    Err(Failure::new(Kind::Conflict, message).advise(
        "abandon this recovery (docs/operating/recovery.md), or give up those entries with --ignore-old-backup",
    ))
}

/// Returns the last entry in a cluster's backup. It reads only the objects' names, so it needs no key.
async fn last_archived(location: &str, cluster: &OldCluster) -> Result<u64, Failure> {
    let repository = Location::at(location, None)?.for_listing().await?;
    repository.check_cluster(&text::hex(&cluster.cluster_id))?;
    catalog::last_listed(&repository).await
}
