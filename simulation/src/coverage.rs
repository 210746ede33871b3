//! Counts which operation had which outcome during which fault.
//!
//! A fault during which no client calls proves nothing. A cell that stays empty over many seeds is a combination that
//! was never tested, and a reason to change the plan's weights or the clients' habits.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

use crate::{
    auditor::records::{Answer, Call},
    plan::DataCenter,
};

/// The number of calls, by the names of their fault, their operation and their outcome.
pub type Coverage = BTreeMap<String, BTreeMap<String, BTreeMap<String, u64>>>;

/// The name for calls and pauses during no fault.
pub(crate) const NO_FAULT: &str = "no fault";

/// A fault as it happened.
#[derive(Debug, Clone, Default)]
pub struct InjectedFault {
    /// The name of the fault's kind, such as `kill`.
    pub kind: &'static str,
    pub from_ns: u64,
    pub to_ns: u64,
    /// The indexes of the nodes that the fault struck. For a partition, they are the side that was cut off.
    pub nodes: Vec<usize>,
    /// The data centres whose callers were cut off with these nodes.
    pub cut_off: Vec<DataCenter>,
    /// The data centres whose callers were on the other side. A divided data centre is on neither side.
    pub other_side: Vec<DataCenter>,
    /// What happened, in words and with names, but without the duration.
    pub text: String,
    /// Why the fault has not happened so far. A fault that waits for a trigger has a reason until then.
    pub skip_reason: Option<&'static str>,
}

/// The outcomes, with their letters in the table.
const OUTCOMES: &[(&str, char)] = &[("answered", 'A'), ("refused", 'R'), ("unavailable", 'U'), ("unknown", '?')];

/// Returns the name of a call's outcome, as the trace and the table show it.
pub fn outcome_name(answer: &Answer) -> &'static str {
    match answer {
        Answer::Written { .. } | Answer::Read { .. } => "answered",
        Answer::Malformed(_) => "refused",
        Answer::Unavailable(_) => "unavailable",
        Answer::Unknown(_) => "unknown",
    }
}

/// Returns the coverage of one run. A call counts once for each kind of fault that overlapped it.
pub fn of(history: &[Call], faults: &[InjectedFault]) -> Coverage {
    let mut coverage = Coverage::new();
    for call in history {
        let overlaps = |fault: &&InjectedFault| fault.from_ns <= call.answered_ns && call.invoked_ns <= fault.to_ns;
        let mut names: BTreeSet<&str> = faults.iter().filter(overlaps).map(|fault| fault.kind).collect();
        if names.is_empty() {
            names.insert(NO_FAULT);
        }
        for fault in names {
            add_calls(&mut coverage, fault, call.op.name(), outcome_name(&call.answer), 1);
        }
    }
    coverage
}

/// Adds all counts of `from` to `into`.
pub fn add(into: &mut Coverage, from: &Coverage) {
    for (fault, by_op) in from {
        for (op, by_outcome) in by_op {
            for (outcome, count) in by_outcome {
                add_calls(into, fault, op, outcome, *count);
            }
        }
    }
}

fn add_calls(coverage: &mut Coverage, fault: &str, op: &str, outcome: &str, count: u64) {
    let by_op = coverage.entry(fault.to_owned()).or_default();
    let by_outcome = by_op.entry(op.to_owned()).or_default();
    *by_outcome.entry(outcome.to_owned()).or_default() += count;
}

/// Returns a text table with a row for each fault and a column for each operation.
pub fn table(coverage: &Coverage) -> String {
    let ops: BTreeSet<String> = coverage.values().flat_map(|by_op| by_op.keys()).cloned().collect();
    let mut out = row("", ops.iter().cloned());
    for (fault, by_op) in coverage {
        let cells = ops.iter().map(|op| cell(by_op.get(op)));
        out.push_str(&row(fault, cells));
    }
    out.push_str("    A answered, R refused as malformed, U unavailable, ? outcome unknown, . not observed\n");
    out
}

fn row(name: &str, cells: impl Iterator<Item = String>) -> String {
    let mut line = format!("    {name:<20}");
    for cell in cells {
        let _ = write!(line, " {cell:>17}");
    }
    line.push('\n');
    line
}

/// Returns a letter for each outcome that occurred and a dot for each other outcome, as in `A.U?`.
fn cell(by_outcome: Option<&BTreeMap<String, u64>>) -> String {
    let mut letters = String::new();
    for &(outcome, letter) in OUTCOMES {
        let has_occurred = by_outcome.is_some_and(|counts| counts.contains_key(outcome));
        letters.push(if has_occurred { letter } else { '.' });
    }
    letters
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auditor::records::{Level, Op};

    fn call(invoked_ns: u64, answered_ns: u64, answer: Answer) -> Call {
        let op = Op::LookupAccounts(vec![1]);
        Call { client: 0, op, level: Level::Linearizable, invoked_ns, answered_ns, answer, retried: false }
    }

    #[test]
    fn a_call_counts_for_each_fault_that_it_met() {
        let history = [
            call(0, 5, Answer::Unavailable(String::new())),
            call(8, 12, Answer::Unknown(String::new())),
            call(30, 31, Answer::Malformed(String::new())),
        ];
        let faults = [
            InjectedFault { kind: "kill", from_ns: 4, to_ns: 10, ..InjectedFault::default() },
            InjectedFault { kind: "pause", from_ns: 11, to_ns: 20, ..InjectedFault::default() },
            InjectedFault { kind: "kill", from_ns: 9, to_ns: 9, ..InjectedFault::default() },
        ];
        let coverage = of(&history, &faults);
        let op = history[0].op.name();
        assert_eq!(coverage["kill"][op]["unavailable"], 1);
        assert_eq!(coverage["kill"][op]["unknown"], 1, "two of a kind at once are one");
        assert_eq!(coverage["pause"][op]["unknown"], 1);
        assert_eq!(coverage[NO_FAULT][op]["refused"], 1);
        assert!(!coverage["pause"][op].contains_key("unavailable"));
        let mut sum = Coverage::new();
        add(&mut sum, &coverage);
        add(&mut sum, &coverage);
        assert_eq!(sum["kill"][op]["unknown"], 2);
        let table = table(&sum);
        let kill = table.lines().find(|line| line.trim_start().starts_with("kill")).unwrap();
        assert!(kill.ends_with("..U?"), "{table}");
    }
}
