//! A traffic spike, and what the clients got during it.
//!
//! A run has three phases: half of the capacity, the spike, and a light load in which the recovery is measured.

use std::collections::BTreeMap;

use serde::Serialize;

use super::rides::{Phase, RideResult};
use crate::results::recovered_after;

pub const SECONDS_BEFORE_SPIKE: u32 = 2;

/// The load that a run offers.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Spike {
    pub clients_count: u32,
    /// The capacity, in rides or requests per second.
    pub capacity: u32,
    /// The spike offers this multiple of the capacity.
    pub factor: u32,
    pub seconds: u32,
    pub recovery_seconds: u32,
}

impl Spike {
    /// Returns the phases of a run. `recovery_load` is the last phase's load, as a share of the capacity.
    pub fn phases(&self, recovery_load: f64) -> [Phase; 3] {
        let recovery_rate = (f64::from(self.capacity) * recovery_load).ceil() as u32;
        [
            Phase { per_second: self.capacity.div_ceil(2), seconds: SECONDS_BEFORE_SPIKE },
            Phase { per_second: self.capacity * self.factor, seconds: self.seconds },
            Phase { per_second: recovery_rate, seconds: self.recovery_seconds },
        ]
    }

    /// Returns the goodput as a share of the capacity, given how many rides or requests succeeded during the spike.
    pub fn goodput_share(&self, succeeded_count: u64) -> f64 {
        share(succeeded_count, u64::from(self.capacity * self.seconds))
    }
}

/// The results of one run. docs/internals/lab.md defines each of them.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Measurement {
    pub goodput_share: f64,
    pub captured_share: f64,
    pub unknown_share: f64,
    pub refused_by_client_share: f64,
    pub refused_by_node_share: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    /// The recovery time is absent if the cluster hadn't recovered when the load ended.
    pub recovered_after_s: Option<usize>,
    /// Only plain clients have a bystander.
    pub bystander_share: Option<f64>,
    /// The share of the load that the generator started late, or not at all.
    pub not_offered_share: f64,
    /// The number of failures, by cause.
    pub errors: BTreeMap<String, u64>,
}

impl Measurement {
    /// Sums up a run of rides.
    ///
    /// The goodput counts the rides that completed during the spike, so a backlog that completes later doesn't raise
    /// it. The other results cover every ride that the spike can have harmed: those that ended after it began.
    pub fn of_rides(spike: Spike, results: &[RideResult]) -> Measurement {
        let began_ms = SECONDS_BEFORE_SPIKE * 1_000;
        let ended_ms = began_ms + spike.seconds * 1_000;
        let rides: Vec<&RideResult> = results.iter().filter(|ride| ride.ended_ms >= began_ms).collect();
        let count =
            |is_counted: &dyn Fn(&RideResult) -> bool| rides.iter().filter(|ride| is_counted(ride)).count() as u64;
        let share_of_rides = |is_counted: fn(&RideResult) -> bool| share(count(&is_counted), rides.len() as u64);

        let completed = rides.iter().filter(|ride| ride.is_completed());
        let mut latencies_ms: Vec<u32> = completed.map(|ride| ride.latency_ms()).collect();
        latencies_ms.sort_unstable();
        let percentile_ms = |percent: usize| latencies_ms.get(latencies_ms.len() * percent / 100).copied().unwrap_or(0);

        let seconds_after = (0..spike.recovery_seconds).map(|second| {
            let is_due = |ride: &RideResult| ride.due_ms / 1_000 == ended_ms / 1_000 + second;
            (count(&|ride| is_due(ride) && ride.is_completed_in_time()), count(&is_due))
        });
        let mut errors: BTreeMap<String, u64> = BTreeMap::new();
        for error in rides.iter().filter_map(|ride| ride.error()) {
            *errors.entry(error).or_default() += 1;
        }
        Measurement {
            goodput_share: spike.goodput_share(count(&|ride| ride.is_completed() && ride.ended_ms < ended_ms)),
            captured_share: share(count(&RideResult::is_completed), count(&RideResult::is_held)),
            unknown_share: share_of_rides(RideResult::is_unknown),
            refused_by_client_share: share_of_rides(RideResult::is_refused_by_library),
            refused_by_node_share: share_of_rides(RideResult::is_refused_by_node),
            p50_ms: percentile_ms(50).into(),
            p99_ms: percentile_ms(99).into(),
            recovered_after_s: recovered_after(seconds_after),
            bystander_share: None,
            not_offered_share: share_of_rides(RideResult::is_started_late),
            errors,
        }
    }
}

/// Returns 0 if `whole` is 0, so that a run without any success misses its targets.
pub fn share(part: u64, whole: u64) -> f64 {
    if whole > 0 { part as f64 / whole as f64 } else { 0.0 }
}

#[cfg(test)]
pub mod tests {
    use std::ops::Range;

    use super::*;
    use crate::overload::rides::{NOT_TRIED, OK, OUTCOME_UNKNOWN, OVERLOADED, OVERLOADED_LOCALLY};

    pub const SPIKE: Spike = Spike { clients_count: 20, capacity: 10, factor: 3, seconds: 10, recovery_seconds: 10 };

    /// Measures 22 seconds with ten rides each, of which the seconds 2 to 11 are the spike. Each ride completes in
    /// 50 ms, except that `change` is applied to the rides that are due in `seconds`.
    fn measure(seconds: Range<u32>, change: fn(&mut RideResult)) -> Measurement {
        let mut results = Vec::new();
        for due_ms in (0..22_000_u32).step_by(100) {
            let mut ride =
                RideResult { due_ms, started_ms: due_ms, ended_ms: due_ms + 50, hold: OK.into(), capture: OK.into() };
            if seconds.contains(&(due_ms / 1_000)) {
                change(&mut ride);
            }
            results.push(ride);
        }
        Measurement::of_rides(SPIKE, &results)
    }

    fn refuse(ride: &mut RideResult) {
        ride.hold = OVERLOADED_LOCALLY.into();
        ride.capture = NOT_TRIED.into();
    }

    #[test]
    fn refusals_are_counted_by_layer() {
        let holds = measure(2..4, refuse);
        assert_eq!([holds.goodput_share, holds.captured_share], [0.8, 1.0]);
        assert_eq!([holds.refused_by_client_share, holds.refused_by_node_share], [0.1, 0.0]);
        let captures = measure(2..4, |ride| ride.capture = OVERLOADED.into());
        assert_eq!([captures.refused_by_client_share, captures.refused_by_node_share], [0.0, 0.1]);
    }

    #[test]
    fn rides_that_complete_after_the_spike_do_not_raise_its_goodput() {
        let measured = measure(7..12, |ride| ride.ended_ms += 5_000);
        assert_eq!([measured.goodput_share, measured.p50_ms, measured.p99_ms], [0.5, 50.0, 5_050.0]);
    }

    #[test]
    fn a_capture_with_an_unknown_outcome_does_not_count_as_captured() {
        let measured = measure(2..3, |ride| ride.capture = OUTCOME_UNKNOWN.into());
        assert_eq!([measured.captured_share, measured.unknown_share], [0.95, 0.05]);
    }

    #[test]
    fn recovery_lasts_from_the_end_of_the_spike_to_the_last_bad_second() {
        assert_eq!(measure(12..15, refuse).recovered_after_s, Some(3));
        assert_eq!(measure(17..18, |ride| ride.ended_ms += 1_000).recovered_after_s, Some(6));
        assert_eq!(measure(21..22, refuse).recovered_after_s, None);
    }
}
