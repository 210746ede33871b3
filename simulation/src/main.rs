//! `jangbu-sim`: simulates a whole cluster in one thread, from one seed, and checks it.

#![expect(clippy::disallowed_methods, reason = "the time shown to people is real time")]

use std::{
    cell::Cell,
    io::{IsTerminal, Write},
    num::NonZeroUsize,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context, anyhow, bail};
use clap::{Args, Parser, Subcommand};
use jangbu_simulation::{
    baseline, determinism, invariants, marks, minimize,
    plan::{Plan, file, reference},
    printer::{self, Verbosity},
    recorder::Violation,
    report,
    run::{self, Outcome},
    runner::{self, Finished, OUTCOME_PREFIX},
    scenarios::{self, Scenario},
    time::as_seconds,
    totals::Totals,
    wording::counted,
};

/// How many violations of a run are printed.
const VIOLATIONS_MAX: usize = 3;

const EXAMPLES: &str = "\
Examples:
  jangbu-sim run --seeds 0..100                        Runs 100 random plans
  jangbu-sim run --scenario all --seeds 0..1           Runs every built-in scenario with seed 0
  jangbu-sim replay 0 --scenario wiped --save-scenario mine.toml
                                                       Writes a scenario file to start from
  jangbu-sim run --scenario mine.toml --seeds 0..20    Runs that file with 20 seeds
  jangbu-sim minimize 7 --scenario mine.toml           Shrinks the failing run of seed 7

The exit code is 1 if an invariant is violated, and 2 if an argument or a file is invalid.
Scenario files are described in docs/internals/simulation-scenarios.md.";

#[derive(Parser)]
#[command(
    name = "jangbu-sim",
    version,
    after_help = EXAMPLES,
    about = "Simulates a whole Jangbu cluster in one thread from a seed, and checks its invariants."
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs many seeds, each in its own process, and summarizes the results.
    Run(RunOptions),
    /// Runs one seed and prints its trace.
    Replay(ReplayOptions),
    /// Shrinks a failing seed to the fewest faults and the smallest workload that still fail.
    Minimize {
        #[command(flatten)]
        which: Which,
        /// The scenario file to write the minimized plan to. The default is seed-SEED-minimal.toml.
        #[arg(long)]
        out: Option<PathBuf>,
        /// Stops after this many minutes, and keeps the smallest plan found so far.
        #[arg(long, value_parser = parse_minutes)]
        minutes: Option<f64>,
    },
    /// Writes the timeline of a seed to a single HTML file.
    Report {
        #[command(flatten)]
        which: Which,
        #[arg(long)]
        out: Option<PathBuf>,
    },
    /// Compares the pauses and leader changes under single faults with stored values.
    Baseline {
        /// The file with the faults and their expected results.
        #[arg(default_value = "simulation/baseline.toml")]
        file: PathBuf,
    },
    /// Lists the scenarios, faults and their fields, client habits, invariants and marks.
    List,
    /// Runs the plan from standard input and prints its outcome. Used internally by `run`.
    #[command(hide = true)]
    One,
}

