//! Collects the current statistics of Raft, the state and the process, for a scrape of the metrics.

use openraft::async_runtime::WatchReceiver;
use tokio::runtime::Handle;

use crate::{
    group::{Group, membership::lag_entries},
    integrity::repair::recent_repairs_count,
    telemetry::{
        metrics::{self, Readings},
        process_stats::ProcessStats,
    },
};

pub(super) fn collect(group: &Group) -> Readings {
    let process = &group.process;
    let status = group.status();
    let raft = group.raft.metrics().borrow_watched().clone();
    let index = |id: &Option<jangbu_raft_store::LogId>| id.as_ref().map_or(0, |id| id.index);
    let head = group.state.head();
    let filters = group.state.filter_usage();
    let snapshot = group.snapshot_reception.receiver.newest();
    let snapshot_files = snapshot.as_ref().map(|newest| newest.description().files.as_slice()).unwrap_or_default();
    // A read replica's lag endangers no quorum, and its own staleness shows it.
    let members = raft.membership_config.membership().nodes();
    let peers = members.filter(|(id, node)| **id != raft.id && !node.read_replica).map(|(id, _)| *id);
    let mut busy_by_runtime = vec![(metrics::CORE, busy_seconds(&Handle::current()))];
    if let Some(runtime) = process.clients.runtime() {
        busy_by_runtime.push((metrics::CLIENTS, busy_seconds(&runtime)));
    }

    Readings {
        is_state_damaged: status.storage.damage.is_some(),
        recent_repairs_count: recent_repairs_count(process, &group.repair),
        busy_seconds: busy_by_runtime,
        ready: status.not_ready_because().is_none(),
        is_leader: status.is_leader(),
        is_read_replica: process.identity.info.read_replica,
        has_leader: raft.current_leader.is_some(),
        term: raft.current_term,
        last_log_index: raft.last_log_index.unwrap_or(0),
        committed_index: index(&raft.local_committed),
        applied_index: index(&raft.last_applied),
        snapshot_index: index(&raft.snapshot),
        purged_index: index(&raft.purged),
        voters: raft.membership_config.voter_ids().count() as u64,
        is_healthy_voter: status.is_healthy_voter(),
        staleness: status.staleness,
        log_time_ahead: process.clock_skew.log_time_ahead(),
        clock_jump: process.clock.jump(),
        accounts: group.state.accounts_count(),
        backed_up_at: group.state.backed_up_at(),
        backup_lag: group.backup_lag.age(process.clock_skew.reach(head.last_timestamp)),
        continuous_backups: group.continuous_backups(),
        writes_suspended: group.state.read_suspension(|suspension| suspension.are_writes_suspended()),
        events: head.next_event.0,
        transfers_refused: group.state.refusals_count(),
        pendings_open: head.pendings_open,
        disk_reserved_bytes: group.disk_space.reserved_bytes(),
        snapshot_bytes: snapshot_files.iter().map(|file| file.bytes).sum(),
        snapshot_files_count: snapshot_files.len() as u64,
        quota_ratios: group.quotas.ratios(),
        author_ratios: group.quotas.author_ratios(),
        filter_bytes: filters.total_bytes,
        filter_memory_bytes: filters.memory_bytes,
        filter_memory_limit_bytes: process.config.state().id_filter_bytes as u64,
        filter_page_reads: filters.page_reads,
        log_bytes: group.log_stats.bytes_unpurged(),
        log_syncs: group.log_stats.sync_times(),
        log_unsynced: group.log_stats.unsynced_for(),
        writes_available: status.payments_fail_because().is_none(),
        log_lines_lost: (process.environment.log_lines_lost)(),
        machine: ProcessStats::read(&process.config.data_dir),
        lags: peers.filter_map(|id| Some((id, lag_entries(&raft, id)?))).collect(),
    }
}

/// Returns how long the runtime's worker threads have been busy since the start, as the mean per thread.
fn busy_seconds(runtime: &Handle) -> f64 {
    let metrics = runtime.metrics();
    let busy = (0..metrics.num_workers()).map(|worker| metrics.worker_total_busy_duration(worker).as_secs_f64());
    busy.sum::<f64>() / metrics.num_workers() as f64
}
