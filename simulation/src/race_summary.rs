//! Summarizes the race for the wallets in a few lines, and counts how often both sides of a cut wanted the same money.
//!
//! In the race (`workload/race.rs`), clients compete to spend the last money of a few wallets at one shop. A *cut* is a
//! network partition that has clients on its sides.
//!
//! Not here: any check. The auditor and `simulation/checker` judge the responses.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    auditor::{Books, call_text, codes, double_bookings, records::*},
    injected_fault::InjectedFault,
    plan::{DataCenter, Plan},
    time::as_seconds,
    wording::counted,
    workload::race::{BANK, LEDGER, Movement, SHOP},
};

/// With this many races, a run reaches `marks::RACED_OFTEN`.
pub const RACES_MIN: usize = 10;

/// Two calls compete if they overlap, or if at most this time is between them.
const RACE_GAP_NS: u64 = 100_000_000;

#[derive(Default)]
pub struct RaceSummary {
    /// The summary has no lines if no client races.
    pub lines: Vec<String>,
    pub races_count: usize,
}

/// A call that tries to spend from a wallet.
#[derive(Clone, Copy)]
struct Spend<'a> {
    call: &'a Call,
    movement: Movement,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Response {
    Booked,
    BookedBefore,
    Refused,
    Unavailable,
    Unknown,
}

impl<'a> Spend<'a> {
    /// Returns the call as a spend, if it pays the shop.
    fn of(call: &'a Call) -> Option<Self> {
        let movement = Movement::of(&call.op).filter(|movement| movement.to == SHOP)?;
        Some(Spend { call, movement })
    }

    /// Classifies the response to the call, which has one step or one transfer.
    fn response(&self) -> Response {
        let status = match &self.call.answer {
            Answer::Written { steps, .. } if !steps.is_empty() => Some(steps[0].status),
            Answer::Written { results, .. } => results.first().map(|result| result.status),
            Answer::Unknown(_) => return Response::Unknown,
            _ => return Response::Unavailable,
        };
        match status {
            Some(CREATED) => Response::Booked,
            Some(codes::transfer::EXISTS) => Response::BookedBefore,
            _ => Response::Refused,
        }
    }

    /// Returns whether the other call wanted the same money at about the same time, and was booked or refused.
    fn competes_with(&self, other: &Spend<'_>) -> bool {
        self.movement.from == other.movement.from
            && matches!(other.response(), Response::Booked | Response::Refused)
            && self.movement.id != other.movement.id
            && self.call.invoked_ns <= other.call.answered_ns + RACE_GAP_NS
            && other.call.invoked_ns <= self.call.answered_ns + RACE_GAP_NS
    }
}

/// Summarizes the race during each cut, and over the whole run. Without the final state `books`, the
/// summary has only what the responses show.
pub fn summarize(plan: &Plan, history: &[Call], faults: &[InjectedFault], books: Option<&Books>) -> RaceSummary {
    let mut summary = RaceSummary::default();
    if !plan.races() {
        return summary;
    }

    let spends = Vec::from_iter(history.iter().filter_map(Spend::of));
    for fault in faults {
        let from_s = as_seconds(fault.from_ns);
        let to_s = as_seconds(fault.to_ns);
        let heading = format!("From {from_s:.3} s to {to_s:.3} s: {}", fault.text);
        let cut_off = clients_in(plan, &fault.cut_off);
        if cut_off.is_empty() {
            if plan.only_races() {
                summary.lines.push(heading);
            }
            continue;
        }

        let inside = Side::new(cut_off, &spends, fault);
        let outside = Side::new(clients_in(plan, &fault.other_side), &spends, fault);
        summary.lines.extend([
            heading,
            "  Only calls that began and ended during the cut count here.".to_owned(),
            format!("  Cut off, {}", inside.describe()),
            format!("  On the other side, {}", outside.describe()),
        ]);
        if inside.has_booked() && outside.has_booked() {
            summary.lines.push("  BOTH SIDES BOOKED PAYMENTS during the cut.".to_owned());
        }
        if let Some(books) = books {
            let races = Vec::from_iter(inside.spends.iter().filter(|spend| is_race(spend, &outside, history, books)));
            summary.races_count += races.len();
            summary.lines.extend(describe_races(&races));
        }
    }

    summary.lines.push(format!("In the whole run, all callers {}", describe_spends(&spends)));
    summary.lines.push(describe_unknown(&spends));
    summary.lines.extend(describe_double_bookings(history));
    summary.lines.push(match books {
        Some(books) => describe_money(&spends, books),
        None => "The final balances could not be read, so this summary is based on the responses alone.".to_owned(),
    });
    summary
}

