//! Coverage marks: rare situations that the simulation exists for, counted ("sometimes" assertions).
//!
//! A simulation that never reaches them proves nothing, however many seeds are green. So each mark says within how many
//! seeds it must have been reached; a run of at least that many seeds without it fails.
//!
//! To add a mark: a constant with its line in [`TABLE`], and a `recorder.mark` where it happens, or a line in [`seen`]
//! or [`look_back`] if it shows in a node's status or in the responses.

mod groups;
pub mod limits;
pub mod places;

use std::collections::BTreeMap;

use crate::{
    auditor::{Books, codes, model::is_over_limit, records::*},
    invariants::Observation,
};

pub struct Mark {
    pub name: &'static str,
    /// A run of at least this many seeds must have reached the mark. The number is about eight times the measured
    /// average, so that a run fails by chance only once in thousands.
    pub within: u64,
}

/// The `within` of a mark that random seeds need not reach. A scenario can still require it.
pub const NEVER: u64 = u64::MAX;

/// Two nodes count as leaders at the same time if both have reported that role within this time.
const SAME_TIME_NS: u64 = 300_000_000;

/// A read counts as stale from this replica staleness on.
const STALE_NS_MIN: u64 = 1_000_000;

const SECOND_NS: u64 = 1_000_000_000;

macro_rules! marks {
    ($($id:ident = $name:literal within $within:expr;)*) => {
        $(pub const $id: Mark = Mark { name: $name, within: $within };)*
        pub const TABLE: &[Mark] = &[$($id),*];
    };
}

