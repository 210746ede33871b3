//! Inspects the directory of a stopped node, without changing it: log, vote, snapshots and state.
//!
//! Invariants
//! * The directory is locked during the inspection, so no node can use it at the same time.
//! * The node's data is never changed, and damage is reported but not repaired. RocksDB does write its own messages to
//!   the file `LOG`.
//! * The caller sets a limit on the amount of data returned.
//!
//! Not here: displaying the results (`ops/cli/src/monitoring/inspect.rs`).

use std::{collections::BTreeSet, ops::Range, path::Path, sync::Arc};

use jangbu_proto::batch::{Batch, Kind};
use openraft::EntryPayload;

use crate::{
    CACHE_BYTES, DataDirectory, DirectoryStatus, Identity, StoreError,
    engine::{DAMAGE_MARKER, Usage, rocks::RocksEngines},
    group_directory::GroupDirectory,
    log::{InspectedPart, LostEnd, RecoveryRules, inspect_part},
    manifest::{self, Manifest},
    state_header::StateHeader,
    type_config::{Command, Entry, LogId, Vote, encode_membership},
    vfs::{StdVfs, Vfs, read_file},
};

/// A node has one group so far.
const GROUP: u32 = 0;

/// A stopped node's directory, locked.
pub struct Inspector {
    vfs: Arc<dyn Vfs>,
    pub(crate) directory: DataDirectory,
    pub(crate) group: GroupDirectory,
    accepts_lost_end: bool,
}

