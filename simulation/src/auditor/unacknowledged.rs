//! Finds the calls behind effects that no response explains: attempts that were applied, though their response was
//! lost.
//!
//! ```text
//!     an effect without a response ──> the calls with its id ──> each replayed on trial
//!                                  ──> the one with exactly these effects
//! ```
//!
//! The same id may have been sent in several requests, so each is tried at the time that the timestamp implies. It must
//! create every transfer that the state has there, and no other. Where only a burnt id would explain a missing
//! transfer, an earlier attempt may have burnt it. Of the calls that fit and leave room for those behind later effects,
//! those that real time allows come first, then those that need the fewest such assumptions.
//!
//! An id is *burnt* if a transfer with it was refused in a way that a retry gets `id_already_failed`.
//!
//! Invariants
//! * An id isn't assumed to be burnt before a time at which a response or the state shows that it wasn't.
//! * An effect that no call can have had is a violation.

use std::collections::{BTreeMap, HashMap};

use super::{
    Auditor, Books, ReplayItem, TimedWrite, blanks::blank_transfers, call_text::describe_answer, codes,
    first_write_from, openings::was_opened, records::*,
};

/// An account or a transfer in the final state that belongs to no response.
#[derive(Debug, Clone)]
pub(super) struct Effect {
    happened_at: u64,
    id: u128,
    /// The attempts that can have had this effect, by the start of their calls. If several fit, real time restricts
    /// the first of them least.
    candidates: Vec<TimedWrite>,
}

/// Accounts and transfers have separate spaces of ids.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum RecordId {
    Account(u128),
    Transfer(u128),
}

impl RecordId {
    fn of_event(op: &Op, index: usize) -> RecordId {
        match op {
            Op::CreateAccounts(_) => RecordId::Account(op.event_id(index)),
            _ => RecordId::Transfer(op.event_id(index)),
        }
    }

    fn number(self) -> u128 {
        match self {
            RecordId::Account(id) | RecordId::Transfer(id) => id,
        }
    }
}

/// An account or a transfer of the final state, with the log time of its creation.
#[derive(Clone, Copy)]
struct StoredRecord {
    id: RecordId,
    created_at: u64,
    author: Option<Author>,
}

/// An account or a transfer in a request.
#[derive(Clone, Copy)]
struct SentEvent {
    id: RecordId,
    /// The index of the call in the history.
    call: usize,
    /// The index of the event in its request.
    index: usize,
}

/// An attempt that has exactly the effects that the state shows.
struct Explanation {
    write: TimedWrite,
    /// Whether the call began after a response had shown the attempt's log time, which violates real-time order.
    began_too_late: bool,
    /// The ids that other unacknowledged attempts must have burnt before.
    assumed_burnt: Vec<u128>,
}

/// Returns the log time up to which each transfer id was certainly not burnt: the last time at which a transfer with
/// that id was created, or burnt it.
pub(super) fn unburnt_until(history: &[Call], books: &Books) -> HashMap<u128, u64> {
    let mut until: HashMap<u128, u64> = HashMap::new();
    for call in history {
        let Op::CreateTransfers(events) = &call.op else { continue };
        let Answer::Written { timestamp, results, .. } = &call.answer else { continue };
        for (index, (event, result)) in events.iter().zip(results).enumerate() {
            if result.status == CREATED || codes::transfer::burns(result.status) {
                let later_events_count = (events.len() - 1 - index) as u64;
                keep_latest(&mut until, event.id, timestamp - later_events_count);
            }
        }
    }

    for event in &books.events {
        if event.kind != EXPIRED {
            keep_latest(&mut until, event.transfer.id, event.timestamp);
        }
    }
    until
}

fn keep_latest(time_by_id: &mut HashMap<u128, u64>, id: u128, at: u64) {
    let latest = time_by_id.entry(id).or_default();
    *latest = at.max(*latest);
}