marks! {
    LEADER_DIED = "a leader died" within 30;
    LEADERS_CLOCK = "a leader's clock was stepped by seconds or more" within 100;
    LEADER_ALONE = "a leader was cut off from its peers" within 60;
    READ_IN_LOST_DATA_CENTER = "a client in a lost data centre read from a node there" within 400;
    LEADER_DEPOSED = "a leader was deposed with a write in flight" within 30;
    TWO_LEADERS = "two nodes were leader at the same time" within 60;
    DEPOSED_ALONE = "a deposed leader without followers was read within its lease" within 100;
    DEPOSED_WITH_VOTER = "a deposed leader and its follower were read within its lease" within 100;
    DEPOSED_WITH_JOINING = "a deposed leader and two joining nodes were read within its lease" within 200;
    DEPOSED_JOINT = "a leader was cut off in a joint configuration, with the new voters" within 200;
    DEPOSED_PROMOTING = "a deposed leader with a majority of the old voters was read within its lease" within 200;
    RESTORED_STOPPED = "a follower that had lost acknowledged entries was stopped" within NEVER;
    POWER_CUT = "all machines lost power" within 100;
    DIED_RECOVERING = "a node died while it recovered" within 100;
    STEP_SPRUNG = "the power failed at a durability point" within 60;
    WRITES_TORN = "unsynced writes were torn or lost" within 30;
    TORN_RECORD_FOUND = "recovery found a torn record" within 60;
    HOLE_FOUND = "recovery found intact records behind a hole" within 60;
    CUT_HEADER_FOUND = "recovery found a cut header" within 150;
    HEADLESS_FOUND = "recovery found a segment without a header" within 200;
    CRASH_IN_REPAIR = "the power failed during the recovery of a torn log" within 100;
    CRASH_AFTER_REPAIR = "the power failed after the recovery of a torn log" within 60;
    CRASH_IN_OLD_TAIL = "the power failed when a torn tail was partly overwritten" within 150;
    CRASH_IN_NEXT_SEGMENT = "the power failed in the segment after a torn one" within 200;
    CRASH_AFTER_UNSYNCED = "the power failed after recovery had read unsynced records" within 100;
    TRUNCATED = "a follower's log was truncated" within 100;
    PURGED_UNDER = "the log was purged under a follower that needed it" within 100;
    SNAPSHOT_INSTALLED = "a snapshot was installed" within 60;
    SNAPSHOT_OVER_TORN = "a snapshot was installed over a torn log" within 400;
    SNAPSHOT_CUT_SENDER = "a snapshot's sender crashed during the transfer" within 2_000;
    SNAPSHOT_CUT_RECEIVER = "a snapshot's receiver crashed during the transfer" within 2_000;
    DAMAGED_REFUSED = "a snapshot damaged in transit was refused" within 1_200;
    FOREIGN_REFUSED = "another cluster's snapshot was refused" within 600;
    OLD_SNAPSHOT_KNOWN = "an old snapshot was offered to a node that had it" within 5_000;
    BACKUP_READ_SNAPSHOT = "a backup read a snapshot" within 30;
    BACKUP_READ_LOG = "a backup read the log" within 30;
    BACKUP_MET_PURGE = "a backup asked for entries that were purged" within 100;
    BACKUP_MET_STALE = "a stale node refused a backup" within 200;
    BACKUP_HISTORY_REFUSED = "a backup of another history was refused" within 60;
    HEARD_AGAIN = "an old message was replayed" within 100;
    LARGE_LOST = "a leader's entries were lost, but not its heartbeats" within 800;
    DISK_HUNG = "a node reported a stalled disk" within 400;
    READ_STOPPED = "a node stopped at a failed read" within 800;
    FLIP_STOPPED = "a node stopped at a read that returned wrong data" within 400;
    ROT_STOPPED = "a node stopped at a corrupted log" within 400;
    SYNC_STOPPED = "a node stopped at a failed sync" within 200;
    FULL_STOPPED = "a node stopped at a full disk" within 400;
    DISK_LOST = "a node lost its disk" within 400;
    OLD_ID_REFUSED = "a node without its disk was refused under its old id" within 600;
    REPLACED = "a node was replaced" within 100;
    RESTARTED = "a node was restarted with other settings" within 100;
    FINALIZED_MIXED = "a newer version was refused while an older binary ran" within 600;
    FINALIZED = "the cluster's version was raised" within 600;
    WENT_BACK = "a node was downgraded to an older binary" within 600;
    OLDER_REFUSED = "an older binary was refused after the version was raised" within 600;
    UNKNOWN_WAS_DONE = "an outcome was unknown, and it had happened" within 60;
    UNKNOWN_WAS_NOT = "an outcome was unknown, and it had not happened" within 60;
    SILENT = "an attempt was applied without a response to its client" within 60;
    STALE_READ = "a stale read was answered" within 60;
    READ_ENDPOINT_ANSWERED = "a read endpoint answered a read" within 30;
    READ_FELL_BACK = "a read went from a read endpoint to the voters" within 30;
    READ_REPLICA_INSTALLED = "a read replica installed a snapshot" within 200;
    POOR = "a transfer was refused for insufficient balance" within 30;
    RACED_OFTEN = "both sides of a cut often raced for a wallet's last money" within NEVER;
    OVERDRAWN = "an account drew on its overdraft limit" within 30;
    FROZEN_REFUSED = "a frozen account refused a debit or another freeze" within 30;
    POSTED_FROZEN = "a pending transfer of a frozen account was posted" within 60;
    REFUND_EXCEEDED = "a refund exceeded what was left of its original" within 30;
    REFUND_UNDONE = "a refund failed with its chain" within 30;
    TEXT_DIFFERED = "a transfer was repeated with another text" within 30;
    REFERENCE_FOUND = "a query found records by their reference" within 30;
    CHAIN_UNDONE = "a chain was rolled back" within 30;
    CHAIN_FOUND = "an event of a repeated chain was looked up and found" within 30;
    CHAIN_CHANGED = "a chain was repeated with another body" within 30;
    CALLS_BATCHED = "calls of one client were batched" within 30;
    STEPS_BATCHED = "steps of one client were batched" within 40;
    LIMIT_LEFT_DOUBT = "a limit refused the retry of a batched call" within 40;
    CALL_CANCELLED = "a caller of a shared client cancelled its call" within 30;
    CALL_NOT_SENT = "a shared client refused a call for overload" within 30;
    EXPIRY_LATE = "a post came after its expiry" within 60;
    OVERLOADED = "a call was refused for overload, by a node or the library" within NEVER;
    LIMITED = "a node shed load at its concurrency limit" within NEVER;
    ACKNOWLEDGED_LATE = "a write was acknowledged after more than half a second" within 30;
    GROWN = "two nodes were promoted in one change" within NEVER;
    SPARE_PROMOTED = "a spare node was promoted" within 100;
    LEADER_REMOVED = "a leader was removed" within 200;
    REMOVED_ENDED = "a removed node ended by itself" within 100;
    ADDRESS_UPDATED = "a member's address was updated" within 300;
    REFUSED_NO_QUORUM = "a change of voters that lacked a quorum was refused" within 150;
    REFUSED_SINGLE_VOTER = "a removal that would leave a single voter was refused" within 300;
    REFUSED_SILENT_LEARNER = "the promotion of a silent learner was refused" within 200;
    REFUSED_REPLICA_VOTE = "the promotion of a read replica was refused" within 300;
    REFUSED_UNKNOWN = "a change of an unknown node was refused" within 100;
    REFUSED_USED_ID = "a removed, skipped or repeated node id was refused" within 200;
    REFUSED_UNFIT = "a node with a wrong id or binary was refused" within 100;
    REFUSED_SUCCESSOR = "a node that can't lead was refused the leadership" within 100;
    REFUSED_INITIALIZE = "a second initialization was refused" within 100;
    BOUGHT = "vouchers were bought" within 30;
    REFUNDED = "vouchers were refunded" within 30;
    RACE_AT_CAP = "a credit lost the race for a wallet's last room" within 30;
    CANCEL_RACED = "a wallet changed between a cancel's read and its chain" within 60;
    CANCEL_ABOVE_CAP = "a cancel lifted a wallet above the holding cap" within 60;
    REFUND_RACED = "a wallet changed between a refund's read and its chain" within 200;
    PAID_DURING_REFUND = "a payment took the money between a refund's read and its chain" within 60;
    PAID_UNDER_LEDGER_ID = "a hostile customer paid under an id of the ledger" within 30;
    COPY_REFUSED = "a copy of a redeemed note was refused" within 30;
    CANCEL_AFTER_PAYOUT = "a merchant couldn't give back a payment that was paid out" within 60;
    STRIPES_RESTORED = "a node restarted with accounts of several stripes" within 100;
    PAGE_CUT = "a page of change events ended early, for its text or a chain" within 100;
    QUOTA_REFUSED = "a quota refused a new account" within 100;
    QUOTA_REFUSED_PART = "a quota refused one account of a request, and not the other" within 100;
    QUOTA_REFUSED_TRANSFER = "a quota refused a pending transfer" within 150;
    QUOTA_REFUSED_STEP = "a quota refused a step" within 60;
    QUOTA_REFUSED_GROUP = "a quota refused a group" within 60;
    LOW_DISK_REFUSED_TRANSFER = "low disks refused a transfer" within 80;
    LOW_DISK_REFUSED_STEP = "low disks refused a step" within 80;
    LOW_DISK_REFUSED_GROUP = "low disks refused a group" within 80;
    LOW_DISK_ENDED_HOLD = "a step ended a hold on low disks" within 150;
    BOOKED_AFTER_LIMIT = "an attempt that a limit had refused was booked later" within 80;
    FORGERY_SEARCHED = "recovery searched a segment that held a forged record" within 600;
    ANSWER_BOOKED = "the bank's answer to a payout file was booked" within 60;
    NOTE_EXPIRED = "a paper note was expired" within 60;
    EXPIRY_CLOSE = "a post came less than a second before its expiry" within 60;
    STEP_REPEATED = "a step was repeated with another body" within 30;
    ATTEMPT_LATE = "a step came after the refusal of its attempt or a higher one" within 30;
    ATTEMPT_BOOKED = "a later attempt of a step was booked" within 30;
    VOID_OVERTOOK = "a payment or hold came after its void" within 30;
    HOLD_EXPIRED = "a hold of several legs expired" within 30;
    SPLIT_REFUNDED = "a split returned its share of a refund" within 30;
    PERIOD_CLOSED = "a step was refused for a closed period" within 30;
    HOLD_RAISED = "a group replaced a hold with another" within 60;
    REST_HELD = "a group captured a hold and placed another" within 60;
    GROUP_IN_TWO_LEDGERS = "a group booked the same id in two ledgers" within 60;
    GROUP_REFUNDED = "a group booked a refund" within 60;
    GROUP_UNDONE = "a group was refused after its first member had booked legs" within 60;
    GROUP_PARTLY_BOOKED = "a group came after some of its members were booked" within 60;
    GROUP_ATTEMPT_LATE = "a group came after the refusal of its attempt or a higher one" within 60;
    GROUP_ATTEMPT_BOOKED = "a later attempt of a group was booked" within 100;
    GROUP_MET_EXPIRY = "a group was refused for an expired hold" within 100;
    MEMBER_BOOKED_ALONE = "a member of a refused group was booked alone" within 60;
    SKIPPED_RETRIED = "a step of a skipped entry was retried" within NEVER;
}

