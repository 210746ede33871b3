//! A backup, which reads a snapshot and then the log with the calls of `jangbu backup run`.
//!
//! It visits one member after the other, also those that are cut off from their peers. Mostly it continues after its
//! last entry, and reads another snapshot if the next entry was purged. Sometimes it reads older entries again.
//! It stays with a node that lags, to read at the moments when that node is stale and when it begins to catch up.
//! A mark is a node's report of its state at one entry: the digest, the log time, and the hash of the audit trail.
//!
//! Invariants
//! * Entries arrive without a gap or a repetition, and a mark belongs to the last entry before it.
//! * A call without `follow` ends with a mark, and not before what the node had applied. One with `follow` never ends.
//! * A node refuses another history and purged entries, and a stale node refuses to finish a call.
//! * After healing, the backup catches up.
//!
//! Not here: the contents of entries and marks (`invariants/backups_are_true.rs`), and snapshots (`snapshot.rs`).

mod snapshot;

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use jangbu_proto::{
    PEER_MESSAGE_BYTES_MAX,
    cluster::v1::{
        AuditRecord, AuditRequest, EntryId, ReadLogReply, ReadLogRequest, StateMark, StatusReply, StatusRequest,
    },
    reason,
};
use jangbu_raft_store::{LogId, log_id, manifest::hex, type_config::decode_entry};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Status, Streaming};

use super::{
    HEALING_MAX, PAGE_ROWS, RETRY_PAUSE,
    operator_api::{Stub, stub_of},
};
use crate::{
    invariants::{
        Notice,
        backups_are_true::{self, State},
    },
    marks,
    plan::Plan,
    random::Rng,
    recorder::{Phase, Recorder},
};

/// The longest read from a node. A node that is cut off first tries for two seconds to record the call.
const VISIT_MAX: Duration = Duration::from_secs(6);

/// A node that lacks more committed entries than this is watched until it applies some.
const LAG_ENTRIES: u64 = 20;

/// How long a node that lags is watched at most, and how often it is asked for its status.
const WATCH_MAX: Duration = Duration::from_secs(20);
const WATCH_EVERY: Duration = Duration::from_millis(25);

/// A node that takes longer to report its status is passed over. A far node needs a few round trips.
const STATUS_MAX: Duration = Duration::from_millis(600);

/// The staleness above which a node must not serve its log, and a few steps of the simulated clock.
const STALENESS_MAX: Duration = Duration::from_millis(5_010);

/// How long a call reads the log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadMode {
    /// The node ends the call after its last applied entry.
    ToEnd,
    /// The node sends new entries until the backup cancels the call.
    Follow,
}

/// Why a visit has ended early.
enum Failure {
    /// The call failed, as any call may under faults.
    Call(Status),
    /// The node broke a promise. The text continues a sentence that begins with the node's name.
    Violation(String),
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self::Call(status)
    }
}

/// The node that the backup is visiting.
struct Source {
    node: usize,
    stub: Stub,
    /// How often the node had stopped or started when the visit began.
    incarnation: u64,
    /// The node's applied index before the current call.
    applied_index: u64,
    /// The node's purged index when the visit began.
    purged_index: u64,
}

/// How far one call has read the log.
struct Position {
    last_index: u64,
    /// Whether entries have arrived since the last mark.
    awaits_mark: bool,
}

/// The actor, and what it has archived so far.
pub struct Backup {
    recorder: Recorder,
    rng: Rng,
    members: Rc<RefCell<Vec<usize>>>,
    incarnations: Rc<RefCell<Vec<u64>>>,
    /// Whether the plan flips bits, so that two reads of a snapshot's file may differ.
    may_files_change: bool,
    /// The ids of the entries that were read and of those at which a snapshot ended, by their indexes.
    archived: BTreeMap<u64, LogId>,
    state_marks: Vec<StateMark>,
    needs_snapshot: bool,
    visits_count: usize,
    /// After the load, the backup must reach this index.
    final_index: Option<u64>,
    is_done: bool,
}

