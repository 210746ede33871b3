//! The clock for all decisions about money and access: the machine's clock, without its jumps (`trusted_time.rs`).
//!
//! Not here: TLS handshakes, which check certificates against the machine's clock.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use jangbu_proto::{cluster::v1::TimeReference, reason};
use jangbu_raft_store::panics::poisoned;

use crate::{
    clock::{
        Clock,
        log_time::Moment,
        trusted_time::{Reference, TrustedTime},
    },
    error::CallError,
};

/// How far the time that an operator specifies may be from the wall clock. It leaves time to type the command.
const ACCEPTED_ERROR_MAX: Duration = Duration::from_mins(5);

pub struct TrustedClock {
    machine: Arc<dyn Clock>,
    trusted_time: Arc<Mutex<TrustedTime>>,
}

impl Clock for TrustedClock {
    fn wall_ns(&self) -> u64 {
        let wall = self.read_machine();
        self.trusted_time().now(wall)
    }

    fn machine_ns(&self) -> u64 {
        self.machine.wall_ns()
    }

    fn uptime_ns(&self) -> u64 {
        self.machine.uptime_ns()
    }
}

impl TrustedClock {
    pub fn new(machine: Arc<dyn Clock>, trusted_time: Arc<Mutex<TrustedTime>>) -> Self {
        Self { machine, trusted_time }
    }

    /// Returns how far the machine's clock is ahead of the trusted time. It is zero unless a jump is being ignored.
    pub fn jump(&self) -> Duration {
        let wall = self.read_machine();
        Duration::from_nanos(wall.time_ns.saturating_sub(self.trusted_time().now(wall)))
    }

    /// Records a time on which a majority agrees.
    pub fn confirm(&self, time: Moment) {
        self.trusted_time().confirm(time);
    }

    /// Trusts the machine's clock, provided that it shows `time_ns`, which an operator has given as the current time.
    pub fn accept(&self, time_ns: u64) -> Result<(), CallError> {
        let wall = self.read_machine();
        let error = Duration::from_nanos(wall.time_ns.abs_diff(time_ns));
        if error > ACCEPTED_ERROR_MAX {
            let message = format!(
                "the node's clock differs from the specified time by {} s; correct the clock or the time",
                error.as_secs()
            );
            return Err(CallError::precondition(reason::REFUSED, message));
        }
        self.confirm(wall);
        Ok(())
    }

    /// Measures future jumps from the current trusted time, even if a higher time was trusted before.
    pub fn forget_highest(&self) {
        self.trusted_time().forget_highest();
    }

    /// Returns this node's reference for a peer, or `None` if it has none yet.
    pub fn report(&self) -> Option<TimeReference> {
        let Reference { latest, highest } = self.trusted_time().reference()?;
        let uptime_ns = self.uptime_ns();
        Some(TimeReference { latest_ns: latest.time_at(uptime_ns), highest_ns: highest.time_at(uptime_ns) })
    }

    /// Adopts the reference that a peer has just reported, if this node is still starting.
    pub fn adopt(&self, report: &TimeReference) {
        let uptime_ns = self.uptime_ns();
        let latest = Moment { time_ns: report.latest_ns, uptime_ns };
        let highest = Moment { time_ns: report.highest_ns, uptime_ns };
        self.trusted_time().adopt(Reference { latest, highest });
    }

    /// Reads the wall clock first, so that a pause between the two readings can't look like a jump ahead.
    fn read_machine(&self) -> Moment {
        Moment { time_ns: self.machine.wall_ns(), uptime_ns: self.machine.uptime_ns() }
    }

    fn trusted_time(&self) -> MutexGuard<'_, TrustedTime> {
        self.trusted_time.lock().unwrap_or_else(poisoned)
    }
}
