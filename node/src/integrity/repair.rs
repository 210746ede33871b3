//! Repairs this node's state when it is corrupt, using the node's own snapshot if possible and a voter's otherwise.
//!
//! The repair only prepares a replacement state, which the store installs the next time that it is loaded. The repair
//! doesn't need Raft to be running, so it works in both of these situations:
//!
//! * The state is still usable. The node keeps voting and applying entries. It reopens its store once the replacement
//!   is ready, provided that the other voters can form a quorum while it is away (`repair/departure.rs`).
//! * The state can't be loaded, or an entry can't be applied because it reads a damaged value. The node repairs the
//!   state before it starts Raft.
//!
//! Invariants
//! * A voter's snapshot is used only if a majority confirms that voter's state digest (`repair/confirmation.rs`).
//! * If there is no usable snapshot, the state is left unchanged, and the node tries again later.
//! * If a file of the state is missing too, the node couldn't restart. It therefore acknowledges nothing from the first
//!   failed attempt until a replacement is ready or the file returns.
//! * A read error can be transient. If the state was marked as damaged after such an error but proves to be intact, the
//!   node keeps the state. Such a false alarm doesn't count towards the limit on repairs (a node that needs too many
//!   repairs in a short time assumes that its disk is failing).
//!
//! Not here: finding damage (`integrity/scrubber.rs`), reopening the node (`node.rs`), the files and the log
//! (`raft-store/src/snapshot/repair.rs`).

mod confirmation;
mod departure;
mod fetch;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::future::join_all;
use jangbu_raft_store::{
    Damage, DamageKind, DigestHistory, ReceiveError, Repair, StoreError, type_config::StoredMembership,
};
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, sleep};

use self::{
    confirmation::Confirmation,
    departure::Counted,
    fetch::{Fetch, FetchError},
};
use crate::{
    config::NodeConfig,
    error::NodeError,
    group::{Group, log_readers::LogReaders},
    peers::{Purpose, digests},
    process::Process,
    status::quorum,
};

/// A node that finds damage after this many recent repairs has a failing disk. It stops unless the quorum needs it.
pub const RECENT_REPAIRS_MAX: usize = 2;

/// For how many days a repair counts as recent.
pub const RECENT_DAYS: u64 = 7;

/// The pause after all voters have been tried in vain.
pub const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// How long a read error must last before a repair begins. Shared storage can fail for seconds without losing data.
const READ_ERROR_WAIT: Duration = Duration::from_secs(30);

/// How often the digests are saved, in case this node crashes and its state then can't be loaded.
const SAVE_DIGESTS_EVERY: Duration = Duration::from_secs(60);

/// Waits for damage to the state, prepares its replacement, and then asks the node to reopen.
pub async fn repair_when_damaged(process: Arc<Process>, group: Arc<Group>) {
    wait_for_membership(&group).await;
    let mut damage = group.state.damage();
    while damage.wait_for(Option::is_some).await.is_ok() {
        let ending = tokio::select! {
            biased;
            // A snapshot from the leader has replaced the state.
            _ = damage.wait_for(Option::is_none) => Ok(()),
            ending = repair_usable_state(&process, &group) => ending,
        };
        group.log.set_lost_state_file(None);
        if let Err(cause) = ending {
            // Without a receiver the process is exiting anyway.
            let _ = process.end.send(cause);
            return;
        }
        process.is_leaving.store(false, Ordering::SeqCst);
        cancel_repair(&group).await;
    }
}

/// Retries the repair until the node must reopen or exit, which it returns as an error. Returns `Ok` if the state turns
/// out to be intact.
async fn repair_usable_state(process: &Process, group: &Group) -> Result<(), NodeError> {
    let log_readers = &group.snapshots.log_readers;
    let repairer = Repairer { process, files: &group.repair, log_readers, is_state_usable: true };
    let read_error_deadline = read_error_deadline(&process.config);
    loop {
        let Some(damage) = group.state.damage().borrow().clone() else { return Ok(()) };
        if clear_passed_read_error(group).await {
            return Ok(());
        }
        let may_pass = damage.kind == DamageKind::ReadError && Instant::now() < read_error_deadline;
        if !may_pass {
            checkpoint_if_file_is_missing(group).await;
            if repairer.attempt(&damage.detail, || View::of(group)).await? {
                break;
            }
            // No payment depends on a read replica's copy.
            if !process.identity.info.read_replica {
                group.log.set_lost_state_file(group.state.missing_file().await);
            }
        }
        sleep(RETRY_PAUSE).await;
    }

    group.log.set_lost_state_file(None);
    let _retained = log_readers.begin(group.repair.index_min());
    // The repair may have succeeded only because the read error has passed.
    if clear_passed_read_error(group).await {
        return Ok(());
    }
    departure::wait_for_turn_to_reopen(process, group).await;
    Err(NodeError::MustReopen)
}

