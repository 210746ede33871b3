//! `jangbu-sim`: simulates a whole cluster in one thread, from one seed, and checks it.

#![expect(clippy::disallowed_methods, reason = "the time shown to people is real time")]

use std::{
    cell::Cell,
    io::{IsTerminal, Read, Write},
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context, anyhow, bail};
use clap::{Args, Parser, Subcommand};
use jangbu_simulation::{
    determinism, invariants, marks, minimize,
    plan::{HABITS, KINDS, Plan},
    printer::{self, Verbosity},
    recorder::Violation,
    report,
    run::{self, Outcome},
    runner::{self, OUTCOME_MARK},
    scenarios::{self, Scenario},
    totals::Totals,
};

#[derive(Parser)]
#[command(
    name = "jangbu-sim",
    version,
    about = "Simulates a whole Jangbu cluster in one thread, from one seed, and checks it."
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs many seeds, each in its own process, and summarizes the results.
    Run {
        /// As A..B; B is not included.
        #[arg(long, default_value = "0..100", value_parser = parse_seeds)]
        seeds: std::ops::Range<u64>,
        /// Runs a scenario instead of random plans: a name, a plan file of `jangbu-lab drill`, or `all` for each in
        /// turn.
        #[arg(long)]
        scenario: Option<String>,
        /// Ends after this many minutes.
        #[arg(long)]
        minutes: Option<f64>,
        /// Parallel runs.
        #[arg(long, default_value_t = 2)]
        jobs: usize,
        /// Percentage of seeds that are run twice, and must give the same trace.
        #[arg(long, default_value_t = 5)]
        twice_percent: u64,
        /// Starts no further run once one has failed.
        #[arg(long)]
        until_failure: bool,
        /// Also prints the tables: faults, transfer statuses, marks, pauses, and outcomes by fault.
        #[arg(long)]
        details: bool,
        /// Prints the statistics as JSON on the last line.
        #[arg(long)]
        json: bool,
    },
    /// Runs one seed and prints its trace.
    Replay {
        #[command(flatten)]
        which: Which,
        /// Prints every call, including successful ones.
        #[arg(long)]
        everything: bool,
        /// Writes each call with its response and its times to a file, as lines of JSON.
        #[arg(long, value_name = "FILE")]
        history: Option<PathBuf>,
        /// Saves the plan to a file, which can be edited and run with `--plan`.
        #[arg(long)]
        save_plan: Option<PathBuf>,
        /// Prints the outcome as JSON on the last line.
        #[arg(long)]
        json: bool,
    },
    /// Shrinks a failing seed to the fewest faults and the least work that still fail.
    Minimize {
        #[command(flatten)]
        which: Which,
        /// The file for the shrunk plan.
        #[arg(long)]
        out: Option<PathBuf>,
        /// Ends after this many minutes, with the smallest plan found so far.
        #[arg(long)]
        minutes: Option<f64>,
    },
    /// Writes one HTML file with the timeline of a seed.
    Report {
        #[command(flatten)]
        which: Which,
        #[arg(long)]
        out: Option<PathBuf>,
    },
    /// Lists scenarios, faults, client behaviours, invariants and marks.
    List,
    /// Runs one plan and prints its outcome; `run` starts these processes.
    #[command(hide = true)]
    One {
        #[arg(long)]
        plan: String,
    },
}

/// One run: of a seed, of a scenario with a seed, or of a plan from a file.
#[derive(Args)]
struct Which {
    seed: u64,
    /// Runs this scenario, or this plan file of `jangbu-lab drill`; the seed draws the rest.
    #[arg(long)]
    scenario: Option<String>,
    /// Runs a plan from a file, as written by `minimize` and `replay --save-plan`.
    #[arg(long)]
    plan: Option<PathBuf>,
}

impl Which {
    fn plan(&self) -> anyhow::Result<Plan> {
        if let Some(file) = &self.plan {
            let text = std::fs::read_to_string(file).with_context(|| format!("{}", file.display()))?;
            return Ok(serde_json::from_str(&text)?);
        }
        match &self.scenario {
            Some(name) => Ok(find(name)?.plan_of(self.seed)),
            None => Ok(Plan::of_seed(self.seed)),
        }
    }

    /// The command that repeats the run.
    fn again(&self) -> String {
        again(self.seed, self.scenario.as_deref(), self.plan.as_deref())
    }
}

fn parse_seeds(text: &str) -> Result<std::ops::Range<u64>, String> {
    let (first, end) = text.split_once("..").ok_or("seeds are given as A..B")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text}: {error}"));
    Ok(number(first)?..number(end)?)
}

