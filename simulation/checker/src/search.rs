//! Gives one wallet's operations to Porcupine, and explains a rejection.

use std::{collections::BTreeSet, time::Duration};

use porcupine_rs::CheckResult;

use crate::{
    history::{DoubtfulWrite, Entry},
    model::{Change, Decision, Id, Operation, Response, Totals, Wallet},
};

/// How many writes are named as possible causes of a wrong read.
const CANDIDATES_MAX: usize = 3;

pub enum Verdict {
    Linearizable,
    NotLinearizable { at_ns: i64, explanation: String },
    TimedOut,
}

/// Decides whether one wallet's operations are linearizable. `doubtful` only serves to explain a rejection.
pub fn check(recorded: &[Entry], doubtful: &[DoubtfulWrite], timeout: Duration) -> Verdict {
    if timeout.is_zero() {
        return Verdict::TimedOut;
    }
    let entries = with_unknown_writes_extended(recorded);
    let operations = Vec::from_iter(entries.iter().map(|entry| porcupine_rs::Operation::<Wallet> {
        client_id: None,
        call_time: entry.invoked_ns,
        return_time: entry.returned_ns,
        op: entry.operation,
        metadata: None,
    }));

    // `check_operations_info_timeout` of porcupine-rs 0.3.0 reports a timeout as `Illegal`. So the verdict comes from
    // a search without details, and only a search that is known to end is repeated with details.
    match porcupine_rs::check_operations_timeout(&operations, timeout) {
        CheckResult::Ok => Verdict::Linearizable,
        CheckResult::Unknown => Verdict::TimedOut,
        CheckResult::Illegal => {
            let (_result, details) = porcupine_rs::check_operations_info(&operations);
            let orders = details.partial_linearizations.into_iter().flatten();
            let furthest = orders.max_by_key(|order| (first_missing(&entries, order).returned_ns, order.len()));
            explain(recorded, doubtful, &entries, &furthest.unwrap_or_default())
        }
    }
}

/// Lets each write with an unknown outcome take effect after its call has returned.
///
/// Such a write may take effect at any later time, or never, which equals an effect after all other operations. Each
/// open write doubles the search. The model decides an id only once, so two shortcuts can't change the verdict:
/// * Only the earliest unknown write of an id is kept. It can take effect whenever a later one can.
/// * The write ends with the first response that shows its id's decision, and has that decision. Later it does nothing.
fn with_unknown_writes_extended(recorded: &[Entry]) -> Vec<Entry> {
    let mut entries = Vec::from_iter(recorded.iter().filter(|entry| !is_unknown(entry)).cloned());
    let mut unknown = Vec::from_iter(recorded.iter().filter(|entry| is_unknown(entry)).cloned());
    unknown.sort_by_key(|entry| entry.invoked_ns);

    let mut seen_ids = BTreeSet::new();
    for mut entry in unknown {
        let is_earliest = seen_ids.insert(id_of(&entry));
        if !is_earliest {
            continue;
        }

        let answered = recorded.iter().filter(|other| id_of(other) == id_of(&entry) && !is_unknown(other));
        let first_answered = answered.min_by_key(|other| other.returned_ns);
        entry.returned_ns = first_answered.map_or(i64::MAX, |other| other.returned_ns);
        if let Operation::Write { response, .. } = &mut entry.operation {
            *response = match first_answered.and_then(decision_of) {
                Some(decision) => Response::Decided(decision),
                None => Response::Unknown,
            };
        }
        // A write that began after its id was decided can have no effect.
        if entry.invoked_ns <= entry.returned_ns {
            entries.push(entry);
        }
    }
    entries
}

fn is_unknown(entry: &Entry) -> bool {
    matches!(entry.operation, Operation::Write { response: Response::Unknown, .. })
}

fn id_of(entry: &Entry) -> Option<Id> {
    match entry.operation {
        Operation::Write { id, .. } => Some(id),
        Operation::Read(_) => None,
    }
}

fn decision_of(entry: &Entry) -> Option<Decision> {
    let Operation::Write { response, .. } = entry.operation else { return None };
    match response {
        Response::DecidedNow(told) | Response::DecidedBefore(told) | Response::Decided(told) => Some(told),
        Response::Unknown => None,
    }
}

/// Returns the entry at which a valid but incomplete order is stuck: the first to return that the order lacks.
fn first_missing<'a>(entries: &'a [Entry], order: &[usize]) -> &'a Entry {
    let placed = BTreeSet::from_iter(order.iter().copied());
    let missing = (0..entries.len()).filter(|index| !placed.contains(index)).map(|index| &entries[index]);
    missing.min_by_key(|entry| entry.returned_ns).expect("no valid order of an illegal history is complete")
}

/// Describes the operation at which the search is stuck, and the wallet's state before it. `order` is the valid order
/// that gets furthest, as indexes into `entries`. `recorded` has the same calls with their original times.
fn explain(recorded: &[Entry], doubtful: &[DoubtfulWrite], entries: &[Entry], order: &[usize]) -> Verdict {
    let mut wallet = Wallet::default();
    for &index in order {
        wallet.execute(entries[index].operation);
    }

    let stuck = first_missing(entries, order);
    let Totals { received, spent } = wallet.totals;
    let mut lines = vec![
        format!("  The first call that can't be explained:\n    {}", stuck.description),
        format!("  In the valid order that gets furthest, the wallet has received {received} and spent {spent}."),
    ];
    if let Some(id) = id_of(stuck) {
        lines.push("  All calls with this id that can have had an effect:".into());
        let calls = recorded.iter().filter(|entry| id_of(entry) == Some(id));
        lines.extend(calls.map(|entry| format!("    {}", entry.description)));
    } else if let Operation::Read(Some(seen)) = stuck.operation {
        lines.extend(explain_read(seen, wallet.totals, stuck.returned_ns, doubtful));
    }
    Verdict::NotLinearizable { at_ns: stuck.returned_ns, explanation: lines.join("\n") }
}

/// Says how a read differs from the model, and which earlier writes may have caused that.
fn explain_read(seen: Totals, expected: Totals, returned_ns: i64, doubtful: &[DoubtfulWrite]) -> Vec<String> {
    let received = seen.received as i128 - expected.received as i128;
    let spent = seen.spent as i128 - expected.spent as i128;
    let mut lines = vec![format!("  The read differs by {received:+} received and {spent:+} spent.")];

    let matching = [Change::TopUp(received.unsigned_abs()), Change::Spend(spent.unsigned_abs())];
    let mut candidates = Vec::from_iter(doubtful.iter().filter(|write| write.invoked_ns <= returned_ns));
    // The likeliest cause comes last: first by a matching amount, then by a failed call, then by the latest time.
    candidates.sort_by_key(|write| (matching.contains(&write.change), write.has_failed, write.invoked_ns));
    if !candidates.is_empty() {
        lines.push("  Candidates, among the earlier writes that failed or may have been retried:".into());
    }
    let likeliest = candidates.iter().rev().take(CANDIDATES_MAX);
    lines.extend(likeliest.map(|write| format!("    {}", write.description)));
    lines
}
