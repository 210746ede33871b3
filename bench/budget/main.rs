//! Measures what a transfer costs in instructions, allocations and bytes written, and compares each stage of the
//! payment path with its recorded budget (`budgets.toml`). Needs no clock, so a busy machine gives the same result.
//!
//! ```text
//!     jangbu-budget              measures every stage and compares it with its budget
//!     jangbu-budget --record     measures, and records the results as the new budgets
//!     jangbu-budget STAGE        runs one stage, for a profiler
//! ```
//!
//! A stage is run twice, the second time with twice as many transfers; the difference is what transfers cost without
//! the start. Instructions are counted by valgrind, of all threads together.
//!
//! Not here: time (`jangbu-lab`).

mod allocations;
mod measure;
mod names;
mod stages;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use measure::Cost;
use stages::Stage;

/// How far a stage may exceed its budget: CPUs choose among a library's variants, mistakes move more.
const TOLERANCE: f64 = 0.10;
/// Smaller differences are noise: how often a thread finds work waiting varies, and shows in hundredths of an
/// allocation.
const SLACK: f64 = 0.05;

fn main() -> Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => check(),
        ["--record"] => record().map(|()| ExitCode::SUCCESS),
        [stage] => run(stage, "1").map(|()| ExitCode::SUCCESS),
        [stage, times] => run(stage, times).map(|()| ExitCode::SUCCESS),
        _ => bail!("usage: jangbu-budget [--record | STAGE [TIMES]]"),
    }
}

/// Runs one stage in this process; prints its cost for `measure.rs`.
fn run(stage: &str, times: &str) -> Result<()> {
    let known = || format!("`{stage}` is not one of {:?}", Stage::ALL.map(Stage::name));
    let stage = Stage::ALL.into_iter().find(|known| known.name() == stage).with_context(known)?;
    let times: u64 = times.parse().context("TIMES must be a number of rounds")?;
    println!("{}", measure::in_this_process(stage, times));
    Ok(())
}

fn measure_all() -> Result<BTreeMap<String, Cost>> {
    let mut costs = BTreeMap::new();
    for stage in Stage::ALL {
        eprint!("{:<17}", stage.name());
        let cost = measure::per_transfer(stage)?;
        eprintln!("{cost}");
        costs.insert(stage.name().to_string(), cost);
    }
    Ok(costs)
}

fn budgets_path() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("budgets.toml")
}

fn record() -> Result<()> {
    let head = "# What a transfer may cost, by stage (bench/budget). Written by `jangbu-budget --record`.\n\
                # A larger budget needs a reason in the commit message.\n\n";
    let text = format!("{head}{}", toml::to_string(&measure_all()?)?);
    std::fs::write(budgets_path(), text).with_context(|| budgets_path().display().to_string())
}

fn check() -> Result<ExitCode> {
    let text = std::fs::read_to_string(budgets_path()).with_context(|| budgets_path().display().to_string())?;
    let budgets: BTreeMap<String, Cost> = toml::from_str(&text)?;
    let mut breaches = Vec::new();
    for (stage, cost) in measure_all()? {
        let budget = budgets.get(&stage).with_context(|| format!("{stage} has no budget: run --record"))?;
        breaches.extend(cost.beyond(budget, TOLERANCE, SLACK).into_iter().map(|breach| format!("{stage}: {breach}")));
    }
    for breach in &breaches {
        eprintln!("over budget: {breach}");
    }
    match breaches.is_empty() {
        true => Ok(ExitCode::SUCCESS),
        false => {
            eprintln!(
                "  -> find and fix the cause; if the cost is justified, run `jangbu-budget --record` and explain why \
                 in the commit message"
            );
            Ok(ExitCode::FAILURE)
        }
    }
}
