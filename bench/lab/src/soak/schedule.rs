//! The order and the duration of a soak's faults.
//!
//! A restart hides a leak. So the faults that kill every node, the backup or the publisher come once, at the beginning.
//! From then on, the backup, the publisher and one node are never killed. The early restart also makes the final
//! restore replay nearly all of the archived log, because the backup begins with a full backup at each start.

use std::time::Duration;

use crate::faults::cluster::{self, FAULTS, Kind};

/// The node that the repeated faults never kill. A follower's fault strikes the follower with the lowest id, and this
/// node hands over its leadership before a leader is killed.
pub const SPARED_NODE: u64 = 3;

/// How long a step may take without a fault to explain it. A client may wait 2 s for a silent node, and a busy machine
/// can stall for as long.
pub const STALL_MARGIN: Duration = Duration::from_secs(5);

/// How much longer a fault lasts than a step may wait. A step that waits for the repair therefore fails the check, even
/// if it was due a little after the fault began.
const FAULT_OVERRUN: Duration = Duration::from_secs(3);

/// How long a leader whose disk hangs takes to step down.
const STEP_DOWN_TIME: Duration = Duration::from_secs(4);

#[derive(Clone, Copy)]
pub enum Fault {
    /// A fault of `jangbu-lab faults`.
    Cluster(cluster::Fault),
    BackupKilled,
    BackupStopped,
    PublisherKilled,
    PublisherStopped,
    PostgresKilled,
}

/// Returns the faults in their order, without an end.
pub fn faults() -> impl Iterator<Item = Fault> {
    let mut once = vec![Fault::BackupKilled, Fault::PublisherKilled];
    let mut repeated = vec![Fault::PostgresKilled, Fault::BackupStopped, Fault::PublisherStopped];
    for fault in FAULTS {
        match fault.kind {
            // A node must start before its certificate expires, and replaying a soak's log can take longer.
            Kind::FollowerCertificateExpired => {}
            Kind::AllKilled => once.push(Fault::Cluster(fault)),
            _ => repeated.push(Fault::Cluster(fault)),
        }
    }
    once.into_iter().chain(repeated.into_iter().cycle())
}

impl Fault {
    /// Returns how long the fault stays in place before it is repaired.
    pub fn duration(self) -> Duration {
        match self {
            // The nodes restart immediately, so waiting would only add to the time that a step may take.
            Fault::Cluster(cluster::Fault { kind: Kind::AllKilled, .. }) => Duration::ZERO,
            _ => STALL_MARGIN + self.stall_max(Duration::ZERO) + FAULT_OVERRUN,
        }
    }

    /// Returns how long the fault may stall a step, given how long it took until the cluster was repaired.
    pub fn stall_max(self, lasted: Duration) -> Duration {
        let Fault::Cluster(fault) = self else { return Duration::ZERO };
        let recovery = Duration::from_secs_f64(fault.recovery.bound_ms("metro") / 1e3);
        match fault.kind {
            // This is the only fault that leaves no quorum, and the restart takes longer as the log grows.
            Kind::AllKilled => lasted + recovery,
            // A flush waits for the log's sync. If one becomes due, the leader applies nothing until it is replaced.
            Kind::LeaderDiskFrozen | Kind::LeaderLogThreadStopped => STEP_DOWN_TIME,
            _ => recovery,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Fault::Cluster(fault) => fault.name,
            Fault::BackupKilled => "backup killed",
            Fault::BackupStopped => "backup stopped (SIGSTOP)",
            Fault::PublisherKilled => "publisher killed",
            Fault::PublisherStopped => "publisher stopped (SIGSTOP)",
            Fault::PostgresKilled => "PostgreSQL killed",
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_24_faults_of_the_smoke_test_include_every_fault() {
        let smoke_test: BTreeSet<&str> = faults().take(24).map(Fault::name).collect();
        assert!(faults().take(100).all(|fault| smoke_test.contains(fault.name())));
    }

    #[test]
    fn only_the_first_three_faults_kill_the_long_lived_processes() {
        for fault in faults().skip(3).take(100) {
            let hides_leaks = match fault {
                Fault::Cluster(fault) => matches!(fault.kind, Kind::AllKilled),
                other => matches!(other, Fault::BackupKilled | Fault::PublisherKilled),
            };
            assert!(!hides_leaks, "{}", fault.name());
        }
    }
}
