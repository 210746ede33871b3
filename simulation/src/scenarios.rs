//! Hand-written scenarios: each for one specific risk or past bug. A scenario is a plan, so it runs, replays and
//! shrinks as a seed does; the seed still draws the requests, and where a crash tears writes.
//!
//! To add one, write a file in `simulation/scenarios/`. Each fault of `plan::KINDS` is a scenario by itself as well,
//! and so is a plan file of `jangbu-lab drill`.
//!
//! Not here: the format of a scenario file (`plan/file.rs`).

use std::{fs, path::Path};

use anyhow::{Context, anyhow};
use jangbu_drill_plan::Plan as Drill;
use jangbu_vouchers::terms::Scheme;

use crate::{
    plan::{Habit, KINDS, Kind, Plan, TERMS, Target, file, topologies},
    random::Rng,
};

pub struct Scenario {
    pub name: String,
    /// What went wrong, the sequence that leads there, and what must hold.
    pub description: String,
    plan: Box<dyn Fn(u64) -> Plan>,
}

struct SeededScenario {
    name: &'static str,
    description: &'static str,
    plan: fn(seed: u64) -> Plan,
}

/// The shipped plans of `jangbu-lab drill`, which name [`TERMS`].
const DRILLS: &[(&str, &str)] = &[
    ("drill-2025-01-10", include_str!("../../bench/drills/2025-01-10.toml")),
    ("drill-2025-03-01", include_str!("../../bench/drills/2025-03-01.toml")),
];

/// The top-level fields of a drill's plan. A scenario file has none of them.
const DRILL_FIELDS: &[&str] = &["title", "about", "terms", "people", "requests", "phase", "event", "real_day"];

/// The name and the text of each file in `simulation/scenarios/`, from `build.rs`.
const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/scenarios.rs"));

/// The scenarios whose plan depends on the seed, so that no file can hold it.
const SEEDED: &[SeededScenario] = &[
    SeededScenario {
        name: "cut-links",
        description: "Links are cut permanently, but a majority stays fully connected, and must serve payments. Any 74 \
            consecutive seeds cover all such topologies: one-way cuts among three voters, and two-way cuts among five.",
        plan: topologies::plan_of,
    },
    SeededScenario {
        name: "double-spend-varied",
        description: "The race of `double-spend`, with one to three cuts. The seed picks the data centre and the time \
            of each cut. No money is spent twice.",
        plan: double_spend_varied,
    },
    SeededScenario {
        name: "stalls-with-one-dead",
        description: "One of three nodes is dead, and the disks of the other two hang at random, one or both, for 0.1 \
            to 10 seconds. No node would be a better leader, so leadership must not flap: it changes at most \
            once per long stall, and never for a short one. Payments resume after each stall.",
        plan: stalls_with_one_dead,
    },
    SeededScenario {
        name: "purged-under-a-paused-follower",
        description: "A follower is paused for two seconds while the log that it needs is purged, and its connections \
                survive. A replication command from before the purge must neither reach the follower with \
                a gap nor keep the leader busy indefinitely.",
        plan: purged_under_a_paused_follower,
    },
];

/// Replaces the cut of `double-spend` by random cuts. A cut may begin before the cluster has recovered from the last.
fn double_spend_varied(seed: u64) -> Plan {
    let mut rng = Rng::new(seed, "cuts");
    let mut plan = find("double-spend").expect("the scenario is built in").plan_of(seed);
    plan.faults.clear();

    let mut at_ms = rng.range(200, 2_000);
    for _ in 0..rng.range(1, 3) {
        let any_node = Target::Node(rng.below(plan.nodes as u64) as usize);
        let of = *rng.pick(&[Target::Leader, any_node]);
        let for_ms = rng.range(3_000, 5_000);
        plan = plan.with(at_ms, for_ms, Kind::DataCenterLost { of });
        at_ms += for_ms + rng.range(100, 2_000);
    }
    Plan { duration_ms: at_ms, ..plan }
}

/// A disk that hangs for longer than this may cost its node the leadership.
const LONG_STALL_MS: u64 = 3_000;

/// Kills the third node, and then hangs the disks of the other nodes again and again.
fn stalls_with_one_dead(seed: u64) -> Plan {
    let mut rng = Rng::new(seed, "stalls");
    let mut plan = Plan::quiet(seed, 3, 50_000).with(500, 49_500, Kind::Kill { node: Target::Node(2) });
    let mut leaders_max = 1;
    let mut at_ms = 2_500;
    while at_ms < 35_000 {
        let longest_ms = *rng.pick(&[1_000, 3_000, 10_000, 10_000]);
        let stall_ms = rng.range(100, longest_ms);
        let stalled_nodes = rng.pick(&[0..1, 1..2, 0..2]).clone();
        for node in stalled_nodes {
            plan = plan.with(at_ms, stall_ms, Kind::DiskHangs { node: Target::Node(node) });
        }

        if stall_ms > LONG_STALL_MS {
            leaders_max += 1;
        }
        at_ms += stall_ms + rng.range(300, 3_000);
    }
    Plan { leaders_max: Some(leaders_max), ..plan }
}