/// The log's contents, with some of its entries.
pub struct LogView {
    pub vote: Option<Vote>,
    pub committed: Option<LogId>,
    pub purged: Option<LogId>,
    /// The indexes of all entries.
    pub held: Range<u64>,
    pub entries: Vec<EntryView>,
    /// The loss that [`Inspector::accept_lost_end`] has allowed, if there is any.
    pub lost_end: Option<LostEnd>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryView {
    pub log_id: LogId,
    pub payload: PayloadView,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PayloadView {
    /// The first entry of a leader's term.
    Blank,
    /// Requests of clients, and the names of their authors.
    Batch { time: u64, requests: usize, events: usize, bytes: usize, authors: Vec<String> },
    /// Requests of clients that were marked as skipped (`skip.rs`).
    Skipped { requests: usize, events: usize, bytes: usize, authors: Vec<String> },
    /// An expiry entry, which expires pending transfers.
    Expiry { time: u64 },
    /// An administrative action.
    Admin { time: u64, bytes: usize },
    /// An entry that this binary can't read, and why.
    Unreadable { bytes: usize, reason: String },
    /// Voters (two sets while they change) and all nodes with their peer addresses.
    Membership { configs: Vec<Vec<u64>>, nodes: Vec<(u64, String)> },
}

pub struct SnapshotView {
    pub name: String,
    /// The snapshot's manifest, or the reason why it is invalid.
    pub manifest: Result<Manifest, String>,
}

pub struct StateView {
    pub number: u64,
    /// The reason, if this replica was fenced and must not start.
    pub fenced: Option<String>,
    /// Whether the node has found damage in this state.
    pub is_damaged: bool,
    pub header: StateHeader,
    pub usage: Usage,
}

impl Inspector {
    /// Locks the directory. Fails while a node has it open, or if it is not a node's. Blocks on a disk, like every
    /// method here.
    pub fn open(data_dir: &Path) -> Result<Self, StoreError> {
        let vfs: Arc<dyn Vfs> = Arc::new(StdVfs);
        let directory = DataDirectory::open_existing(vfs.clone(), data_dir)?;
        let engines = Arc::new(RocksEngines::new(CACHE_BYTES));
        let group = GroupDirectory::new(vfs.clone(), engines, data_dir.join(format!("group-{GROUP}")));
        Ok(Self { vfs, directory, group, accepts_lost_end: false })
    }

    /// Sets whether [`Self::log`] reads a log that ends before its anchor, or has no anchor. By default, it fails.
    pub fn accept_lost_end(self, accepts_lost_end: bool) -> Self {
        Self { accepts_lost_end, ..self }
    }

    /// Returns the last index that the node's newest snapshot covers.
    pub(crate) fn snapshot_index(&self) -> Result<Option<u64>, StoreError> {
        crate::snapshot::newest_index(&self.group)
    }

    pub fn identity(&self) -> Identity {
        self.directory.identity()
    }

    /// Reads and verifies the whole log; returns the entries of `wanted`, at most `entries_max`.
    pub fn log(&self, wanted: Range<u64>, entries_max: usize) -> Result<LogView, StoreError> {
        let InspectedPart { inspection, held, lost_end } = self.log_part(wanted, entries_max)?;
        let entries = inspection.entries.into_iter().map(EntryView::of).collect();
        Ok(LogView {
            vote: inspection.vote,
            committed: inspection.committed,
            purged: inspection.purged,
            held,
            entries,
            lost_end,
        })
    }

    /// Does what [`Self::log`] does, but returns the entries themselves.
    pub(crate) fn log_part(&self, wanted: Range<u64>, entries_max: usize) -> Result<InspectedPart, StoreError> {
        let rules = RecoveryRules {
            must_exist: self.directory.is_initialized(),
            snapshot_index: self.snapshot_index()?,
            accepts_lost_end: self.accepts_lost_end,
            log_fingerprint: self.directory.log_fingerprint(),
        };
        inspect_part(&*self.vfs, &self.group.log(), GROUP, rules, wanted, entries_max)
    }

    /// Lists the complete snapshots, and a snapshot that is being received.
    pub fn snapshots(&self) -> Result<Vec<SnapshotView>, StoreError> {
        let mut views = Vec::new();
        for parent in [self.group.snapshots(), self.group.incoming()] {
            for dir in self.group.io("listing", &parent, self.vfs.list(&parent))? {
                let path = dir.join(manifest::FILE_NAME);
                if !self.vfs.exists(&path) {
                    continue;
                }
                let manifest = match self.group.io("reading", &path, read_file(&*self.vfs, &path)) {
                    Ok(bytes) => Manifest::parse(&bytes).map_err(|error| error.to_string()),
                    Err(error) if error.is_read_error() => Err(error.to_string()),
                    Err(error) => return Err(error),
                };
                let name = dir.strip_prefix(parent.parent().unwrap_or(&parent)).unwrap_or(&dir).display().to_string();
                views.push(SnapshotView { name, manifest });
            }
        }
        Ok(views)
    }

    pub fn state(&self) -> Result<StateView, StoreError> {
        let dir = self.group.snapshots();
        let number = self.group.current()?.ok_or_else(|| StoreError::Refused {
            path: dir.with_file_name("CURRENT"),
            reason: "this node has no state: the CURRENT file doesn't exist".into(),
        })?;
        let engine = self.group.engines.open_read_only(&self.group.state(number))?;
        let header = StateHeader::read(&*engine)?;
        let usage = engine.usage();
        let is_damaged = self.vfs.exists(&self.group.state(number).join(DAMAGE_MARKER));
        Ok(StateView { number, fenced: self.group.fence()?, is_damaged, header, usage })
    }

    /// Returns the state for a command that changes the log. Refuses a state that the next start would replace,
    /// because the replacement could undo the change.
    pub fn state_for_recovery(&self) -> Result<StateView, StoreError> {
        let replacement = self.group.replacement();
        let remedy = match self.directory.status() {
            DirectoryStatus::Active => "start the node first so that it can repair its state",
            _ => "the node can't repair its state, because it can no longer start in its old cluster",
        };
        let refuse = |why: &str| StoreError::Refused {
            path: replacement.parent().unwrap_or(&replacement).to_owned(),
            reason: format!("{why}; {remedy}"),
        };
        if self.vfs.exists(&replacement) {
            return Err(refuse("a repair is unfinished"));
        }
        self.state().map_err(|error| match error {
            StoreError::Corrupt(_) => refuse(&error.to_string()),
            error => error,
        })
    }
}

impl EntryView {
    fn of(entry: Entry) -> Self {
        let payload = match entry.payload {
            EntryPayload::Blank => PayloadView::Blank,
            EntryPayload::Normal(Command(body)) => PayloadView::of_command(body),
            EntryPayload::Membership(membership) => {
                let membership = encode_membership(&membership);
                PayloadView::Membership {
                    configs: membership.configs.into_iter().map(|voters| voters.into_iter().collect()).collect(),
                    nodes: membership.nodes.into_iter().map(|(id, node)| (id, node.peer_address)).collect(),
                }
            }
        };
        Self { log_id: entry.log_id, payload }
    }
}

impl PayloadView {
    fn of_command(body: bytes::Bytes) -> Self {
        let bytes = body.len();
        let batch = match Batch::parse(body) {
            Ok(batch) => batch,
            Err(malformed) => return Self::Unreadable { bytes, reason: malformed.to_string() },
        };
        let time = batch.time();
        let requests = batch.requests().len();
        let events = batch.events_count();
        let authors: BTreeSet<&str> = batch.requests().map(|request| request.author.as_str()).collect();
        let authors = authors.into_iter().map(str::to_owned).collect();
        match batch.kind() {
            Kind::Batch => Self::Batch { time, requests, events, bytes, authors },
            Kind::Skipped => Self::Skipped { requests, events, bytes, authors },
            Kind::Expiry => Self::Expiry { time },
            Kind::Admin => Self::Admin { time, bytes },
        }
    }
}