impl Backup {
    pub fn new(
        recorder: Recorder,
        plan: &Plan,
        members: Rc<RefCell<Vec<usize>>>,
        incarnations: Rc<RefCell<Vec<u64>>>,
    ) -> Self {
        Self {
            recorder,
            rng: Rng::new(plan.seed, "backup"),
            members,
            incarnations,
            may_files_change: plan.faults.iter().any(|fault| fault.kind.may_corrupt_snapshot()),
            archived: BTreeMap::new(),
            state_marks: Vec::new(),
            needs_snapshot: true,
            visits_count: 0,
            final_index: None,
            is_done: false,
        }
    }

    /// Reads until the load ends, and then catches up.
    pub async fn run(mut self) {
        self.recorder.data().callers_running += 1;
        while self.recorder.phase() <= Phase::Load {
            sleep(Duration::from_millis(self.rng.range(20, 200))).await;
            if self.recorder.is_under_load() && !self.is_done {
                self.visit_next_member().await;
            }
        }
        self.catch_up().await;
        self.recorder.data().callers_running -= 1;
    }

    /// Visits members until the backup has every entry that is now known as committed.
    async fn catch_up(&mut self) {
        let final_index = self.recorder.data().committed_index;
        self.final_index = Some(final_index);

        // The backup gives up before the finisher does, so that the violation names the backup.
        let deadline = Instant::now() + self.recorder.network().scale(HEALING_MAX) - 3 * VISIT_MAX;
        while !self.is_done && Instant::now() < deadline {
            sleep(RETRY_PAUSE).await;
            self.visit_next_member().await;
        }
        if !self.is_done {
            self.recorder.violation("the_cluster_heals", format!("the backup did not reach entry {final_index}"));
        }
    }

    /// Visits the member whose turn it is, and records how the visit ended.
    async fn visit_next_member(&mut self) {
        let members = self.members.borrow().clone();
        let node = members[self.visits_count % members.len()];
        self.visits_count += 1;
        let visited = self.visit(node).await;

        let name = format!("n{}", node + 1);
        match visited {
            Ok(()) => self.recorder.line("backup", "answered", format!("{name}: up to {}", self.last_index())),
            Err(Failure::Call(status)) => {
                // The message may name a real file, and the trace must not.
                let text = format!("{name}: {:?} {}", status.code(), reason::details(&status).reason);
                self.recorder.line("backup", "unavailable", text);
            }
            Err(Failure::Violation(text)) => {
                self.recorder.violation(backups_are_true::NAME, format!("{name} {text}"));
                self.is_done = true;
            }
        }
    }

    /// Watches a node that lags under load, and reads from any other node. Skips a node that has applied nothing, or
    /// after the load a node that lacks the final index.
    async fn visit(&mut self, node: usize) -> Result<(), Failure> {
        let mut source = self.connect(node).await?;
        let applied_index_min = self.final_index.unwrap_or(1);
        if source.applied_index < applied_index_min {
            return Ok(());
        }
        if self.final_index.is_none() && !self.archived.is_empty() && self.lags(&source) {
            return self.watch(&mut source).await;
        }
        within(VISIT_MAX, self.read(source)).await
    }

    /// Reads from a node that lags: once when it is stale, and again as soon as its state advances. If a snapshot has
    /// advanced the state, the log either still has its superseded tail, or has just been purged.
    async fn watch(&mut self, source: &mut Source) -> Result<(), Failure> {
        let after = self.archived_up_to(source.applied_index);
        let deadline = Instant::now() + WATCH_MAX;
        let mut was_stale = false;
        while self.recorder.phase() <= Phase::Load && Instant::now() < deadline {
            let status = within(STATUS_MAX, self.status_of_same_process(source)).await?;
            if status.applied_index > source.applied_index {
                source.applied_index = status.applied_index;
                let mode = if self.rng.percent(25) { ReadMode::Follow } else { ReadMode::ToEnd };
                return within(VISIT_MAX, self.read_log(source, after, mode)).await;
            }

            // The margin covers the latency of the replies, which `check_end` counts in the node's favour.
            let is_stale = Duration::from_nanos(status.staleness_ns) > STALENESS_MAX + STATUS_MAX / 2;
            if is_stale && !was_stale {
                was_stale = true;
                let read = within(VISIT_MAX, self.read_log(source, after, ReadMode::ToEnd)).await;
                if matches!(read, Err(Failure::Violation(_))) {
                    return read;
                }
            }
            sleep(WATCH_EVERY).await;
        }
        Ok(())
    }

