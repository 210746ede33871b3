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
//! Invariants
//! * An id isn't assumed to be burnt before a time at which a response or the state shows that it wasn't.
//! * An effect that no call can have had is a violation.

use std::collections::{BTreeMap, HashMap};

use super::{Books, Happening, Judge, blanks::blank_transfers, codes, describe, records::*};

/// Something in the state that belongs to no response.
#[derive(Debug, Clone)]
pub(super) struct Effect {
    happened_at: u64,
    id: u128,
    /// Calls that can have had this effect, by start time: if several fit, the first is the one that real time
    /// restricts least. Each with the log time of its last event.
    candidates: Vec<(u64, usize)>,
}

/// How unlikely a call is: whether it began too late, and how many ids must have been burnt without a response.
type Cost = (bool, usize);

/// Until when each id was certainly not burnt, by log time.
pub(super) fn unburnt_until(history: &[Call], books: &Books) -> HashMap<u128, u64> {
    let mut until: HashMap<u128, u64> = HashMap::new();
    let mut note = |id, at: u64| {
        let last = until.entry(id).or_default();
        *last = at.max(*last);
    };
    for Call { op, answer, .. } in history {
        if let (Op::CreateTransfers(events), Answer::Written { timestamp, results, .. }) = (op, answer) {
            for ((event, result), behind) in events.iter().zip(results).zip((0..events.len() as u64).rev()) {
                if result.status == CREATED || codes::transfer::burns(result.status) {
                    note(event.id, timestamp - behind);
                }
            }
        }
    }
    let made = books.events.iter().filter(|event| event.kind != EXPIRED);
    made.for_each(|event| note(event.transfer.id, event.timestamp));
    until
}

