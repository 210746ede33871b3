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
//! * Nothing of `ledger/` is used here: an oracle that shares code with the product shares its mistakes.
//! * What can't be decided is a violation.
//!
//! Not here: the invariants that need no replay (`invariants`).

#![expect(clippy::disallowed_types, reason = "these maps are never iterated")]

mod blanks;
pub mod codes;
mod difference;
pub mod limits;
pub mod model;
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
use real_time::Told;
use records::{Account, Answer, CREATED, Call, ChangeEvent, EXPIRED, Op, Outcome, Rows, Transfer};
use unacknowledged::Effect;

use crate::call_text;

/// The only ledger whose quota of accounts a run reaches (`actors/quota.rs`).
pub const QUOTA_LEDGER: u32 = 7;

/// The final state of the replicas.
#[derive(Debug, Clone, Default)]
pub struct Books {
    /// In order of creation.
    pub accounts: Vec<Account>,
    /// All of them, from the first.
    pub events: Vec<ChangeEvent>,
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
    pub silent: usize,
    /// Ids that an unacknowledged attempt must have burnt.
    pub assumed_burnt: usize,
    /// Events of repeated chains that were looked up and found.
    pub chain_events_found: usize,
    /// Those that a node looked up, and that had another body or id.
    pub chain_events_changed: usize,
    /// Answers by status, transfers only.
    pub statuses: BTreeMap<u32, u64>,
}

/// More than this says nothing new.
const VIOLATIONS_MAX: usize = 20;

/// Audits a whole run. `page_text_bytes_max`: the text with which a page of change events ends, if the plan has lowered
/// it.
pub fn judge(history: &[Call], books: &Books, page_text_bytes_max: Option<usize>) -> Verdict {
    judge_at_limits(history, books, page_text_bytes_max, &Limits::default())
}

/// Audits a whole run, in which these limits may have refused requests.
pub fn judge_at_limits(
    history: &[Call],
    books: &Books,
    page_text_bytes_max: Option<usize>,
    limits: &Limits,
) -> Verdict {
    let mut judge = Judge {
        history,
        books,
        limits,
        place_of: books.events.iter().enumerate().map(|(place, event)| (event.timestamp, place)).collect(),
        opened_at: books.accounts.iter().map(|account| (account.timestamp, account.id)).collect(),
        unburnt_until: unacknowledged::unburnt_until(history, books),
        told: Told::new(history),
        sent_steps: steps::sent_steps(history),
        effects: Vec::new(),
        silent: Vec::new(),
        silent_until: 0,
        verdict: Verdict::default(),
        model: Model::new(page_text_bytes_max),
    };
    if let Some(found) = stored_legs::check(&books.events) {
        judge.verdict.log_times.insert(judge.verdict.violations.len(), found.log_time);
        judge.verdict.violations.push(found.violation);
    }
    let happenings = judge.order();
    for happening in &happenings {
        let known_count = judge.verdict.violations.len();
        judge.replay(happening);
        if !matches!(happening, Happening::Read { .. }) {
            for index in known_count..judge.verdict.violations.len() {
                judge.verdict.log_times.insert(index, happening.key().0);
            }
        }
        if judge.verdict.violations.len() >= VIOLATIONS_MAX {
            break;
        }
    }
    if judge.verdict.violations.is_empty() {
        judge.compare_books();
    }
    judge.verdict.silent = judge.silent.len();
    real_time::check(history, &judge.told, &judge.silent, &mut judge.verdict.violations);
    judge.verdict.violations.extend(limits::check(history, books, &judge.told, limits));
    judge.verdict.violations.truncate(VIOLATIONS_MAX);
    judge.verdict
}

