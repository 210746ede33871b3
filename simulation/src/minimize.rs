//! Shrinks a failing plan to the fewest faults and the least work that still violate the same invariant.
//!
//! Delta debugging: first removes the time after the violation, which makes all that follows faster. Then removes a
//! half, a quarter, … of the faults; then resets settings to their defaults; then removes clients and habits, and
//! shortens faults. Each attempt is a valid plan that runs in its own process. It counts only if its earliest violation
//! is of the same invariant as that of the first run. The search ends when nothing can be left out any more.

#![expect(clippy::disallowed_methods, reason = "how long a search may take is real time")]

use std::time::Instant;

use serde_json::{Value, json};

use crate::{
    plan::{Plan, file, fit_faults},
    run::{Outcome, SCENARIO_HAPPENS},
    time::NS_PER_MS,
};

/// The load is not halved below this duration. It also continues this long after its last fault.
const LOAD_MS_MIN: u64 = 500;

/// No fault is halved below this duration, because that would cost runs and hardly simplify the plan.
const FAULT_MS_MIN: u64 = 50;

/// The smallest failing plan that was found, with its violation.
pub struct Minimized {
    pub plan: Plan,
    pub invariant: String,
    pub text: String,
    pub tries: usize,
    /// Time ran out before everything was tried.
    pub unfinished: bool,
}

/// Shrinks a plan. Returns `None` if the plan violates no invariant.
///
/// `run` executes a plan. `progress` gets the number of tries so far, and each smaller plan that still fails.
pub fn minimize(
    plan: &Plan,
    until: Option<Instant>,
    mut run: impl FnMut(&Plan) -> Outcome,
    progress: impl FnMut(usize, &Plan),
) -> Option<Minimized> {
    // A smaller plan need not reach the marks of its scenario.
    let plan = Plan { must_reach: Vec::new(), ..plan.clone() };
    let outcome = run(&plan);
    let violation = outcome.violations.into_iter().next()?;
    if violation.invariant == SCENARIO_HAPPENS {
        return None;
    }

    let smallest =
        Minimized { plan, invariant: violation.invariant, text: violation.text, tries: 1, unfinished: false };
    let mut search = Search { run, progress, until, smallest };
    search.end_load_at(violation.at_ns);
    loop {
        let before = search.plan().clone();
        search.shorten_load();
        search.shrink_faults();
        search.reset_settings();
        search.shrink_clients();
        search.shorten_faults();
        if *search.plan() == before || search.is_out_of_time() {
            break;
        }
    }
    let unfinished = search.is_out_of_time();
    Some(Minimized { unfinished, ..search.smallest })
}

struct Search<Run, Progress> {
    run: Run,
    progress: Progress,
    until: Option<Instant>,
    smallest: Minimized,
}

impl<Run: FnMut(&Plan) -> Outcome, Progress: FnMut(usize, &Plan)> Search<Run, Progress> {
    fn plan(&self) -> &Plan {
        &self.smallest.plan
    }