/// Returns the marks that a node's new status shows. `before` is its previous status, and `all` has the latest status
/// of each node.
pub fn seen(now: &Observation, before: Option<&Observation>, all: &BTreeMap<usize, Observation>) -> Vec<&'static Mark> {
    let others = Vec::from_iter(all.values().filter(|other| other.node != now.node));
    let mut marks = Vec::new();
    if before.is_some_and(|before| has_truncated_log(now, before)) {
        marks.push(&TRUNCATED);
    }
    if now.status.warnings.iter().any(|warning| warning.contains("disk")) {
        marks.push(&DISK_HUNG);
    }
    if has_purged_needed_entries(now, before, &others) {
        marks.push(&PURGED_UNDER);
    }
    if before.is_some_and(|before| is_downgraded(now, before, all)) {
        marks.push(&WENT_BACK);
    }
    if is_second_leader(now, before, &others) {
        marks.push(&TWO_LEADERS);
    }
    marks
}

/// Returns whether a node's log has become shorter without a restart.
fn has_truncated_log(now: &Observation, before: &Observation) -> bool {
    now.life == before.life && now.status.last_log_index < before.status.last_log_index
}

/// Returns whether a node has just purged the entry that another node needs next.
fn has_purged_needed_entries(now: &Observation, before: Option<&Observation>, others: &[&Observation]) -> bool {
    let purged_before = before.map_or(0, |before| before.status.purged_index);
    let newly_purged = purged_before..now.status.purged_index;
    others.iter().any(|other| newly_purged.contains(&other.status.last_log_index))
}