/// Something that happened, ordered by log time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Happening {
    /// A request that was answered, applied at this time.
    Write {
        timestamp: u64,
        call: usize,
    },
    /// An effect in the state that belongs to no response.
    Effect {
        timestamp: u64,
        effect: usize,
    },
    /// The legs of a lone step or a group that belong to no response, by the index of their first change event.
    UnansweredStep {
        timestamp: u64,
        event: usize,
    },
    Expiry {
        timestamp: u64,
        event: usize,
    },
    Read {
        timestamp: u64,
        call: usize,
    },
}

impl Happening {
    /// Reads come after the writes of the same time.
    fn key(&self) -> (u64, u8) {
        match *self {
            Happening::Write { timestamp, .. }
            | Happening::Effect { timestamp, .. }
            | Happening::UnansweredStep { timestamp, .. }
            | Happening::Expiry { timestamp, .. } => (timestamp, 0),
            Happening::Read { timestamp, .. } => (timestamp, 1),
        }
    }
}

struct Judge<'a> {
    history: &'a [Call],
    books: &'a Books,
    limits: &'a Limits,
    /// The index of each change event, by log time.
    place_of: HashMap<u64, usize>,
    /// When each account was opened.
    opened_at: HashMap<u64, u128>,
    unburnt_until: HashMap<u128, u64>,
    told: Told,
    sent_steps: steps::SentSteps<'a>,
    effects: Vec<Effect>,
    /// Unacknowledged attempts found so far, in order: log time of the last event, and call.
    silent: Vec<(u64, usize)>,
    /// All effects up to here are explained.
    silent_until: u64,
    verdict: Verdict,
    model: Model,
}

