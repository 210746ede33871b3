//! Converts steps, legs and the answers about transactions between the auditor's types and the client's.
//!
//! A function whose name ends in `_out` converts to the client's type, and `_in` converts to the auditor's.

use jangbu_ledger as product;

use super::{text_in, text_out, transfer_in};
use crate::auditor::{
    records::*,
    text::{name_number, spell_name},
};

/// Creates a step, labelled with the fingerprint that the product will store for it.
pub fn labelled_step(transaction: TransactionId, attempt: u32, body: Body) -> Step {
    let step = Step {
        transaction,
        attempt,
        body,
        fingerprint: 0,
        conditions: Vec::new(),
        linked: false,
        group_fingerprint: None,
        include_legs: false,
    };
    Step { fingerprint: fingerprint_in(step_out(&step).fingerprint()), ..step }
}

/// Links lone steps into a group, labelled with the fingerprint that the product will store for its refusal. A single
/// step stays a lone step.
pub fn linked_steps(members: &[Step]) -> Vec<Step> {
    let mut steps = members.to_vec();
    if members.len() == 1 {
        return steps;
    }
    for step in &mut steps[..members.len() - 1] {
        step.linked = true;
    }

    let sent = Vec::from_iter(steps.iter().map(step_out));
    let group = product::StepGroup::all_of(&sent).next().expect("the steps are one group");
    let fingerprint = fingerprint_in(group.fingerprint());
    for step in &mut steps {
        step.group_fingerprint = Some(fingerprint);
    }
    steps
}

pub fn step_out(step: &Step) -> product::Step {
    use product::Selection::{All, Listed};
    let items_out = |items: &[Item]| Vec::from_iter(items.iter().map(item_out));
    let action = match &step.body.action {
        Action::Pay(items) => product::Action::Pay { items: items_out(items) },
        Action::Hold { items, timeout } => product::Action::Hold { items: items_out(items), timeout: *timeout },
        Action::Capture(items) => product::Action::Capture { items: Listed(items_out(items)) },
        Action::CaptureAll => product::Action::Capture { items: All },
        Action::Void => product::Action::Void,
        Action::Refund { id, items } => {
            let items = items.iter().copied().map(refund_item_out).collect();
            product::Action::Refund { refund_id: name_out(*id), items: Listed(items) }
        }
        Action::RefundAll { id } => product::Action::Refund { refund_id: name_out(*id), items: All },
    };
    product::Step {
        attempt: step.attempt.try_into().expect("clients make few attempts"),
        conditions: step.conditions.clone(),
        linked: step.linked,
        include_legs: step.include_legs,
        effective_at: step.body.effective_at,
        paid_by: step.body.paid_by.map(AccountId),
        text: text_out(step.body.text),
        ..product::Step::new(step.transaction.ledger, name_out(step.transaction.name), action)
    }
}

fn item_out(item: &Item) -> product::Item {
    product::Item {
        name: name_out(item.name),
        amount: item.amount,
        code: item.code,
        to: item.to,
        sources: item.sources.clone(),
        splits: item.splits.clone(),
    }
}

fn refund_item_out((name, amount): (Name, ItemAmount)) -> product::RefundItem {
    product::RefundItem { name: name_out(name), amount }
}

/// Spells a name, which the auditor knows only by its number.
pub(super) fn name_out(name: Name) -> product::Name {
    product::Name::new(&spell_name(name)).expect("a number stands for a valid name")
}

/// Converts a stored leg. Its fingerprint gets only the bytes that the auditor has kept.
pub(super) fn leg_out(leg: &Leg) -> product::Leg {
    let (step, refund_id) = match leg.step {
        StepKind::Pay => (product::StepKind::Pay, 0),
        StepKind::Hold => (product::StepKind::Hold, 0),
        StepKind::Capture => (product::StepKind::Capture, 0),
        StepKind::Void => (product::StepKind::Void, 0),
        StepKind::Refund(id) => (product::StepKind::Refund, id),
    };
    product::Leg {
        transaction_id: name_out(leg.transaction.name),
        step,
        refund_id: name_out(refund_id),
        item: name_out(leg.item),
        role: leg.role,
        index: leg.index,
        count: leg.count,
        effective_at: leg.effective_at,
        fingerprint: leg.fingerprint.map(|first_bytes| {
            let padded = u128::from(first_bytes) << 64;
            product::Fingerprint(padded.to_be_bytes())
        }),
    }
}

/// Converts the steps of a request, and labels them with the fingerprints that the product will store.
pub fn steps_in(steps: &[product::Step]) -> Vec<Step> {
    let mut converted = Vec::new();
    for group in product::StepGroup::all_of(steps) {
        let group_fingerprint = if group.is_lone_step() { None } else { Some(fingerprint_in(group.fingerprint())) };
        for step in group.members() {
            converted.push(Step {
                transaction: TransactionId { ledger: step.ledger, name: name_in(&step.transaction_id) },
                attempt: step.attempt.into(),
                body: Body {
                    action: action_in(&step.action),
                    effective_at: step.effective_at,
                    paid_by: step.paid_by.map(|id| id.0),
                    text: text_in(&step.text),
                },
                fingerprint: fingerprint_in(step.fingerprint()),
                conditions: step.conditions.clone(),
                linked: step.linked,
                group_fingerprint,
                include_legs: step.include_legs,
            });
        }
    }
    converted
}