/// Finding the effects and their candidates. `writes` are always the answered writes, sorted by log time.
impl Auditor<'_> {
    /// Finds the effects without a response, and returns them as items at their log time. An effect that no call
    /// can have had is reported instead.
    pub(super) fn find_effects(&mut self, writes: &[TimedWrite]) -> Vec<ReplayItem> {
        let sent_by_id = sent_events_by_id(self.history);
        let mut items = Vec::new();
        for record in stored_records(self.books) {
            let answered = self.answered_event_at(writes, record.created_at);
            if answered.is_some_and(|event| event.id == record.id) {
                continue;
            }

            let Some(sent) = sent_by_id.get(&record.id) else {
                self.report_phantom(record, answered);
                continue;
            };
            let mut candidates = self.candidates_for(writes, sent, record.created_at);
            if candidates.is_empty() {
                let denied = self.last_denied_call(sent.iter().map(|event| event.call));
                let what = format!("id {}", record.id.number());
                self.report_denied_effect(&what, record.created_at, denied.unwrap_or(sent[0].call));
                continue;
            }

            // If no candidate has the record's author, the comparison with the model reports the wrong author.
            let is_by_author = |candidate: &TimedWrite| Some(self.history[candidate.call].author()) == record.author;
            if candidates.iter().any(is_by_author) {
                candidates.retain(is_by_author);
            }

            items.push(ReplayItem::Effect { timestamp: record.created_at, effect: self.effects.len() });
            self.effects.push(Effect { happened_at: record.created_at, id: record.id.number(), candidates });
        }
        self.drop_overlapping_candidates();
        items
    }

    /// Returns the event of an answered write that has the log time `at`, if there is one.
    fn answered_event_at(&self, writes: &[TimedWrite], at: u64) -> Option<SentEvent> {
        let write = first_write_from(writes, at)?;
        let op = &self.history[write.call].op;
        let later_events_count = (write.timestamp - at) as usize;
        if later_events_count >= op.events_count() {
            return None;
        }
        let index = op.events_count() - 1 - later_events_count;
        Some(SentEvent { id: RecordId::of_event(op, index), call: write.call, index })
    }

    /// Returns the unanswered attempts in which one of the events `sent` can have had the log time `at`, whatever the
    /// rules would have answered. They are sorted by the start of their calls.
    fn candidates_for(&self, writes: &[TimedWrite], sent: &[SentEvent], at: u64) -> Vec<TimedWrite> {
        let mut candidates = Vec::new();
        for event in sent {
            let call = &self.history[event.call];
            let later_events_count = (call.op.events_count() - 1 - event.index) as u64;
            let candidate = TimedWrite { timestamp: at + later_events_count, call: event.call };
            if self.is_log_time_free(writes, candidate) && call.may_have_unanswered_attempt() {
                candidates.push(candidate);
            }
        }
        candidates.sort_by_key(|candidate| self.history[candidate.call].invoked_ns);
        candidates
    }

    /// Returns whether no answered write occupies any of the log time that a candidate needs.
    fn is_log_time_free(&self, writes: &[TimedWrite], candidate: TimedWrite) -> bool {
        let first_at = first_event_at(self.history, candidate);
        let Some(next) = first_write_from(writes, first_at) else { return true };
        next.timestamp >= candidate.timestamp + self.history[next.call].log_time_ns()
    }

    /// Drops each candidate that would overlap all candidates of the next effect behind its end, because requests
    /// occupy disjoint ranges of log time. It works from the last effect to the first.
    fn drop_overlapping_candidates(&mut self) {
        let history = self.history;
        let mut effects: Vec<&mut Effect> = self.effects.iter_mut().collect();
        effects.sort_by_key(|effect| effect.happened_at);

        // The latest time at which the request of an effect can have begun, by the time of the effect.
        let mut latest_starts: BTreeMap<u64, u64> = BTreeMap::new();
        for effect in effects.into_iter().rev() {
            let leaves_room = |candidate: &TimedWrite| {
                let next_effect = latest_starts.range(candidate.timestamp + 1..).next();
                next_effect.is_none_or(|(_, latest_start)| *latest_start > candidate.timestamp)
            };
            // If no candidate leaves room, the replay reports the later effect.
            if effect.candidates.iter().any(leaves_room) {
                effect.candidates.retain(leaves_room);
            }

            let starts = effect.candidates.iter().map(|candidate| first_event_at(history, *candidate));
            if let Some(latest_start) = starts.max() {
                latest_starts.insert(effect.happened_at, latest_start);
            }
        }
    }

    /// Reports a record whose id no request had. `answered` is the event that a response places at its log time.
    fn report_phantom(&mut self, record: StoredRecord, answered: Option<SentEvent>) {
        let id = record.id.number();
        let mut text = format!("id {id} took effect at log time {}, and no request had it", record.created_at);
        if let Some(event) = answered {
            text += &format!("; the response for that time is to id {}", event.id.number());
        }
        self.violate("no_phantom", answered.map(|event| event.call), text);
    }

    /// Returns the last of these calls whose caller was told that nothing was done.
    pub(super) fn last_denied_call(&self, calls: impl Iterator<Item = usize>) -> Option<usize> {
        calls.filter(|call| matches!(self.history[*call].answer, Answer::Unavailable(_) | Answer::Malformed(_))).max()
    }

    /// Reports that `what` took effect at the log time `at`, although the response to `call` rules that out.
    pub(super) fn report_denied_effect(&mut self, what: &str, at: u64, call: usize) {
        let answer = describe_answer(&self.history[call].answer);
        let text = format!("{what} took effect at {at}; its call was answered: {answer}");
        // With its log time, this violation is listed before the wrong results that follow from it.
        self.verdict.log_times.insert(self.verdict.violations.len(), at);
        self.violate("nothing_done_means_nothing_done", Some(call), text);
    }
}