    fn is_out_of_time(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() >= until)
    }

    /// Runs a smaller plan, and keeps it if it still violates the same invariant first. Returns whether it was kept.
    fn attempt(&mut self, smaller: Plan) -> bool {
        if self.is_out_of_time() || smaller == *self.plan() || smaller.validate().is_err() {
            return false;
        }

        self.smallest.tries += 1;
        let outcome = (self.run)(&smaller);
        let Some(violation) = outcome.violations.first() else { return false };
        if violation.invariant != self.smallest.invariant {
            return false;
        }

        (self.progress)(self.smallest.tries, &smaller);
        self.smallest.text = violation.text.clone();
        self.smallest.plan = smaller;
        true
    }

    /// Tries to end the load at the time of the violation, if that time is known and within the load.
    fn end_load_at(&mut self, violation_ns: u64) {
        let at_ms = violation_ns / NS_PER_MS;
        if at_ms > 0 && at_ms < self.plan().duration_ms {
            self.attempt_duration(at_ms);
        }
    }

    /// Tries to halve the load, and to end it soon after its last fault.
    fn shorten_load(&mut self) {
        let plan = self.plan().clone();
        let last_fault_ms = plan.faults.iter().map(|fault| fault.at_ms + fault.for_ms).max().unwrap_or(0);
        for duration_ms in [plan.duration_ms / 2, last_fault_ms + LOAD_MS_MIN] {
            if (LOAD_MS_MIN..self.plan().duration_ms).contains(&duration_ms) {
                self.attempt_duration(duration_ms);
            }
        }
    }

    /// Tries a shorter load, without the faults and the changes of members that no longer fit.
    fn attempt_duration(&mut self, duration_ms: u64) {
        let mut smaller = Plan { duration_ms, ..self.plan().clone() };
        smaller.changes_members_from_ms = smaller.changes_members_from_ms.filter(|from_ms| *from_ms < duration_ms);
        fit_faults(&mut smaller.faults, smaller.nodes, duration_ms);
        self.attempt(smaller);
    }

    /// Tries to remove each half of the faults, then each quarter, and so on down to single faults.
    fn shrink_faults(&mut self) {
        let mut chunk = self.plan().faults.len().div_ceil(2).max(1);
        loop {
            let mut start = 0;
            while start < self.plan().faults.len() {
                let mut smaller = self.plan().clone();
                let end = (start + chunk).min(smaller.faults.len());
                smaller.faults.drain(start..end);
                let is_removed = self.attempt(smaller);
                if !is_removed {
                    start += chunk;
                }
            }
            if chunk == 1 {
                return;
            }
            chunk = chunk.div_ceil(2);
        }
    }

    /// Tries the default of each setting. A table is tried as a whole first, and then field by field.
    fn reset_settings(&mut self) {
        let mut settings = file::settings(self.plan());
        // The default duration may be longer than the current one.
        settings.remove("duration_ms");
        for (name, value) in settings {
            self.attempt_default(&format!("/{name}"));
            for field in file::fields_of(&value).keys() {
                self.attempt_default(&format!("/{name}/{field}"));
            }
        }
    }

    /// Tries the default of the setting at a JSON pointer, unless the default is a larger number.
    fn attempt_default(&mut self, pointer: &str) {
        if let Some(smaller) = file::with_default(self.plan(), pointer)
            && !has_grown(&json!(self.plan()), &json!(smaller))
        {
            self.attempt(smaller);
        }
    }

    /// Tries to remove each client, and shrinks the habits of each client that must stay.
    fn shrink_clients(&mut self) {
        let mut client = 0;
        while client < self.plan().clients.len() {
            let mut smaller = self.plan().clone();
            smaller.clients.remove(client);
            let is_removed = self.attempt(smaller);
            if !is_removed {
                self.shrink_habits(client);
                client += 1;
            }
        }
    }

    /// Tries to remove a client's duplicate habits, and then each habit. At least one habit stays.
    fn shrink_habits(&mut self, client: usize) {
        let mut plan = self.plan().clone();
        let habits = &mut plan.clients[client].habits;
        habits.sort();
        habits.dedup();
        self.attempt(plan);

        let mut habit = 0;
        while self.plan().clients[client].habits.len() > 1 && habit < self.plan().clients[client].habits.len() {
            let mut smaller = self.plan().clone();
            smaller.clients[client].habits.remove(habit);
            let is_removed = self.attempt(smaller);
            if !is_removed {
                habit += 1;
            }
        }
    }

    /// Tries to halve the duration of each fault.
    fn shorten_faults(&mut self) {
        for fault in 0..self.plan().faults.len() {
            let mut smaller = self.plan().clone();
            smaller.faults[fault].for_ms /= 2;
            if smaller.faults[fault].for_ms >= FAULT_MS_MIN {
                self.attempt(smaller);
            }
        }
    }
}