fn action_in(action: &product::Action) -> Action {
    use product::Selection::{All, Listed};
    let items_in = |items: &[product::Item]| Vec::from_iter(items.iter().map(item_in));
    match action {
        product::Action::Pay { items } => Action::Pay(items_in(items)),
        product::Action::Hold { items, timeout } => Action::Hold { items: items_in(items), timeout: *timeout },
        product::Action::Capture { items: Listed(items) } => Action::Capture(items_in(items)),
        product::Action::Capture { items: All } => Action::CaptureAll,
        product::Action::Void => Action::Void,
        product::Action::Refund { refund_id, items: Listed(items) } => {
            let items = items.iter().map(|item| (name_in(&item.name), item.amount)).collect();
            Action::Refund { id: name_in(refund_id), items }
        }
        product::Action::Refund { refund_id, items: All } => Action::RefundAll { id: name_in(refund_id) },
    }
}

fn item_in(item: &product::Item) -> Item {
    Item {
        name: name_in(&item.name),
        amount: item.amount,
        code: item.code,
        to: item.to,
        sources: item.sources.clone(),
        splits: item.splits.clone(),
    }
}

fn name_in(name: &product::Name) -> Name {
    name_number(name.as_str())
}

/// Returns the first bytes of a fingerprint, which are enough for the auditor to tell steps apart.
fn fingerprint_in(fingerprint: product::Fingerprint) -> Fingerprint {
    Fingerprint::from_be_bytes(*fingerprint.0.first_chunk().expect("a fingerprint has 16 bytes"))
}

pub(super) fn leg_in(ledger: u32, leg: &product::Leg) -> Leg {
    Leg {
        transaction: TransactionId { ledger, name: name_in(&leg.transaction_id) },
        step: kind_in(leg.step, &leg.refund_id),
        item: name_in(&leg.item),
        role: leg.role,
        index: leg.index,
        count: leg.count,
        effective_at: leg.effective_at,
        fingerprint: leg.fingerprint.map(fingerprint_in),
    }
}

fn kind_in(kind: product::StepKind, refund_id: &product::Name) -> StepKind {
    match kind {
        product::StepKind::Pay => StepKind::Pay,
        product::StepKind::Hold => StepKind::Hold,
        product::StepKind::Capture => StepKind::Capture,
        product::StepKind::Void => StepKind::Void,
        product::StepKind::Refund => StepKind::Refund(name_in(refund_id)),
    }
}

fn refusal_in(refusal: &product::StepRefusal) -> Refusal {
    let cause = Cause {
        status: refusal.cause.code(),
        item: refusal.item.as_ref().map(name_in),
        account_id: refusal.account_id.map(|id| id.0),
        breach: refusal.breach.as_deref().map(breach_in),
    };
    if refusal.is_final() {
        return Refusal::Final { cause, timestamp: refusal.timestamp };
    }
    Refusal::Attempt {
        attempt: refusal.attempt,
        fingerprint: fingerprint_in(refusal.fingerprint),
        cause,
        timestamp: refusal.timestamp,
        step_index: refusal.step_index,
    }
}

fn breach_in(breach: &product::Breach) -> Breach {
    Breach { limit: breach.limit, before: breach.before, after: breach.after }
}

pub fn step_result_in(result: &product::StepResult) -> StepResult {
    StepResult {
        status: result.status.code(),
        state: result.state,
        refusal: result.refusal.as_ref().map(refusal_in),
        booked: result.booked,
        items: result.items.iter().map(booked_amount_in).collect(),
        legs: result.legs.iter().map(transfer_in).collect(),
    }
}

fn booked_amount_in((name, amount): &(product::Name, product::Amount)) -> BookedAmount {
    BookedAmount { name: name_in(name), amount: amount.0 }
}

pub fn lookup_in(lookup: &product::TransactionLookup) -> TransactionLookup {
    let transaction = match lookup {
        product::TransactionLookup::Found(transaction) => transaction,
        product::TransactionLookup::Refused(refusal) => return TransactionLookup::Refused(refusal_in(refusal)),
        product::TransactionLookup::Absent => return TransactionLookup::Absent,
    };
    assert!(transaction.next.is_none(), "no simulated transaction has enough legs for a second page");

    let total_in = |item: &product::ItemTotal| ItemTotal {
        name: name_in(&item.name),
        amount: item.amount.0,
        refunded: item.refunded.0,
    };
    let step_in = |step: &product::BookedStep| {
        (kind_in(step.kind, &step.refund_id), Vec::from_iter(step.legs.iter().map(transfer_in)))
    };
    TransactionLookup::Found {
        state: transaction.state,
        items: transaction.items.iter().map(total_in).collect(),
        steps: transaction.steps.iter().map(step_in).collect(),
    }
}
