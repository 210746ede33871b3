//! `jangbu-lab scalability`: measures a cluster with thousands of clients, and with a long history.
//!
//! ```text
//!     reconnect     5,000 clients with TLS whose node is killed: until the last one is served again
//!     history       sixty million transfers with random ids: their cost in each tenth;
//!                   then restart, replacement, backup and restore
//!     absence       the former leader returns after missing two million transfers, on a small and a large ledger
//!     sign-ups      payments that each open a named account, beside numeric and named payments to existing accounts
//! ```
//!
//! Three nodes on loopback, every write synced. Only the CPU time of `history` has a bound.
//!
//! Not here: throughput (`compare`, `jangbu load`), failover (`faults`).

mod absence;
mod history;
mod reconnect;
mod sign_ups;

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use jangbu_program::{
    failure::Failure,
    output::{self, Output},
};
use serde::Serialize;

use crate::results::{machine, short};

#[derive(Debug, Args)]
pub struct Arguments {
    /// What to measure. `history` needs about 500 bytes of disk space per transfer, in addition to the build.
    #[arg(value_enum, default_values_t = [Measurement::Reconnect, Measurement::History])]
    measurements: Vec<Measurement>,
    /// Number of transfers for `history`. With fewer than the default, the CPU time target is reported but not checked.
    #[arg(long, default_value_t = history::TRANSFERS_COUNT, value_parser = clap::value_parser!(u64).range(100_000..))]
    transfers: u64,
    #[command(flatten)]
    absence: absence::Counts,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Measurement {
    Reconnect,
    History,
    Absence,
    SignUps,
}

/// A value, and its name with the unit last: `reconnect_wait_median_ms`.
type Metric = (&'static str, f64);

#[derive(Serialize)]
struct Report {
    machine: String,
    results: BTreeMap<&'static str, f64>,
    tenths: Vec<history::Tenth>,
}

impl Arguments {
    /// A run that fails still reports what it has measured.
    pub async fn run(self, output: Output) -> Result<(), Failure> {
        let mut report = Report { machine: machine(), results: BTreeMap::new(), tenths: Vec::new() };
        let ended = self.measure(&mut report).await;
        output::show(output, &report, Report::text)?;
        ended
    }

    async fn measure(&self, report: &mut Report) -> Result<(), Failure> {
        for measurement in &self.measurements {
            match measurement {
                Measurement::Reconnect => report.add(reconnect::measure().await),
                Measurement::History => history::measure(self.transfers, report).await?,
                Measurement::Absence => absence::measure(&self.absence, report).await?,
                Measurement::SignUps => report.add(sign_ups::measure().await),
            }
        }
        Ok(())
    }
}

impl Report {
    /// Records results, and shows them as progress.
    fn add(&mut self, results: impl IntoIterator<Item = Metric>) {
        for (name, value) in results {
            output::note(format!("{name}: {}", short(value)));
            self.results.insert(name, value);
        }
    }

    fn text(&self) -> String {
        let results = self.results.iter().map(|(name, value)| (*name, short(*value)));
        let text = format!("{}\n{}", self.machine, output::pairs(results));
        if self.tenths.is_empty() { text } else { format!("{text}\n\n{}", history::table(&self.tenths)) }
    }
}