fn main() -> ExitCode {
    match act(Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("jangbu-sim: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Returns whether all invariants held.
fn act(arguments: Arguments) -> anyhow::Result<bool> {
    match arguments.command {
        Command::Run { seeds, scenario, minutes, jobs, twice_percent, until_failure, details, json } => {
            let must_meet = scenario.is_none();
            let has_failed = Cell::new(false);
            let plans = plans(seeds, scenario.as_deref())?.take_while(|_| !(until_failure && has_failed.get()));
            let until = minutes.map(|minutes| Instant::now() + Duration::from_secs_f64(minutes * 60.0));
            let totals = run_many(plans, &has_failed, jobs, until, twice_percent, must_meet);
            print!("{}", totals.table(details));
            if json {
                println!("{}", serde_json::to_string(&totals)?);
            }
            Ok(totals.is_good())
        }
        Command::Replay { which, everything, history, save_plan, json } => {
            log_if_asked();
            let plan = which.plan()?;
            if let Some(file) = save_plan {
                std::fs::write(&file, serde_json::to_string_pretty(&plan)?).context("the plan could not be written")?;
            }
            println!("{}", printer::plan(&plan));
            let story = run::run(&plan, if everything { Verbosity::Full } else { Verbosity::Brief });
            print_summary(&story.outcome, &which.again());
            if let Some(file) = history {
                std::fs::write(&file, jangbu_simulation::history::json_lines(&story.history))
                    .with_context(|| format!("the history could not be written to {}", file.display()))?;
            }
            if json {
                println!("{}", serde_json::to_string(&story.outcome)?);
            }
            Ok(story.outcome.violations.is_empty())
        }
        Command::Minimize { which, out, minutes } => shrink(&which.plan()?, out, minutes),
        Command::Report { which, out } => {
            let story = run::run(&which.plan()?, Verbosity::Silent);
            let out = out.unwrap_or_else(|| format!("seed-{}.html", which.seed).into());
            std::fs::write(&out, report::html(&story, &runner::commit(), &which.again()))
                .context("the report could not be written")?;
            println!("{}", out.display());
            Ok(story.outcome.violations.is_empty())
        }
        Command::List => {
            list();
            Ok(true)
        }
        Command::One { plan } => {
            let mut text = plan;
            if text == "-" {
                text.clear();
                std::io::stdin().read_to_string(&mut text)?;
            }
            let plan: Plan = serde_json::from_str(&text)?;
            let story = run::run(&plan, Verbosity::Silent);
            println!("{OUTCOME_MARK}{}", serde_json::to_string(&story.outcome)?);
            Ok(true)
        }
    }
}

fn plans(seeds: std::ops::Range<u64>, scenario: Option<&str>) -> anyhow::Result<Box<dyn Iterator<Item = Plan>>> {
    Ok(match scenario {
        None => Box::new(seeds.map(Plan::of_seed)),
        // Each scenario gets seeds of its own, because outcomes are identified by seed.
        Some("all") => Box::new(seeds.flat_map(|seed| {
            let all = scenarios::all();
            let count = all.len() as u64;
            all.into_iter().zip(0..).map(move |(scenario, index)| scenario.plan_of(seed * count + index))
        })),
        Some(name) => {
            let scenario = find(name)?;
            Box::new(seeds.map(move |seed| scenario.plan_of(seed)))
        }
    })
}

fn find(name: &str) -> anyhow::Result<Scenario> {
    if name.ends_with(".toml") {
        return Scenario::read(name);
    }
    scenarios::find(name).ok_or_else(|| anyhow!("there is no scenario {name}; `{} list` names them", invocation()))
}

/// For debugging: `JANGBU_SIM_LOG` is a filter for what nodes and clients log.
fn log_if_asked() {
    if let Ok(filter) = std::env::var("JANGBU_SIM_LOG") {
        use tracing_subscriber::{filter::Targets, prelude::*};
        let filter: Targets = filter.parse().expect("JANGBU_SIM_LOG is a filter such as `jangbu_node=debug,info`");
        let lines = tracing_subscriber::fmt::layer().without_time().with_ansi(false);
        tracing_subscriber::registry().with(filter).with(lines).init();
    }
}

fn run_many(
    plans: impl Iterator<Item = Plan>,
    has_failed: &Cell<bool>,
    jobs: usize,
    until: Option<Instant>,
    twice_percent: u64,
    must_meet: bool,
) -> Totals {
    let began = Instant::now();
    let mut totals = Totals::default();
    runner::run_all(plans, jobs, until, |plan, mut outcome| {
        // Spread evenly over the seeds rather than drawn, so that the same seeds are chosen each time.
        if outcome.violations.is_empty() && plan.seed * twice_percent % 100 < twice_percent {
            totals.twice += 1;
            if let Some(text) = determinism::check(plan, &outcome) {
                outcome.violations.push(Violation {
                    invariant: "a_seed_gives_one_trace".into(),
                    text,
                    at_ns: 0,
                    call: None,
                });
            }
        }
        if totals.seeds == 0 && plan.scenario.is_some() {
            outcome.print_race_story();
        }
        totals.add(&outcome);
        progress(&totals, began);
        if !outcome.violations.is_empty() {
            has_failed.set(true);
            clear_progress();
            print_failure(&outcome, &again(plan.seed, plan.scenario.as_deref(), None));
        }
    });
    clear_progress();
    totals.build = describe_build(planted_bug());
    totals.finish(runner::commit(), began.elapsed().as_secs_f64(), must_meet);
    totals
}

fn progress(totals: &Totals, began: Instant) {
    if std::io::stderr().is_terminal() {
        eprint!(
            "\r{} seeds, {} failed, {:.2} simulated hours, {} transfers, {:.0} s ",
            totals.seeds,
            totals.failed.len(),
            totals.simulated_hours,
            totals.transfers,
            began.elapsed().as_secs_f64()
        );
        let _ = std::io::stderr().flush();
    }
}

fn clear_progress() {
    if std::io::stderr().is_terminal() {
        eprint!("\r{:80}\r", "");
    }
}

/// Prints the summary at the end of a replay.
fn print_summary(outcome: &Outcome, again: &str) {
    println!(
        "\n{:.1} s simulated, {} calls, {} transfers checked, {} unknown outcomes resolved, trace {} over {} lines",
        outcome.simulated_ms as f64 / 1e3,
        outcome.calls,
        outcome.transfers,
        outcome.unknown_resolved,
        outcome.trace,
        outcome.trace_lines
    );
    for (mark, count) in &outcome.marks {
        println!("  {mark} ({count})");
    }
    outcome.print_race_story();
    match outcome.violations.is_empty() {
        true => println!("All invariants held."),
        false => print_failure(outcome, again),
    }
}

/// The command that repeats a run.
fn again(seed: u64, scenario: Option<&str>, plan: Option<&Path>) -> String {
    let scenario = scenario.map_or(String::new(), |name| format!(" --scenario {name}"));
    let plan = plan.map_or(String::new(), |file| format!(" --plan {}", file.display()));
    format!("{} replay {seed}{scenario}{plan}", invocation())
}

/// The start of a command that runs this binary as it runs now.
fn invocation() -> String {
    command_line(planted_bug(), &std::env::args().next().unwrap_or_default())
}

fn command_line(bug: Option<String>, binary: &str) -> String {
    bug.map_or(binary.to_owned(), |bug| format!("JANGBU_BUG={bug} {binary}"))
}

/// The bug that is on. Only the binary that `bugs.sh` builds has any; the others ignore the variable.
fn planted_bug() -> Option<String> {
    let has_bugs = env!("CARGO_BIN_NAME").ends_with("-bugs");
    std::env::var("JANGBU_BUG").ok().filter(|bug| has_bugs && !bug.is_empty())
}

fn describe_build(bug: Option<String>) -> String {
    match bug {
        Some(bug) => format!("with the planted bug {bug}"),
        // `gate.toml` turns the assertions of openraft on, and those of this crate with them.
        None if cfg!(debug_assertions) => "gate: openraft's assertions are checked".into(),
        None => "sweep: as shipped".into(),
    }
}

fn print_failure(outcome: &Outcome, again: &str) {
    if outcome.violations.is_empty() {
        return;
    }
    println!("\nFAILED  seed {}  commit {}", outcome.seed, runner::commit());
    for violation in outcome.violations.iter().take(3) {
        println!("  {} at {:.3} s\n    {}", violation.invariant, violation.at_ns as f64 / 1e9, violation.text);
    }
    println!("  again: {again}");
}

fn shrink(plan: &Plan, out: Option<PathBuf>, minutes: Option<f64>) -> anyhow::Result<bool> {
    let until = minutes.map(|minutes| Instant::now() + Duration::from_secs_f64(minutes * 60.0));
    let minimized = minimize::minimize(plan, until, runner::run_in_child, |tries, smaller| {
        eprintln!(
            "try {tries}: {} faults, {} clients, {} ms",
            smaller.faults.len(),
            smaller.clients.len(),
            smaller.duration_ms
        );
    });
    let Some(found) = minimized else {
        bail!("seed {} violates no invariant", plan.seed);
    };
    let text = serde_json::to_string_pretty(&found.plan)?;
    let out = out.unwrap_or_else(|| format!("seed-{}-minimal.json", plan.seed).into());
    std::fs::write(&out, &text).context("the plan could not be written")?;
    println!("{} after {} tries:\n  {}", found.invariant, found.tries, found.text);
    print!("{}", printer::plan(&found.plan));
    if found.unfinished {
        println!("  stopped at the time limit");
    }
    println!("  again: {}", again(plan.seed, None, Some(&out)));
    Ok(false)
}

fn list() {
    println!("Scenarios");
    for scenario in scenarios::all() {
        println!("  {:<28} {}", scenario.name, scenario.story);
    }
    println!("\nFaults");
    for kind in KINDS {
        println!("  {:<28} {}", kind.name, kind.about);
    }
    println!("\nClient habits\n  {HABITS:?}\n\nInvariants");
    for invariant in invariants::TABLE {
        println!("  {:<44} {}", invariant.name, invariant.about);
    }
    println!("\nMarks, and within how many seeds each must be reached");
    for mark in marks::TABLE {
        println!("  {:<64} {}", mark.name, mark.within);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_the_build_name_the_planted_bug() {
        let bug = || Some("AckBeforeSync".to_owned());
        assert_eq!(command_line(bug(), "./jangbu-sim-bugs"), "JANGBU_BUG=AckBeforeSync ./jangbu-sim-bugs");
        assert_eq!(command_line(None, "./jangbu-sim"), "./jangbu-sim");
        assert_eq!(describe_build(bug()), "with the planted bug AckBeforeSync");
    }
}