/// Returns whether a node now runs an older binary, which still supports the cluster's version.
fn is_downgraded(now: &Observation, before: &Observation, all: &BTreeMap<usize, Observation>) -> bool {
    let version_max = now.status.cluster_version_max;
    let supports_cluster = all.values().all(|other| other.status.cluster_version <= version_max);
    version_max < before.status.cluster_version_max && supports_cluster
}

/// Returns whether a node has just become leader while another node still reports that role.
fn is_second_leader(now: &Observation, before: Option<&Observation>, others: &[&Observation]) -> bool {
    let leads = |observation: &Observation| observation.status.role == "Leader";
    let is_recent = |other: &Observation| other.at_ns + SAME_TIME_NS > now.at_ns;
    let was_leader = before.is_some_and(leads);
    leads(now) && !was_leader && others.iter().any(|other| leads(other) && is_recent(other))
}

/// Counts how often the responses and the final state show each mark. `leaders` has the time at which each term's
/// leader was first seen.
pub fn look_back(history: &[Call], books: &Books, leaders: &[u64]) -> Vec<(&'static Mark, u64)> {
    let mut counts = vec![
        (&OVERLOADED, count_matching(history, |call| is_unavailable_with(call, "overloaded"))),
        (&LIMITED, count_matching(history, |call| is_unavailable_with(call, "more calls than this node"))),
        (&ACKNOWLEDGED_LATE, count_matching(history, is_acknowledged_late)),
        (&LEADER_DEPOSED, count_leader_changes_during_writes(history, leaders)),
        (&STALE_READ, count_matching(history, is_stale_read)),
        (&POOR, count_transfers(history, codes::transfer::EXCEEDS_CREDITS)),
        (&OVERDRAWN, count_matching(&books.events, draws_on_overdraft)),
        (&FROZEN_REFUSED, count_transfers(history, codes::transfer::DEBIT_ACCOUNT_FROZEN)),
        (&POSTED_FROZEN, count_matching(&books.events, is_post_while_frozen)),
        (&REFUND_EXCEEDED, count_transfers(history, codes::transfer::EXCEEDS_REFUNDABLE_AMOUNT)),
        (&REFUND_UNDONE, count_matching(history, has_refund_in_failed_chain)),
        (&TEXT_DIFFERED, count_transfers(history, codes::transfer::EXISTS_WITH_DIFFERENT_TEXT)),
        (&REFERENCE_FOUND, count_matching(history, found_by_reference)),
        (&PAGE_CUT, count_matching(history, is_short_page)),
        (&CHAIN_UNDONE, count_transfers(history, codes::transfer::LINKED_EVENT_FAILED)),
        (&EXPIRY_LATE, count_transfers(history, codes::transfer::PENDING_TRANSFER_EXPIRED)),
        (&EXPIRY_CLOSE, count_posts_close_to_expiry(books)),
        (&STEP_REPEATED, count_steps(history, |_, result| result.status == codes::step::EXISTS_WITH_DIFFERENT_BODY)),
        (&ATTEMPT_LATE, count_steps(history, |_, result| result.status == codes::step::ATTEMPT_ALREADY_REFUSED)),
        (&ATTEMPT_BOOKED, count_steps(history, |step, result| step.attempt > 1 && result.status == CREATED)),
        (&VOID_OVERTOOK, count_steps(history, |_, result| matches!(result.refusal, Some(Refusal::Final { .. })))),
        (&PERIOD_CLOSED, count_steps(history, |_, result| result.status == codes::step::PERIOD_CLOSED)),
        (&HOLD_EXPIRED, count_matching(&books.events, is_expiry_of_second_leg)),
        (&SPLIT_REFUNDED, count_matching(&books.events, is_refund_of_split)),
    ];
    counts.extend(groups::look_back(history));
    counts
}

