//! Selects the steps of a request that a quota or low disk space refuses. They are left out of the proposal, so they
//! store nothing, and their attempts remain usable.
//!
//! Invariants
//! * A step is never refused if its key has an answer for it already: legs, or a refusal that covers its attempt.
//! * A hold with a timeout counts each of its sources against the quota of pending transfers.
//! * While disk space is low, a new step is admitted only if it voids a hold, or captures one without sources. It
//!   must be the first attempt, because each further attempt could store one more refusal. A capture's splits must fit
//!   into the space that its request has reserved for them.
//! * After a refused step, no new step of the same transaction is admitted. It could otherwise use up its attempt.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_ledger::{Action, Step, StepKey, StepKind, StepRecord};
use jangbu_raft_store::{StateReader, StoreError};

use super::selection::{Disk, Limit, Refused, Room};

/// What a step would add to the state, judged by what this replica has stored of its transaction.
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

    for (index, step) in steps.iter().enumerate() {
        let effect = effect_of(state, step).await?;
        if effect == Effect::None || admitted.contains(&(step.key(), step.attempt)) {
            continue;
        }

        let transaction = step.key().opening();
        let admission = match refused_transactions.get(&transaction).copied() {
            Some(limit) => Err(limit),
            None => take_room(&mut room, step, effect),
        };
        let Err(limit) = admission else {
            admitted.insert((step.key(), step.attempt));
            continue;
        };
        refused.insert(index, limit);
        refused_transactions.insert(transaction, limit);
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

fn take_room(room: &mut Room, step: &Step, effect: Effect) -> Result<(), Limit> {
    if let Disk::Low { splits_left } = &mut room.disk {
        if effect == Effect::New {
            return Err(Limit::DiskSpace);
        }
        *splits_left = splits_left.checked_sub(splits_count(step)).ok_or(Limit::DiskSpace)?;
    }
    match step.action {
        Action::Hold { timeout: 1.., .. } => room.take_pendings(step.ledger, step.declared_legs_count() as u64),
        _ => Ok(()),
    }
}

/// Looks a step's key up, and for a capture or a void also the transaction's other keys. Blocks on the disk.
async fn effect_of(state: &StateReader, step: &Step) -> Result<Effect, StoreError> {
    let key = step.key();
    match state.step_records(vec![key.clone()]).await?.remove(0) {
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
