//! `jangbu-lab`: experiments that measure the shipped binaries on this machine. It is not shipped itself.
//!
//! ```text
//!     compare           throughput and latency beside PostgreSQL and TigerBeetle
//!     overload          a traffic spike, through each client library and through plain clients
//!     faults            how long clients wait when a network, a disk or a process fails
//!     soak              an hour of rides under faults, with a continuous backup and the SQL copy
//!     distance          latency, throughput and failover with 2 to 60 ms between the data centres
//!     drill             an outage scenario under load, through the voucher service
//!     scalability       a reconnection storm; cost, restart, replacement and restore with a long history
//!
//!     capacity          the searches for the capacity
//!     nodes             a cluster that ends with the experiment;  confinement, network: its CPUs and its network
//!     declaration       a ledger with named accounts
//!     process           starts and ends the programs of other systems;  postgres: PostgreSQL's programs
//!     http_pool         an HTTP/1.1 client that is cheap enough to overload a server from one CPU
//!     usage             CPU time, memory, open files, bytes written and disk space
//!     results           the machine, medians and recovery;  svg: elements of charts
//! ```
//!
//! `bench/lab/run.sh` builds and runs it.
//!
//! Not here: the operator's load test (`jangbu load`), instruction counts (`bench/budget`), flame graphs
//! (`profile.sh`).

#![allow(unreachable_pub, reason = "a binary has no public interface")]

mod capacity;
mod compare;
mod confinement;
mod declaration;
mod distance;
mod drill;
mod faults;
mod http_pool;
mod network;
mod nodes;
mod overload;
mod postgres;
mod process;
mod results;
mod scalability;
mod soak;
mod svg;
mod usage;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use jangbu_program::{failure::Failure, output::Output};

/// Benchmarks Jangbu on this machine. Each experiment starts its own clusters, and requires an idle machine.
#[derive(Debug, Parser)]
#[command(name = "jangbu-lab", version, max_term_width = 110)]
struct Cli {
    #[command(subcommand)]
    experiment: Experiment,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value_t, help_heading = "Global options")]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum Experiment {
    /// Run the same workloads on Jangbu, PostgreSQL and TigerBeetle, with three replicas each.
    Compare(compare::Arguments),
    /// Measure goodput, latency and recovery in a traffic spike, for each client library and for plain clients.
    Overload(overload::Arguments),
    /// Measure how long clients wait when a network, a disk or a process fails.
    Faults(faults::Arguments),
    /// Book rides for an hour while injecting faults, plot resource growth, and verify the cluster, its backup and its
    /// SQL copy.
    Soak(soak::Arguments),
    /// Measure latency, throughput and failover with a delay between the data centres.
    Distance(distance::Arguments),
    /// Run an outage scenario under load and write a report.
    Drill(drill::Arguments),
    /// Measure a reconnection storm, and the cost, restart, replacement and restore of a cluster with a long history.
    Scalability(scalability::Arguments),
}

fn main() -> ExitCode {
    raise_open_files_limit();
    jangbu_program::program::main(Cli::run)
}

impl Cli {
    async fn run(self) -> Result<(), Failure> {
        let Cli { experiment, output } = self;
        match experiment {
            Experiment::Compare(arguments) => arguments.run(output).await,
            Experiment::Overload(arguments) => arguments.run(output).await,
            Experiment::Faults(arguments) => arguments.run().await,
            Experiment::Soak(arguments) => arguments.run(output).await,
            Experiment::Distance(arguments) => arguments.run(output).await,
            Experiment::Drill(arguments) => arguments.run(output).await,
            Experiment::Scalability(arguments) => arguments.run(output).await,
        }
    }
}

/// Experiments open thousands of connections. Child processes inherit the limit.
fn raise_open_files_limit() {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: both calls only use this struct. If they fail, the limit stays, and connections report it.
    unsafe {
        if libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) == 0 {
            limit.rlim_cur = limit.rlim_max;
            libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit);
        }
    }
}