impl Judge<'_> {
    fn violate(&mut self, invariant: &'static str, call: Option<usize>, text: String) {
        self.verdict.violations.push(Violation { invariant, text, call });
    }

    fn order(&mut self) -> Vec<Happening> {
        let mut writes = Vec::new();
        let mut happenings = Vec::new();
        for (call, Call { answer, .. }) in self.history.iter().enumerate() {
            match answer {
                Answer::Written { timestamp, .. } => writes.push((*timestamp, call)),
                Answer::Read { timestamp, .. } => happenings.push(Happening::Read { timestamp: *timestamp, call }),
                _ => {}
            }
        }
        writes.sort_unstable();
        self.check_log_order(&writes);
        happenings.extend(self.find_effects(&writes));
        happenings.extend(self.find_unanswered_steps(&writes));
        happenings.extend(writes.iter().map(|&(timestamp, call)| Happening::Write { timestamp, call }));
        happenings.extend(
            self.books
                .events
                .iter()
                .enumerate()
                .filter(|(_, event)| event.kind == EXPIRED)
                .map(|(index, event)| Happening::Expiry { timestamp: event.timestamp, event: index }),
        );
        happenings.sort_by_key(Happening::key);
        happenings
    }

    /// Checks that requests occupy disjoint ranges of log time, and that log time grows with the log index.
    fn check_log_order(&mut self, writes: &[(u64, usize)]) {
        for pair in writes.windows(2) {
            let [(earlier_at, earlier), (later_at, later)] = [pair[0], pair[1]];
            let count = self.history[later].log_time_ns();
            if later_at - earlier_at < count {
                let text = format!("two requests share log time: {earlier_at} and the {count} ns up to {later_at}");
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
impl Judge<'_> {
    fn replay(&mut self, happening: &Happening) {
        match *happening {
            Happening::Write { timestamp, call } => self.replay_write(timestamp, call),
            Happening::Effect { effect, .. } => self.replay_effect(effect),
            Happening::UnansweredStep { timestamp, event } => self.replay_unanswered_step(timestamp, event),
            Happening::Expiry { timestamp, event } => {
                let id = self.books.events[event].transfer.id;
                if let Err(text) = self.model.expire(id, timestamp) {
                    self.violate("expiry_by_log_time", None, text);
                }
            }
            Happening::Read { call, .. } => self.replay_read(call),
        }
    }

    fn replay_write(&mut self, timestamp: u64, call: usize) {
        let history = self.history;
        let Answer::Written { results, steps: step_results, .. } = &history[call].answer else { return };
        self.verdict.writes += 1;
        if let Op::CreateSteps(steps) = &history[call].op {
            return self.replay_steps(timestamp, call, steps, step_results);
        }
        self.verdict.events += results.len();
        if results.len() != history[call].op.events_count() {
            let text =
                format!("{} events were sent, {} results returned", history[call].op.events_count(), results.len());
            return self.violate("one_result_per_event", Some(call), text);
        }
        let mut expected = match &history[call].op {
            Op::CreateAccounts(events) => self.create_admitted_accounts(timestamp, call, events, results),
            Op::CreateTransfers(events) => {
                self.believe_burnt(call, events, results);
                for result in results {
                    *self.verdict.statuses.entry(result.status).or_default() += 1;
                }
                self.create_admitted_transfers(timestamp, call, events, results)
            }
            _ => unreachable!("only writes are written"),
        };
        self.resolve_chains(&history[call].op, timestamp, &mut expected);
        if let Some(index) = (0..results.len()).find(|&index| results[index] != expected[index]) {
            let text = format!(
                "event {index} of {}: answered {} at {}, should be {} at {}; {}",
                results.len(),
                status_name(&history[call].op, results[index].status),
                results[index].timestamp,
                status_name(&history[call].op, expected[index].status),
                expected[index].timestamp,
                call_text::part(&history[call].op, index),
            );
            self.violate("every_result_is_right", Some(call), text);
        }
    }

    /// Corrects the events of a chain that follow one whose id exists: if their own id existed before them, they get
    /// `exists` or the field that differs instead of `linked_event_failed`. `timestamp`: that of the request's last
    /// event.
    fn resolve_chains(&mut self, op: &Op, timestamp: u64, expected: &mut [Outcome]) {
        let repeats_own_chain = |index: &usize| {
            status_name(op, expected[*index].status).starts_with("EXISTS")
                && (op.chain_of(*index).start..*index).any(|earlier| op.event_id(earlier) == op.event_id(*index))
        };
        let undone: Vec<usize> = (0..expected.len()).filter(repeats_own_chain).collect();
        let is_taken = |outcome: &Outcome| status_name(op, outcome.status).starts_with("EXISTS");
        for index in 0..expected.len() {
            // The code is the same for accounts and transfers.
            if expected[index].status != codes::transfer::LINKED_EVENT_FAILED
                || !expected[op.chain_of(index).start..index].iter().any(is_taken)
            {
                continue;
            }
            let event_timestamp = timestamp - (expected.len() - 1 - index) as u64;
            match self.model.repetition(op, index).filter(|found| found.timestamp < event_timestamp) {
                Some(found) if status_name(op, found.status) == "EXISTS" => {
                    expected[index] = found;
                    self.verdict.chain_events_found += 1;
                }
                found => {
                    expected[index].status = found.map_or(expected[index].status, |found| found.status);
                    self.verdict.chain_events_changed += 1;
                }
            }
        }
        // What these found was undone with their chain.
        for index in undone {
            expected[index].status = codes::transfer::LINKED_EVENT_FAILED;
            expected[index].timestamp = timestamp - (expected.len() - 1 - index) as u64;
        }
    }

    /// Accepts `id_already_failed` for an id that no response shows as failed, if an attempt of the same call may have
    /// burnt it.
    fn believe_burnt(&mut self, call: usize, events: &[Transfer], results: &[Outcome]) {
        for (index, event) in events.iter().enumerate() {
            let first = events[..index].iter().all(|earlier| earlier.id != event.id);
            let failed = results[index].status == codes::transfer::ID_ALREADY_FAILED;
            if first && failed && !self.model.is_known(event.id) && self.may_have_silent_attempts(event.id, call) {
                self.verdict.assumed_burnt += 1;
                self.model.assume_burnt(event.id);
            }
        }
    }

    fn may_have_silent_attempts(&self, id: u128, call: usize) -> bool {
        let asked_by = |other: &Call| matches!(&other.op, Op::CreateTransfers(events) if events.iter().any(|event| event.id == id));
        self.history[call].retried
            || self.history.iter().any(|other| {
                other.invoked_ns <= self.history[call].answered_ns
                    && (other.retried || matches!(other.answer, Answer::Unknown(_)))
                    && asked_by(other)
            })
    }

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
impl Judge<'_> {
    fn compare_books(&mut self) {
        let count = self.model.events_count().max(self.books.events.len());
        for index in 0..count {
            let expected = (index < self.model.events_count()).then(|| self.model.event(index));
            let actual = self.books.events.get(index).copied();
            if expected != actual {
                let text =
                    format!("change event {index} of the state: {}", describe_row(actual.as_ref(), expected.as_ref()));
                self.violate("the_state_matches_the_responses", None, text);
                break;
            }
        }
        let expected = Rows::Accounts(self.model.accounts().to_vec());
        let actual = Rows::Accounts(self.books.accounts.clone());
        if actual != expected {
            let text = format!("accounts: {}", describe_difference(&actual, &expected));
            self.violate("the_state_matches_the_responses", None, text);
        }
        self.check_sums();
    }

    /// Debits equal credits in every ledger, pending and posted, and no account is over a limit.
    fn check_sums(&mut self) {
        let mut sums: BTreeMap<u32, [u128; 4]> = BTreeMap::new();
        for account in &self.books.accounts {
            let sum = sums.entry(account.ledger).or_default();
            for (sum, part) in sum.iter_mut().zip([
                account.debits_pending,
                account.credits_pending,
                account.debits_posted,
                account.credits_posted,
            ]) {
                // Sums over many accounts can exceed 128 bits; both sides wrap alike.
                *sum = sum.wrapping_add(part);
            }
        }
        for (ledger, [debits_pending, credits_pending, debits_posted, credits_posted]) in sums {
            if debits_pending != credits_pending || debits_posted != credits_posted {
                let text = format!(
                    "ledger {ledger}: debits {debits_posted} (pending {debits_pending}), credits {credits_posted} (pending {credits_pending})"
                );
                self.violate("debits_equal_credits", None, text);
            }
        }
        let over: Vec<u128> =
            self.books.accounts.iter().filter(|account| is_over_limit(account)).map(|account| account.id).collect();
        if !over.is_empty() {
            self.violate("no_account_breaks_its_limit", None, format!("accounts over their limit: {over:?}"));
        }
    }
}

pub fn status_name(op: &Op, status: u32) -> &'static str {
    if matches!(op, Op::CreateAccounts(_)) { codes::account::name(status) } else { codes::transfer::name(status) }
}

pub fn describe(answer: &Answer) -> String {
    match answer {
        Answer::Written { log_index, timestamp, steps, .. } if !steps.is_empty() => {
            let statuses = Vec::from_iter(steps.iter().map(|result| codes::step_status_name(result.status)));
            format!("{} at log index {log_index}, log time {timestamp}", statuses.join(", "))
        }
        Answer::Written { log_index, timestamp, results, .. } => {
            let created = results.iter().filter(|result| result.status == CREATED).count();
            format!("{created} of {} created at log index {log_index}, log time {timestamp}", results.len())
        }
        Answer::Read { log_index, rows, .. } => format!("{} rows at log index {log_index}", rows.count()),
        Answer::Malformed(why) => format!("malformed: {why}"),
        Answer::Unavailable(why) if why.starts_with("unavailable") => why.clone(),
        Answer::Unknown(why) if why.starts_with("the outcome is unknown") => why.clone(),
        Answer::Unavailable(why) => format!("unavailable: {why}"),
        Answer::Unknown(why) => format!("unknown: {why}"),
    }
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