impl Judge<'_> {
    /// Finds the effects without a response, as happenings at their log time.
    pub(super) fn find_effects(&mut self, writes: &[(u64, usize)]) -> Vec<Happening> {
        let (history, books) = (self.history, self.books);
        let mut transfers: HashMap<u128, Vec<(usize, usize)>> = HashMap::new();
        let mut accounts: HashMap<u128, Vec<(usize, usize)>> = HashMap::new();
        for (call, Call { op, .. }) in history.iter().enumerate() {
            let index = if matches!(op, Op::CreateAccounts(_)) { &mut accounts } else { &mut transfers };
            for place in 0..op.events_count() {
                index.entry(op.event_id(place)).or_default().push((call, place));
            }
        }
        let made = books.events.iter().filter(|event| event.kind != EXPIRED && event.transfer.leg.is_none());
        let opened = books.accounts.iter().filter(|account| account.flags & account_flags::IMPORTED == 0);
        let happened = made
            .map(|event| (event.timestamp, event.transfer.id, false))
            .chain(opened.map(|account| (account.timestamp, account.id, true)));
        let mut happenings = Vec::new();
        for (happened_at, id, is_account) in happened {
            if is_told(history, writes, happened_at, id, is_account) {
                continue;
            }
            let named = if is_account { accounts.get(&id) } else { transfers.get(&id) };
            let named = named.map_or(&[][..], Vec::as_slice);
            let mut candidates: Vec<(u64, usize)> = named
                .iter()
                .filter(|(call, place)| self.can_have(writes, *call, *place, happened_at))
                .map(|&(call, place)| (happened_at + (history[call].op.events_count() - 1 - place) as u64, call))
                .collect();
            candidates.sort_by_key(|(_, call)| history[*call].invoked_ns);
            if candidates.is_empty() {
                self.violate_phantom(writes, id, happened_at, named.first().map(|(call, _)| *call));
                continue;
            }
            happenings.push(Happening::Effect { timestamp: happened_at, effect: self.effects.len() });
            self.effects.push(Effect { happened_at, id, candidates });
        }
        self.drop_overlapping_candidates();
        happenings
    }

    /// Requests occupy disjoint ranges of log time: a call isn't behind an effect if all calls for the next one would
    /// overlap it.
    fn drop_overlapping_candidates(&mut self) {
        let mut effects: Vec<&mut Effect> = self.effects.iter_mut().collect();
        effects.sort_by_key(|effect| effect.happened_at);
        // By the time of an effect: the latest time at which its request can have begun.
        let mut begins: BTreeMap<u64, u64> = BTreeMap::new();
        for Effect { happened_at, candidates, .. } in effects.into_iter().rev() {
            let leaves_room = |&(last_at, _): &(u64, usize)| {
                begins.range(last_at + 1..).next().is_none_or(|(_, next_begins)| *next_begins > last_at)
            };
            // If none does, the replay reports the later effect.
            if candidates.iter().any(leaves_room) {
                candidates.retain(leaves_room);
            }
            let latest = candidates.iter().map(|&(last_at, call)| first_of(last_at, &self.history[call].op)).max();
            begins.extend(latest.map(|first_at| (*happened_at, first_at)));
        }
    }

    fn violate_phantom(&mut self, writes: &[(u64, usize)], id: u128, happened_at: u64, call: Option<usize>) {
        match call {
            None => {
                let answered = answered_for(self.history, writes, happened_at);
                let other =
                    answered.map_or(String::new(), |(_, id)| format!("; the response for that time is to id {id}"));
                let text = format!("id {id} took effect at log time {happened_at}, and no request had it{other}");
                self.violate("no_phantom", answered.map(|(call, _)| call), text);
            }
            Some(call) => {
                let answer = describe(&self.history[call].answer);
                let text = format!("id {id} took effect at {happened_at}; its call was answered: {answer}");
                self.violate("nothing_done_means_nothing_done", Some(call), text);
            }
        }
    }

    /// Whether an attempt of this call can have been applied so that event `place` happened at this time, whatever the
    /// rules would have answered.
    fn can_have(&self, writes: &[(u64, usize)], call: usize, place: usize, happened_at: u64) -> bool {
        let op = &self.history[call].op;
        let last_at = happened_at + (op.events_count() - 1 - place) as u64;
        let first_at = first_of(last_at, op);
        let next = writes.partition_point(|(timestamp, _)| *timestamp < first_at);
        let is_free =
            writes.get(next).is_none_or(|(timestamp, told)| *timestamp >= last_at + self.history[*told].log_time_ns());
        is_free && self.history[call].may_have_unanswered_attempt()
    }

    /// Finds the call behind an effect, and replays it.
    pub(super) fn replay_effect(&mut self, effect: usize) {
        let Effect { happened_at, id, candidates } = self.effects[effect].clone();
        if happened_at <= self.silent_until {
            return;
        }
        let candidates: Vec<(u64, usize)> = candidates
            .into_iter()
            .filter(|&(last_at, call)| first_of(last_at, &self.history[call].op) > self.silent_until)
            .collect();
        let mut best: Option<(Cost, Vec<u128>, u64, usize)> = None;
        for &(last_at, call) in &candidates {
            let Some(beliefs) = self.beliefs_needed(last_at, call) else { continue };
            let is_late = self.told.before(self.history[call].invoked_ns).timestamp >= last_at;
            let cost = (is_late, beliefs.len());
            if best.as_ref().is_none_or(|(least, ..)| cost < *least) {
                best = Some((cost, beliefs, last_at, call));
            }
        }
        let Some((_, beliefs, last_at, call)) = best else {
            let text = format!(
                "id {id} took effect at {happened_at}; none of the {} calls that named it can have done just what is in the books there",
                candidates.len()
            );
            return self.violate("the_state_matches_the_responses", candidates.first().map(|(_, call)| *call), text);
        };
        self.verdict.assumed_burnt += beliefs.len();
        beliefs.into_iter().for_each(|id| self.model.assume_burnt(id));
        self.carry_out(last_at, call);
        self.silent_until = last_at;
        self.silent.push((last_at, call));
    }

    /// The ids that must have been burnt before for this call to have had exactly the effects that the state shows;
    /// `None` if it can't have.
    fn beliefs_needed(&mut self, last_at: u64, call: usize) -> Option<Vec<u128>> {
        let history = self.history;
        let mut beliefs = Vec::new();
        loop {
            self.model.begin_trial();
            beliefs.iter().for_each(|id| self.model.assume_burnt(*id));
            let outcomes = self.carry_out(last_at, call);
            let differs = (0..outcomes.len()).find(|&place| !self.is_in_the_books(last_at, call, place, &outcomes));
            let burnt_too_soon = self.model.burnt_on_trial().iter().any(|id| !self.can_be_burnt_at(*id, last_at));
            self.model.roll_back_trial();
            let place = match differs {
                None => return (!burnt_too_soon).then_some(beliefs),
                Some(place) => place,
            };
            let Op::CreateTransfers(events) = &history[call].op else { return None };
            let id = events[place].id;
            let may_be_burnt = outcomes[place].status == CREATED
                && !beliefs.contains(&id)
                && self.can_be_burnt_at(id, first_of(last_at, &history[call].op))
                && self.may_have_silent_attempts(id, call);
            if !may_be_burnt {
                return None;
            }
            beliefs.push(id);
        }
    }

    fn can_be_burnt_at(&self, id: u128, at: u64) -> bool {
        self.unburnt_until.get(&id).is_none_or(|until| *until < at)
    }

    fn carry_out(&mut self, last_at: u64, call: usize) -> Vec<Outcome> {
        match &self.history[call].op {
            Op::CreateAccounts(events) => self.model.create_accounts(last_at, events),
            Op::CreateTransfers(events) => {
                let blanked = self.blanked_without_response(first_of(last_at, &self.history[call].op), call, events);
                self.model.create_transfers(last_at, &blank_transfers(events, &blanked))
            }
            _ => unreachable!("only writes have effects"),
        }
    }

    /// Whether the state has what this event created, or nothing if it created nothing.
    fn is_in_the_books(&self, last_at: u64, call: usize, place: usize, outcomes: &[Outcome]) -> bool {
        let op = &self.history[call].op;
        let at = first_of(last_at, op) + place as u64;
        let made = outcomes[place].status == CREATED;
        let id = op.event_id(place);
        match op {
            Op::CreateTransfers(_) => {
                let recorded = self.place_of.get(&at).map(|&place| &self.books.events[place]);
                let recorded = recorded.filter(|event| event.kind != EXPIRED).map(|event| &event.transfer);
                recorded == self.model.transfer(id).filter(|_| made)
            }
            Op::CreateAccounts(events) if events[place].flags & account_flags::IMPORTED == 0 => {
                (self.opened_at.get(&at) == Some(&id)) == made
            }
            _ => true,
        }
    }
}

/// Log time of the first event of a request whose last was at `last_at`.
fn first_of(last_at: u64, op: &Op) -> u64 {
    last_at + 1 - op.events_count() as u64
}

/// Whether a known response covers this log time and has this id.
fn is_told(history: &[Call], writes: &[(u64, usize)], happened_at: u64, id: u128, accounts: bool) -> bool {
    answered_for(history, writes, happened_at)
        .is_some_and(|(call, asked_id)| matches!(history[call].op, Op::CreateAccounts(_)) == accounts && asked_id == id)
}

/// The call whose response covers a log time, and the id of its event at that time.
fn answered_for(history: &[Call], writes: &[(u64, usize)], at: u64) -> Option<(usize, u128)> {
    let &(timestamp, call) = writes.get(writes.partition_point(|&(timestamp, _)| timestamp < at))?;
    let op = &history[call].op;
    let place = (op.events_count() as u64).checked_sub(timestamp - at + 1)?;
    Some((call, op.event_id(place as usize)))
}