    /// Under load, makes one random call. After the load, reads the rest of the log and makes the final checks.
    async fn read(&mut self, mut source: Source) -> Result<(), Failure> {
        if self.needs_snapshot {
            self.read_snapshot(&mut source).await?;
        }
        let last = self.archived_up_to(u64::MAX);
        if self.final_index.is_some() {
            self.read_log(&mut source, last, ReadMode::ToEnd).await?;
            self.check_audit_hashes(&mut source).await?;
            self.is_done = true;
            return self.read_purged(&mut source).await;
        }

        // A node that is behind the backup has something to send only after an earlier entry.
        let applied = self.archived_up_to(source.applied_index);
        let entries_back = *self.rng.pick(&[1, 10, 100, 500]);
        let earlier = self.archived_up_to(applied.index.saturating_sub(entries_back));
        match self.rng.below(16) {
            0 => self.read_snapshot(&mut source).await,
            1 | 2 => self.claim_other_history(&mut source, earlier).await,
            3 | 4 => self.read_purged(&mut source).await,
            5 | 6 => self.read_log(&mut source, earlier, ReadMode::ToEnd).await,
            7..=10 => self.read_log(&mut source, applied, ReadMode::ToEnd).await,
            11 | 12 => self.read_log(&mut source, applied, ReadMode::Follow).await,
            _ => self.read_log(&mut source, last, ReadMode::Follow).await,
        }
    }

    /// Opens a new connection to a node, and reads the status with which the visit begins.
    async fn connect(&self, node: usize) -> Result<Source, Failure> {
        let mut stub = stub_of(node).max_decoding_message_size(PEER_MESSAGE_BYTES_MAX);
        let incarnation = self.incarnations.borrow()[node];
        let Ok(reply) = timeout(STATUS_MAX, stub.status(StatusRequest {})).await else {
            return Err(Status::deadline_exceeded("no status in time").into());
        };
        let status = reply?.into_inner();
        Ok(Source { node, stub, incarnation, applied_index: status.applied_index, purged_index: status.purged_index })
    }

    fn lags(&self, source: &Source) -> bool {
        source.applied_index + LAG_ENTRIES < self.recorder.data().committed_index
    }

    /// Returns the highest archived index, or 0 if nothing is archived.
    fn last_index(&self) -> u64 {
        self.archived.keys().next_back().copied().unwrap_or(0)
    }

    /// Returns the last archived id up to `index`, or the first archived id if all are later.
    fn archived_up_to(&self, index: u64) -> LogId {
        match self.archived.range(..=index).next_back() {
            Some((_, id)) => *id,
            None => *self.archived.values().next().expect("a snapshot was read first"),
        }
    }

    /// Asks for the node's last purged entry, if the backup began before it.
    async fn read_purged(&mut self, source: &mut Source) -> Result<(), Failure> {
        let after = self.archived_up_to(source.purged_index.saturating_sub(1));
        if after.index >= source.purged_index {
            return Ok(());
        }
        self.read_log(source, after, ReadMode::ToEnd).await
    }