/// Replaying the effects.
impl Auditor<'_> {
    /// Finds the call behind an effect, and replays it.
    pub(super) fn replay_effect(&mut self, effect: usize) {
        let Effect { happened_at, id, mut candidates } = self.effects[effect].clone();
        if happened_at <= self.explained_until {
            // The request of an earlier effect has had this effect too.
            return;
        }

        candidates.retain(|candidate| first_event_at(self.history, *candidate) > self.explained_until);
        let Some(Explanation { write, assumed_burnt, .. }) = self.best_explanation(&candidates) else {
            let text = format!(
                "id {id} took effect at {happened_at}; \
                 none of the {} calls that named it can have done just what is in the books there",
                candidates.len()
            );
            let first_call = candidates.first().map(|candidate| candidate.call);
            self.violate("the_state_matches_the_responses", first_call, text);
            return;
        };

        self.verdict.assumed_burnt += assumed_burnt.len();
        for burnt_id in assumed_burnt {
            self.model.assume_burnt(burnt_id);
        }
        self.apply_to_model(write);
        self.explained_until = write.timestamp;
        self.unacknowledged.push(write);
    }

    /// Chooses among the candidates that fit the state. It prefers those that real time allows, then those with the
    /// fewest assumptions, and then the first.
    fn best_explanation(&mut self, candidates: &[TimedWrite]) -> Option<Explanation> {
        let mut explanations = Vec::new();
        for &write in candidates {
            let Some(assumed_burnt) = self.burnt_ids_needed(write) else { continue };
            let known = self.responses.newest_before(self.history[write.call].invoked_ns);
            let began_too_late = known.timestamp >= write.timestamp;
            explanations.push(Explanation { write, began_too_late, assumed_burnt });
        }
        explanations.into_iter().min_by_key(|explanation| (explanation.began_too_late, explanation.assumed_burnt.len()))
    }

    /// Returns the ids that must have been burnt before, if this attempt had exactly the effects that the state shows.
    /// Returns `None` if no burnt ids can make it fit.
    ///
    /// Each round tries the attempt on the model, and rolls it back. If the attempt creates a transfer that the state
    /// lacks, the next round assumes that this transfer's id was burnt.
    fn burnt_ids_needed(&mut self, write: TimedWrite) -> Option<Vec<u128>> {
        let mut assumed_burnt: Vec<u128> = Vec::new();
        loop {
            self.model.begin_trial();
            for id in &assumed_burnt {
                self.model.assume_burnt(*id);
            }
            let outcomes = self.apply_to_model(write);
            let mismatch = (0..outcomes.len()).find(|&index| !self.matches_state(write, index, outcomes[index]));
            let burnt_by_attempt = self.model.burnt_on_trial();
            let burns_too_soon = burnt_by_attempt.iter().any(|id| !self.can_be_burnt_at(*id, write.timestamp));
            self.model.roll_back_trial();

            let Some(index) = mismatch else {
                return if burns_too_soon { None } else { Some(assumed_burnt) };
            };

            let Op::CreateTransfers(events) = &self.history[write.call].op else { return None };
            let id = events[index].id;
            let may_be_burnt = outcomes[index].status == CREATED
                && !assumed_burnt.contains(&id)
                && self.can_be_burnt_at(id, first_event_at(self.history, write))
                && self.may_have_lost_response(id, write.call);
            if !may_be_burnt {
                return None;
            }
            assumed_burnt.push(id);
        }
    }

    /// Returns whether neither a response nor the state shows the id as unburnt at the log time `at` or later.
    fn can_be_burnt_at(&self, id: u128, at: u64) -> bool {
        self.unburnt_until.get(&id).is_none_or(|until| *until < at)
    }

    /// Applies an unanswered attempt to the model, without the chains that a limit may have refused.
    fn apply_to_model(&mut self, write: TimedWrite) -> Vec<Outcome> {
        self.model.author = self.history[write.call].author();
        match &self.history[write.call].op {
            Op::CreateAccounts(events) => self.model.create_accounts(write.timestamp, events),
            Op::CreateTransfers(events) => {
                let first_at = first_event_at(self.history, write);
                let blanked = self.blanked_without_response(first_at, write.call, events);
                self.model.create_transfers(write.timestamp, &blank_transfers(events, &blanked))
            }
            _ => unreachable!("only writes have effects"),
        }
    }

    /// Returns whether the final state has what event `index` has just created in the model, at that event's log time.
    /// If the event has created nothing, the state must have nothing there.
    fn matches_state(&self, write: TimedWrite, index: usize, outcome: Outcome) -> bool {
        let op = &self.history[write.call].op;
        let at = first_event_at(self.history, write) + index as u64;
        let is_created = outcome.status == CREATED;
        let id = op.event_id(index);
        match op {
            Op::CreateTransfers(_) => {
                let stored = match self.event_at.get(&at) {
                    Some(event) if event.kind != EXPIRED => Some(&event.transfer),
                    _ => None,
                };
                let expected = if is_created { self.model.transfer(id) } else { None };
                stored == expected
            }
            Op::CreateAccounts(events) if events[index].flags & account_flags::IMPORTED == 0 => {
                let is_stored = self.account_id_at.get(&at) == Some(&id);
                is_stored == is_created
            }
            // An imported account doesn't show when it was created.
            _ => true,
        }
    }
}

