//! Selects which transaction steps of a request to refuse because of a quota or low disk space.
//!
//! Refused steps are left out of the Raft proposal, so they store nothing, and the client can retry them with the same
//! attempt number. `ledger/src/transaction.rs` defines the terms.
//!
//! Invariants
//! * A step is never refused here if its result is already stored. That is the case if the step has been booked, or if
//!   the ledger's rules have refused the same attempt or a later one.
//! * A hold with a timeout counts against the pending-transfer quota once for each of its source accounts.
//! * While disk space is low, a new step is admitted only if it ends a hold: it must be a void, or a capture without
//!   additional sources. Only the step's first attempt is admitted, because each further attempt could store another
//!   refusal. If a capture has splits (additional transfers, such as fees), they must also fit into the disk space that
//!   was reserved for the request.
//! * Once a step is refused, all later new steps of the same transaction in the request are refused too. They could
//!   otherwise fail and use up their attempt numbers. There is one exception: if the limit on OIDC users (`authors.rs`)
//!   refuses a step other than a payment or a hold, the later steps aren't affected.
//! * A group of linked steps is admitted or refused as a whole, because removing a single step could link the step
//!   before it to an unrelated one. A refused group doesn't count against a quota. While disk space is low, all new
//!   groups are refused.
//! * Captures and voids are exempt from the limit on OIDC users. They can still be refused along with another step,
//!   under the two preceding rules.
//! * That exemption applies even if the hold isn't open. The step then doesn't book anything, so the caller's name
//!   isn't stored and doesn't count against the limit.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_ledger::{Action, Step, StepGroup, StepKey, StepKind, StepRecord, StepRefusal};
use jangbu_raft_store::{StateReader, StoreError};

use super::selection::{Disk, Limit, Refused, Room};

/// What a step or a group would add to the state, judged by what this replica has stored of its transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// The step gets an answer that is stored already.
    None,
    /// The step ends a hold, for which disk space is reserved.
    EndsHold,
    /// The step stores new legs or a new refusal.
    New,
}

/// Returns the steps that a limit refuses. Blocks on the disk.
pub(super) async fn select(state: &StateReader, steps: &[Step], mut room: Room) -> Result<Refused, StoreError> {
    let mut refused = Refused::default();
    let mut refused_transactions: BTreeMap<StepKey, Limit> = BTreeMap::new();
    // Each attempt of a key is decided once, so a duplicate within the request takes no more room.
    let mut admitted = BTreeSet::new();

    let groups: Vec<StepGroup<'_>> = StepGroup::all_of(steps).collect();
    let mut next_index = 0;
    for group in groups {
        let indexes = next_index..next_index + group.members().len();
        next_index = indexes.end;

        let effect = match group.members() {
            [step] => effect_of(state, step).await?,
            _ if has_stored_result(state, group).await? => Effect::None,
            _ => Effect::New,
        };
        let attempt = (group.key(), group.attempt());
        if effect == Effect::None || admitted.contains(&attempt) {
            continue;
        }

        let earlier_limit = group.members().iter().find_map(|step| refused_transactions.get(&step.key().opening()));
        let admission = match earlier_limit {
            Some(limit) => Err(*limit),
            None => take_room_for_all(&mut room, group, effect),
        };
        let Err(limit) = admission else {
            admitted.insert(attempt);
            continue;
        };
        for index in indexes {
            refused.insert(index, limit);
            let is_opening = matches!(steps[index].kind(), StepKind::Pay | StepKind::Hold);
            if is_opening || limit != Limit::Authors {
                refused_transactions.insert(steps[index].key().opening(), limit);
            }
        }
    }
    Ok(refused)
}

/// Returns the number of splits in the captures among these steps.
pub(super) fn capture_splits_count(steps: &[Step]) -> u64 {
    steps.iter().filter(|step| step.kind() == StepKind::Capture).map(splits_count).sum()
}

fn splits_count(step: &Step) -> u64 {
    step.items().iter().map(|item| item.splits.len() as u64).sum()
}

/// Takes the room for all members of a group, or for none.
fn take_room_for_all(room: &mut Room, group: StepGroup<'_>, effect: Effect) -> Result<(), Limit> {
    let mut left = room.clone();
    for step in group.members() {
        take_room(&mut left, step, effect)?;
    }
    *room = left;
    Ok(())
}

fn take_room(room: &mut Room, step: &Step, effect: Effect) -> Result<(), Limit> {
    if let Disk::Low { splits_left } = &mut room.disk {
        if effect == Effect::New {
            return Err(Limit::DiskSpace);
        }
        *splits_left = splits_left.checked_sub(splits_count(step)).ok_or(Limit::DiskSpace)?;
    }
    if room.is_author_over_limit && !matches!(step.kind(), StepKind::Capture | StepKind::Void) {
        return Err(Limit::Authors);
    }
    match step.action {
        Action::Hold { timeout: 1.., .. } => room.take_pendings(step.ledger, step.declared_legs_count() as u64),
        _ => Ok(()),
    }
}

/// Returns whether the ledger would answer a group or a lone step with a stored result. Blocks on the disk.
pub(crate) async fn has_stored_result(state: &StateReader, group: StepGroup<'_>) -> Result<bool, StoreError> {
    let mut keys: Vec<StepKey> = group.members().iter().map(Step::key).collect();
    keys.push(group.key());
    let records = state.step_records(keys).await?;

    let is_booked = records.iter().any(|record| matches!(record, Some(StepRecord::Booked(_))));
    let is_refused = match records.last() {
        Some(Some(StepRecord::Refused(refusal))) => u32::from(group.attempt()) <= refusal.attempt,
        _ => false,
    };
    Ok(is_booked || is_refused)
}

/// Looks a lone step's key up, and for a capture or a void also the transaction's other keys. Blocks on the disk.
async fn effect_of(state: &StateReader, step: &Step) -> Result<Effect, StoreError> {
    let key = step.key();
    match state.step_records(vec![key.clone()]).await?.remove(0) {
        // Only a void that has succeeded keeps a decline under its key.
        Some(StepRecord::Refused(refusal)) if refusal.attempt == StepRefusal::NO_ATTEMPT => return Ok(Effect::None),
        Some(StepRecord::Refused(refusal)) if u32::from(step.attempt) > refusal.attempt => return Ok(Effect::New),
        Some(_) => return Ok(Effect::None),
        None => {}
    }

    let other_ending = match step.kind() {
        StepKind::Void => key.capture(),
        StepKind::Capture if !step.has_sources() => key.void(),
        _ => return Ok(Effect::New),
    };
    match &state.step_records(vec![key.opening(), other_ending]).await?[..] {
        // A void that came before any hold has stored only this refusal.
        [Some(StepRecord::Refused(opening)), _] if opening.is_final() && step.kind() == StepKind::Void => {
            Ok(Effect::None)
        }
        [Some(StepRecord::Booked(opening)), None | Some(StepRecord::Refused(_))] if step.attempt == 1 => {
            let legs = state.step_legs(vec![*opening]).await?.remove(0);
            let is_hold = legs[0].text.leg().is_some_and(|leg| leg.step == StepKind::Hold);
            Ok(if is_hold { Effect::EndsHold } else { Effect::New })
        }
        _ => Ok(Effect::New),
    }
}
