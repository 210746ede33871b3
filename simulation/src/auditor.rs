//! Checks a run's history: replays all answered requests in an independent ledger, and compares responses and state.
//!
//! ```text
//!     answers, ordered by log time ──┐
//!     final state of the replicas ───┼──> Model ──> same responses? same state?
//!     real-time order of the calls ──┘
//! ```
//!
//! Every response names its place in the log, so the order need not be searched for: sort, replay, compare, in n log n.
//! Log time and log index must agree on that order, which is itself checked.
//!
//! A request may have been applied by an attempt whose response was lost. Such an unacknowledged attempt shows by its
//! effects (`unacknowledged.rs`): its request is replayed whole, and must have had exactly the effects that the state
//! shows. If all of its events failed, it leaves at most a burnt id; that is assumed where a later response says so,
//! and only if the call can have had such an attempt. `steps.rs` does the same for the steps of transactions.
//!
//! Invariants
//! * No rule of `ledger/` is used here: an oracle that shares logic with the product shares its mistakes. Only plain
//!   data types are shared (`records.rs`).
//! * What can't be decided is a violation.
//!
//! Not here: the invariants that need no replay (`invariants`).

#![expect(clippy::disallowed_types, reason = "these maps are never iterated")]

mod blanks;
pub mod call_text;
pub mod chart;
pub mod codes;
pub mod difference;
pub mod double_bookings;
pub mod history;
pub mod limits;
pub mod model;
pub mod openings;
mod real_time;
pub mod records;
mod steps;
mod stored_legs;
#[cfg(test)]
mod tests;
pub mod text;
mod unacknowledged;

use std::collections::{BTreeMap, HashMap};

use difference::{describe_row, describe_rows};
use limits::Limits;
use model::{Model, is_over_limit};
use real_time::Responses;
use records::{Account, Answer, Balance, Call, ChangeEvent, EXPIRED, Op, Outcome, Rows, Transfer};
use unacknowledged::Effect;

/// The ledger that has the quota of pending transfers, if only one ledger has it (`actors/pendings_quota.rs`).
pub const PENDINGS_QUOTA_LEDGER: u32 = 5;

/// The final state of the replicas.
#[derive(Debug, Clone, Default)]
pub struct Books {
    /// All accounts, in the order of their creation.
    pub accounts: Vec<Account>,
    /// All change events, from the first.
    pub events: Vec<ChangeEvent>,
    /// The log time after which the cluster's version has names, or `None` if the version never had them.
    pub names_after: Option<u64>,
}

#[derive(Debug, Clone)]
pub struct Violation {
    pub invariant: &'static str,
    pub text: String,
    /// The index in the history of the call that showed it.
    pub call: Option<usize>,
}

/// The result of an audit.
#[derive(Debug, Clone, Default)]
pub struct Verdict {
    pub violations: Vec<Violation>,
    /// The log time of each violation that a write caused, by its index in `violations`.
    pub log_times: BTreeMap<usize, u64>,
    pub writes: usize,
    pub reads: usize,
    pub events: usize,
    /// Requests that were applied without a response to the client.
    pub unacknowledged_attempts: usize,
    /// Ids that an unacknowledged attempt must have burnt.
    pub assumed_burnt: usize,
    /// Answers by status, transfers only.
    pub statuses: BTreeMap<u32, u64>,
}

/// An audit stops at this many violations, because later ones mostly follow from the first.
const VIOLATIONS_MAX: usize = 20;

/// Audits a whole run. `page_text_bytes_max` is the amount of text that ends a page of change events, if the plan has
/// lowered that limit. `limits` has the quota and the low disks that may have refused requests.
pub fn audit(history: &[Call], books: &Books, page_text_bytes_max: Option<usize>, limits: &Limits) -> Verdict {
    let mut auditor = Auditor::new(history, books, page_text_bytes_max, limits);
    auditor.check_stored_legs();
    auditor.replay_history();
    if auditor.verdict.violations.is_empty() {
        auditor.check_final_state();
    }

    let Auditor { mut verdict, responses, unacknowledged, .. } = auditor;
    verdict.statuses = count_statuses(history);
    verdict.unacknowledged_attempts = unacknowledged.len();
    verdict.violations.extend(real_time::check(history, &responses, &unacknowledged));
    verdict.violations.extend(limits::check(history, books, &responses, limits));
    verdict.violations.truncate(VIOLATIONS_MAX);
    verdict
}

