//! Prints the trace of a run to a terminal while it happens.
//!
//! Faults and the actions of nodes and operators are printed line by line. Of the calls, only those without a response
//! are; the others are summed up each simulated second. [`Verbosity::Full`] prints everything.
//!
//! Not here: what is recorded (`recorder.rs`), and the trace as a picture (`report.rs`).

use std::{collections::BTreeMap, fmt::Write};

use crate::{
    auditor::{call_text, records::Call},
    plan::{Engine, Fault, Plan, file},
    time::{NS_PER_SECOND, as_seconds},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verbosity {
    Silent,
    Brief,
    Full,
}

/// Formats the lines of a trace. A brief trace only counts the routine lines, and prints the counts once per second.
pub struct Printer {
    verbosity: Verbosity,
    /// The simulated second that `sums` covers.
    second: u64,
    /// How many routine lines of each kind were left out.
    sums: BTreeMap<&'static str, u64>,
}

impl Printer {
    pub fn new(verbosity: Verbosity) -> Self {
        Self { verbosity, second: 0, sums: BTreeMap::new() }
    }

    /// Takes a line of the trace, and returns the text to print now, which may be empty.
    pub fn line(&mut self, at_ns: u64, lane: &str, kind: &'static str, text: &str) -> String {
        let mut out = String::new();
        if self.verbosity == Verbosity::Silent {
            return out;
        }

        let second = at_ns / NS_PER_SECOND;
        if second != self.second {
            out.push_str(&self.sum_up());
            self.second = second;
        }

        if self.verbosity == Verbosity::Brief && is_routine(kind) {
            *self.sums.entry(kind).or_default() += 1;
            return out;
        }
        writeln!(out, "{:>10.3} s  {lane:<9} {kind:<12} {text}", as_seconds(at_ns)).expect(WRITES);
        out
    }

    /// Returns the line that a full trace prints after an abbreviated call. The line isn't part of the trace's hash.
    pub fn whole_call(&mut self, lane: &str, call: &Call) -> String {
        if self.verbosity != Verbosity::Full || !call_text::is_abbreviated(call) {
            return String::new();
        }
        self.line(call.answered_ns, lane, "in full", &call_text::full(call))
    }

    /// Returns the line with the counts of the past second, if there are any, and resets the counts.
    fn sum_up(&mut self) -> String {
        if self.sums.is_empty() {
            return String::new();
        }
        let mut parts = Vec::new();
        for (kind, count) in std::mem::take(&mut self.sums) {
            parts.push(match kind {
                "answered" => format!("{count} calls answered"),
                "refused" => format!("{count} refused as malformed"),
                _ => format!("{count} messages replayed"),
            });
        }
        format!("{:>10} s  …         {}\n", self.second, parts.join(", "))
    }
}

/// Returns whether lines of this kind are so frequent that a brief trace leaves them out.
pub(crate) fn is_routine(kind: &str) -> bool {
    matches!(kind, "answered" | "refused" | "again")
}

/// Describes a plan in the spelling of scenario files.
pub fn plan(plan: &Plan) -> String {
    let mut out = String::new();
    let of_scenario = plan.scenario.as_ref().map_or(String::new(), |name| format!(", scenario {name}"));
    let engine = match plan.engine {
        Engine::Memory => "in memory",
        Engine::Rocks => "in RocksDB",
    };
    writeln!(
        out,
        "Seed {}{of_scenario}: {} nodes, state {engine}, {} s of load",
        plan.seed,
        plan.nodes,
        plan.duration_ms as f64 / 1e3
    )
    .expect(WRITES);

    let mut settings = file::settings(plan);
    settings.retain(|name, _| !matches!(name.as_str(), "nodes" | "engine" | "duration_ms" | "allows_skipped_faults"));
    for setting in file::assignments(&settings) {
        writeln!(out, "  {setting}").expect(WRITES);
    }
    for (index, client) in plan.clients.iter().enumerate() {
        let fields = file::assignments(&file::fields_of(client));
        writeln!(out, "  c{index}: {}", fields.join(", ")).expect(WRITES);
    }

    if plan.faults.is_empty() {
        out.push_str("  no faults\n");
    } else {
        out.push_str("  faults, timed from the start of the load:\n");
    }
    for planned in &plan.faults {
        writeln!(out, "    {}", fault(planned)).expect(WRITES);
    }
    out
}

/// Describes a fault in one line: its time, its name, its fields and its duration.
pub fn fault(fault: &Fault) -> String {
    let mut parts = vec![fault.kind.name().to_owned()];
    parts.extend(file::assignments(&file::kind_fields(&fault.kind)));
    if fault.for_ms > 0 {
        parts.push(format!("for {:.3} s", fault.for_ms as f64 / 1e3));
    }
    format!("{:>7.3} s  {}", fault.at_ms as f64 / 1e3, parts.join(", "))
}

const WRITES: &str = "writing to a String can't fail";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Kind, Target};

    #[test]
    fn a_brief_trace_summarizes_successful_calls_and_lists_the_rest() {
        let mut printer = Printer::new(Verbosity::Brief);
        assert_eq!(printer.line(1_000_000, "c0", "answered", "a payment"), "");
        assert_eq!(printer.line(2_000_000, "c0", "answered", "a payment"), "");
        assert!(printer.line(3_000_000, "c1", "unknown", "a payment").contains("a payment"));
        let next = printer.line(1_100_000_000, "n1", "stop", "");
        assert!(next.contains("2 calls answered") && next.contains("stop"), "{next}");
        assert!(Printer::new(Verbosity::Full).line(1, "c0", "answered", "a payment").contains("a payment"));
        assert_eq!(Printer::new(Verbosity::Silent).line(1, "c0", "unknown", "a payment"), "");
    }

    #[test]
    fn a_printed_plan_lists_clients_and_faults() {
        let plan = Plan::quiet(7, 3, 8_000).with(1_500, 300, Kind::Kill { node: Target::Leader });
        let text = super::plan(&plan);
        assert!(text.contains("Seed 7: 3 nodes") && text.contains(r#"kill, node = "leader", for 0.300 s"#), "{text}");
        assert!(text.contains(r#"["pay", "repeat"]"#));
    }
}