#[derive(Args)]
struct RunOptions {
    /// The range of seeds, as A..B (B is excluded).
    #[arg(long, default_value = "0..100", value_parser = parse_seeds)]
    seeds: std::ops::Range<u64>,
    /// Runs a scenario with each seed instead of random plans. Accepts a name from `list`, a scenario file, a
    /// `jangbu-lab drill` plan file, or `all` for every built-in scenario.
    #[arg(long, value_name = "NAME|FILE")]
    scenario: Option<String>,
    /// Stops after this many minutes.
    #[arg(long, value_parser = parse_minutes)]
    minutes: Option<f64>,
    /// Number of parallel runs.
    #[arg(long, default_value = "2")]
    jobs: NonZeroUsize,
    /// Percentage of runs that are repeated to check that they produce the same trace.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(0..=100))]
    twice_percent: u64,
    /// Stops starting new runs after the first failure.
    #[arg(long)]
    until_failure: bool,
    /// Also prints tables of faults, transfer statuses, marks and pauses.
    #[arg(long)]
    details: bool,
    /// Prints the statistics as JSON on the last line.
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
struct ReplayOptions {
    #[command(flatten)]
    which: Which,
    /// Prints every call, including successful ones.
    #[arg(long)]
    everything: bool,
    /// Writes each call, with its response and timestamps, to a file as JSON lines.
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Saves the plan as a scenario file, which can be edited and run with `--scenario`.
    #[arg(long, value_name = "FILE")]
    save_scenario: Option<PathBuf>,
    /// Prints the outcome as JSON on the last line.
    #[arg(long)]
    json: bool,
}

/// A single run: either the random plan for a seed, or a scenario with a seed.
#[derive(Args)]
struct Which {
    /// The seed for all randomness in the run. Without a scenario, it also determines the plan.
    seed: u64,
    /// Runs a scenario: a name from `list`, a scenario file, or a `jangbu-lab drill` plan file.
    #[arg(long, value_name = "NAME|FILE")]
    scenario: Option<String>,
}

impl Which {
    fn plan(&self) -> anyhow::Result<Plan> {
        match &self.scenario {
            Some(name) => Ok(find(name)?.plan_of(self.seed)),
            None => Ok(Plan::of_seed(self.seed)),
        }
    }
}

fn parse_seeds(text: &str) -> Result<std::ops::Range<u64>, String> {
    let (first, end) = text.split_once("..").ok_or("expected a range A..B")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text}: {error}"));
    let seeds = number(first)?..number(end)?;
    if seeds.is_empty() {
        return Err("B must be greater than A, because A..B excludes B".into());
    }
    Ok(seeds)
}

fn parse_minutes(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(minutes) if (0.001..=1e6).contains(&minutes) => Ok(minutes),
        _ => Err("expected a number from 0.001 to 1000000".into()),
    }
}

