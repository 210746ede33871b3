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
};

pub struct Minimized {
    pub plan: Plan,
    pub invariant: String,
    pub text: String,
    pub tries: usize,
    /// Time ran out before everything was tried.
    pub unfinished: bool,
}

/// Returns `None` if the plan violates no invariant.
///
/// `run` makes a run; `progress` is called with each smaller plan.
pub fn minimize(
    plan: &Plan,
    until: Option<Instant>,
    run: impl FnMut(&Plan) -> Outcome,
    progress: impl FnMut(usize, &Plan),
) -> Option<Minimized> {
    let mut search = Search { run, progress, until, found: None };
    // A smaller plan need not reach the marks of its scenario.
    search.begin(&Plan { must_reach: Vec::new(), ..plan.clone() })?;
    loop {
        let before = search.plan().clone();
        search.shorten();
        search.shrink_faults();
        search.reset_settings();
        search.shrink_callers();
        search.shorten_faults();
        if *search.plan() == before || search.is_late() {
            break;
        }
    }
    let late = search.is_late();
    search.found.map(|found| Minimized { unfinished: late, ..found })
}

struct Search<Run, Progress> {
    run: Run,
    progress: Progress,
    until: Option<Instant>,
    found: Option<Minimized>,
}

impl<Run: FnMut(&Plan) -> Outcome, Progress: FnMut(usize, &Plan)> Search<Run, Progress> {
    fn begin(&mut self, plan: &Plan) -> Option<()> {
        let outcome = (self.run)(plan);
        let first = outcome.violations.first().filter(|violation| violation.invariant != SCENARIO_HAPPENS)?;
        self.found = Some(Minimized {
            plan: plan.clone(),
            invariant: first.invariant.clone(),
            text: first.text.clone(),
            tries: 1,
            unfinished: false,
        });
        // What was violated later doesn't matter. A violation found only at the end leaves the duration as it is.
        let at_ms = first.at_ns / 1_000_000;
        if at_ms > 0 && at_ms < plan.duration_ms {
            self.attempt_duration(at_ms);
        }
        Some(())
    }

    fn plan(&self) -> &Plan {
        &self.found.as_ref().expect("it has begun").plan
    }

    fn is_late(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() >= until)
    }

    /// Tries a smaller plan. If it still violates the same invariant first, it becomes the current one.
    fn attempt(&mut self, smaller: Plan) -> bool {
        if self.is_late() || smaller == *self.plan() || smaller.validate().is_err() {
            return false;
        }
        let found = self.found.as_mut().expect("it has begun");
        found.tries += 1;
        let outcome = (self.run)(&smaller);
        let Some(violation) = outcome.violations.first().filter(|violation| violation.invariant == found.invariant)
        else {
            return false;
        };
        found.text = violation.text.clone();
        (self.progress)(found.tries, &smaller);
        found.plan = smaller;
        true
    }

    fn shorten(&mut self) {
        let plan = self.plan().clone();
        let last_fault_ms = plan.faults.iter().map(|fault| fault.at_ms + fault.for_ms).max().unwrap_or(0);
        for duration_ms in [plan.duration_ms / 2, last_fault_ms + 500] {
            if (500..self.plan().duration_ms).contains(&duration_ms) {
                self.attempt_duration(duration_ms);
            }
        }
    }

    fn attempt_duration(&mut self, duration_ms: u64) {
        let mut smaller = Plan { duration_ms, ..self.plan().clone() };
        smaller.changes_members_from_ms = smaller.changes_members_from_ms.filter(|from_ms| *from_ms < duration_ms);
        fit_faults(&mut smaller.faults, smaller.nodes, duration_ms);
        self.attempt(smaller);
    }

    fn shrink_faults(&mut self) {
        let mut chunk = self.plan().faults.len().div_ceil(2).max(1);
        loop {
            let mut start = 0;
            while start < self.plan().faults.len() {
                let mut smaller = self.plan().clone();
                let end = (start + chunk).min(smaller.faults.len());
                smaller.faults.drain(start..end);
                if !self.attempt(smaller) {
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

    fn attempt_default(&mut self, pointer: &str) {
        if let Some(smaller) = file::with_default(self.plan(), pointer)
            && !has_grown(&json!(self.plan()), &json!(smaller))
        {
            self.attempt(smaller);
        }
    }

    fn shrink_callers(&mut self) {
        let mut client = 0;
        while client < self.plan().clients.len() {
            let mut smaller = self.plan().clone();
            smaller.clients.remove(client);
            if !self.attempt(smaller) {
                self.shrink_habits(client);
                client += 1;
            }
        }
    }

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
            if !self.attempt(smaller) {
                habit += 1;
            }
        }
    }

    fn shorten_faults(&mut self) {
        for fault in 0..self.plan().faults.len() {
            let mut smaller = self.plan().clone();
            smaller.faults[fault].for_ms /= 2;
            if smaller.faults[fault].for_ms >= 50 {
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
            let plan = Plan::of_seed(seed).reaching(&crate::marks::POWER_CUT);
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