/// Returns whether a number has grown, also inside a table.
fn has_grown(before: &Value, after: &Value) -> bool {
    match before {
        Value::Object(fields) => fields.iter().any(|(name, field)| has_grown(field, &after[name])),
        Value::Number(number) => after.as_u64() > number.as_u64(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        plan::{Habit, Kind, Target},
        recorder::Violation,
    };

    /// A cluster that loses money when a wipe meets a client that closes accounts, and fails earlier with one client.
    fn broken_cluster(plan: &Plan) -> Outcome {
        let wiped = plan.faults.iter().any(|fault| matches!(fault.kind, Kind::Wipe { .. }) && fault.for_ms >= 100);
        let closes = plan.clients.iter().any(|client| client.habits.contains(&Habit::Close));
        let invariant =
            |invariant: &str, at_ns| Violation { invariant: invariant.into(), text: String::new(), at_ns, call: None };
        let mut violations = Vec::new();
        if wiped && closes && plan.duration_ms >= 3_000 {
            violations.push(invariant("money_is_lost", 5_000_000_000));
        }
        if plan.clients.len() == 1 {
            violations.insert(0, invariant("another_invariant", 1));
        }
        Outcome { violations, ..Outcome::default() }
    }

    fn plan() -> Plan {
        let mut plan = Plan::quiet(1, 3, 20_000);
        plan.clients[1].habits = vec![Habit::Pay, Habit::Close, Habit::Query, Habit::Close];
        for at_ms in [300, 500, 700, 900] {
            plan = plan.with(at_ms, 200, Kind::Kill { node: Target::Leader });
        }
        plan = plan.with(1_000, 800, Kind::Wipe { node: Target::Leader });
        plan.with(9_000, 200, Kind::PowerCut)
    }

    #[test]
    fn a_minimized_plan_keeps_only_the_necessary_faults() {
        let found = minimize(&plan(), None, broken_cluster, |_, _| {}).unwrap();
        assert_eq!(found.invariant, "money_is_lost");
        assert_eq!(found.plan.faults.len(), 1);
        assert!(matches!(found.plan.faults[0].kind, Kind::Wipe { .. }));
        assert_eq!(found.plan.faults[0].for_ms, 100);
        assert_eq!(found.plan.clients.len(), 2, "with one client, another invariant is violated first");
        assert_eq!(found.plan.clients[0].habits, [Habit::Close]);
        assert!(found.plan.duration_ms <= 5_000, "{}", found.plan.duration_ms);
        assert!(broken_cluster(&found.plan).violations.iter().any(|violation| violation.invariant == "money_is_lost"));
    }

    #[test]
    fn every_attempt_is_valid_and_needless_settings_are_reset() {
        let always_fails = |plan: &Plan| {
            plan.validate().unwrap();
            let violation =
                Violation { invariant: "any".into(), text: String::new(), at_ns: 4_000_000_000, call: None };
            Outcome { violations: vec![violation], ..Outcome::default() }
        };
        for seed in 0..50 {
            let plan = Plan::of_seed(seed).requiring_mark(&crate::marks::POWER_CUT);
            let found = minimize(&plan, None, always_fails, |_, _| {}).unwrap();
            let mut settings = file::settings(&found.plan);
            settings.remove("duration_ms");
            settings.remove("tuning");
            let default = Plan::quiet(seed, 3, 1_000).tuning;
            assert!(!has_grown(&json!(default), &json!(found.plan.tuning)), "only smaller numbers stay");
            assert!(settings.is_empty(), "{settings:?}");
        }
    }

    #[test]
    fn a_plan_that_breaks_no_invariant_is_not_shrunk() {
        assert!(minimize(&Plan::quiet(1, 3, 8_000), None, broken_cluster, |_, _| {}).is_none());
    }

    #[test]
    fn minimization_terminates() {
        let found = minimize(&plan(), Some(Instant::now()), broken_cluster, |_, _| {}).unwrap();
        assert!(found.unfinished);
        assert_eq!(found.plan, plan());
    }

    #[test]
    fn no_number_grows_and_only_kept_plans_are_progress() {
        let mut plan = plan();
        plan.tuning.wallets = 2;
        let progress = |_: usize, smaller: &Plan| assert!(!broken_cluster(smaller).violations.is_empty());
        let found = minimize(&plan, None, broken_cluster, progress).unwrap();
        assert_eq!(found.plan.tuning.wallets, 2);
        assert_eq!(found.plan.faults.len(), 1);
    }
}
