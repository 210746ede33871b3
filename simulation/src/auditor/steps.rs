//! Replays the steps of transactions, and the reads of transactions.
//!
//! The groups of a request are independent, so each is replayed alone. Here a lone step counts as a group with one
//! member. An attempt whose response was lost shows in one of two ways:
//! * If it was booked, its legs are one chain in the final state. The group with their keys and fingerprints is
//!   replayed at their time, and must book exactly these legs. If several calls have sent that group, the conditions
//!   of one of them must hold.
//! * If it was refused, or was a lone void that found nothing, only a later response shows it. That response is
//!   accepted if a call with that very group can have had an unanswered attempt by then. The refusal's time and
//!   numbers are taken from that response. The time must not be in the future, and later responses must repeat both.
//!
//! Not here: lost responses to accounts and transfers (`unacknowledged.rs`).

use std::collections::BTreeMap;

use super::{
    Auditor, ReplayItem, TimedWrite, call_text::describe_steps, codes, describe_rows, first_write_from, records::*,
};

/// A group as one call has sent it.
#[derive(Clone, Copy)]
pub(super) struct SentGroup<'a> {
    /// The index of the call in the history.
    call: usize,
    members: &'a [Step],
}

pub(super) type SentGroups<'a> = BTreeMap<GroupKey, Vec<SentGroup<'a>>>;

/// Lists every group that was sent, by its key and then by the start of its call.
pub(super) fn sent_groups(history: &[Call]) -> SentGroups<'_> {
    let mut sent = SentGroups::new();
    for (call, Call { op, .. }) in history.iter().enumerate() {
        let Op::CreateSteps(steps) = op else { continue };
        for members in groups_of(steps) {
            sent.entry(group_key(members)).or_default().push(SentGroup { call, members });
        }
    }
    for groups in sent.values_mut() {
        groups.sort_by_key(|group| history[group.call].invoked_ns);
    }
    sent
}

impl<'a> Auditor<'a> {
    /// Replays an answered request of steps, whose last nanosecond is `timestamp`.
    pub(super) fn replay_steps(&mut self, timestamp: u64, call: usize, steps: &[Step], results: &[StepResult]) {
        if results.len() != steps.len() {
            let text = format!("{} steps were sent, {} results returned", steps.len(), results.len());
            self.violate("one_result_per_event", Some(call), text);
            return;
        }

        let mut first = 0;
        let mut now = timestamp + 1 - self.history[call].log_time_ns();
        for members in groups_of(steps) {
            let results = &results[first..first + members.len()];
            first += members.len();
            // A limit refuses a whole group, which then isn't in the log. `limits.rs` checks that refusal.
            let is_refused_at_limit = results.iter().all(|result| codes::is_limit(result.status));
            if !is_refused_at_limit {
                self.replay_group(now, call, members, results);
                now += steps_time_ns(members);
            }
        }
    }

    /// Replays an answered group, whose first nanosecond is `now`.
    fn replay_group(&mut self, now: u64, call: usize, members: &[Step], results: &[StepResult]) {
        // The response may show what an unanswered attempt has stored, which the model must learn first.
        if let Some(refusal) = results[0].refusal {
            let keys = Vec::from_iter(members.iter().map(Step::key));
            self.accept_refusal(now, call, &keys, refusal);
        }
        for (member, result) in members.iter().zip(results) {
            if result.state == Some(TransactionState::Voided) && result.status != CREATED {
                self.accept_early_void(call, member.transaction);
            }
        }
        if let Some(Refusal::Final { timestamp, .. }) = results[0].refusal
            && timestamp < now
        {
            self.model.assume_given_up_at(members[0].transaction, timestamp);
        }

        self.check_accounts_are_open(call, members);
        let mut expected = self.model.create_group(now, members);
        for (member, result) in members.iter().zip(&mut expected) {
            if !member.include_legs {
                result.legs.clear();
            }
        }
        if let Some(index) = (0..members.len()).find(|&index| results[index] != expected[index]) {
            let difference = describe_result(&results[index], &expected[index]);
            let key = members[index].key();
            let text = format!("The result for {key} {difference}. The caller sent {}.", describe_steps(members));
            self.violate("every_result_is_right", Some(call), text);
        }
    }

