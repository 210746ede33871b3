//! Compares the pauses and leader changes under single faults with the values stored in `simulation/baseline.toml`.
//!
//! The invariants bound only the worst case, so they miss a change that makes every failover slower. A result that is
//! much better than its stored value fails too, because an outdated value would hide the next regression.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::{
    plan::{Plan, file},
    runner::{self, Finished},
};

/// Each case runs with the seeds below this number. It is odd, so that one run has the median.
const SEEDS_COUNT: u64 = 9;

/// A value may differ from the stored value by this share. Any change to the code also changes each run's random draws.
const TOLERANCE_PERCENT: u64 = 30;

/// A pause may also differ by this time, because the client pays only every few dozen milliseconds.
const PAUSE_SLACK_MS: u64 = 100;

/// The time before a case's fault begins.
const WARM_UP_MS: u64 = 500;

/// One fault, and its stored results.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    /// The fault's fields as in a scenario file, without its times.
    fault: toml::Table,
    for_ms: u64,
    /// The median over the seeds of the longest time without an acknowledged payment.
    pause_ms: u64,
    /// The sum over the seeds.
    leader_changes: u64,
}

/// Runs the cases of a file, and prints their results. Returns whether all of them are within the tolerance.
pub fn compare(path: &Path) -> Result<bool> {
    let cases = read_cases(path).with_context(|| path.display().to_string())?;
    println!("{:<28} {:>18} {:>24}", "case", "pause_ms (stored)", "leader_changes (stored)");
    let mut are_all_close = true;
    for (name, case) in cases {
        let plan = case.plan().with_context(|| format!("{}: {name}", path.display()))?;
        let mut pauses_ms = Vec::new();
        let mut leader_changes = 0;
        let mut has_violation = false;
        let plans = (0..SEEDS_COUNT).map(|seed| Plan { seed, ..plan.clone() });
        runner::run_all(plans, 2, None, |Finished { outcome, .. }| {
            pauses_ms.push(outcome.pauses_ms.into_values().max().unwrap_or(0));
            leader_changes += outcome.leader_changes;
            if let Some(violation) = outcome.violations.first() {
                println!("seed {} of {name} violates {}: {}", outcome.seed, violation.invariant, violation.text);
                has_violation = true;
            }
        });

        pauses_ms.sort_unstable();
        let pause_ms = pauses_ms[pauses_ms.len() / 2];
        let verdict = case.verdict(has_violation, pause_ms, leader_changes);
        let pause = format!("{pause_ms} ({})", case.pause_ms);
        let changes = format!("{leader_changes} ({})", case.leader_changes);
        println!("{name:<28} {pause:>18} {changes:>24}  {verdict}");
        are_all_close &= verdict.is_empty();
    }
    Ok(are_all_close)
}

fn read_cases(path: &Path) -> Result<BTreeMap<String, Case>> {
    let cases: BTreeMap<String, Case> = toml::from_str(&fs::read_to_string(path)?)?;
    ensure!(!cases.is_empty(), "the file has no cases");
    Ok(cases)
}

fn is_close(measured: u64, stored: u64, slack: u64) -> bool {
    measured.abs_diff(stored) <= stored * TOLERANCE_PERCENT / 100 + slack
}

impl Case {
    /// Returns the verdict on the measured results, which is empty if the case passes.
    fn verdict(&self, has_violation: bool, pause_ms: u64, leader_changes: u64) -> &'static str {
        if has_violation {
            "FAILED"
        } else if is_close(pause_ms, self.pause_ms, PAUSE_SLACK_MS) && is_close(leader_changes, self.leader_changes, 0)
        {
            ""
        } else {
            "CHANGED: if this is intended, update the stored values"
        }
    }

    /// Returns a plan in which one client pays, and the fault lasts until the load ends.
    fn plan(&self) -> Result<Plan> {
        let Case { fault, for_ms, .. } = self;
        let duration_ms = WARM_UP_MS + for_ms;
        let text = format!(
            "duration_ms = {duration_ms}\n\
             client = [{{ habits = ['pay'] }}]\n\
             [[fault]]\n\
             at_ms = {WARM_UP_MS}\n\
             for_ms = {for_ms}\n\
             {fault}"
        );
        Ok(file::parse(&text)?.plan)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_case_is_a_valid_plan_with_one_fault() {
        let cases = read_cases(Path::new("baseline.toml")).unwrap();
        assert!(cases.values().all(|case| case.plan().unwrap().faults.len() == 1));
    }

    #[test]
    fn a_file_without_cases_is_refused() {
        assert!(read_cases(Path::new("/dev/null")).is_err());
    }

    #[test]
    fn a_violation_is_reported_even_if_the_values_have_changed() {
        let case = Case { fault: toml::Table::new(), for_ms: 1_000, pause_ms: 100, leader_changes: 0 };
        assert_eq!(case.verdict(true, 5_000, 9), "FAILED");
    }

    #[test]
    fn a_doubled_or_halved_value_is_outside_the_tolerance() {
        assert_eq!([500, 800, 1_300, 2_000].map(|ms| is_close(ms, 1_000, PAUSE_SLACK_MS)), [false, true, true, false]);
        assert!(!is_close(1, 0, 0), "a case without leader changes tolerates none");
    }
}