/// Counts the results of all transfers by their status.
fn count_statuses(history: &[Call]) -> BTreeMap<u32, u64> {
    let mut counts = BTreeMap::new();
    for call in history.iter().filter(|call| matches!(call.op, Op::CreateTransfers(_))) {
        let Answer::Written { results, .. } = &call.answer else { continue };
        for result in results {
            *counts.entry(result.status).or_default() += 1;
        }
    }
    counts
}

/// One attempt of a write, with the log time at which it was applied, or may have been.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct TimedWrite {
    /// The last nanosecond of the request. An unacknowledged group of steps has the time of its first leg instead.
    timestamp: u64,
    /// The index of the call in the history.
    call: usize,
}

/// Returns the first write that ends at the log time `at` or later. `writes` must be sorted.
fn first_write_from(writes: &[TimedWrite], at: u64) -> Option<TimedWrite> {
    let index = writes.partition_point(|write| write.timestamp < at);
    writes.get(index).copied()
}

/// One thing that the replay applies to the model or compares with it, at a log time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReplayItem {
    /// A request that was answered, applied at this time.
    Write { timestamp: u64, call: usize },
    /// An effect in the state that belongs to no response.
    Effect { timestamp: u64, effect: usize },
    /// The legs of a lone step or a group that belong to no response, by the index of their first change event.
    UnansweredStep { timestamp: u64, event: usize },
    /// An account that a node has opened for a name, by its index in the final state.
    Opening { timestamp: u64, account: usize },
    /// The expiry of a pending transfer, by the index of its change event.
    Expiry { timestamp: u64, event: usize },
    /// A read that was answered from the state at this time.
    Read { timestamp: u64, call: usize },
}

impl ReplayItem {
    fn timestamp(&self) -> u64 {
        match *self {
            ReplayItem::Write { timestamp, .. }
            | ReplayItem::Effect { timestamp, .. }
            | ReplayItem::UnansweredStep { timestamp, .. }
            | ReplayItem::Opening { timestamp, .. }
            | ReplayItem::Expiry { timestamp, .. }
            | ReplayItem::Read { timestamp, .. } => timestamp,
        }
    }

    fn is_read(&self) -> bool {
        matches!(self, ReplayItem::Read { .. })
    }
}

/// The state of one audit. Its methods name a call by its index in `history`.
struct Auditor<'a> {
    history: &'a [Call],
    books: &'a Books,
    limits: &'a Limits,
    /// The change events of the final state, by log time.
    event_at: HashMap<u64, &'a ChangeEvent>,
    /// The ids of the accounts of the final state, by their timestamps.
    account_id_at: HashMap<u64, u128>,
    /// The log time up to which each transfer id was certainly not burnt.
    unburnt_until: HashMap<u128, u64>,
    responses: Responses,
    sent_groups: steps::SentGroups<'a>,
    effects: Vec<Effect>,
    /// The unacknowledged attempts that were found so far, in order.
    unacknowledged: Vec<TimedWrite>,
    /// Unacknowledged attempts explain all `effects` up to this log time.
    explained_until: u64,
    verdict: Verdict,
    model: Model,
}

impl<'a> Auditor<'a> {
    fn new(history: &'a [Call], books: &'a Books, page_text_bytes_max: Option<usize>, limits: &'a Limits) -> Self {
        Auditor {
            history,
            books,
            limits,
            event_at: books.events.iter().map(|event| (event.timestamp, event)).collect(),
            account_id_at: books.accounts.iter().map(|account| (account.timestamp, account.id)).collect(),
            unburnt_until: unacknowledged::unburnt_until(history, books),
            responses: Responses::new(history),
            sent_groups: steps::sent_groups(history),
            effects: Vec::new(),
            unacknowledged: Vec::new(),
            explained_until: 0,
            verdict: Verdict::default(),
            model: Model::new(page_text_bytes_max),
        }
    }

    fn violate(&mut self, invariant: &'static str, call: Option<usize>, text: String) {
        self.verdict.violations.push(Violation { invariant, text, call });
    }

