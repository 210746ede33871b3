//! Plans the rides of an open loop, and describes the result of a ride.
//!
//! Rides become due at random times (a Poisson process), whether or not earlier rides have ended. The seed is fixed, so
//! the same phases always have the same times. All times are in milliseconds since the plan began.

use std::ops::RangeInclusive;

use jangbu_program::failure::Failure;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

pub const LEDGER: u32 = 700;

/// The accounts have the ids from 1 to this number. The accounts 1 and 2 receive the splits.
pub const ACCOUNTS_COUNT: u32 = 1_000;
const DRIVERS: RangeInclusive<u32> = 3..=200;
const RIDERS: RangeInclusive<u32> = 201..=ACCOUNTS_COUNT;

/// The outcome of a step that has succeeded.
pub const OK: &str = "ok";
/// The outcome of a capture that wasn't tried, because its hold had failed.
pub const NOT_TRIED: &str = "-";
/// The outcome of a step that may have been booked.
pub const OUTCOME_UNKNOWN: &str = "OutcomeUnknown";
/// The outcome of a step that a node has refused for overload.
pub const OVERLOADED: &str = "Overloaded";
/// The outcome of a step that the library's own queue has refused.
pub const OVERLOADED_LOCALLY: &str = "OverloadedLocally";

const SEED: u64 = 1;

/// The size of a plan is limited, because a load generator keeps all rides and results in memory.
const RIDES_MAX: u64 = 3_000_000;

/// A ride is in time if it completes so soon after it was due.
const IN_TIME_MS: u32 = 1_000;

/// A ride that starts so long after it was due shows that the load generator can't keep up.
const LATE_START_MS: u32 = 500;

/// A period with a constant load.
#[derive(Clone, Copy, Debug)]
pub struct Phase {
    /// The rides or requests per second.
    pub per_second: u32,
    pub seconds: u32,
}

impl Phase {
    /// Returns a phase that prepares new clients for a load: they connect, and their JIT compiler runs.
    pub fn warm_up(later_per_second: u32) -> Phase {
        Phase { per_second: later_per_second.div_ceil(4), seconds: 3 }
    }

    fn rides_count(&self) -> u64 {
        u64::from(self.per_second) * u64::from(self.seconds)
    }
}

/// A planned ride, in which the account `rider` pays the account `driver`.
#[derive(Clone, Copy, Debug)]
pub struct Ride {
    pub due_ms: u32,
    pub client_index: usize,
    pub rider: u32,
    pub driver: u32,
    number: u64,
}

impl Ride {
    pub fn transaction_id(&self) -> String {
        format!("ride-{}", self.number)
    }
}

/// Makes the plans for one cluster. No transaction id occurs twice in these plans.
#[derive(Default)]
pub struct Planner {
    rides_count: u64,
}

impl Planner {
    /// Returns the rides of consecutive phases, in the order in which the rides are due.
    pub fn plan(&mut self, phases: &[Phase], clients_count: u32) -> Result<Vec<Ride>, Failure> {
        let count: u64 = phases.iter().map(Phase::rides_count).sum();
        if count > RIDES_MAX {
            let failure = Failure::usage(format!("a run would have {count} rides, but the limit is {RIDES_MAX}"));
            return Err(failure.advise("lower --factors, --seconds or --cpu"));
        }
        let mut random = StdRng::seed_from_u64(SEED);
        let mut rides = Vec::new();
        let mut phase_end_ms = 0.0;
        for phase in phases {
            let mut due_ms: f64 = phase_end_ms + random_gap_ms(phase, &mut random);
            phase_end_ms += f64::from(phase.seconds) * 1e3;
            while due_ms < phase_end_ms {
                self.rides_count += 1;
                rides.push(Ride {
                    due_ms: due_ms as u32,
                    client_index: random.random_range(0..clients_count as usize),
                    rider: random.random_range(RIDERS),
                    driver: random.random_range(DRIVERS),
                    number: self.rides_count,
                });
                due_ms += random_gap_ms(phase, &mut random);
            }
        }
        Ok(rides)
    }
}

/// Draws the time between two rides from an exponential distribution.
fn random_gap_ms(phase: &Phase, random: &mut StdRng) -> f64 {
    let mean_ms = 1e3 / f64::from(phase.per_second);
    let uniform: f64 = 1.0 - random.random::<f64>();
    -uniform.ln() * mean_ms
}

/// What a load generator reports about one ride.
#[derive(Debug)]
pub struct RideResult {
    pub due_ms: u32,
    pub started_ms: u32,
    pub ended_ms: u32,
    /// The hold's outcome is [`OK`], or the name of the library's error.
    pub hold: String,
    /// The capture's outcome is [`OK`], [`NOT_TRIED`], or the name of the library's error.
    pub capture: String,
}

impl RideResult {
    pub fn is_held(&self) -> bool {
        self.hold == OK
    }

    pub fn is_completed(&self) -> bool {
        self.capture == OK
    }

    pub fn is_completed_in_time(&self) -> bool {
        self.is_completed() && self.latency_ms() <= IN_TIME_MS
    }

    pub fn is_unknown(&self) -> bool {
        self.hold == OUTCOME_UNKNOWN || self.capture == OUTCOME_UNKNOWN
    }

    pub fn is_refused_by_library(&self) -> bool {
        self.hold == OVERLOADED_LOCALLY || self.capture == OVERLOADED_LOCALLY
    }

    pub fn is_refused_by_node(&self) -> bool {
        self.hold == OVERLOADED || self.capture == OVERLOADED
    }

    pub fn is_started_late(&self) -> bool {
        self.started_ms > self.due_ms + LATE_START_MS
    }

    /// Returns the time from when the ride was due until it ended.
    pub fn latency_ms(&self) -> u32 {
        self.ended_ms.saturating_sub(self.due_ms)
    }

    /// Returns the step that failed and its error, such as `hold Overloaded`.
    pub fn error(&self) -> Option<String> {
        if self.is_completed() {
            None
        } else if self.is_held() {
            Some(format!("capture {}", self.capture))
        } else {
            Some(format!("hold {}", self.hold))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_plan_has_the_same_times_and_new_ids() {
        let phases = [Phase { per_second: 1_000, seconds: 2 }, Phase { per_second: 100, seconds: 1 }];
        let mut planner = Planner::default();
        let first = planner.plan(&phases, 3).unwrap();
        let second = planner.plan(&phases, 3).unwrap();
        assert!((1_900..2_300).contains(&first.len()));
        assert!(first.iter().all(|ride| ride.due_ms < 3_000));
        assert!(first.iter().zip(&second).all(|(one, other)| one.due_ms == other.due_ms));
        assert!(first.last().unwrap().number < second[0].number);
    }
}
