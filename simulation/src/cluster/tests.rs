//! Tests the bookkeeping of faults, on a cluster whose hosts never take a step.

use super::*;
use crate::{
    disk::DiskFaults,
    plan::{RoomFor, Target},
    printer::Verbosity,
};

const N1: Target = Target::Node(0);

fn cluster() -> Cluster<'static> {
    Cluster::new(&Plan::quiet(0, 3, 1_000), Recorder::new(Verbosity::Silent, false))
}

fn inject(cluster: &mut Cluster<'_>, for_ms: u64, kind: Kind) {
    cluster.report_obstacle(&kind);
    cluster.inject(&Fault { at_ms: 0, for_ms, kind }, 0);
}

#[test]
fn the_end_of_a_fault_leaves_the_others_in_force() {
    let mut cluster = cluster();
    inject(&mut cluster, 100, Kind::DiskFull { node: N1 });
    inject(&mut cluster, 200, Kind::SyncFails { node: N1 });
    inject(&mut cluster, 200, Kind::SlowDisk { node: N1, ms: 500 });
    inject(&mut cluster, 100, Kind::SlowNode { node: N1, ms: 1 });

    cluster.revert_expired_faults(100);
    assert_eq!(cluster.nodes[0].disk.faults(), DiskFaults { sync_fails: true, ..DiskFaults::default() });
    assert!(!cluster.nodes[0].pace.is_usual(0));

    cluster.revert_expired_faults(200);
    assert_eq!(cluster.nodes[0].disk.faults(), DiskFaults::default());
    assert!(cluster.nodes[0].pace.is_usual(0));
}

#[test]
fn low_disks_name_all_their_nodes() {
    let mut cluster = cluster();
    inject(&mut cluster, 100, Kind::DiskLow { node: N1, count: 3, room_for: RoomFor::Nothing });
    assert_eq!(cluster.recorder.data().faults[0].nodes, [0, 1, 2]);
}