    /// Returns all that is to be replayed, in the order of log time. It also reports writes whose log times contradict
    /// each other, and effects that no call can have had.
    fn items_in_log_order(&mut self) -> Vec<ReplayItem> {
        let mut writes = Vec::new();
        let mut items = Vec::new();
        for (call, Call { answer, .. }) in self.history.iter().enumerate() {
            match answer {
                Answer::Written { timestamp, .. } => writes.push(TimedWrite { timestamp: *timestamp, call }),
                Answer::Read { timestamp, .. } => items.push(ReplayItem::Read { timestamp: *timestamp, call }),
                _ => {}
            }
        }
        writes.sort_unstable();
        self.check_log_order(&writes);

        items.extend(self.find_effects(&writes));
        items.extend(self.find_unanswered_steps(&writes));
        items.extend(self.find_openings());
        for TimedWrite { timestamp, call } in writes {
            items.push(ReplayItem::Write { timestamp, call });
        }
        for (index, event) in self.books.events.iter().enumerate() {
            if event.kind == EXPIRED {
                items.push(ReplayItem::Expiry { timestamp: event.timestamp, event: index });
            }
        }

        // A read comes after the write with the same log time.
        items.sort_by_key(|item| (item.timestamp(), item.is_read()));
        items
    }

    /// Checks that requests occupy disjoint ranges of log time, and that log time grows with the log index.
    fn check_log_order(&mut self, writes: &[TimedWrite]) {
        for pair in writes.windows(2) {
            let TimedWrite { timestamp: earlier_at, call: earlier } = pair[0];
            let TimedWrite { timestamp: later_at, call: later } = pair[1];

            let later_ns = self.history[later].log_time_ns();
            if later_at - earlier_at < later_ns {
                let text = format!("two requests share log time: {earlier_at} and the {later_ns} ns up to {later_at}");
                self.violate("log_time_is_unique", Some(later), text);
            }

            if self.log_index(earlier) > self.log_index(later) {
                let text = format!(
                    "log time {earlier_at} is at index {}, the later {later_at} at index {}",
                    self.log_index(earlier),
                    self.log_index(later)
                );
                self.violate("log_time_follows_log_index", Some(later), text);
            }
        }
    }

    fn log_index(&self, call: usize) -> u64 {
        match self.history[call].answer {
            Answer::Written { log_index, .. } | Answer::Read { log_index, .. } => log_index,
            _ => 0,
        }
    }
}

