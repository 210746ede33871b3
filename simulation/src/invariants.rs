//! The invariants that are checked during a run, on every replica: one file each, and a table of them all.
//!
//! They see what operators see: the status of each node, polled all the time. What needs the clients' responses is in
//! the auditor, and in `payments_go_on.rs`, `leaders_stay.rs` and `each_event_arrives_once.rs`.
//!
//! To add an invariant: a file with a type that implements [`Invariant`], and a line in [`all`] and [`TABLE`].

mod applied_is_monotone;
pub mod backups_are_true;
mod committed_is_durable;
mod digests_agree;
pub mod each_event_arrives_once;
mod impact;
mod indexes_are_ordered;
mod leader_ids_rise;
pub mod leaders_stay;
mod log_time_is_right;
mod membership_changes_are_durable;
pub mod payments_go_on;
mod read_replicas_never_vote;
pub mod suspensions_hold;
mod term_is_monotone;
mod version_is_known;
mod version_is_known_to_all;
mod version_only_rises;
mod voters;
mod votes_are_durable;

use std::collections::BTreeSet;

use jangbu_proto::cluster::v1::{MemberStatus, StatusReply};
use jangbu_raft_store::log::Inspection;

/// The status of one node at one moment.
#[derive(Debug, Clone)]
pub struct Observation {
    pub at_ns: u64,
    /// The index of the node, counted over all nodes that ever were.
    pub node: usize,
    /// This number changes whenever the node crashes, is restarted, or reopens its store for a repair.
    pub incarnation: u64,
    pub status: StatusReply,
}

/// One process of a node, from its start to its crash or stop.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Process {
    node: usize,
    incarnation: u64,
}

/// Returns the voters and the ordinary learners that a status names.
pub fn without_read_replicas(status: &StatusReply) -> impl Iterator<Item = &MemberStatus> {
    status.members.iter().filter(|member| member.node.as_ref().is_none_or(|node| !node.read_replica))
}

fn member_id(member: &MemberStatus) -> Option<u64> {
    member.node.as_ref().map(|node| node.node_id)
}

/// The durable content of all disks, those of crashed nodes included.
pub struct Disks<'a> {
    pub nodes: &'a [DurableNode],
    /// The highest log index that any node has reported as committed.
    pub committed: u64,
    /// Membership changes that were acknowledged to an operator since the last check.
    pub acknowledged_members: &'a [AcknowledgedMember],
}

/// An acknowledged membership change: a node is a voter now, or no longer a member.
#[derive(Debug, Clone)]
pub struct AcknowledgedMember {
    pub id: u64,
    pub voter: bool,
}

/// What the plan destroyed of a disk's synced data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    None,
    /// Something is damaged; what the log still accepts must be right.
    Some,
    All,
}

/// The durable part of one node's disk.
pub struct DurableNode {
    pub node: usize,
    pub id: u64,
    /// The node was not replaced, and is not a read replica.
    pub voter: bool,
    pub loss: Loss,
    /// The log as recovery would find it. It is `None` if there is no log yet, and an error if the log is unusable.
    pub log: Result<Option<Inspection>, String>,
}

impl DurableNode {
    /// Returns the content of the node's log, unless the log is missing or unusable.
    pub fn inspection(&self) -> Option<&Inspection> {
        match &self.log {
            Ok(inspection) => inspection.as_ref(),
            Err(_) => None,
        }
    }

    /// Returns the term of the vote on the disk, or 0 if there is no vote.
    pub fn durable_term(&self) -> u64 {
        let vote = self.inspection().and_then(|log| log.vote);
        vote.map_or(0, |vote| vote.leader_id.term)
    }
}

