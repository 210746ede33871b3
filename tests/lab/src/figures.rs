//! `jangbu-lab figures`: the figures of docs/figures.md that no other experiment measures.
//!
//! ```text
//!     reconnect     5,000 clients with TLS whose node is killed: until the last one is served again
//!     history       after ten million transfers: start-up, memory, bytes on disk
//! ```
//!
//! Three nodes on loopback, every write synced. No figure has a bound.
//!
//! Not here: throughput (`compare`, `jangbu load`), failover (`faults`).

mod history;
mod reconnect;

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use jangbu_ops::{
    error::Failure,
    output::{self, Output},
};
use serde::Serialize;

use crate::results::{machine, short};

#[derive(Debug, Args)]
pub struct Arguments {
    /// What to measure. `history` needs about 10 GB of disk.
    #[arg(value_enum, default_values_t = [Measurement::Reconnect, Measurement::History])]
    measurements: Vec<Measurement>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Measurement {
    Reconnect,
    History,
}

/// A value, and its name with the unit last: `reconnect_wait_median_ms`.
type Figure = (&'static str, f64);

#[derive(Serialize)]
struct Report {
    machine: String,
    figures: BTreeMap<&'static str, f64>,
}

impl Arguments {
    pub async fn run(self, output: Output) -> Result<(), Failure> {
        let mut report = Report { machine: machine(), figures: BTreeMap::new() };
        for measurement in self.measurements {
            report.figures.extend(match measurement {
                Measurement::Reconnect => reconnect::measure().await,
                Measurement::History => history::measure().await,
            });
        }
        output::show(output, &report, |report| {
            let figures = report.figures.iter().map(|(name, value)| (*name, short(*value)));
            format!("{}\n{}", report.machine, output::pairs(figures))
        })
    }
}
