//! Tests the bookkeeping of faults, on a cluster whose hosts never take a step.

use super::*;
use crate::{
    disk::DiskFaults,
    plan::{RoomFor, Target},
    printer::Verbosity,
    recorder::SKIPPED,
};

const N1: Target = Target::Node(0);

fn cluster() -> Cluster<'static> {
    Cluster::new(&Plan::quiet(0, 3, 1_000), Recorder::new(Verbosity::Silent, false))
}

fn inject(cluster: &mut Cluster<'_>, for_ms: u64, kind: Kind) {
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
    assert!(!cluster.nodes[0].delays.are_usual(0));

    cluster.revert_expired_faults(200);
    assert_eq!(cluster.nodes[0].disk.faults(), DiskFaults::default());
    assert!(cluster.nodes[0].delays.are_usual(0));
}

#[test]
fn low_disks_name_all_their_nodes() {
    let mut cluster = cluster();
    inject(&mut cluster, 100, Kind::DiskLow { node: N1, count: 3, room_for: RoomFor::Nothing });
    assert_eq!(cluster.recorder.data().faults[0].nodes, [0, 1, 2]);
}

#[test]
fn faults_that_do_not_happen_are_reported_and_not_counted() {
    let mut cluster = cluster();
    let mut rng = Rng::new(0, "test");
    let skipped_count =
        |cluster: &Cluster<'_>| cluster.recorder.data().trace.iter().filter(|line| line.kind == SKIPPED).count();

    inject(&mut cluster, 100, Kind::OneWay { from: Target::Leader, to: N1 });
    inject(&mut cluster, 0, Kind::draw("crash-at-step", 3, &mut rng));
    inject(&mut cluster, 0, Kind::MoveLeader);
    inject(&mut cluster, 0, Kind::MoveLeader);
    cluster.recorder.confirm_fault("move-leader", None);
    cluster.report_skipped_faults();
    assert_eq!(skipped_count(&cluster), 3);
    assert_eq!(cluster.stats().faults, [("move-leader", 1)].into());

    inject(&mut cluster, 0, Kind::Replace { node: N1 });
    inject(&mut cluster, 100, Kind::Partition { first: 0b11 });
    assert_eq!(skipped_count(&cluster), 4);

    inject(&mut cluster, 100, Kind::draw("torn-log", 3, &mut rng));
    let count_before = skipped_count(&cluster);
    for node_index in 0..cluster.nodes.len() {
        cluster.continue_torn_log(node_index, 1);
    }
    assert!(skipped_count(&cluster) > count_before, "no log is torn outside of the load");
}

#[test]
fn a_growth_without_its_deposition_is_reported() {
    let mut cluster = cluster();
    inject(&mut cluster, 100, Kind::draw("leader-deposed-growing", 3, &mut Rng::new(0, "test")));
    cluster.report_skipped_faults();
    assert_eq!(cluster.recorder.data().trace.iter().filter(|line| line.kind == SKIPPED).count(), 1);
}

#[test]
fn a_retry_storm_needs_a_client() {
    let mut plan = Plan::quiet(0, 3, 1_000).with(0, 100, Kind::RetryStorm);
    plan.clients.clear();
    assert!(plan.validate().unwrap_err().to_string().contains("retry-storm"));
}

#[test]
fn all_voters_must_be_healthy_only_while_they_may_change() {
    let mut cluster = cluster();
    cluster.recorder.data().member_changes.began_ns = Some(0);
    cluster.recorder.data().member_changes.voters_may_change = true;
    assert_eq!(cluster.healthy_majorities(0), [0b011, 0b101, 0b110]);

    inject(&mut cluster, 100, Kind::DiskFull { node: N1 });
    assert!(cluster.healthy_majorities(0).is_empty());

    cluster.recorder.data().member_changes.voters_may_change = false;
    assert_eq!(cluster.healthy_majorities(0), [0b110]);
}