/// Events that no node's status shows.
#[derive(Debug, Clone)]
pub enum Notice {
    Binary(Binary),
    /// The node with this id is a read replica.
    ReadReplica {
        id: u64,
    },
    /// An operator asks for the newest version that all nodes know.
    FinalizeRequested {
        at_ns: u64,
    },
    /// The call of the last `FinalizeRequested` has ended, with whatever outcome.
    FinalizeEnded {
        at_ns: u64,
    },
    /// From now on, an operator asks for arbitrary changes of members.
    MemberChangesBegin,
    /// These nodes were the voters at a log index that is committed.
    VotersCommitted {
        log_index: u64,
        voters: BTreeSet<u64>,
    },
    /// The wall clock of a node has become wrong, or right again.
    Clock {
        id: u64,
        is_right: bool,
    },
    /// A backup has got this entry.
    EntryArchived(jangbu_raft_store::Entry),
    /// A backup has got this state, in a mark of the log or in the manifest of a snapshot.
    StateArchived(backups_are_true::State),
    /// A write was answered, with this log time.
    Written {
        invoked_ns: u64,
        answered_ns: u64,
        timestamp: u64,
    },
}

/// A node runs this binary from now on.
#[derive(Debug, Clone)]
pub struct Binary {
    pub at_ns: u64,
    pub id: u64,
    /// The newest cluster version that the binary supports, or `None` if the node is down.
    pub version_max: Option<u32>,
}

/// A property that is checked throughout a run. Each check returns the description of a violation, or `None`.
pub trait Invariant {
    fn name(&self) -> &'static str;

    /// Takes note of an event. A violation that the event shows is returned by the next check.
    fn on_notice(&mut self, _notice: &Notice) {}

    /// Checks the status of one node.
    fn check(&mut self, _observation: &Observation) -> Option<String> {
        None
    }

    /// Checks all disks as they would be after a power failure.
    fn check_disks(&mut self, _disks: &Disks<'_>) -> Option<String> {
        None
    }
}

/// The names of the invariants that `actors/read_replicas.rs` checks.
pub const READ_REPLICAS_REFUSE_RIGHTLY: &str = "read_replicas_refuse_rightly";
pub const READ_ENDPOINTS_ARE_OPTIONAL: &str = "read_endpoints_are_optional";

/// The name of the invariant that `actors/member_changes.rs` checks.
pub const MEMBERS_CHANGE_BY_THE_RULES: &str = "members_change_by_the_rules";

/// The name and the meaning of an invariant, for people.
pub struct Entry {
    pub name: &'static str,
    pub about: &'static str,
}