fn main() -> ExitCode {
    match execute(Arguments::parse().command) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("jangbu-sim: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Executes a command. Like the function of each command, it returns whether all invariants held.
fn execute(command: Command) -> anyhow::Result<bool> {
    match command {
        Command::Run(options) => run_seeds(&options),
        Command::Replay(options) => replay(options),
        Command::Minimize { which, out, minutes } => shrink(&which.plan()?, out, minutes),
        Command::Report { which, out } => write_report(&which, out),
        Command::Baseline { file } => baseline::compare(&file),
        Command::List => {
            list();
            Ok(true)
        }
        Command::One => {
            run_as_child()?;
            Ok(true)
        }
    }
}

/// Runs many seeds and prints their totals. Returns whether all runs passed and reached the required marks.
fn run_seeds(options: &RunOptions) -> anyhow::Result<bool> {
    let plans = plans(options.seeds.clone(), options.scenario.as_deref())?;
    let totals = run_many(plans, options);
    print!("{}", totals.table(options.details));
    if options.json {
        println!("{}", serde_json::to_string(&totals)?);
    }
    Ok(totals.is_good())
}

/// Runs one seed in this process and prints its trace. Returns whether all invariants held.
fn replay(options: ReplayOptions) -> anyhow::Result<bool> {
    let ReplayOptions { which, everything, history, save_scenario, json } = options;
    log_if_asked();
    let plan = which.plan()?;
    if let Some(file) = save_scenario {
        save(&file, &format!("Plan for {}.", origin(&plan)), &plan)?;
    }
    println!("{}", printer::plan(&plan));

    fail_on_panic(&which, history.as_deref(), json)?;
    let verbosity = if everything { Verbosity::Full } else { Verbosity::Brief };
    let recorded = run::run(&plan, verbosity);

    print_summary(&recorded.outcome, which.scenario.as_deref());
    if let Some(file) = history {
        std::fs::write(&file, jangbu_simulation::auditor::history::json_lines(&recorded.history))
            .with_context(|| format!("failed to write the history to {}", file.display()))?;
    }
    if json {
        println!("{}", serde_json::to_string(&recorded.outcome)?);
    }
    Ok(recorded.outcome.violations.is_empty())
}

/// Runs one seed in this process and writes its HTML report. Returns whether all invariants held.
fn write_report(which: &Which, out: Option<PathBuf>) -> anyhow::Result<bool> {
    let plan = which.plan()?;
    let out = out.unwrap_or_else(|| format!("seed-{}.html", which.seed).into());
    fail_on_panic(which, Some(out.as_path()), false)?;
    let recorded = run::run(&plan, Verbosity::Silent);

    let command = replay_command(which.seed, which.scenario.as_deref());
    let html = report::html(&recorded, &runner::commit(), &command);
    std::fs::write(&out, html).context("failed to write the report")?;
    println!("{}", out.display());
    Ok(recorded.outcome.violations.is_empty())
}

/// Runs the plan on standard input, and prints its outcome for the parent process (`runner.rs`).
fn run_as_child() -> anyhow::Result<()> {
    runner::report_time_of_panic();
    let input = std::io::read_to_string(std::io::stdin())?;
    let plan: Plan = serde_json::from_str(&input)?;
    let recorded = run::run(&plan, Verbosity::Silent);
    println!("{OUTCOME_PREFIX}{}", serde_json::to_string(&recorded.outcome)?);
    Ok(())
}

/// Returns for each seed its random plan, the plan of one scenario, or the plans of `all` scenarios.
fn plans(seeds: std::ops::Range<u64>, scenario: Option<&str>) -> anyhow::Result<Box<dyn Iterator<Item = Plan>>> {
    Ok(match scenario {
        None => Box::new(seeds.map(Plan::of_seed)),
        Some("all") => {
            let all = scenarios::all();
            Box::new(seeds.flat_map(move |seed| Vec::from_iter(all.iter().map(|scenario| scenario.plan_of(seed)))))
        }
        Some(name) => {
            let scenario = find(name)?;
            Box::new(seeds.map(move |seed| scenario.plan_of(seed)))
        }
    })
}

/// Returns the scenario that `--scenario` names. No built-in name has a dot or a slash.
fn find(name: &str) -> anyhow::Result<Scenario> {
    if name == "all" {
        bail!("only `run` accepts `--scenario all`; specify a single scenario");
    }
    if name.contains(['.', '/']) {
        return Scenario::read(name);
    }
    match scenarios::find(name) {
        Some(scenario) => Ok(scenario),
        None if Path::new(name).is_file() => Scenario::read(name),
        None => Err(anyhow!("unknown scenario `{name}`; see `{} list`", invocation())),
    }
}

fn save(path: &Path, description: &str, plan: &Plan) -> anyhow::Result<()> {
    let plan = Plan { allows_skipped_faults: true, ..plan.clone() };
    std::fs::write(path, file::write(description, &plan)).with_context(|| format!("failed to write {}", path.display()))
}

/// Names the seed and the scenario of a plan.
fn origin(plan: &Plan) -> String {
    match &plan.scenario {
        Some(name) => format!("seed {} of {name}", plan.seed),
        None => format!("seed {}", plan.seed),
    }
}

/// Prints what nodes and clients log, if `JANGBU_SIM_LOG` has a filter for that.
fn log_if_asked() {
    if let Ok(filter) = std::env::var("JANGBU_SIM_LOG") {
        use tracing_subscriber::{filter::Targets, prelude::*};
        let filter: Targets = filter.parse().expect("JANGBU_SIM_LOG is a filter such as `jangbu_node=debug,info`");
        let lines = tracing_subscriber::fmt::layer().without_time().with_ansi(false);
        tracing_subscriber::registry().with(filter).with(lines).init();
    }
}

/// Runs the plans in child processes, prints each failure when it occurs, and returns the totals.
fn run_many(plans: impl Iterator<Item = Plan>, options: &RunOptions) -> Totals {
    let began = Instant::now();
    let until = options.minutes.map(deadline_after);
    let must_stop = Cell::new(false);
    let plans = plans.take_while(|_| !must_stop.get());

    let mut totals = Totals::default();
    runner::run_all(plans, options.jobs.get(), until, |Finished { index, plan, mut outcome }| {
        if outcome.violations.is_empty() && is_in_sample(index, options.twice_percent) {
            totals.determinism_checks += 1;
            check_determinism(&plan, &mut outcome);
        }
        let is_first = totals.seeds == 0;
        if is_first && plan.scenario.is_some() {
            outcome.print_race_summary();
        }
        totals.add(&outcome);
        show_progress(&totals, began);

        if !outcome.violations.is_empty() {
            must_stop.set(options.until_failure);
            clear_progress();
            println!("{}", describe_failure(&outcome, plan.scenario.as_deref()));
            if let Some(name) = plan.scenario {
                *totals.failed_scenarios.entry(name).or_default() += 1;
            }
        }
    });
    clear_progress();

    let requires_marks = options.scenario.is_none();
    totals.build = describe_build(planted_bug());
    totals.finish(runner::commit(), began.elapsed().as_secs_f64(), requires_marks);
    totals
}

fn deadline_after(minutes: f64) -> Instant {
    Instant::now() + Duration::from_secs_f64(minutes * 60.0)
}

/// Selects `percent` of all runs at even intervals: with 5, the runs 0, 20, 40 and so on. The sample goes by the run's
/// index and not by its seed, because several scenarios may share a seed.
fn is_in_sample(index: usize, percent: u64) -> bool {
    (index as u64 * percent) % 100 < percent
}

/// Runs a plan again, and adds a violation to its outcome if the two traces differ.
fn check_determinism(plan: &Plan, outcome: &mut Outcome) {
    if let Some(text) = determinism::check(plan, outcome) {
        outcome.violations.push(Violation { invariant: "a_seed_gives_one_trace".into(), text, at_ns: 0, call: None });
    }
}

/// Overwrites the progress line, if standard error is a terminal.
fn show_progress(totals: &Totals, began: Instant) {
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
fn print_summary(outcome: &Outcome, scenario: Option<&str>) {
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
    outcome.print_race_summary();
    for (fault, count) in &outcome.faults_skipped {
        println!("Skipped {fault} ({count})");
    }
    if outcome.violations.is_empty() {
        println!("All invariants held.");
    } else {
        println!("{}", describe_failure(outcome, scenario));
    }
}

/// Returns the shell command that repeats a run.
fn replay_command(seed: u64, scenario: Option<&str>) -> String {
    let scenario = scenario.map_or(String::new(), |name| format!(" --scenario {name}"));
    format!("{} replay {seed}{scenario}", invocation())
}

/// Returns the start of a shell command that runs this binary with the same planted bug.
fn invocation() -> String {
    command_line(planted_bug(), &std::env::args().next().unwrap_or_default())
}

fn command_line(bug: Option<String>, binary: &str) -> String {
    bug.map_or(binary.to_owned(), |bug| format!("JANGBU_BUG={bug} {binary}"))
}

/// Returns the planted bug that is enabled. Only the binary of `bugs.sh` has bugs; the others ignore the variable.
fn planted_bug() -> Option<String> {
    let has_bugs = env!("CARGO_BIN_NAME").ends_with("-bugs");
    std::env::var("JANGBU_BUG").ok().filter(|bug| has_bugs && !bug.is_empty())
}

fn describe_build(bug: Option<String>) -> String {
    match bug {
        Some(bug) => format!("with the planted bug {bug}"),
        // `gate.toml` turns the assertions of openraft on, and those of this crate with them.
        None if cfg!(debug_assertions) => "gate: openraft assertions enabled".into(),
        None => "sweep: as shipped".into(),
    }
}

/// Describes a failed run: its seed, its first violations, and the command that repeats it.
fn describe_failure(outcome: &Outcome, scenario: Option<&str>) -> String {
    let of_scenario = scenario.map_or(String::new(), |name| format!("  scenario {name}"));
    let mut lines = vec![format!("\nFAILED  seed {}{of_scenario}  commit {}", outcome.seed, runner::commit())];
    for violation in outcome.violations.iter().take(VIOLATIONS_MAX) {
        lines.push(format!("  {} at {:.3} s", violation.invariant, as_seconds(violation.at_ns)));
        lines.push(format!("    {}", violation.text));
    }
    if outcome.violations.len() > VIOLATIONS_MAX {
        lines.push(format!("  and {}", counted(outcome.violations.len() - VIOLATIONS_MAX, "more violation")));
    }
    lines.push(format!("  to reproduce: {}", replay_command(outcome.seed, scenario)));
    lines.join("\n")
}

/// Makes a panic end this process as a failed run. Unwinding through turmoil would end in an abort.
///
/// Empties the run's output file now, so that the file of an earlier run can't be mistaken for this run's.
fn fail_on_panic(which: &Which, output: Option<&Path>, prints_json: bool) -> anyhow::Result<()> {
    let mut note = String::new();
    if let Some(path) = output {
        std::fs::write(path, "").with_context(|| format!("failed to write {}", path.display()))?;
        note = format!("\n  {} is empty because the run didn't finish. Use `replay` for the trace.", path.display());
    }

    let seed = which.seed;
    let scenario = which.scenario.clone();
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print_panic(panic);
        let outcome = runner::outcome_of_panic(seed, &panic.to_string());
        let mut stdout = std::io::stdout();
        let _ = writeln!(stdout, "{}{note}", describe_failure(&outcome, scenario.as_deref()));
        if prints_json && let Ok(line) = serde_json::to_string(&outcome) {
            let _ = writeln!(stdout, "{line}");
        }
        let _ = stdout.flush();
        runner::exit_as_failed();
    }));
    Ok(())
}