/// Replaying the history.
impl Auditor<'_> {
    /// Replays the whole history, and notes the log time of each violation, except for those of reads.
    fn replay_history(&mut self) {
        for item in self.items_in_log_order() {
            let count_before = self.verdict.violations.len();
            self.replay(&item);
            let count_after = self.verdict.violations.len();

            if !item.is_read() {
                for index in count_before..count_after {
                    self.verdict.log_times.insert(index, item.timestamp());
                }
            }
            if count_after >= VIOLATIONS_MAX {
                break;
            }
        }
    }

    fn replay(&mut self, item: &ReplayItem) {
        self.model.has_names = self.books.names_after.is_some_and(|after| item.timestamp() > after);
        // A simulated upgrade goes from version 2 directly to the newest version.
        self.model.has_revised_imports = self.model.has_names;
        match *item {
            ReplayItem::Write { timestamp, call } => self.replay_write(timestamp, call),
            ReplayItem::Effect { effect, .. } => self.replay_effect(effect),
            ReplayItem::UnansweredStep { timestamp, event } => self.replay_unanswered_step(timestamp, event),
            ReplayItem::Opening { timestamp, account } => self.replay_opening(timestamp, account),
            ReplayItem::Expiry { timestamp, event } => {
                let id = self.books.events[event].transfer.id;
                if let Err(text) = self.model.expire(id, timestamp) {
                    self.violate("expiry_by_log_time", None, text);
                }
            }
            ReplayItem::Read { call, .. } => self.replay_read(call),
        }
    }

    /// Applies an answered write to the model, and reports the first result that differs from the model's.
    fn replay_write(&mut self, timestamp: u64, call: usize) {
        let history = self.history;
        let Call { op, answer, .. } = &history[call];
        let Answer::Written { results, steps: step_results, .. } = answer else { return };
        self.verdict.writes += 1;
        self.model.author = history[call].author();
        if let Op::CreateSteps(steps) = op {
            self.replay_steps(timestamp, call, steps, step_results);
            return;
        }

        self.verdict.events += results.len();
        if results.len() != op.events_count() {
            let text = format!("{} events were sent, {} results returned", op.events_count(), results.len());
            self.violate("one_result_per_event", Some(call), text);
            return;
        }

        let mut expected = match op {
            Op::CreateAccounts(events) => self.create_admitted_accounts(timestamp, call, events, results),
            Op::CreateTransfers(events) => {
                self.accept_burnt_ids(call, events, results);
                self.create_admitted_transfers(timestamp, call, events, results)
            }
            _ => unreachable!("only writes are written"),
        };
        self.resolve_repeated_chains(op, timestamp, &mut expected);

        if let Some(index) = (0..results.len()).find(|&index| results[index] != expected[index]) {
            let text = format!(
                "event {index} of {}: answered {} at {}, should be {} at {}; {}",
                results.len(),
                status_name(op, results[index].status),
                results[index].timestamp,
                status_name(op, expected[index].status),
                expected[index].timestamp,
                call_text::part(op, index),
            );
            self.violate("every_result_is_right", Some(call), text);
        }
    }

    /// Corrects the model's outcomes for chains in which an id exists, as a node does before it responds.
    ///
    /// * An event behind the existing id gets `exists` or the field that differs, instead of `linked_event_failed`, if
    ///   its own id existed before it.
    /// * An event that repeats an id of its own chain gets `linked_event_failed`, because the record that it found was
    ///   undone with the chain.
    ///
    /// `timestamp` is the log time of the request's last event.
    fn resolve_repeated_chains(&self, op: &Op, timestamp: u64, expected: &mut [Outcome]) {
        // The code is the same for accounts and transfers.
        use codes::transfer::LINKED_EVENT_FAILED;

        let count = expected.len();
        let time_of = |index: usize| timestamp - (count - 1 - index) as u64;
        let id_exists = |outcome: &Outcome| status_name(op, outcome.status).starts_with("EXISTS");

        let mut undone = Vec::new();
        for (index, outcome) in expected.iter().enumerate() {
            if id_exists(outcome) && repeats_id_of_own_chain(op, index) {
                undone.push(index);
            }
        }

        for index in 0..count {
            if expected[index].status != LINKED_EVENT_FAILED {
                continue;
            }
            let earlier_in_chain = &expected[op.chain_of(index).start..index];
            if !earlier_in_chain.iter().any(id_exists) {
                continue;
            }
            let existing =
                self.model.compare_with_existing(op, index).filter(|existing| existing.timestamp < time_of(index));
            match existing {
                Some(same) if status_name(op, same.status) == "EXISTS" => expected[index] = same,
                Some(different) => expected[index].status = different.status,
                None => {}
            }
        }

        for index in undone {
            expected[index] = Outcome { status: LINKED_EVENT_FAILED, timestamp: time_of(index) };
        }
    }

    /// Accepts `id_already_failed` for an id that no response shows as failed, if an unacknowledged attempt may have
    /// burnt it.
    fn accept_burnt_ids(&mut self, call: usize, events: &[Transfer], results: &[Outcome]) {
        for (index, event) in events.iter().enumerate() {
            let is_first_with_id = events[..index].iter().all(|earlier| earlier.id != event.id);
            let is_reported_burnt = results[index].status == codes::transfer::ID_ALREADY_FAILED;
            let is_unexplained = is_first_with_id && is_reported_burnt && !self.model.is_known(event.id);
            if is_unexplained && self.may_have_lost_response(event.id, call) {
                self.verdict.assumed_burnt += 1;
                self.model.assume_burnt(event.id);
            }
        }
    }

    /// Returns whether a transfer with this id may have been applied without a response by the end of `call`: in an
    /// earlier attempt of that call, or in another call.
    fn may_have_lost_response(&self, id: u128, call: usize) -> bool {
        let call = &self.history[call];
        if call.retried {
            return true;
        }
        self.history.iter().any(|other| {
            let Op::CreateTransfers(events) = &other.op else { return false };
            let began_in_time = other.invoked_ns <= call.answered_ns;
            let may_lack_response = other.retried || matches!(other.answer, Answer::Unknown(_));
            began_in_time && may_lack_response && events.iter().any(|event| event.id == id)
        })
    }

    /// Compares the rows of a read with those of the model, which has been replayed up to the read's log time.
    fn replay_read(&mut self, call: usize) {
        let Call { op, answer, .. } = &self.history[call];
        let Answer::Read { rows, scanned_to, log_index, timestamp, .. } = answer else { return };
        self.verdict.reads += 1;

        let expected = match op {
            Op::GetTransaction(id) => self.expected_transaction(*timestamp, call, *id, rows),
            _ => self.model.answer(op, *scanned_to),
        };
        if *rows != expected {
            let text = format!(
                "{} at log index {log_index}, log time {timestamp}: {}",
                op.name(),
                describe_difference(rows, &expected)
            );
            self.violate("every_read_is_right", Some(call), text);
        }
    }
}