/// Tries to take a new snapshot if a file of the state is missing, because every other snapshot may have lost it too.
async fn checkpoint_if_file_is_missing(group: &Group) {
    if group.state.missing_file().await.is_none() {
        return;
    }
    // An empty state can't be a replacement. Raft's snapshot will fail, but it flushes the state for the next attempt.
    if group.state.flushed_index() == 0 && group.log_stats.lost_files().is_none() {
        group.snapshots.trigger().await;
    }
    if let Err(error) = group.state.snapshot_flushed_state().await {
        tracing::warn!(%error, "failed to take a snapshot of the state, because one of its files is missing");
    }
}

/// Clears the mark on the state if a read error has caused it, and the state is intact. Returns whether it did.
async fn clear_passed_read_error(group: &Group) -> bool {
    let kind = group.state.damage().borrow().as_ref().map(|damage| damage.kind);
    if kind != Some(DamageKind::ReadError) || !group.state.is_intact().await {
        return false;
    }
    tracing::warn!("a read error has passed, and the state is intact; check this node's disk");
    cancel_repair(group).await;
    group.state.clear_read_error().await;
    group.state.damage().borrow().is_none()
}

async fn cancel_repair(group: &Group) {
    if let Err(error) = group.repair.cancel().await {
        tracing::warn!(%error, "failed to remove the files of a repair that is no longer needed");
    }
}

/// Returns the time until which a read error that occurs now is expected to pass.
pub fn read_error_deadline(config: &NodeConfig) -> Instant {
    Instant::now() + shortened(config, READ_ERROR_WAIT)
}

/// Applies the limit that tests and simulations set on a wait.
fn shortened(config: &NodeConfig, wait: Duration) -> Duration {
    config.state_overrides.repair_wait_max.map_or(wait, |limit| limit.min(wait))
}

/// Tries to prepare the replacement of a state that can't be used. Fails if this node has no voter to ask.
///
/// The caller loads the state again even if no voter has qualified, because the fault may have been a wrong read.
pub async fn repair_before_start(process: &Process, files: &Repair, damage: &Damage) -> Result<(), NodeError> {
    let repairer = Repairer { process, files, log_readers: &LogReaders::default(), is_state_usable: false };
    let view = View { membership: Arc::new(files.membership().await?), digests: files.saved_digests().await };
    if !repairer.attempt(&damage.detail, || view.clone()).await? {
        report_outdated_membership(process, &view).await;
    }
    Ok(())
}

/// Tells the operator if too few of the voters that this node knows remain to confirm a snapshot. The node can't learn
/// the new membership without a state. It keeps retrying, because its own files may become readable again.
async fn report_outdated_membership(process: &Process, view: &View) {
    const ADVICE: &str = "this node must be replaced by one with a new node_id and an empty data_dir (jangbu node \
        replace)";
    let known = sources(process, view);
    let known_index = view.membership.log_id().map(|id| id.index);
    let ask = |id| async move {
        let node = view.membership.membership().get_node(&id)?;
        digests::ask(&process.peers, id, node, false).await
    };
    let replies = join_all(known.iter().copied().map(ask)).await;
    let newest = replies.into_iter().flatten().max_by_key(|reply| reply.membership.as_ref().map(|id| id.index));
    let Some(newest) = newest else {
        tracing::error!(?known, "none of the known voters responds. Start them; if they were removed, {ADVICE}");
        return;
    };

    let is_newer = newest.membership.as_ref().map(|id| id.index) > known_index;
    let remaining_count = known.iter().filter(|id| newest.voter_ids.contains(id)).count();
    let has_majority = remaining_count >= quorum::majority(view.membership.voter_ids().count());
    if is_newer && remaining_count < known.len() && !has_majority {
        let voters = newest.voter_ids;
        tracing::error!(?known, ?voters, "the state is damaged, and its membership is outdated, so {ADVICE}");
    }
}

/// Compares an unconfirmed copy with the other voters, until all of them accept it. Never returns.
pub async fn confirm_copied_state(process: Arc<Process>, group: Arc<Group>) {
    wait_for_membership(&group).await;
    let loaded_index = group.state.applied().log_index;
    loop {
        if group.repair.is_unconfirmed_copy() {
            let view = View::of(&group);
            let histories = ask_for_digests(&process, &view).await;
            let accepting =
                histories.values().filter(|of_voter| confirmation::accepts_copy(&view.digests, of_voter, loaded_index));
            if accepting.count() == sources(&process, &view).len() {
                tracing::info!("the other voters have confirmed the repaired state");
                group.repair.confirm_copy().await;
            }
        }
        sleep(Duration::from_millis(process.config.storage.digest_interval_ms)).await;
    }
}

/// Saves this replica's digests periodically. Never returns.
pub async fn save_digests(process: Arc<Process>, group: Arc<Group>) {
    let interval = process.config.state_overrides.save_digests_every.unwrap_or(SAVE_DIGESTS_EVERY);
    loop {
        sleep(interval).await;
        group.repair.save_digests(group.state.digest_history()).await;
    }
}

/// Returns the number of repairs that this node has completed within [`RECENT_DAYS`].
pub fn recent_repairs_count(process: &Process, files: &Repair) -> usize {
    files.count_since(now_s(process).saturating_sub(RECENT_DAYS * 24 * 3_600))
}

