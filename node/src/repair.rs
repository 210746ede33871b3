//! Repairs a corrupt state from this node's own snapshot, or else from the snapshot of a voter.
//!
//! The repair only prepares a replacement, which the store installs when it is next loaded. It needs no running Raft,
//! so it works in two situations:
//!
//! * The state is still usable. The node keeps voting and applying, and reopens itself when the replacement is ready.
//! * The state can't be loaded, or an entry needs a damaged value. The node repairs it before Raft starts.
//!
//! Invariants
//! * A voter's snapshot is used only if a majority confirms that voter's digest (`repair/confirmation.rs`).
//! * If no voter qualifies, nothing changes, and the repair is retried.
//!
//! Not here: finding damage (`group/scrubber.rs`), reopening the node (`node.rs`), the files and the log
//! (`raft-store/src/snapshot/repair.rs`).

mod confirmation;
mod fetch;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use jangbu_raft_store::{DigestHistory, ReceiveError, Repair, StoreError, type_config::StoredMembership};
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, sleep};

use self::{
    confirmation::Confirmation,
    fetch::{Fetch, FetchError},
};
use crate::{
    error::NodeError,
    group::{Group, digests, log_readers::LogReaders},
    peers::Purpose,
    process::Process,
};

/// A node that finds damage after this many recent repairs has a failing disk. It stops unless the quorum needs it.
pub const RECENT_REPAIRS_MAX: usize = 2;

/// For how many days a repair counts as recent.
pub const RECENT_DAYS: u64 = 7;

/// The pause after all voters have been tried in vain.
pub const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// How often the digests are saved, in case this node crashes and its state then can't be loaded.
const SAVE_DIGESTS_EVERY: Duration = Duration::from_secs(60);

/// Waits for damage to the state, prepares its replacement, and then asks the node to reopen.
pub async fn repair_when_damaged(process: Arc<Process>, group: Arc<Group>) {
    wait_for_membership(&group).await;
    let repairer = Repairer { process: &process, files: &group.repair, log_readers: &group.snapshots.log_readers };
    let own_view = || View::of(&group);
    let mut damage = group.state.damage();
    while damage.wait_for(Option::is_some).await.is_ok() {
        let Some(reason) = damage.borrow().clone() else { continue };
        let repair = async {
            if !repairer.repair_locally(&reason, &own_view()).await? {
                while !repairer.repair_from_a_voter(own_view).await {
                    sleep(RETRY_PAUSE).await;
                }
            }
            Ok::<_, NodeError>(())
        };
        let repaired = tokio::select! {
            biased;
            // A snapshot from the leader has replaced the state.
            _ = damage.wait_for(Option::is_none) => continue,
            repaired = repair => repaired,
        };
        // Without a receiver the process is exiting anyway.
        let _ = process.end.send(repaired.err().unwrap_or(NodeError::MustReopen));
        return;
    }
}

/// Tries to prepare the replacement of a state that can't be used. Fails if this node has no voter to ask.
///
/// The caller loads the state again even if no voter has qualified, because the fault may have been a wrong read.
pub async fn repair_before_start(process: &Process, files: &Repair, reason: String) -> Result<(), NodeError> {
    let repairer = Repairer { process, files, log_readers: &LogReaders::default() };
    let view = View { membership: Arc::new(files.membership().await?), digests: files.saved_digests().await };
    let began = Instant::now();
    if repairer.repair_locally(&reason, &view).await? {
        return Ok(());
    }
    // Verifying a large snapshot takes hours, so most of the time is spent on the voters before that is repeated.
    let deadline = Instant::now() + RETRY_PAUSE + 10 * began.elapsed();
    if sources(process, &view).is_empty() {
        return Err(StoreError::DamagedState(reason).into());
    }
    while !repairer.repair_from_a_voter(|| view.clone()).await && Instant::now() < deadline {
        sleep(RETRY_PAUSE).await;
    }
    Ok(())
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
}

impl Repairer<'_> {
    /// Begins a repair, and returns whether this node's own snapshot has become the replacement.
    async fn repair_locally(&self, reason: &str, view: &View) -> Result<bool, NodeError> {
        let repairs_count = recent_repairs_count(self.process, self.files);
        if repairs_count >= RECENT_REPAIRS_MAX && !self.is_needed_for_quorum(view).await {
            return Err(NodeError::FailingDisk { reason: reason.to_owned(), repairs_count, days: RECENT_DAYS });
        }
        tracing::error!(reason, "the state is damaged; starting a repair");
        self.files.record_start(now_s(self.process)).await;

        let _retained = self.log_readers.begin(self.files.index_min());
        let used = self.files.use_own_snapshot().await;
        if let Err(error) = &used {
            tracing::info!(%error, "failed to repair the state from this node's own snapshot");
        }
        Ok(used.is_ok())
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

    /// Returns whether there are other voters, but too few of them respond to form a quorum without this node.
    async fn is_needed_for_quorum(&self, view: &View) -> bool {
        let responding_count = ask_for_digests(self.process, view).await.len();
        !sources(self.process, view).is_empty() && responding_count <= view.membership.voter_ids().count() / 2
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