/// Checking the final state.
impl Auditor<'_> {
    fn check_stored_legs(&mut self) {
        if let Some(found) = stored_legs::check(&self.books.events) {
            self.verdict.log_times.insert(self.verdict.violations.len(), found.log_time);
            self.verdict.violations.push(found.violation);
        }
    }

    fn check_final_state(&mut self) {
        self.compare_change_events();
        self.compare_accounts();
        self.check_sums();
        self.check_account_limits();
    }

    /// Reports the first change event in which the final state differs from the model.
    fn compare_change_events(&mut self) {
        let count = self.model.events_count().max(self.books.events.len());
        for index in 0..count {
            let expected = if index < self.model.events_count() { Some(self.model.event(index)) } else { None };
            let actual = self.books.events.get(index).copied();
            if expected != actual {
                let text =
                    format!("change event {index} of the state: {}", describe_row(actual.as_ref(), expected.as_ref()));
                self.violate("the_state_matches_the_responses", None, text);
                break;
            }
        }
    }

    fn compare_accounts(&mut self) {
        let expected = Rows::Accounts(self.model.accounts().to_vec());
        let actual = Rows::Accounts(self.books.accounts.clone());
        if actual != expected {
            let text = format!("accounts: {}", describe_difference(&actual, &expected));
            self.violate("the_state_matches_the_responses", None, text);
        }
    }

    /// Checks that debits equal credits in every ledger, both pending and posted.
    fn check_sums(&mut self) {
        let mut sums: BTreeMap<u32, Balance> = BTreeMap::new();
        for account in &self.books.accounts {
            // Sums over many accounts can exceed 128 bits; both sides wrap alike.
            let sum = sums.entry(account.ledger).or_default();
            sum.debits_pending = sum.debits_pending.wrapping_add(account.debits_pending);
            sum.credits_pending = sum.credits_pending.wrapping_add(account.credits_pending);
            sum.debits_posted = sum.debits_posted.wrapping_add(account.debits_posted);
            sum.credits_posted = sum.credits_posted.wrapping_add(account.credits_posted);
        }

        for (ledger, sum) in sums {
            if sum.debits_pending != sum.credits_pending || sum.debits_posted != sum.credits_posted {
                let text = format!(
                    "ledger {ledger}: debits {} (pending {}), credits {} (pending {})",
                    sum.debits_posted, sum.debits_pending, sum.credits_posted, sum.credits_pending
                );
                self.violate("debits_equal_credits", None, text);
            }
        }
    }

    fn check_account_limits(&mut self) {
        let overdrawn = self.books.accounts.iter().filter(|account| is_over_limit(account));
        let ids: Vec<u128> = overdrawn.map(|account| account.id).collect();
        if !ids.is_empty() {
            self.violate("no_account_breaks_its_limit", None, format!("accounts over their limit: {ids:?}"));
        }
    }
}

/// Returns whether event `index` of a write has the id of an earlier event of its chain.
fn repeats_id_of_own_chain(op: &Op, index: usize) -> bool {
    let chain_start = op.chain_of(index).start;
    (chain_start..index).any(|earlier| op.event_id(earlier) == op.event_id(index))
}

/// Returns the name of a status in the response to `op`. Accounts and transfers number their statuses differently.
pub fn status_name(op: &Op, status: u32) -> &'static str {
    if matches!(op, Op::CreateAccounts(_)) { codes::account::name(status) } else { codes::transfer::name(status) }
}

fn describe_difference(actual: &Rows, expected: &Rows) -> String {
    match (actual, expected) {
        (Rows::Accounts(actual), Rows::Accounts(expected)) => describe_rows(actual, expected),
        (Rows::Transfers(actual), Rows::Transfers(expected)) => describe_rows(actual, expected),
        (Rows::Details(actual), Rows::Details(expected)) => describe_rows(actual, expected),
        (Rows::Balances(actual), Rows::Balances(expected)) => describe_rows(actual, expected),
        (Rows::Events(actual), Rows::Events(expected)) if actual.events == expected.events => format!(
            "cursor {:?} and has_more {}, should be {:?} and {}",
            actual.cursor, actual.has_more, expected.cursor, expected.has_more
        ),
        (Rows::Events(actual), Rows::Events(expected)) => describe_rows(&actual.events, &expected.events),
        (Rows::Transaction(_), Rows::Transaction(_)) => describe_row(Some(actual), Some(expected)),
        _ => "rows of another kind".into(),
    }
}