    /// Returns what a read of a transaction should have found at log time `now`. `found` is what it did find.
    pub(super) fn expected_transaction(&mut self, now: u64, call: usize, id: TransactionId, found: &Rows) -> Rows {
        match found {
            Rows::Transaction(TransactionLookup::Refused(refusal)) => {
                self.accept_refusal(now, call, &[id.key(StepKind::Pay)], *refusal);
            }
            Rows::Transaction(TransactionLookup::Found { state: TransactionState::Voided, .. }) => {
                self.accept_early_void(call, id);
            }
            _ => {}
        }
        Rows::Transaction(self.model.transaction(now, id))
    }

    /// Finds the booked groups that no response covers. `writes` are the answered writes, by log time.
    pub(super) fn find_unanswered_steps(&self, writes: &[TimedWrite]) -> Vec<ReplayItem> {
        let is_answered = |at: u64| {
            let next = first_write_from(writes, at);
            next.is_some_and(|write| write.timestamp - at < self.history[write.call].log_time_ns())
        };

        let mut found = Vec::new();
        for (event, ChangeEvent { timestamp, kind, transfer, .. }) in self.books.events.iter().enumerate() {
            let begins_step = *kind != EXPIRED && transfer.leg.is_some_and(|leg| leg.index == 0);
            let begins_chain = event == 0 || !self.books.events[event - 1].continues;
            if begins_step && begins_chain && !is_answered(*timestamp) {
                found.push(ReplayItem::UnansweredStep { timestamp: *timestamp, event });
            }
        }
        found
    }

    /// Finds the call behind the chain of legs that begins at the change event `first`, and replays its group.
    pub(super) fn replay_unanswered_step(&mut self, now: u64, first: usize) {
        let mut chains = self.books.events[first..].split_inclusive(|event| !event.continues);
        let chain = chains.next().expect("the event begins a chain");
        let stored = Vec::from_iter(chain.iter().map(|event| event.transfer));

        // The first leg of each step has the step's key and fingerprint.
        let legs = stored.iter().filter_map(|transfer| transfer.leg);
        let first_legs = Vec::from_iter(legs.filter(|leg| leg.index == 0));
        let keys = Vec::from_iter(first_legs.iter().map(Leg::key));
        let has_stored_bodies = |members: &[Step]| {
            let sent = members.iter().map(|member| Some(member.fingerprint));
            sent.eq(first_legs.iter().map(|leg| leg.fingerprint))
        };

        let mut candidates = self.unanswered_attempts(&keys, u64::MAX);
        let is_by_author = |group: &SentGroup<'_>| Some(self.history[group.call].author()) == chain[0].author;
        candidates.retain(|group| has_stored_bodies(group.members) && is_by_author(group));

        // The candidates may differ in their conditions, which the legs don't show. If none of them would be booked,
        // the replay of the first reports that.
        let bookable = candidates.iter().find(|group| self.model.would_book(now, group.members));
        let matching = bookable.or(candidates.first()).copied();
        let Some(SentGroup { call, members }) = matching else {
            let steps = Vec::from_iter(keys.iter().map(StepKey::to_string)).join(" and ");
            let sent = self.sent_groups.get(&keys.iter().copied().collect::<GroupKey>()).into_iter().flatten();
            let calls = sent.filter(|group| has_stored_bodies(group.members) && is_by_author(group));
            match self.last_denied_call(calls.map(|group| group.call)) {
                Some(call) => self.report_denied_effect(&steps, now, call),
                None => {
                    let text = format!("The ledger booked {steps} at log time {now}, but no call explains that.");
                    self.violate("no_phantom", None, text);
                }
            }
            return;
        };

        self.model.author = self.history[call].author();
        let results = self.model.create_group(now, members);
        let expected = Vec::from_iter(results.into_iter().flat_map(|result| result.legs));
        if stored != expected {
            let difference = describe_rows(&stored, &expected);
            let sent = describe_steps(members);
            let text = format!("The stored legs of {} are wrong: {difference}. The caller sent {sent}.", keys[0]);
            self.violate("the_state_matches_the_responses", Some(call), text);
        }
        self.unacknowledged.push(TimedWrite { timestamp: now, call });
    }