/// Returns the log time of an attempt's first event. Each event takes one nanosecond.
fn first_event_at(history: &[Call], write: TimedWrite) -> u64 {
    write.timestamp + 1 - history[write.call].op.events_count() as u64
}

/// Lists the accounts and transfers of all requests by their ids, in the order of the history.
fn sent_events_by_id(history: &[Call]) -> HashMap<RecordId, Vec<SentEvent>> {
    let mut sent: HashMap<RecordId, Vec<SentEvent>> = HashMap::new();
    for (call, Call { op, .. }) in history.iter().enumerate() {
        for index in 0..op.events_count() {
            let id = RecordId::of_event(op, index);
            sent.entry(id).or_default().push(SentEvent { id, call, index });
        }
    }
    sent
}

/// Lists the transfers and accounts of the final state. It leaves out legs, which `steps.rs` explains, opened
/// accounts, which `openings.rs` explains, and imported accounts, which don't show when they were created.
fn stored_records(books: &Books) -> Vec<StoredRecord> {
    let mut records = Vec::new();
    for event in &books.events {
        if event.kind != EXPIRED && event.transfer.leg.is_none() {
            records.push(StoredRecord {
                id: RecordId::Transfer(event.transfer.id),
                created_at: event.timestamp,
                author: event.author,
            });
        }
    }
    for account in &books.accounts {
        if account.flags & account_flags::IMPORTED == 0 && !was_opened(account) {
            records.push(StoredRecord {
                id: RecordId::Account(account.id),
                created_at: account.timestamp,
                author: account.author,
            });
        }
    }
    records
}