/// Pauses the followers in turn, under so much load that the log is purged during a pause.
fn purged_under_a_paused_follower(seed: u64) -> Plan {
    let mut plan = Plan::quiet(seed, 3, 12_000);
    plan.tuning.snapshot_after_log_bytes = 64 << 10;
    plan.tuning.log_retention_entries = [0, 10, 200][seed as usize % 3];
    for client in &mut plan.clients {
        client.habits.push(Habit::Pay);
        client.think_ms = 5;
        client.events_max = 20;
    }

    for (turn, at_ms) in [1_000, 4_500, 8_000].into_iter().enumerate() {
        plan = plan.with(at_ms, 2_200, Kind::Pause { node: Target::Follower(turn % 2) });
    }
    plan
}

/// Returns the built-in scenarios: the files, those that depend on the seed, the drills, then each fault by itself.
pub fn all() -> Vec<Scenario> {
    let files = FILES.iter().map(|(name, text)| {
        let text = format!("allows_skipped_faults = true\n{text}");
        Scenario::parse(name, &text).unwrap_or_else(|error| panic!("simulation/scenarios/{name}.toml: {error}"))
    });
    let seeded = SEEDED.iter().map(|scenario| Scenario {
        name: scenario.name.into(),
        description: scenario.description.into(),
        plan: Box::new(scenario.plan),
    });
    let alone = KINDS.iter().map(|kind| Scenario {
        name: format!("only-{}", kind.name),
        description: format!("Single fault: {}.", kind.about),
        plan: Box::new(|seed| Plan::of_single_fault(seed, kind.name)),
    });
    let drills = DRILLS.iter().map(|(name, text)| {
        Scenario::of_drill(name, Drill::parse(text).expect("a shipped plan is right"), TERMS.into())
    });
    files.chain(seeded).chain(drills).chain(alone).collect()
}

pub fn find(name: &str) -> Option<Scenario> {
    all().into_iter().find(|scenario| scenario.name == name)
}

/// Returns whether most fields of a file are those of a drill. One wrong field therefore doesn't change how it is read.
fn is_drill(text: &str) -> bool {
    let Ok(fields) = toml::from_str::<file::Fields>(text) else { return false };
    let drill_fields_count = DRILL_FIELDS.iter().filter(|name| fields.contains_key(**name)).count();
    drill_fields_count > 1 && 2 * drill_fields_count > fields.len()
}

impl Scenario {
    /// Reads a scenario file, or a plan file of `jangbu-lab drill`. An error names the file and the field.
    pub fn read(path: &str) -> anyhow::Result<Scenario> {
        let text = fs::read_to_string(path).with_context(|| path.to_owned())?;
        if is_drill(&text) {
            return Scenario::read_drill(path).context("invalid drill plan");
        }
        Scenario::parse(path, &text).with_context(|| path.to_owned())
    }

    /// Parses the text of a scenario file, and joins its description into one line.
    fn parse(name: &str, text: &str) -> anyhow::Result<Scenario> {
        let parsed = file::parse(text)?;
        let description = Vec::from_iter(parsed.description.split_whitespace()).join(" ");
        let plan = parsed.plan;
        Ok(Scenario { name: name.into(), description, plan: Box::new(move |seed| Plan { seed, ..plan.clone() }) })
    }

    /// Reads a plan file of `jangbu-lab drill`, and the terms that it names.
    fn read_drill(path: &str) -> anyhow::Result<Scenario> {
        let drill = Drill::read(Path::new(path)).map_err(|failure| anyhow!("{failure}"))?;
        let terms = fs::read_to_string(&drill.terms)?;
        Scheme::parse(&terms).map_err(|error| anyhow!("{}: {error}", drill.terms.display()))?;
        Plan::of_drill(0, &drill, &terms).validate().with_context(|| path.to_owned())?;
        Ok(Scenario::of_drill(path, drill, terms))
    }

    fn of_drill(name: &str, drill: Drill, terms: String) -> Scenario {
        Scenario {
            name: name.into(),
            description: drill.about.clone(),
            plan: Box::new(move |seed| Plan::of_drill(seed, &drill, &terms)),
        }
    }

    pub fn plan_of(&self, seed: u64) -> Plan {
        Plan { scenario: Some(self.name.clone()), ..(self.plan)(seed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fault_is_also_a_scenario_by_itself() {
        for kind in KINDS {
            let plan = find(&format!("only-{}", kind.name)).unwrap().plan_of(5);
            assert!(!plan.faults.is_empty());
            assert!(plan.faults.iter().all(|fault| fault.kind.name() == kind.name), "{}", kind.name);
        }
    }

    #[test]
    fn each_shipped_drill_is_a_scenario_with_the_plan_of_its_file() {
        for file in fs::read_dir("../bench/drills").unwrap().filter(|file| file.as_ref().unwrap().path().is_file()) {
            let path = file.unwrap().path();
            let shipped = find(&format!("drill-{}", path.file_stem().unwrap().display())).unwrap();
            let read = Scenario::read(path.to_str().unwrap()).unwrap();
            assert_eq!((shipped.plan)(3), (read.plan)(3));
        }
    }

    #[test]
    fn a_file_runs_with_the_given_seed() {
        assert_eq!(Scenario::read("scenarios/wiped.toml").unwrap().plan_of(7).seed, 7);
    }

    #[test]
    fn one_wrong_field_does_not_change_the_format_of_a_file() {
        assert!(is_drill(&DRILLS[0].1.replace("title =", "description =")));
        assert!(!is_drill("title = 'Mine'\nnodes = 5"));
    }

    #[test]
    fn no_two_scenarios_share_a_name() {
        let mut names: Vec<String> = all().into_iter().map(|scenario| scenario.name).collect();
        let count = names.len();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), count);
    }
}