/// Counts the races, which are given by their calls on the cut-off side.
fn describe_races(races: &[&Spend<'_>]) -> [String; 2] {
    let unproposed_count = races.iter().filter(|spend| spend.response() == Response::Unavailable).count();
    let proposed_count = races.len() - unproposed_count;
    let times = counted(races.len(), "time");
    [
        format!("  {times}, both sides together tried to spend more than a wallet still held."),
        format!(
            "  In {proposed_count} of these races, the cut-off call could have reached a log. \
             In {unproposed_count}, it was never proposed."
        ),
    ]
}

/// Counts the payments to the shop that were booked twice, and shows both calls of the first.
fn describe_double_bookings(history: &[Call]) -> Vec<String> {
    let mut found = double_bookings::find(history);
    found.retain(|double| Spend::of(&history[double.second_call]).is_some());
    let Some(first) = found.first() else { return vec!["No payment was booked twice.".to_owned()] };

    let mut lines = vec![format!("BOOKED TWICE: {}. The first is {}:", counted(found.len(), "payment"), first.booking)];
    for index in [first.first_call, first.second_call] {
        let call = &history[index];
        lines.push(format!("  c{} at {:.3} s: {}", call.client, as_seconds(call.answered_ns), call_text::short(call)));
    }
    lines
}

/// Returns the indexes of the plan's clients that run in these data centres.
fn clients_in(plan: &Plan, data_centers: &[DataCenter]) -> Vec<usize> {
    (0..plan.clients.len()).filter(|client| data_centers.contains(&plan.data_center_of_client(*client))).collect()
}

/// The clients on one side of a cut, and their calls that began and ended during the cut.
struct Side<'a> {
    clients: Vec<usize>,
    spends: Vec<Spend<'a>>,
}

impl<'a> Side<'a> {
    fn new(clients: Vec<usize>, all: &[Spend<'a>], cut: &InjectedFault) -> Self {
        let mut spends = all.to_vec();
        spends.retain(|spend| clients.contains(&(spend.call.client as usize)));
        spends.retain(|spend| cut.from_ns < spend.call.invoked_ns && spend.call.answered_ns < cut.to_ns);
        Side { clients, spends }
    }

    fn has_booked(&self) -> bool {
        self.spends.iter().any(|spend| spend.response() == Response::Booked)
    }

    fn describe(&self) -> String {
        if self.clients.is_empty() {
            return "there was no client.".into();
        }
        let names = Vec::from_iter(self.clients.iter().map(|client| format!("c{client}")));
        format!("{} {}", names.join(" "), describe_spends(&self.spends))
    }
}

/// Returns whether the wallet had money when a call began, but too little for the call and its rivals together.
fn is_race(spend: &Spend<'_>, other_side: &Side<'_>, history: &[Call], books: &Books) -> bool {
    let rivals_amount = total(other_side.spends.iter().filter(|other| spend.competes_with(other)));
    let held = balance_at(spend.movement.from, spend.call.invoked_ns, history, books);
    rivals_amount > 0 && held > 0 && spend.movement.amount + rivals_amount > held
}

/// Returns a wallet's balance after the newest write that had been acknowledged at a time.
fn balance_at(wallet: u128, at_ns: u64, history: &[Call], books: &Books) -> u128 {
    let acknowledged = history.iter().filter_map(|call| match call.answer {
        Answer::Written { timestamp, .. } if call.answered_ns <= at_ns => Some(timestamp),
        _ => None,
    });
    let log_time = acknowledged.max().unwrap_or(0);

    let newest_first = books.events.iter().rev().filter(|event| event.timestamp <= log_time);
    let mut accounts = newest_first.flat_map(|event| [&event.debit_account, &event.credit_account]);
    accounts.find(|account| account.id == wallet).map_or(0, balance)
}

fn balance(account: &Account) -> u128 {
    account.credits_posted.saturating_sub(account.debits_posted)
}

/// Sums the amounts, and counts each id once.
fn total<'a, 'call: 'a>(spends: impl Iterator<Item = &'a Spend<'call>>) -> u128 {
    let amounts = BTreeMap::from_iter(spends.map(|spend| (spend.movement.id, spend.movement.amount)));
    amounts.values().sum()
}

