//! The plan of a drill: a TOML file that an operator can write for their own system.
//!
//! Invariants
//! * A plan that was read can be carried out: whatever is wrong in the file is reported before anything starts, with
//!   the name of the field.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Deserializer, Serialize, de::Error as _};

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// For the report's heading.
    pub title: String,
    /// What the plan replays, in a few sentences.
    pub about: String,
    /// The file with the terms of the vouchers, beside this one or relative to it.
    pub terms: PathBuf,
    /// People with a wallet.
    pub people: u64,
    /// How many of a hundred requests ask for a balance, and so on.
    pub requests: Requests,
    pub phase: Vec<Phase>,
    #[serde(default)]
    pub event: Vec<Event>,
    /// What is known of the day that the plan replays.
    pub real_day: Option<RealDay>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Requests {
    pub balance: u32,
    pub payment: u32,
    pub purchase: u32,
    pub refund: u32,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Phase {
    pub name: String,
    #[serde(deserialize_with = "duration")]
    pub lasts: Duration,
    /// In multiples of the measured capacity.
    pub load: f64,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Event {
    /// From the beginning of the first phase.
    #[serde(deserialize_with = "duration")]
    pub at: Duration,
    pub what: What,
    /// How long a failure lasts.
    #[serde(default, deserialize_with = "some_duration")]
    pub lasts: Option<Duration>,
    /// The number of imported accounts.
    pub accounts: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum What {
    /// The balances of another operator are imported, first from a file with errors.
    Import,
    /// Two nodes are added, and promoted in one change.
    Grow,
    /// The data centre of the leader can't be reached, and reaches nothing.
    SilenceLeader,
    /// One of the two instances of the service is killed, and started again.
    KillService,
}

impl What {
    /// In a chart.
    pub fn spoken(self) -> &'static str {
        match self {
            What::Import => "balances are imported",
            What::Grow => "two nodes join",
            What::SilenceLeader => "a data centre is unreachable",
            What::KillService => "a service instance is killed",
        }
    }

    fn is_failure(self) -> bool {
        matches!(self, What::SilenceLeader | What::KillService)
    }
}

/// Sentences with their sources. What is absent isn't known.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RealDay {
    pub name: String,
    pub balance: Option<Known>,
    pub payment: Option<Known>,
    pub purchase: Option<Known>,
    pub refund: Option<Known>,
    /// The longest time in which payments stood still.
    pub pause: Option<Known>,
    pub traffic: Option<Known>,
    pub lost: Option<Known>,
    pub duplicated: Option<Known>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Known {
    pub text: String,
    pub source: String,
}

/// The highest load, in multiples of the capacity: more can't be sent from the same machine.
const LOAD_MAX: f64 = 20.0;

/// Before the end, so that the service can be seen to recover.
const RECOVERY_MIN: Duration = Duration::from_secs(2);

impl Plan {
    pub fn read(path: &Path) -> Result<Plan, String> {
        let wrong = |why: String| format!("{}: {why}", path.display());
        let text = fs::read_to_string(path).map_err(|error| wrong(error.to_string()))?;
        let mut plan = Plan::parse(&text).map_err(wrong)?;
        plan.terms = path.parent().unwrap_or(Path::new("")).join(&plan.terms);
        match plan.terms.is_file() {
            true => Ok(plan),
            false => Err(wrong(format!("terms: {} not found", plan.terms.display()))),
        }
    }

    pub fn parse(text: &str) -> Result<Plan, String> {
        let plan: Plan = toml::from_str(text).map_err(|error| error.to_string())?;
        plan.check()?;
        Ok(plan)
    }

    fn check(&self) -> Result<(), String> {
        let Requests { balance, payment, purchase, refund } = self.requests;
        let sum: u64 = [balance, payment, purchase, refund].into_iter().map(u64::from).sum();
        if sum != 100 {
            return Err(format!("requests: the percentages must add up to 100, not {sum}"));
        }
        if payment == 0 {
            return Err("requests.payment: must be greater than 0".into());
        }
        if refund > 0 && purchase == 0 {
            return Err(
                "requests.refund: only purchases made during the drill are refunded, so requests.purchase can't be 0"
                    .into(),
            );
        }
        if !(100..=10_000_000).contains(&self.people) {
            return Err(format!("people: must be between 100 and 10,000,000, not {}", self.people));
        }
        if self.phase.is_empty() {
            return Err("phase: at least one is required".into());
        }
        for (number, phase) in (1..).zip(&self.phase) {
            let wrong = |field: &str, why: &str| Err(format!("phase {number} (`{}`), {field}: {why}", phase.name));
            if phase.lasts < Duration::from_secs(1) || phase.lasts.subsec_nanos() != 0 {
                return wrong("lasts", "must be a whole number of seconds, and at least 1");
            }
            if !(phase.load > 0.0 && phase.load <= LOAD_MAX) {
                return wrong("load", &format!("must be greater than 0 and at most {LOAD_MAX}"));
            }
        }
        self.check_events()
    }

    fn check_events(&self) -> Result<(), String> {
        let ends = self.lasts();
        let mut busy: Vec<(What, Duration)> = Vec::new();
        for (number, event) in (1..).zip(&self.event) {
            let wrong = |field: &str, why: String| Err(format!("event {number} at {:?}, {field}: {why}", event.at));
            if event.at + event.lasts.unwrap_or_default() + RECOVERY_MIN > ends {
                return wrong(
                    "at",
                    format!("must end at least {RECOVERY_MIN:?} before the last phase ends at {ends:?}"),
                );
            }
            if event.what.is_failure() != event.lasts.is_some() {
                let why = if event.what.is_failure() { "is missing" } else { "applies only to failures" };
                return wrong("lasts", why.into());
            }
            if (event.what == What::Import) != event.accounts.is_some() {
                let why = if event.what == What::Import { "is missing" } else { "applies only to imports" };
                return wrong("accounts", why.into());
            }
            if event.accounts.is_some_and(|accounts| !(10..=10_000_000).contains(&accounts)) {
                return wrong("accounts", "must be between 10 and 10,000,000".into());
            }
            if event.what == What::Grow && busy.iter().any(|(what, _)| *what == What::Grow) {
                return wrong("what", "a plan can grow the cluster only once".into());
            }
            if event.what.is_failure() && busy.iter().any(|(what, until)| *what == event.what && event.at < *until) {
                return wrong("at", "overlaps an earlier failure of the same kind".into());
            }
            busy.push((event.what, event.at + event.lasts.unwrap_or_default()));
        }
        if !self.event.is_sorted_by_key(|event| event.at) {
            return Err("event: events must be listed in chronological order".into());
        }
        Ok(())
    }

    pub fn lasts(&self) -> Duration {
        self.phase.iter().map(|phase| phase.lasts).sum()
    }
}

fn duration<'de, D: Deserializer<'de>>(value: D) -> Result<Duration, D::Error> {
    let text = String::deserialize(value)?;
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let ms = match (number.parse::<f64>(), unit) {
        (Ok(number), "ms") => number,
        (Ok(number), "s" | "") => number * 1e3,
        (Ok(number), "m") => number * 60e3,
        (Ok(number), "h") => number * 3_600e3,
        _ => return Err(D::Error::custom(format!("`{text}`: expected a duration such as 500ms, 5s, 2m or 1h"))),
    };
    Ok(Duration::from_millis(ms.round() as u64))
}

fn some_duration<'de, D: Deserializer<'de>>(value: D) -> Result<Option<Duration>, D::Error> {
    duration(value).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAN: &str = r#"
title = "A morning"
about = "Nothing special."
terms = "terms.toml"
people = 1000
requests = { balance = 90, payment = 7, purchase = 2, refund = 1 }

[[phase]]
name = "calm"
lasts = "10s"
load = 0.5

[[event]]
at = "1s"
what = "silence-leader"
lasts = "4s"
"#;

    #[test]
    fn the_shipped_plans_can_be_carried_out() {
        let entries = fs::read_dir("..").unwrap().map(|entry| entry.unwrap().path());
        let plans: Vec<Plan> = entries.filter(|path| path.is_file()).map(|path| Plan::read(&path).unwrap()).collect();
        assert!(plans.len() >= 2 && plans.iter().all(|plan| plan.real_day.is_some()));
    }

    #[test]
    fn what_is_wrong_is_named() {
        assert_eq!(Plan::parse(PLAN).unwrap().lasts(), Duration::from_secs(10));
        for (right, wrong, named) in [
            ("load = 0.5", "laod = 0.5", "laod"),
            ("load = 0.5", "load = 0", "phase 1 (`calm`), load"),
            ("lasts = \"10s\"", "lasts = \"10 seconds\"", "10 seconds"),
            ("people = 1000", "", "people"),
            ("payment = 7", "payment = 8", "requests: the percentages must add up to 100, not 101"),
            ("at = \"1s\"", "at = \"5s\"", "event 1 at 5s, at: must end"),
            ("lasts = \"4s\"", "", "event 1 at 1s, lasts: is missing"),
            ("silence-leader", "silence", "silence"),
        ] {
            let error = Plan::parse(&PLAN.replace(right, wrong)).expect_err(wrong);
            assert!(error.contains(named), "{wrong}: {error}");
        }
    }
}