/// Waits until Raft has published its membership. Until then, this node would appear to have no peers.
async fn wait_for_membership(group: &Group) {
    let mut metrics = group.raft.server_metrics();
    while metrics.borrow_watched().membership_config.log_id().is_none() {
        if metrics.changed().await.is_err() {
            // Raft has stopped, so this task is about to be cancelled.
            return std::future::pending().await;
        }
    }
}

fn now_s(process: &Process) -> u64 {
    Duration::from_nanos(process.environment.clock.wall_ns()).as_secs()
}

/// What the damaged node itself knows.
#[derive(Clone)]
struct View {
    membership: Arc<StoredMembership>,
    digests: DigestHistory,
}

impl View {
    fn of(group: &Group) -> Self {
        let membership = group.raft.server_metrics().borrow_watched().membership_config.clone();
        Self { membership, digests: group.state.digest_history() }
    }
}

struct Repairer<'a> {
    process: &'a Process,
    files: &'a Repair,
    /// A reader keeps the entries that follow the replacement from being purged.
    log_readers: &'a LogReaders,
    /// Whether the node is running with its damaged state.
    is_state_usable: bool,
}

impl Repairer<'_> {
    /// Tries this node's own snapshot, and then the voters for a while. Returns whether a replacement is ready. Fails
    /// if the node must exit.
    async fn attempt(&self, reason: &str, own_view: impl Fn() -> View) -> Result<bool, NodeError> {
        let repairs_count = recent_repairs_count(self.process, self.files);
        if repairs_count >= RECENT_REPAIRS_MAX
            && departure::try_to_leave(self.process, &own_view().membership, Counted::Undamaged).await
        {
            return Err(NodeError::FailingDisk { reason: reason.to_owned(), repairs_count, days: RECENT_DAYS });
        }
        tracing::error!(reason, "the state is damaged; starting a repair");
        self.files.record_start(now_s(self.process)).await;

        let began = Instant::now();
        if self.repair_locally().await {
            return Ok(true);
        }
        if !self.is_state_usable && sources(self.process, &own_view()).is_empty() {
            return Err(StoreError::DamagedState(reason.to_owned()).into());
        }
        // Verifying a large snapshot takes hours, so most of the time is spent on the voters before that is repeated.
        let deadline = Instant::now() + RETRY_PAUSE + 10 * began.elapsed();
        while !self.repair_from_a_voter(&own_view).await {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            sleep(RETRY_PAUSE).await;
        }
        Ok(true)
    }

    /// Returns whether this node's own snapshot has become the replacement.
    async fn repair_locally(&self) -> bool {
        let _retained = self.log_readers.begin(self.files.index_min());
        let used = self.files.use_own_snapshot().await;
        if let Err(error) = &used {
            tracing::info!(%error, "failed to repair the state from this node's own snapshot");
        }
        used.is_ok()
    }

    /// Tries each voter in turn, and returns whether the snapshot of one has become the replacement.
    async fn repair_from_a_voter(&self, own_view: impl Fn() -> View) -> bool {
        for peer in sources(self.process, &own_view()) {
            match self.repair_from(peer, &own_view).await {
                Ok(()) => return true,
                Err(error) => tracing::warn!(peer, %error, "failed to repair the state from a peer; will retry"),
            }
        }
        false
    }

    async fn repair_from(&self, source: u64, own_view: impl Fn() -> View) -> Result<(), FetchError> {
        let view = own_view();
        let node = view.membership.membership().get_node(&source).ok_or(FetchError::Unconfirmed)?;
        let link = self.process.peers.link(source, node, Purpose::Snapshot);
        let fetch = Fetch { process: self.process, files: self.files, link };
        let index = fetch.prepare().await?;
        let _retained = self.log_readers.begin(index);

        let this_node = self.process.config.node_id;
        let mut histories = ask_for_digests(self.process, &view).await;
        let own_digests = if self.files.is_unconfirmed_copy() { DigestHistory::new() } else { own_view().digests };
        histories.insert(this_node, own_digests);
        match confirmation::check_source(source, index, this_node, &histories, view.membership.get_joint_config()) {
            Confirmation::Full => {}
            Confirmation::Provisional => {
                self.files.expect_unconfirmed_copy(source).await.map_err(ReceiveError::from)?
            }
            Confirmation::None => return Err(FetchError::Unconfirmed),
        }
        fetch.download(index).await
    }
}

/// Returns the other voters. A read replica has no sources, because it may not put such a load on the voters.
fn sources(process: &Process, view: &View) -> Vec<u64> {
    if process.identity.info.read_replica {
        return Vec::new();
    }
    view.membership.voter_ids().filter(|id| *id != process.config.node_id).collect()
}

/// Returns the digests of the other voters that respond.
async fn ask_for_digests(process: &Process, view: &View) -> BTreeMap<u64, DigestHistory> {
    let ask = |id| async move {
        let node = view.membership.membership().get_node(&id)?;
        Some((id, digests::ask_for_history(&process.peers, id, node).await?))
    };
    join_all(sources(process, view).into_iter().map(ask)).await.into_iter().flatten().collect()
}
