//! Plans with more load than capacity, and the translation of a plan file of `jangbu-lab drill` into one.
//!
//! Not here: the file's format (`bench/drills/plan`), how the load is sent (`vouchers/crowd.rs`).

use std::{ops::Range, time::Duration};

use jangbu_drill_plan::{self as file, What};
use serde::{Deserialize, Serialize};

use super::{ClientPlan, Habit, Kind, Plan, Target};
use crate::marks;

/// When the capacity is measured. Before it the wallets are opened; the first phase begins at its end.
pub const MEASURING_MS: Range<u64> = 2_000..6_000;

/// The speed of the nodes' CPUs. It is so low that ten times the capacity can be simulated, and high enough for
/// heartbeats to be a small part of the work.
const BYTES_PER_MS: u64 = 60;

/// One simulated wallet stands for this many people of a plan file, because the CPUs are slower by about as much.
const PEOPLE_PER_WALLET: u64 = 100;

/// At this load, a run without a refusal has not tested overload.
const OVERLOAD_PERCENT: u64 = 300;

/// An open loop of requests to the voucher service. Times count from the beginning of the load, as those of faults do.
#[derive(Debug, Clone, Default, Serialize, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct Crowd {
    pub wallets: u64,
    /// How many instances the service has. Each has one client of the ledger.
    pub instances: u64,
    /// Requests in flight while the capacity is measured.
    pub in_flight: u64,
    pub requests: RequestMix,
    pub phases: Vec<LoadPhase>,
    /// The imports of further wallets under load, in the order of their times.
    #[serde(default)]
    pub imports: Vec<Import>,
    /// When the first instance is down.
    #[serde(default)]
    pub outages_ms: Vec<Range<u64>>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct LoadPhase {
    pub for_ms: u64,
    /// The load, in percent of the measured capacity.
    pub percent: u64,
}

impl LoadPhase {
    /// Returns how many requests the phase sends, given the capacity in requests per second.
    pub fn requests_count(&self, capacity: u64) -> u64 {
        capacity * self.percent * self.for_ms / (100 * 1_000)
    }
}

/// The percentage of each kind of request. The rest are refunds. A scenario file has the three numbers as a list.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, PartialEq)]
#[serde(from = "[u32; 3]", into = "[u32; 3]")]
pub struct RequestMix {
    pub balances: u32,
    pub payments: u32,
    pub purchases: u32,
}

/// An import of wallets with their balances. A scenario file has the two numbers as a list.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq)]
#[serde(from = "(u64, u64)", into = "(u64, u64)")]
pub struct Import {
    pub at_ms: u64,
    pub wallets: u64,
}

impl Plan {
    /// Returns a plan with a crowd, on three nodes with slow CPUs. `terms` has the terms of the vouchers, as TOML.
    pub fn with_crowd(seed: u64, terms: &str, crowd: Crowd) -> Plan {
        let phases_ms: u64 = crowd.phases.iter().map(|phase| phase.for_ms).sum();
        let mut plan = Plan::quiet(seed, 3, MEASURING_MS.end + phases_ms);
        plan.clients = vec![ClientPlan {
            habits: vec![Habit::TwoPhase, Habit::Repeat],
            think_ms: 500,
            events_max: 1,
            data_center: None,
        }];
        plan.tuning.flush_events = 5_000;
        if crowd.phases.iter().any(|phase| phase.percent >= OVERLOAD_PERCENT) {
            plan = plan.requiring_mark(&marks::OVERLOADED);
        }
        plan.vouchers = Some(terms.into());
        plan.crowd = Some(crowd);
        plan.with_slow_cpus(MEASURING_MS.start, 0..3)
    }

    /// Translates a drill into a plan that has the same phases and events, at the same times.
    pub fn of_drill(seed: u64, drill: &file::Plan, terms: &str) -> Plan {
        let ms = |time: Duration| time.as_millis() as u64;
        let phase =
            |phase: &file::Phase| LoadPhase { for_ms: ms(phase.lasts), percent: (phase.load * 100.0).round() as u64 };
        let mut crowd = Crowd {
            wallets: drill.people.div_ceil(PEOPLE_PER_WALLET),
            instances: 2,
            in_flight: 48,
            requests: RequestMix {
                balances: drill.requests.balance,
                payments: drill.requests.payment,
                purchases: drill.requests.purchase,
            },
            phases: drill.phase.iter().map(phase).collect(),
            ..Crowd::default()
        };
        let mut plan = Plan::with_crowd(seed, terms, crowd.clone());

        let mut events = drill.event.clone();
        events.sort_by_key(|event| event.at);
        for event in &events {
            let at_ms = MEASURING_MS.end + ms(event.at);
            let for_ms = ms(event.lasts.unwrap_or_default());
            match event.what {
                What::Import => {
                    let wallets = event.accounts.unwrap_or_default().div_ceil(PEOPLE_PER_WALLET);
                    crowd.imports.push(Import { at_ms, wallets });
                }
                What::Grow => {
                    let new_nodes = 3..5;
                    plan =
                        plan.with(at_ms, 0, Kind::Grow).with_slow_cpus(at_ms, new_nodes).requiring_mark(&marks::GROWN);
                }
                What::SilenceLeader => plan = plan.with(at_ms, for_ms, Kind::DataCenterLost { of: Target::Leader }),
                What::KillService => crowd.outages_ms.push(at_ms..at_ms + for_ms),
            }
        }
        Plan { crowd: Some(crowd), ..plan }
    }

    /// Slows the CPUs of these nodes from `at_ms` until the load ends.
    fn with_slow_cpus(mut self, at_ms: u64, nodes: Range<usize>) -> Plan {
        let for_ms = self.duration_ms - at_ms;
        for node in nodes {
            self = self.with(at_ms, for_ms, Kind::SlowCpu { node: Target::Node(node), bytes_per_ms: BYTES_PER_MS });
        }
        self
    }
}