    /// Reads the log to its end, or follows it for a while. Then checks how the call has ended.
    async fn read_log(&mut self, source: &mut Source, after: LogId, mode: ReadMode) -> Result<(), Failure> {
        let began = Instant::now();
        let mut replies = source.open_log(after, mode).await?;
        let mut position = Position { last_index: after.index, awaits_mark: false };
        let limit = match mode {
            ReadMode::ToEnd => VISIT_MAX,
            ReadMode::Follow => Duration::from_millis(self.rng.range(200, 1_500)),
        };

        let Ok(received) = timeout(limit, self.receive(&mut replies, &mut position)).await else {
            return match mode {
                ReadMode::ToEnd => Err(Status::deadline_exceeded("the log did not end in time").into()),
                ReadMode::Follow => Ok(()),
            };
        };
        if let Err(Failure::Call(status)) = &received {
            self.check_refusal(source, status, position.last_index).await?;
        }
        received?;

        match mode {
            ReadMode::ToEnd => self.check_end(source, &position, began).await,
            ReadMode::Follow => Err(Failure::Violation("ended a log that it was asked to follow".into())),
        }
    }

    /// Archives the replies of a call until the call ends.
    async fn receive(&mut self, replies: &mut Streaming<ReadLogReply>, position: &mut Position) -> Result<(), Failure> {
        while let Some(reply) = replies.message().await? {
            self.archive(reply, position).map_err(Failure::Violation)?;
            self.recorder.mark(&marks::BACKUP_READ_LOG);
        }
        Ok(())
    }

    /// Checks that a reply's entries and mark continue at `position`, and passes them to the invariants.
    fn archive(&mut self, reply: ReadLogReply, position: &mut Position) -> Result<(), String> {
        for bytes in reply.entries {
            let entry = decode_entry(bytes).map_err(|error| format!("sent a malformed entry: {error}"))?;
            if entry.log_id.index != position.last_index + 1 {
                return Err(format!("sent entry {} after entry {}", entry.log_id.index, position.last_index));
            }
            position.last_index += 1;
            self.archived.insert(entry.log_id.index, entry.log_id);
            self.recorder.notify(&Notice::EntryArchived(entry));
        }
        // From now on, `committed_is_durable` demands these entries of a quorum.
        let committed = self.recorder.data().committed_index;
        self.recorder.data().committed_index = committed.max(position.last_index);

        position.awaits_mark = reply.mark.is_none();
        let Some(mark) = reply.mark else { return Ok(()) };
        if mark.log_index != position.last_index {
            return Err(format!("sent the mark of entry {} after entry {}", mark.log_index, position.last_index));
        }
        let state = State { log_index: mark.log_index, digest: hex(&mark.digest), timestamp: mark.timestamp };
        self.recorder.notify(&Notice::StateArchived(state));
        self.state_marks.push(mark);
        Ok(())
    }

    /// Checks a call that has ended without an error, and so claims that the backup is complete.
    async fn check_end(&self, source: &mut Source, position: &Position, began: Instant) -> Result<(), Failure> {
        let status = self.status_of_same_process(source).await?;
        let staleness = Duration::from_nanos(status.staleness_ns);
        let mistake = if position.awaits_mark {
            "without a mark".to_owned()
        } else if !(source.applied_index..=status.applied_index).contains(&position.last_index) {
            format!("while its applied index went from {} to {}", source.applied_index, status.applied_index)
        } else if staleness > STALENESS_MAX + began.elapsed() {
            format!("although it is {staleness:?} stale")
        } else {
            return Ok(());
        };
        Err(Failure::Violation(format!("ended its log at entry {} {mistake}", position.last_index)))
    }

    /// Checks the error of a call that has read up to `last_index`.
    async fn check_refusal(&mut self, source: &mut Source, error: &Status, last_index: u64) -> Result<(), Failure> {
        let cause = reason::details(error).reason;
        if cause == reason::HISTORY_DIFFERS {
            return Err(Failure::Violation(format!("refused the cluster's own history: {}", error.message())));
        }
        if cause == reason::STALE {
            self.recorder.mark(&marks::BACKUP_MET_STALE);
        }
        if cause != reason::GONE_BY {
            return Ok(());
        }

        self.recorder.mark(&marks::BACKUP_MET_PURGE);
        self.needs_snapshot = last_index == self.last_index();

        let status = self.status_of_same_process(source).await?;
        // While a snapshot is installed, the state may be ahead of what the status says about the log.
        let is_installing = status.applied_index > status.committed_index.min(status.last_log_index);
        let has_next_entry = status.snapshot_index.max(status.purged_index) <= last_index;
        if has_next_entry && !is_installing {
            return Err(Failure::Violation(format!("says that entry {} was purged, and has it", last_index + 1)));
        }
        Ok(())
    }