/// The invariants of the run, and those of the auditor.
pub const TABLE: &[Entry] = &[
    Entry { name: "leader_ids_rise", about: "within a term, each new leader has a higher node id than the last" },
    Entry { name: "term_is_monotone", about: "a node's term never decreases, even across crashes" },
    Entry {
        name: "recovery_repairs_the_log",
        about: "recovery makes all valid records durable, erases a torn tail, keeps all that is anchored, \
                and refuses only a damaged log",
    },
    Entry { name: "votes_are_durable", about: "a leader was elected by votes that survive a power failure" },
    Entry { name: "applied_is_monotone", about: "applied index and log time never decrease while a node runs" },
    Entry { name: "indexes_are_ordered", about: "purged <= snapshot <= applied" },
    Entry { name: "digests_agree", about: "replicas that applied the same index hold the same state" },
    Entry { name: "committed_is_durable", about: "committed entries are durable and identical on a quorum" },
    Entry {
        name: "membership_changes_are_durable",
        about: "an acknowledged membership change is missing from at most half of the members' disks",
    },
    Entry {
        name: MEMBERS_CHANGE_BY_THE_RULES,
        about: "invalid membership changes are refused; refused changes have no effect; acknowledged changes persist",
    },
    Entry { name: "version_is_known", about: "no node has applied data of a version that its binary doesn't support" },
    Entry {
        name: "version_only_rises",
        about: "the cluster version never decreases, along the log or across replicas",
    },
    Entry {
        name: "version_is_known_to_all",
        about: "the version is raised only to one that every member's binary supported at that time",
    },
    Entry { name: "log_time_is_right", about: "log time is accurate while a majority of clocks are accurate" },
    Entry { name: "log_time_is_unique", about: "no two requests have the same log time" },
    Entry { name: "log_time_follows_log_index", about: "log time increases with the log index" },
    Entry { name: crate::auditor::double_bookings::NAME, about: "no two responses report the same id as created" },
    Entry { name: "one_result_per_event", about: "a response has exactly one result per event" },
    Entry { name: "every_result_is_right", about: "each result matches the auditor's model of the ledger" },
    Entry { name: "every_read_is_right", about: "each read returns the state at the log index it reports" },
    Entry {
        name: each_event_arrives_once::NAME,
        about: "a consumer gets each matching change event once, in order, and never HISTORY_CHANGED",
    },
    Entry {
        name: backups_are_true::NAME,
        about: "a backup gets only committed entries, with no gaps and correct digests, \
                or is refused for a valid reason",
    },
    Entry { name: "no_phantom", about: "every record in the state originates from a request" },
    Entry { name: "names_open_their_accounts", about: "a named step opens exactly the accounts that it needs" },
    Entry { name: "declarations_are_known", about: "every node lists and accepts an acknowledged declaration" },
    Entry { name: "nothing_done_means_nothing_done", about: "a call that returns 'unavailable' never takes effect" },
    Entry { name: "holds_end", about: "once faults end, pending transfers expire on time despite any clock faults" },
    Entry { name: "expiry_by_log_time", about: "pending transfers expire in order, based only on log time" },
    Entry { name: "the_state_matches_the_responses", about: "acknowledged transfers exist, refused ones don't" },
    Entry { name: "a_step_is_whole", about: "a step has all its legs, consecutive and in one chain of change events" },
    Entry {
        name: "a_group_is_one_chain",
        about: "a chain of linked steps contains only legs, with consecutive timestamps",
    },
    Entry { name: "a_key_has_one_effect", about: "no two booked steps have the same key" },
    Entry { name: "splits_fit_their_item", about: "an item's splits move no more than its sources" },
    Entry { name: "a_hold_ends_whole", about: "all legs of a hold are captured, voided or expired in one entry" },
    Entry { name: "a_closed_period_stays", about: "no step takes effect in a closed period" },
    Entry { name: "a_skipped_step_never_runs", about: "the retry of a step in a skipped entry is refused" },
    Entry { name: "the_replicas_agree", about: "all replicas have the same state at the end of the run" },
    Entry { name: "debits_equal_credits", about: "debits equal credits in every ledger, both pending and posted" },
    Entry { name: "no_account_breaks_its_limit", about: "no account exceeds its limit, including pending amounts" },
    Entry { name: "a_write_comes_after_what_was_answered", about: "the order of writes is consistent with real time" },
    Entry {
        name: "a_linearizable_read_sees_what_was_answered",
        about: "a linearizable read on any node reflects all earlier responses",
    },
    Entry {
        name: "a_stale_read_is_no_staler_than_it_says",
        about: "the staleness that a read reports is an upper bound",
    },
    Entry {
        name: "a_stale_read_is_within_its_bound",
        about: "a read that would exceed its staleness bound is refused",
    },
    Entry { name: "a_session_is_monotone", about: "a bounded-staleness read includes everything its client has seen" },
    Entry { name: "read_replicas_never_vote", about: "every node treats a read replica as such, never as a voter" },
    Entry {
        name: READ_REPLICAS_REFUSE_RIGHTLY,
        about: "a read replica refuses writes, operator calls, and reads before its initial catch-up",
    },
    Entry {
        name: READ_ENDPOINTS_ARE_OPTIONAL,
        about: "only reads use a read endpoint; they make one short attempt, then fall back to the voters",
    },
    Entry {
        name: "a_call_has_its_own_deadline",
        about: "a batched call times out by its deadline, but not much earlier",
    },
    Entry { name: "a_call_has_its_own_errors", about: "a batched call never receives another call's refusal or ids" },
    Entry {
        name: "the_digest_is_what_is_stored",
        about: "a digest recomputed from storage matches the running digest",
    },
    Entry {
        name: "a_healthy_majority_pays",
        about: "a repaired majority serves a steady load while other faults persist",
    },
    Entry { name: "payments_go_on", about: "payment downtime is bounded while a majority is healthy and connected" },
    Entry {
        name: "vouchers_keep_their_terms",
        about: "the rules for holding caps, monthly limits, discounts, lots and refunds hold; \
                the trust account covers all liabilities and reconciles with the bank",
    },
    Entry {
        name: "the_bank_pays_only_what_is_due",
        about: "a refund never exceeds what the bank debited for the unspent part of the refunded purchases",
    },
    Entry {
        name: "the_bank_agrees_with_the_ledger",
        about: "bank withdrawals match posted purchases one to one; each payout matches a recorded refund",
    },
    Entry {
        name: "voucher_responses_are_true",
        about: "only authorized requests move money, once; confirmations, cancels and refusals agree with the ledger; \
                a withdrawn payment is never paid, and a withdrawal releases no hold",
    },
    Entry {
        name: "a_note_is_paid_once",
        about: "a note is sold once and paid once; only the shop that was paid gets a confirmation; \
                no forged, unsold or cancelled note is paid",
    },
    Entry {
        name: "notes_expire_by_their_terms",
        about: "an expired note is refused, and its money returns to the budget once; a valid note is paid",
    },
    Entry { name: "a_day_has_one_payout_file", about: "each settlement run returns exactly the ledger's payouts" },
    Entry {
        name: crate::auditor::limits::REFUSE_RIGHTLY,
        about: "requests are refused only if a quota is reached or a majority of disks is low; \
                retries and requests that resolve a hold are never refused",
    },
    Entry {
        name: crate::auditor::limits::ARE_KEPT,
        about: "a node admits no hold beyond the quota, based on the usage it has seen; \
                when disks are low, it admits only requests that resolve a hold",
    },
    Entry {
        name: "a_payout_is_answered_once",
        about: "each row of the bank's response is booked once, as paid or rejected; a conflicting result is declined",
    },
    Entry { name: "open_under_overload", about: "under any load, payments and inquiries maintain a minimum goodput" },
    Entry { name: "the_scenario_happens", about: "a scenario injects all its faults and reaches its marks" },
    Entry {
        name: leaders_stay::NAME,
        about: "a recent fault justifies each leader change, within the scenario's limit",
    },
    Entry {
        name: "the_cluster_heals",
        about: "after the faults end, the cluster elects a leader, converges and serves requests in bounded time",
    },
    Entry {
        name: "a_downgrade_works_until_finalized",
        about: "an older binary is refused only after the version was raised",
    },
    Entry { name: "every_outcome_is_found_out", about: "retrying with the same ids resolves every unknown outcome" },
    Entry {
        name: "damage_has_its_outcome",
        about: "a node refuses to start without an essential file, and repairs its state only after damage",
    },
    Entry { name: "the_anchor_keeps_up", about: "both slots of the anchor follow the log, and cover it after a stop" },
    Entry {
        name: "a_wrong_replica_is_fenced",
        about: "a replica with a wrong digest is fenced durably, and is never the confirmed source of a repair",
    },
    Entry {
        name: "a_rollback_is_detected",
        about: "a voter on an old copy of its disk is fenced before it votes or acknowledges; a correct node never is",
    },
    Entry {
        name: suspensions_hold::NAME,
        about: "a suspension stops the writes and commands that follow it in the log, and nothing else is stopped",
    },
    Entry { name: "commands_are_recorded", about: "the audit trail has the record of each acknowledged command" },
    Entry { name: "a_node_stops_only_for_a_reason", about: "a node exits only after a fatal fault" },
    Entry {
        name: "a_node_stops_when_it_is_told_to",
        about: "a stopping node transfers leadership, drains and exits within a minute",
    },
];

/// Creates all invariants for one run.
pub fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<leader_ids_rise::LeaderIdsRise>::default(),
        Box::<term_is_monotone::TermIsMonotone>::default(),
        Box::<applied_is_monotone::AppliedIsMonotone>::default(),
        Box::new(indexes_are_ordered::IndexesAreOrdered),
        Box::<backups_are_true::BackupsAreTrue>::default(),
        Box::<digests_agree::DigestsAgree>::default(),
        Box::<read_replicas_never_vote::ReadReplicasNeverVote>::default(),
        Box::<votes_are_durable::VotesAreDurable>::default(),
        Box::<committed_is_durable::CommittedIsDurable>::default(),
        Box::<membership_changes_are_durable::MembershipChangesAreDurable>::default(),
        Box::new(version_is_known::VersionIsKnown),
        Box::<version_only_rises::VersionOnlyRises>::default(),
        Box::<version_is_known_to_all::VersionIsKnownToAll>::default(),
        Box::<log_time_is_right::LogTimeIsRight>::default(),
    ]
}
