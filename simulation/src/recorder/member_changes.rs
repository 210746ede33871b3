//! The state that the cluster shares with the operator who changes the members (`actors/member_changes.rs`).

use std::collections::BTreeSet;

/// What the operator and the cluster tell each other. Nodes are named by their indexes.
#[derive(Default)]
pub struct MemberChanges {
    pub began_ns: Option<u64>,
    /// Whether a promotion or a removal is in flight or in doubt.
    pub voters_may_change: bool,
    /// The actions that the cluster performs at its next step.
    pub actions: Vec<HostAction>,
    /// The result of [`HostAction::ReadVoters`]. It has two sets if the configuration is joint.
    pub logged_voters: Vec<BTreeSet<u64>>,
    /// The nodes that have ended because they consider themselves removed, until that is checked.
    pub ended_as_removed: Vec<usize>,
    /// The nodes that the watcher doesn't poll, because they are unfit or switched off for good.
    pub unwatched: BTreeSet<usize>,
}

/// Something that the operator asks the cluster to do to a host.
#[derive(Debug, Clone, Copy)]
pub enum HostAction {
    StartSpare,
    /// Starts a node with an empty disk under an id that isn't its own.
    StartWithId(u64),
    Kill {
        node: usize,
        after_ms: u64,
        for_ms: u64,
    },
    PowerOff {
        node: usize,
        for_ms: u64,
    },
    CutOff {
        node: usize,
        for_ms: u64,
    },
    /// Restarts a node, which then advertises its second address.
    Move(usize),
    SwitchOff(usize),
    /// Reads the newest voters in a node's durable log, if they were logged after an index.
    ReadVoters {
        node: usize,
        after_index: u64,
    },
}