/// Minimizes a failing plan, and saves the result as a scenario file. Returns false, because an invariant is violated.
fn shrink(plan: &Plan, out: Option<PathBuf>, minutes: Option<f64>) -> anyhow::Result<bool> {
    let until = minutes.map(deadline_after);
    let mut last_size = describe_size(plan);
    let minimized = minimize::minimize(plan, until, runner::run_in_child, |tries, smaller| {
        let size = describe_size(smaller);
        if size != last_size {
            eprintln!("attempt {tries}: {size}");
            last_size = size;
        }
    });
    let Some(found) = minimized else {
        bail!("nothing to minimize: {} violates no invariant (missed marks are ignored)", origin(plan));
    };

    let out = out.unwrap_or_else(|| format!("seed-{}-minimal.toml", plan.seed).into());
    let description = format!("Minimized from {}, which violates {}.", origin(plan), found.invariant);
    save(&out, &description, &found.plan)?;
    println!("{} after {} attempts:\n  {}", found.invariant, found.tries, found.text);
    print!("{}", printer::plan(&found.plan));
    if found.unfinished {
        println!("  stopped at the time limit");
    }
    println!("  to reproduce: {}", replay_command(plan.seed, out.to_str()));
    Ok(false)
}

fn describe_size(plan: &Plan) -> String {
    let faults = counted(plan.faults.len(), "fault");
    let clients = counted(plan.clients.len(), "client");
    format!("{faults}, {clients}, {} ms", plan.duration_ms)
}

fn list() {
    println!("Scenarios");
    for scenario in scenarios::all() {
        println!("  {:<28} {}", scenario.name, scenario.description);
    }
    println!("\nFaults and their fields (in addition to `at_ms` and `kind`)\n{}", reference::faults());
    println!("\nClient habits\n{}", reference::habits());
    println!("\nInvariants");
    for invariant in invariants::TABLE {
        println!("  {:<44} {}", invariant.name, invariant.about);
    }
    println!("\nMarks, and the number of seeds within which each must be reached");
    for mark in marks::TABLE {
        let within = match mark.within_seeds {
            marks::NEVER => "not required for random plans".to_owned(),
            seeds => seeds.to_string(),
        };
        println!("  {:<64} {within}", mark.name);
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

    #[test]
    fn a_failure_names_a_panic_and_counts_the_violations_that_it_omits() {
        let mut outcome = runner::outcome_of_panic(7, "panicked");
        let text = describe_failure(&outcome, None);
        assert!(text.contains("FAILED  seed 7") && text.contains("the_process_lives"), "{text}");
        outcome.violations = vec![outcome.violations[0].clone(); 5];
        assert!(describe_failure(&outcome, None).contains("and 2 more violations"));
    }
}