fn count_matching<T>(items: &[T], matches: impl Fn(&T) -> bool) -> u64 {
    items.iter().filter(|item| matches(item)).count() as u64
}

/// Counts the transfers that were answered with this status.
fn count_transfers(history: &[Call], status: u32) -> u64 {
    let mut count = 0;
    for call in history {
        let Op::CreateTransfers(_) = &call.op else { continue };
        let Answer::Written { results, .. } = &call.answer else { continue };
        count += count_matching(results, |result| result.status == status);
    }
    count
}

/// Counts the answered steps of transactions that match, together with their results.
fn count_steps(history: &[Call], matches: fn(&Step, &StepResult) -> bool) -> u64 {
    let mut count = 0;
    for call in history {
        let Op::CreateSteps(steps) = &call.op else { continue };
        let Answer::Written { steps: results, .. } = &call.answer else { continue };
        count += steps.iter().zip(results).filter(|(step, result)| matches(step, result)).count() as u64;
    }
    count
}

/// Counts the leaders, apart from the first, that were first seen while a write was in flight.
fn count_leader_changes_during_writes(history: &[Call], leaders_seen_ns: &[u64]) -> u64 {
    let mut count = 0;
    for &seen_ns in leaders_seen_ns.iter().skip(1) {
        let is_in_flight = |call: &Call| call.invoked_ns < seen_ns && seen_ns < call.answered_ns;
        if history.iter().any(|call| call.op.is_write() && is_in_flight(call)) {
            count += 1;
        }
    }
    count
}

fn is_unavailable_with(call: &Call, words: &str) -> bool {
    matches!(&call.answer, Answer::Unavailable(message) if message.contains(words))
}

fn is_acknowledged_late(call: &Call) -> bool {
    matches!(call.answer, Answer::Written { .. }) && call.answered_ns > call.invoked_ns + SECOND_NS / 2
}

