//! `jangbu-fraud` finds abnormal payments in a ledger, says why, and can freeze their accounts. It is outside the
//! payment path, and has no database.
//!
//! ```text
//! change events, or CSV (history) ─► window ─► features ─► condition, model ─► detector ─► alerts
//!                                                                                  │
//!     backtest: prints them, or trains      watch: records them (cases) ─► freezer ◄─ review: verdicts
//! ```
//!
//! Each command may be killed at any time.

mod access;
mod backtest;
mod cases;
mod condition;
mod config;
mod detector;
mod features;
mod freezer;
mod history;
mod model;
mod recent;
mod review;
mod watch;
mod window;

use std::{path::PathBuf, process::ExitCode};

use clap::{Arg, Parser, Subcommand};
use jangbu_program::{Failure, interruption, program};
use tokio::runtime::Builder;

use crate::config::Config;

#[global_allocator]
static ALLOCATOR: jangbu_program::metrics::MeteredAllocator = jangbu_program::metrics::MeteredAllocator;

const AFTER_HELP: &str = "\
Examples:
  export JANGBU_GRPC_ENDPOINTS=node1:7400,node2:7400,node3:7400 JANGBU_CA=ca.crt JANGBU_TOKEN_FILE=freezer.token
  export JANGBU_FRAUD_ALERTS_TOKEN_FILE=alerts.token JANGBU_FRAUD_SECRET_FILE=fraud.secret JANGBU_FRAUD_RULES=rules.toml
  jangbu-fraud backtest --since 30d
  jangbu-fraud watch --enforce --metrics-listen 127.0.0.1:7420
  jangbu-fraud alerts
  jangbu-fraud take-over 17
  jangbu-fraud resolve 1907 --fraud --note 'Kim: the shop does not exist'
  jangbu-fraud train --since 180d --until 30d --out model.json
  jangbu-fraud backtest --model model.json --csv transfers.csv --accounts accounts.csv --scores scores.csv";

/// Detects abnormal payments in a Jangbu ledger using rules and a trained model, and freezes accounts before they are
/// paid out.
#[derive(Parser)]
#[command(version, after_help = AFTER_HELP)]
struct Cli {
    /// The rules file (TOML), which also defines what the ledger's codes mean.
    #[arg(long, global = true, value_name = "FILE", env = "JANGBU_FRAUD_RULES", default_value = "rules.toml")]
    rules: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Print the alerts that the rules and a model would have raised, as JSON lines, followed by a summary.
    #[command(mut_arg("endpoints", unless_csv))]
    Backtest(backtest::Backtest),
    /// Follow the ledger, and record and print each new alert. You can run any number of instances, provided that they
    /// use the same rules and options.
    Watch(watch::Watch),
    /// List the alerts that have no verdict, ordered by amount at risk, largest first.
    Alerts(review::Alerts),
    /// Record the verdict on an alert, and keep or lift the automatic freeze on its account.
    Resolve(review::Resolve),
    /// Keep an account frozen without recording a verdict, by atomically replacing its automatic freeze with an
    /// indefinite freeze.
    TakeOver(review::TakeOver),
    /// Train a model on verdicts or labels, and test it on later days.
    #[command(mut_arg("endpoints", unless_csv))]
    Train(backtest::Train),
}

/// Makes `--endpoints` required unless `--csv` is given.
fn unless_csv(endpoints: Arg) -> Arg {
    endpoints.required(false).required_unless_present("csv")
}

// The detector runs on the main thread. The worker serves the connections and the metrics meanwhile.
fn main() -> ExitCode {
    program::service(Builder::new_multi_thread().worker_threads(1), run)
}

async fn run(Cli { rules, command }: Cli) -> Result<(), Failure> {
    let config = &Config::read(&rules, &features::built_in_names())?;
    match command {
        Command::Backtest(command) => command.run(config).await,
        Command::Watch(command) if command.once => command.run(config).await,
        Command::Watch(command) => interruption::until_signal(command.run(config)).await,
        Command::Alerts(command) => command.run(config).await,
        Command::Resolve(command) => command.run(config).await,
        Command::TakeOver(command) => command.run(config).await,
        Command::Train(command) => command.run(config).await,
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    #[test]
    fn the_command_line_is_consistent() {
        super::Cli::command().debug_assert();
    }
}