/// Returns the ids for which at least one call got one of these responses.
fn ids_with(spends: &[Spend<'_>], responses: &[Response]) -> BTreeSet<u128> {
    spends.iter().filter(|spend| responses.contains(&spend.response())).map(|spend| spend.movement.id).collect()
}

fn describe_spends(spends: &[Spend<'_>]) -> String {
    let count = |response: Response| spends.iter().filter(|spend| spend.response() == response).count();
    format!(
        "tried to spend {} in {}: {} booked, {} already booked, {} refused, {} unavailable, {} unknown.",
        counted(total(spends.iter()) as usize, "unit"),
        counted(spends.len(), "call"),
        count(Response::Booked),
        count(Response::BookedBefore),
        count(Response::Refused),
        count(Response::Unavailable),
        count(Response::Unknown),
    )
}

/// Says how many ids had an unknown outcome, and how other calls with the same ids resolved them.
fn describe_unknown(spends: &[Spend<'_>]) -> String {
    let unknown = ids_with(spends, &[Response::Unknown]);
    let booked = ids_with(spends, &[Response::Booked, Response::BookedBefore]);
    let refused = ids_with(spends, &[Response::Refused]);
    format!(
        "{} had a call with an unknown outcome. Other calls showed {} as booked, and {} as refused.",
        counted(unknown.len(), "id"),
        unknown.intersection(&booked).count(),
        unknown.intersection(&refused).count(),
    )
}

/// Compares the final state with the responses. An overdrawn wallet counts as empty, so it makes the sums differ.
fn describe_money(spends: &[Spend<'_>], books: &Books) -> String {
    let mut paid_in: u128 = 0;
    let mut received: u128 = 0;
    let mut left: u128 = 0;
    for account in books.accounts.iter().filter(|account| account.ledger == LEDGER) {
        match account.id {
            BANK => paid_in = account.debits_posted,
            SHOP => received = account.credits_posted,
            _ => left += balance(account),
        }
    }
    let booked = ids_with(spends, &[Response::Booked, Response::BookedBefore]);
    let confirmed = total(spends.iter().filter(|spend| booked.contains(&spend.movement.id)));
    let verdict = if paid_in == received + left && received == confirmed { "adds up" } else { "DOES NOT ADD UP" };
    format!(
        "The money {verdict}: the wallets got {paid_in} units and still hold {left}. \
         The shop has {received}, and responses confirmed {confirmed}."
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Habit;

    fn call(id: u128, answer: Answer) -> Call {
        let transfer = Transfer { id, credit_account_id: SHOP, amount: 1, ledger: LEDGER, ..Transfer::default() };
        Call {
            client: 0,
            op: Op::CreateTransfers(vec![transfer]),
            level: Level::Linearizable,
            invoked_ns: 1,
            answered_ns: 2,
            answer,
            retried: false,
        }
    }

    #[test]
    fn only_a_decided_call_is_a_rival() {
        let own = call(1, Answer::Unknown(String::new()));
        let is_rival = |answer: Answer| {
            let other = call(2, answer);
            Spend::of(&own).unwrap().competes_with(&Spend::of(&other).unwrap())
        };
        let results = vec![Outcome { status: CREATED, timestamp: 1 }];
        assert!(is_rival(Answer::Written { log_index: 1, term: 1, timestamp: 1, results, steps: Vec::new() }));
        assert!(!is_rival(Answer::Unavailable(String::new())));
        assert!(!is_rival(Answer::Unknown(String::new())));
    }

    #[test]
    fn the_responses_alone_show_a_split_brain() {
        let mut plan = Plan::quiet(0, 3, 1_000);
        plan.clients[0].habits = vec![Habit::Race];
        let results = vec![Outcome { status: CREATED, timestamp: 1 }];
        let in_seoul = call(7, Answer::Written { log_index: 1, term: 1, timestamp: 1, results, steps: Vec::new() });
        let in_busan = Call { client: 1, ..in_seoul.clone() };
        let cut_off = vec![DataCenter::Seoul];
        let cuts = [InjectedFault { to_ns: 3, cut_off, other_side: vec![DataCenter::Busan], ..Default::default() }];
        let history = [in_busan, in_seoul];

        let clean = summarize(&plan, &history[..1], &cuts, None).lines.join("\n");
        assert!(!clean.contains("BOOKED"), "{clean}");
        let split = summarize(&plan, &history, &cuts, None).lines.join("\n");
        assert!(split.contains("BOTH SIDES BOOKED"), "{split}");
        assert!(split.contains("BOOKED TWICE: 1 payment. The first is transfer 7"), "{split}");
    }

    #[test]
    fn a_client_is_cut_off_only_with_its_data_center() {
        let mut plan = Plan::quiet(0, 3, 1_000);
        plan.clients[0].habits = vec![Habit::Race];
        let history = [call(1, Answer::Unknown(String::new()))];
        let summary = |cut_off: Vec<DataCenter>| {
            let fault =
                InjectedFault { kind: "partition", to_ns: 3, nodes: vec![0], cut_off, ..InjectedFault::default() };
            summarize(&plan, &history, &[fault], None).lines.join("\n")
        };
        assert!(!summary(Vec::new()).contains("Cut off"));
        assert!(summary(vec![DataCenter::Seoul]).contains("Cut off, c0 tried to spend 1 unit in 1 call:"));
    }
}