fn is_stale_read(call: &Call) -> bool {
    let Answer::Read { staleness_ns, .. } = call.answer else { return false };
    call.level != Level::Linearizable && staleness_ns >= STALE_NS_MIN
}

/// Returns whether the debited account has a balance that only its overdraft limit allows.
fn draws_on_overdraft(event: &ChangeEvent) -> bool {
    is_over_limit(&Account { limit: 0, ..event.debit_account })
}

/// Returns whether an event expires the second leg of a hold. Each expired hold of several legs has one such event.
fn is_expiry_of_second_leg(event: &ChangeEvent) -> bool {
    event.kind == EXPIRED && event.transfer.leg.is_some_and(|leg| leg.index == 1)
}

fn is_refund_of_split(event: &ChangeEvent) -> bool {
    matches!(event.transfer.leg, Some(Leg { step: StepKind::Refund(_), role: Role::Split, .. }))
}

fn is_post_while_frozen(event: &ChangeEvent) -> bool {
    event.transfer.flags & transfer_flags::POST != 0 && event.debit_account.flags & account_flags::FROZEN != 0
}

fn has_refund_in_failed_chain(call: &Call) -> bool {
    let Op::CreateTransfers(events) = &call.op else { return false };
    let Answer::Written { results, .. } = &call.answer else { return false };
    events.iter().zip(results).any(|(event, result)| {
        event.flags & transfer_flags::REFUND != 0 && result.status == codes::transfer::LINKED_EVENT_FAILED
    })
}

/// Returns whether a query filtered by a reference, and got at least one row.
fn found_by_reference(call: &Call) -> bool {
    matches!(&call.op, Op::QueryAccounts(filter) | Op::QueryTransfers(filter) if filter.reference != 0)
        && matches!(&call.answer, Answer::Read { rows, .. } if rows.count() > 0)
}

/// Returns whether a read of change events got fewer than it asked for, although there were more.
fn is_short_page(call: &Call) -> bool {
    let Op::ChangeEvents(filter) = &call.op else { return false };
    let Answer::Read { rows: Rows::Events(page), .. } = &call.answer else { return false };
    page.has_more && page.events.len() < filter.limit as usize
}

/// Counts the posts that were booked less than a second before their pending transfer would have expired.
fn count_posts_close_to_expiry(books: &Books) -> u64 {
    let mut expiries = BTreeMap::<u128, u64>::new();
    let mut count = 0;
    for event in books.events.iter().filter(|event| event.kind != EXPIRED) {
        let transfer = &event.transfer;
        if transfer.flags & transfer_flags::PENDING != 0 && transfer.timeout > 0 {
            expiries.insert(transfer.id, transfer.timestamp + u64::from(transfer.timeout) * SECOND_NS);
        }
        if transfer.flags & transfer_flags::POST != 0
            && let Some(expires_at) = expiries.get(&transfer.pending_id)
            && expires_at.saturating_sub(transfer.timestamp) < SECOND_NS
        {
            count += 1;
        }
    }
    count
}

/// Returns the marks that a run of this many seeds must have reached, and has not.
pub fn missing(seeds: u64, reached: &BTreeMap<String, u64>) -> Vec<&'static Mark> {
    TABLE.iter().filter(|mark| mark.within <= seeds && !reached.contains_key(mark.name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_runs_require_more_marks() {
        let reached: BTreeMap<String, u64> =
            TABLE.iter().filter(|mark| mark.within <= 100).map(|mark| (mark.name.to_owned(), 1)).collect();
        assert!(missing(100, &reached).is_empty());
        assert!(missing(10_000, &reached).iter().any(|mark| mark.name == SNAPSHOT_OVER_TORN.name));
        assert!(missing(30, &BTreeMap::new()).iter().any(|mark| mark.name == LEADER_DIED.name));
        assert!(missing(1, &BTreeMap::new()).is_empty());
    }

    #[test]
    fn no_two_marks_share_a_name() {
        let mut names: Vec<&str> = TABLE.iter().map(|mark| mark.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), TABLE.len());
    }
}
