//! `jangbu migrate`: moves a ledger from PostgreSQL or CSV files, while the old system stays in use.
//!
//! ```text
//!     assess    what is wrong in the source
//!     follow    `run`: reads what is new, and creates it by the steps of `jangbu import`
//!     cutover   blocks writes to the source, catches up, compares the balances
//!     failback  applies the ledger's change events to the write-blocked source
//! ```
//!
//! Invariants
//! * Only `cutover` and `failback` open a connection that can write to the source.
//! * Every command can be killed and run again.
//!
//! Not here: the comparison of both sides (`source_comparison.rs`), the SQL of the triggers (`write_block.rs`).

pub mod assess;
pub mod cutover;
pub mod failback;
pub mod follow;

use std::time::Duration;

use clap::Subcommand;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_program::{
    failure::{Failure, Kind},
    output,
};

#[derive(Debug, Subcommand)]
#[command(after_help = r#"A migration is defined in a configuration file:
  source      = "postgres://migrator@old/bank"   # the password comes from PGPASSWORD_FILE
  accounts    = "SELECT id, 410 AS ledger, 1 AS code, balance FROM wallets"
  transfers   = """SELECT id, payer AS debit_account_id, payee AS credit_account_id, amount,
    410 AS ledger, 1 AS code, created_at AS timestamp, seq AS position FROM payments"""
  in_currency = true                             # scales amounts by their ledger's declaration
  write_block = ["wallets", "payments"]
  [failback]
  transfer    = "SELECT apply_payment($1::numeric, $2::bigint, $3::bigint, $4::numeric)"

Steps (see docs/guides/migrate.md):
  jangbu migrate assess migrate.toml
  jangbu migrate run migrate.toml
  jangbu reconcile migrate.toml
  jangbu migrate cutover migrate.toml
  jangbu migrate failback migrate.toml"#)]
pub enum Command {
    /// Report problems in the source, row by row, without writing anything.
    Assess(assess::Arguments),
    /// Copy the source, then follow it until the cutover.
    Run(follow::Arguments),
    /// Block writes to the source once the ledger has all of its rows and balances.
    Cutover(cutover::Arguments),
    /// Keep the write-blocked source up to date so that you can switch back to it.
    Failback(failback::Arguments),
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        match self {
            Command::Assess(arguments) => arguments.run(global).await,
            Command::Run(arguments) => arguments.run(global).await,
            Command::Cutover(arguments) => arguments.run(global).await,
            Command::Failback(arguments) => arguments.run(global).await.map_err(|mut failure| {
                failure.advice.get_or_insert_with(|| {
                    "fix the cause and run the command again: no change is applied twice".into()
                });
                failure
            }),
        }
    }
}

/// Starts the work again whenever the source or the cluster was unavailable.
async fn persist<T>(mut work: impl AsyncFnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    loop {
        match work().await {
            Err(failure) if matches!(failure.kind, Kind::Unavailable | Kind::OutcomeUnknown) => {
                output::note(format!("retrying: {failure}"));
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            ended => return ended,
        }
    }
}
