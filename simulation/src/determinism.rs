//! Checks that a seed gives the same trace in two processes.
//!
//! The trace is a hash of every recorded line: each response with its rows, each status of a node, each fault.

use crate::{plan::Plan, run::Outcome, runner::run_in_child};

#[cfg(not(tokio_unstable))]
compile_error!(
    "the simulation requires `--cfg tokio_unstable` to seed tokio's internal randomness: build with the workspace's \
     .cargo/config.toml, and leave RUSTFLAGS unset, because it overrides that file"
);

/// Runs the plan once more; returns how the traces differ, if they do.
pub fn check(plan: &Plan, first: &Outcome) -> Option<String> {
    let second = run_in_child(plan);
    if first.trace == second.trace && first.trace_lines == second.trace_lines {
        return None;
    }
    Some(format!(
        "seed {} gave two traces: {} over {} lines, then {} over {} lines",
        plan.seed, first.trace, first.trace_lines, second.trace, second.trace_lines
    ))
}
