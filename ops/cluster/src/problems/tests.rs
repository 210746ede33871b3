use std::time::{Duration, Instant};

use jangbu_proto::cluster::v1::{self, ContinuousBackup, Lockout, ProblemKind};

use super::*;
use crate::{
    nodes::{Member, NodeStatus},
    sample::{Metrics, NodeSample},
    testing::{gone, node},
};

/// Returns the problems of a cluster of two ready nodes, after each status has been changed.
fn problems(change: impl Fn(&mut NodeStatus)) -> Vec<Problem> {
    let mut nodes = [node(1, "Leader", 7), node(2, "Follower", 7)];
    nodes.iter_mut().filter_map(|node| node.status.as_mut()).for_each(change);
    find(&nodes)
}

fn kinds(problems: &[Problem]) -> Vec<Kind> {
    problems.iter().map(|problem| problem.kind).collect()
}

/// Returns the problems of three ready nodes whose leader has these metrics, after 100 s in which it was idle.
fn measured(metrics: &str) -> Vec<Problem> {
    let sample = |at: Instant, metrics: &str| {
        let nodes = vec![
            NodeSample { node: node(1, "Leader", 7), metrics: Some(Metrics::parse(metrics)) },
            NodeSample { node: node(2, "Follower", 7), metrics: None },
            NodeSample { node: node(3, "Follower", 7), metrics: None },
        ];
        Sample { at, nodes }
    };
    let before = sample(Instant::now(), "");
    let now = sample(before.at + Duration::from_secs(100), metrics);
    find_with_metrics(&now, &View::between(&before, &now))
}

#[test]
fn a_fault_that_a_node_reports_is_a_failure_of_that_node() {
    let later_kind = 1_000;
    for (reported, expected) in [(ProblemKind::StateDamaged as i32, Kind::StateDamaged), (later_kind, Kind::Unknown)] {
        let found = problems(|status| {
            status.problems = vec![v1::Problem { kind: reported, detail: "any words".into() }];
            status.warnings = vec!["any words".into()];
        });
        assert_eq!(kinds(&found), [expected; 2]);
        assert_eq!(found[1].subject, Subject::Node(2));
        assert_eq!(found[1].description, "node 2: any words");
        assert!(found[1].is_failure());
    }
}

#[test]
fn a_warning_of_an_earlier_release_is_a_failure_of_an_unknown_kind() {
    let found = problems(|status| status.warnings = vec!["its disk is almost full".into()]);
    assert_eq!(kinds(&found), [Kind::Unknown; 2]);
    assert_eq!(found[0].values, Some(Values::Reason { reason: "its disk is almost full".into() }));
    assert!(found[0].is_failure());
}

#[test]
fn an_absent_node_is_named_by_its_id_or_else_by_its_address() {
    let member = Some(Member { node_id: 3, data_center: String::new() });
    let foreign = Node { is_of_another_cluster: true, member: member.clone(), ..gone("c") };
    let found = find(&[node(1, "Leader", 7), Node { member, ..gone("a") }, gone("b"), foreign]);
    assert_eq!(kinds(&found), [Kind::NodeDown, Kind::NodeDown, Kind::OtherCluster]);
    let subjects: Vec<Subject> = found.into_iter().map(|problem| problem.subject).collect();
    assert_eq!(subjects, [Subject::Node(3), Subject::Address("b".into()), Subject::Address("c".into())]);

    assert_eq!(kinds(&find(&[gone("a"), gone("b")])), [Kind::NoAnswer; 2]);
}

#[test]
fn a_lockout_at_several_nodes_is_one_problem() {
    let lockout = Lockout { identity: "shop".into(), reason: "expired".into() };
    let found = problems(|status| status.lockouts = vec![lockout.clone()]);
    assert_eq!(kinds(&found), [Kind::LockedOut]);
    assert!(found[0].description.starts_with("`shop` is locked out (expired)"), "{found:?}");
}

#[test]
fn a_backup_lags_only_if_no_ready_node_knows_better() {
    let with = |lags_s: [u64; 2], is_second_ready: bool| {
        let found = problems(|status| {
            let lag_s = lags_s[status.node_id as usize - 1];
            status.continuous_backups =
                vec![ContinuousBackup { location: "/b".into(), lag_s, ..ContinuousBackup::default() }];
            status.ready = status.node_id == 1 || is_second_ready;
        });
        found.iter().any(|problem| problem.description.ends_with("jangbu backup forget /b"))
    };
    assert!(with([300, 121], true));
    assert!(!with([300, 2], true));
    assert!(with([300, 0], false));
}

#[test]
fn a_clock_jump_is_a_problem_of_the_whole_cluster() {
    let found = problems(|status| status.clock_jump_ms = 90_000);
    assert_eq!(kinds(&found), [Kind::ClockJumped; 2]);
    assert_eq!(found[0].subject, Subject::Cluster);
}

#[test]
fn log_time_far_ahead_is_a_problem_until_any_node_knows_of_an_acknowledgement() {
    let count = |answers: [Option<bool>; 2]| {
        let found = problems(|status| {
            status.log_time_ahead_ms = 61_000;
            status.is_log_time_acknowledged = answers[status.node_id as usize - 1];
        });
        found.len()
    };
    assert_eq!(count([Some(false), None]), 1);
    assert_eq!(count([Some(false), Some(true)]), 0);
    assert_eq!(count([None, None]), 0, "the nodes must be upgraded before they can record it");
}

#[test]
fn two_ready_leaders_are_a_problem() {
    let found = problems(|status| status.role = "Leader".into());
    assert!(found[0].description.starts_with("nodes 1 and 2 each lead"), "{found:?}");
}

#[test]
fn metrics_add_only_warnings() {
    let cases = [
        ("jangbu_shed_total 150", Kind::TurnedAway, Some(2)),
        ("jangbu_busy_seconds_total{threads=\"clients\"} 93", Kind::NearCapacity, Some(93)),
        ("jangbu_disk_free_bytes 25\njangbu_disk_size_bytes 200", Kind::DiskFilling, Some(12)),
        ("jangbu_backup_lag_seconds 100000", Kind::BackupStale, Some(27)),
        ("jangbu_backup_newest_timestamp_seconds 0", Kind::BackupNever, None),
    ];
    for (metrics, kind, amount) in cases {
        let found = measured(metrics);
        assert_eq!(kinds(&found), [kind]);
        assert_eq!(found[0].values, amount.map(|amount| Values::Amount { amount }));
        assert!(!found[0].is_failure());
    }
    let healthy = "jangbu_busy_seconds_total{threads=\"clients\"} 79\njangbu_backup_newest_timestamp_seconds 9";
    assert!(measured(healthy).is_empty());
}