    /// Returns the node's status. Fails if the node has restarted during the visit, because its indexes may then fall.
    async fn status_of_same_process(&self, source: &mut Source) -> Result<StatusReply, Failure> {
        let status = source.stub.status(StatusRequest {}).await?.into_inner();
        if self.incarnations.borrow()[source.node] != source.incarnation {
            return Err(Status::unavailable("the node has restarted").into());
        }
        Ok(status)
    }

    /// Asks for the log after an entry that has the index of `real`, but another term or leader. The node must not
    /// send anything.
    async fn claim_other_history(&mut self, source: &mut Source, real: LogId) -> Result<(), Failure> {
        let leader = real.leader_id;
        let forged = match self.rng.below(3) {
            0 => log_id(0, leader.node_id, real.index),
            1 => log_id(leader.term + 1_000, leader.node_id, real.index),
            _ => log_id(leader.term, leader.node_id + 1_000, real.index),
        };

        let mut replies = source.open_log(forged, ReadMode::ToEnd).await?;
        match replies.message().await {
            Ok(Some(_)) => Err(Failure::Violation(format!("continued after entry {forged}, which is {real}"))),
            Ok(None) => Ok(()),
            Err(status) => {
                if reason::details(&status).reason == reason::HISTORY_DIFFERS {
                    self.recorder.mark(&marks::BACKUP_HISTORY_REFUSED);
                }
                Err(status.into())
            }
        }
    }

    /// Compares the marks with the audit trail of a node that has applied all archived entries.
    async fn check_audit_hashes(&self, source: &mut Source) -> Result<(), Failure> {
        let records = source.read_audit_trail().await?;
        // A node that has restarted may not have applied all archived entries again.
        self.status_of_same_process(source).await?;

        for mark in &self.state_marks {
            let is_right = match records.iter().rfind(|record| record.log_index <= mark.log_index) {
                Some(record) => mark.audit_hash == record.hash,
                None => mark.audit_hash[..] == [0u8; 32],
            };
            if !is_right {
                let text = format!("has another audit trail than the backup's mark of entry {}", mark.log_index);
                return Err(Failure::Violation(text));
            }
        }
        Ok(())
    }
}

/// Fails `call` if it takes longer than `limit`.
async fn within<T>(limit: Duration, call: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    timeout(limit, call).await.map_err(|_| Status::deadline_exceeded("no reply in time"))?
}

impl Source {
    /// Reads all audit records, page by page.
    async fn read_audit_trail(&mut self) -> Result<Vec<AuditRecord>, Status> {
        let mut records = Vec::new();
        loop {
            let request = AuditRequest { from_number: records.len() as u64 + 1, limit: PAGE_ROWS };
            let page = self.stub.audit(request).await?.into_inner();
            records.extend(page.records);
            if records.len() as u64 >= page.records_count {
                return Ok(records);
            }
        }
    }

    /// Starts a `ReadLog` call for the entries that follow `after`.
    async fn open_log(&mut self, after: LogId, mode: ReadMode) -> Result<Streaming<ReadLogReply>, Status> {
        let after = EntryId { term: after.leader_id.term, node_id: after.leader_id.node_id, index: after.index };
        let follow = mode == ReadMode::Follow;
        let response =
            self.stub.read_log(ReadLogRequest { after: Some(after), follow, ..ReadLogRequest::default() }).await?;
        Ok(response.into_inner())
    }
}
