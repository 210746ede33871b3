//! Adds read replicas, and faults that target them, to a random plan.

use crate::{
    plan::{Fault, Kind, Plan, Target},
    random::Rng,
};

/// The longest fault of a read replica. It is also the average time between two such faults.
const FAULT_MS_MAX: u64 = 3_000;

impl Plan {
    /// Adds one or two read replicas, in a third of the seeds.
    pub(super) fn add_read_replicas(&mut self) {
        let mut rng = Rng::new(self.seed, "read replicas");
        if !rng.percent(33) {
            return;
        }
        // Two read replicas and one of three voters would be a majority, if all were counted.
        self.read_replicas = if self.nodes == 3 && rng.percent(50) { 2 } else { 1 };

        for _ in 0..self.duration_ms / FAULT_MS_MAX {
            let replica = self.nodes + rng.below(self.read_replicas as u64) as usize;
            let at_ms = rng.range(1_000, self.duration_ms - FAULT_MS_MAX);
            let for_ms = rng.range(300, FAULT_MS_MAX);
            match rng.below(10) {
                0 => self.force_snapshot_install(replica, at_ms),
                1 => self.share_wrong_clock(at_ms),
                2 | 3 => self.isolate_read_replica(replica, at_ms, for_ms),
                4 | 5 => self.leave_voter_behind(at_ms, for_ms),
                _ => {
                    let kind = self.draw_read_replica_fault(Target::Node(replica), &mut rng);
                    self.faults.push(Fault { at_ms, for_ms, kind });
                }
            }
        }
        self.faults.sort_by_key(|fault| fault.at_ms);
    }

    /// Draws one fault of the read replica `node`. Faults of single messages are drawn only if the plan has a relay
    /// anyway.
    fn draw_read_replica_fault(&self, node: Target, rng: &mut Rng) -> Kind {
        let mut kinds = vec![
            Kind::PowerOff { node },
            Kind::CrashLoop { node, times: 2 },
            Kind::Pause { node },
            Kind::DiskHangs { node },
            Kind::SlowDisk { node, ms: 300 },
            Kind::SlowLink { a: Target::Leader, b: node, ms: 400 },
            Kind::OneWay { from: Target::Leader, to: node },
            Kind::DataCenterLost { of: node },
        ];
        if self.needs_relay() {
            kinds.push(Kind::Duplicate { node, percent: 30 });
            kinds.push(Kind::Replay { node, calls: 10 });
        }
        rng.pick(&kinds).clone()
    }

    /// Cuts a follower off from the leader, so that it falls behind the read replicas.
    fn leave_voter_behind(&mut self, at_ms: u64, for_ms: u64) {
        let kind = Kind::Partial { a: Target::Leader, b: Target::Follower(0) };
        self.faults.push(Fault { at_ms, for_ms, kind });
    }

    /// Cuts a read replica off from its peers, and restarts it halfway, when it can't catch up.
    fn isolate_read_replica(&mut self, replica: usize, at_ms: u64, for_ms: u64) {
        self.faults.push(Fault { at_ms, for_ms, kind: Kind::Partition { first: 1 << replica } });
        let kind = Kind::Kill { node: Target::Node(replica) };
        self.faults.push(Fault { at_ms: at_ms + for_ms / 2, for_ms: 20, kind });
    }

    /// Gives the leader and all read replicas the same wrong time. The read replicas must not confirm it.
    fn share_wrong_clock(&mut self, at_ms: u64) {
        let replicas = self.read_replica_indexes().map(Target::Node);
        for node in replicas.chain([Target::Leader]) {
            self.faults.push(Fault { at_ms, for_ms: FAULT_MS_MAX, kind: Kind::ClockOffset { node, ms: 600_000 } });
        }
    }
}