    /// Accepts a refusal that the response to `call` shows, if an unanswered attempt may have stored it by the log time
    /// `now`. `keys` and the refusal's index have the order of `call`, which may differ from that attempt's order.
    fn accept_refusal(&mut self, now: u64, call: usize, keys: &[StepKey], refusal: Refusal) {
        let Refusal::Attempt { attempt, fingerprint, cause, timestamp, step_index } = refusal else { return };
        if timestamp > now {
            return;
        }
        let is_refused = |step: &Step| step.attempt == attempt && step.refusal_fingerprint() == fingerprint;
        let candidates = self.unanswered_attempts(keys, self.history[call].answered_ns);
        if let Some(group) = candidates.iter().find(|group| is_refused(&group.members[0])) {
            let at_fault = step_index.and_then(|index| keys.get(usize::from(index)));
            self.model.store_refusal(group.members, cause, timestamp, at_fault.copied());
        }
    }

    /// Accepts the state `voided` that the response to `call` shows, if an unanswered lone void may have come first.
    fn accept_early_void(&mut self, call: usize, id: TransactionId) {
        let voids = self.unanswered_attempts(&[id.key(StepKind::Void)], self.history[call].answered_ns);
        if !voids.is_empty() {
            self.model.assume_given_up(id);
        }
    }

    /// Returns the groups with exactly these keys that the model hasn't decided, and that may have been applied without
    /// a response by the simulated time `until_ns`.
    fn unanswered_attempts(&self, keys: &[StepKey], until_ns: u64) -> Vec<SentGroup<'a>> {
        let key: GroupKey = keys.iter().copied().collect();
        let mut attempts = self.sent_groups.get(&key).cloned().unwrap_or_default();
        attempts.retain(|group| {
            let call = &self.history[group.call];
            call.invoked_ns <= until_ns && call.may_have_unanswered_attempt() && self.model.is_undecided(group.members)
        });
        attempts
    }
}

/// Describes the first difference between two results, as the predicate of a sentence.
fn describe_result(actual: &StepResult, expected: &StepResult) -> String {
    let aspects: [fn(&StepResult) -> String; 5] =
        [describe_status, describe_state, describe_refusal, describe_booked, describe_amounts];
    for describe in aspects {
        if describe(actual) != describe(expected) {
            return format!("has {}, but should have {}", describe(actual), describe(expected));
        }
    }
    format!("has the wrong legs: {}", describe_rows(&actual.legs, &expected.legs))
}

fn describe_status(result: &StepResult) -> String {
    format!("the status {}", codes::step_status_name(result.status).to_lowercase())
}

fn describe_state(result: &StepResult) -> String {
    match result.state {
        Some(state) => format!("the state {state:?}").to_lowercase(),
        None => "no state".to_owned(),
    }
}

fn describe_booked(result: &StepResult) -> String {
    format!("booked = {}", result.booked)
}

fn describe_amounts(result: &StepResult) -> String {
    let amounts = Vec::from_iter(result.items.iter().map(|item| format!("{} for item {}", item.amount, item.name)));
    format!("the amounts [{}]", amounts.join(", "))
}

fn describe_refusal(result: &StepResult) -> String {
    match result.refusal {
        None => "no refusal".to_owned(),
        Some(Refusal::Final { cause, timestamp }) => {
            format!("a final refusal at {timestamp} for {}", describe_cause(cause))
        }
        Some(Refusal::Attempt { attempt, fingerprint, cause, timestamp, step_index }) => {
            let member = step_index.map_or(String::new(), |index| format!(" in step {index}"));
            let cause = describe_cause(cause);
            format!("a refusal of attempt {attempt} (fingerprint {fingerprint:x}) at {timestamp} for {cause}{member}")
        }
    }
}

/// Describes the cause of a refusal, as in "exceeds_credits in item 2 on account 50001".
fn describe_cause(cause: Cause) -> String {
    let mut text = codes::step_status_name(cause.status).to_lowercase();
    if let Some(item) = cause.item {
        text += &format!(" in item {item}");
    }
    if let Some(account_id) = cause.account_id {
        text += &format!(" on account {account_id}");
    }
    if let Some(Breach { limit, before, after }) = cause.breach {
        text += &format!(" (from {before} to {after}, with the limit {limit})");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_result_is_described_by_its_first_difference() {
        let right = StepResult::new(CREATED, Some(TransactionState::Posted), None, Vec::new());
        let wrong = StepResult { state: None, ..right.clone() };
        assert_eq!(describe_result(&wrong, &right), "has no state, but should have the state posted");
    }
}
