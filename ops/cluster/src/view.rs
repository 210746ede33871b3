//! Computes rates and percentiles between two samples, and the cluster's current state.
//!
//! Invariants
//! * An unknown value is `None`, never 0.
//!
//! Not here: the cluster's problems (`problems.rs`), and showing a view (`ops/console`).

use serde::Serialize;

use crate::{
    health::Health,
    nodes::{Node, NodeStatus, Suspension},
    sample::{Bucket, Metrics, NodeSample, Sample, merge_buckets},
};

/// The RPCs that create transfers.
const PAYMENTS: [&str; 3] = ["method=\"create_transfers\"", "method=\"create_transaction_steps\"", "method=\"submit\""];

#[derive(Debug, Serialize)]
pub struct View {
    pub leader_id: Option<u64>,
    pub voters: usize,
    /// The number of voters that may still fail before writes stop. A negative number says how many are missing. It is
    /// `None` if no node responded.
    pub quorum_margin: Option<i64>,
    /// The rate at which the whole cluster creates transfers and expires pending transfers.
    pub events_per_second: f64,
    /// The rate of transfers and steps of transactions that the rules refused.
    pub refused_per_second: Option<f64>,
    pub payment_p99_seconds: Option<f64>,
    pub shed_per_second: Option<f64>,
    pub suspension: Suspension,
    pub nodes: Vec<Row>,
}

#[derive(Debug, Serialize)]
pub struct Row {
    pub node_id: Option<u64>,
    pub data_center: String,
    pub endpoint: String,
    /// The number of entries that some node has committed and this node hasn't applied yet.
    pub lag_entries: u64,
    pub events_per_second: Option<f64>,
    pub log_sync_p99_seconds: Option<f64>,
    /// The share of the time in which the node's busiest threads had work to do, from 0 to 1.
    pub load: Option<f64>,
    /// The share of the disk that is free, from 0 to 1.
    pub disk_free_share: Option<f64>,
    /// The reason why the node isn't ready. It is empty for a ready node.
    pub not_ready_because: String,
    /// The reason why the node doesn't respond.
    pub error: Option<String>,
}

impl View {
    /// Computes the cluster's state at `now`, and its rates and percentiles since `before`.
    pub fn between(before: &Sample, now: &Sample) -> View {
        let seconds = (now.at - before.at).as_secs_f64();
        let health = Health::of(&now.to_nodes());
        // Both lists are in the order of `now.nodes`.
        let nodes = rows(before, now, seconds);
        let intervals: Vec<Interval<'_>> = now.nodes.iter().map(|sample| Interval::since(before, sample)).collect();

        // Every node counts all refusals. The leader's count is used, because a node that catches up also counts old
        // ones.
        let leader_place = nodes.iter().position(|row| row.node_id == health.leader_id);
        let refused_per_second = leader_place
            .and_then(|place| rate(&intervals[place..=place], "jangbu_transfers_refused_total", |_| true, seconds));
        View {
            leader_id: health.leader_id,
            voters: health.voters,
            quorum_margin: health.quorum_margin,
            events_per_second: nodes.iter().filter_map(|row| row.events_per_second).fold(0.0, f64::max),
            refused_per_second,
            payment_p99_seconds: percentile(0.99, payments(&intervals)),
            shed_per_second: rate(&intervals, "jangbu_shed_total", |_| true, seconds),
            suspension: health.suspension,
            nodes,
        }
    }
}

impl Row {
    /// Returns the row of a node that didn't return its status.
    fn silent(node: &Node) -> Row {
        let member = node.member.as_ref();
        let error = node.error.clone().unwrap_or_else(|| "no response".into());
        Row {
            node_id: member.map(|member| member.node_id),
            data_center: member.map(|member| member.data_center.clone()).unwrap_or_default(),
            error: Some(error),
            ..Row::unknown(&node.endpoint)
        }
    }

    /// Returns a row in which only the endpoint is known.
    fn unknown(endpoint: &str) -> Row {
        Row {
            node_id: None,
            data_center: String::new(),
            endpoint: endpoint.into(),
            lag_entries: 0,
            events_per_second: None,
            log_sync_p99_seconds: None,
            load: None,
            disk_free_share: None,
            not_ready_because: String::new(),
            error: None,
        }
    }

    /// Returns the row of a node that responded. `furthest` is the highest index that any node has committed, and
    /// `seconds` is the time between the two samples.
    fn of(
        endpoint: &str,
        status: &NodeStatus,
        furthest: u64,
        events_per_second: Option<f64>,
        metrics: &Interval<'_>,
        seconds: f64,
    ) -> Row {
        let now = |name: &str| metrics.now.and_then(|now| now.value(name));
        Row {
            node_id: Some(status.node_id),
            data_center: status.data_center.clone(),
            lag_entries: furthest.saturating_sub(status.applied_index),
            events_per_second,
            log_sync_p99_seconds: percentile(0.99, metrics.histogram("jangbu_log_sync_duration_seconds", |_| true)),
            load: metrics.load(seconds),
            disk_free_share: match (now("jangbu_disk_free_bytes"), now("jangbu_disk_size_bytes")) {
                (Some(free), Some(size)) if size > 0.0 => Some(free / size),
                _ => None,
            },
            not_ready_because: status.not_ready_because.clone(),
            ..Row::unknown(endpoint)
        }
    }
}

/// Returns a row for each node of `now`. `seconds` is the time between the two samples.
fn rows(before: &Sample, now: &Sample, seconds: f64) -> Vec<Row> {
    let furthest = now.statuses().map(|status| status.committed_index).max().unwrap_or(0);
    let mut rows = Vec::new();
    for sample in &now.nodes {
        let Some(status) = sample.status() else {
            rows.push(Row::silent(&sample.node));
            continue;
        };
        let earlier_status = before.find(status.node_id).and_then(NodeSample::status);
        let events_per_second = earlier_status.map(|earlier| per_second(earlier, status, seconds));
        let metrics = Interval::since(before, sample);
        rows.push(Row::of(&sample.node.endpoint, status, furthest, events_per_second, &metrics, seconds));
    }
    rows
}

/// Returns a node's rate of change events. The rate is 0 if the count fell, as it may when a replica is replaced.
fn per_second(before: &NodeStatus, now: &NodeStatus, seconds: f64) -> f64 {
    if seconds <= 0.0 { 0.0 } else { now.events_count.saturating_sub(before.events_count) as f64 / seconds }
}

/// A node's metrics in two samples.
struct Interval<'a> {
    before: Option<&'a Metrics>,
    now: Option<&'a Metrics>,
}

impl<'a> Interval<'a> {
    /// Pairs a node's current metrics with the metrics that the node with the same id had in `before`.
    fn since(before: &'a Sample, now: &'a NodeSample) -> Interval<'a> {
        let earlier = now.status().and_then(|status| before.find(status.node_id));
        Interval { before: earlier.and_then(|earlier| earlier.metrics.as_ref()), now: now.metrics.as_ref() }
    }

    /// Returns the increase of a counter. A counter that fell was reset by a restart, and has counted from 0.
    fn grown(&self, name: &str, wanted: impl Fn(&str) -> bool) -> Option<f64> {
        let before = self.before?.sum(name, &wanted);
        let now = self.now?.sum(name, &wanted);
        Some(if now < before { now } else { now - before })
    }

    /// Returns a counter's increase per second, or `None` if a sample is missing or no time has passed.
    fn rate(&self, name: &str, wanted: impl Fn(&str) -> bool, seconds: f64) -> Option<f64> {
        if seconds <= 0.0 {
            return None;
        }
        Some(self.grown(name, wanted)? / seconds)
    }

    /// Returns the share of the time in which the core threads or the client threads were busy, whichever is higher.
    fn load(&self, seconds: f64) -> Option<f64> {
        let busy = |threads: &str| self.rate("jangbu_busy_seconds_total", |labels| labels.contains(threads), seconds);
        let core_share = busy("\"core\"")?;
        let client_share = busy("\"clients\"")?;
        Some(core_share.max(client_share))
    }

    /// Returns a histogram's buckets, counting only the observations between the samples. Without both samples, it
    /// returns no buckets.
    fn histogram(&self, name: &str, wanted: impl Fn(&str) -> bool) -> Vec<Bucket> {
        let Some(before) = self.before else { return Vec::new() };
        let Some(now) = self.now else { return Vec::new() };
        let now = now.buckets(name, &wanted);
        let before = before.buckets(name, &wanted);
        // A count that fell was reset by a restart, so all current observations are new.
        let has_restarted = before.iter().zip(&now).any(|(before, now)| now.count < before.count);
        if before.len() != now.len() || has_restarted {
            return now;
        }
        now.into_iter().zip(before).map(|(now, before)| Bucket { count: now.count - before.count, ..now }).collect()
    }
}

fn is_payment(labels: &str) -> bool {
    PAYMENTS.iter().any(|method| labels.contains(method))
}

/// Returns the histogram of payment latency, summed over all nodes.
fn payments(nodes: &[Interval<'_>]) -> Vec<Bucket> {
    merge_buckets(nodes.iter().flat_map(|node| node.histogram("jangbu_call_duration_seconds", is_payment)))
}

/// Returns a counter's increase per second, summed over the nodes, or `None` if no node has two samples.
fn rate(nodes: &[Interval<'_>], name: &str, wanted: impl Fn(&str) -> bool, seconds: f64) -> Option<f64> {
    let rates = nodes.iter().filter_map(|node| node.rate(name, &wanted, seconds));
    rates.reduce(|sum, rate| sum + rate)
}

/// Estimates a percentile from a histogram's buckets, or returns `None` if the histogram is empty.
/// Interpolates within a bucket, as Prometheus does. The result is at most the last finite bound.
fn percentile(share: f64, buckets: Vec<Bucket>) -> Option<f64> {
    let total = buckets.last().map(|bucket| bucket.count).filter(|count| *count > 0.0)?;
    let rank = share * total;
    let mut lower_bound = 0.0;
    let mut count_below = 0.0;
    for Bucket { upper_bound, count } in buckets {
        if count >= rank {
            if !upper_bound.is_finite() {
                return Some(lower_bound);
            }
            let share_of_bucket = if count > count_below { (rank - count_below) / (count - count_below) } else { 1.0 };
            return Some(lower_bound + (upper_bound - lower_bound) * share_of_bucket);
        }
        lower_bound = upper_bound;
        count_below = count;
    }
    None
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::testing::sample;

    #[test]
    fn rates_and_percentiles_are_of_the_time_between_two_samples() {
        let at = Instant::now();
        let view = View::between(&sample(at, 1_000, 500, 0), &sample(at + Duration::from_secs(2), 3_000, 598, 2));
        assert_eq!(view.events_per_second, 1_000.0);
        assert_eq!(view.shed_per_second, Some(1.0));
        // 98 of 100 took up to a millisecond, two up to two: the 99th lies in the middle of those.
        assert_eq!(view.payment_p99_seconds, Some(0.0015));
    }

    #[test]
    fn unknown_values_are_not_shown_as_zero() {
        let at = Instant::now();
        let view = View::between(&sample(at, 0, 0, 0), &sample(at + Duration::from_secs(1), 0, 0, 0));
        assert_eq!(view.payment_p99_seconds, None, "there were no payments");
        let [leader, follower, silent] = &view.nodes[..] else { panic!("{view:?}") };
        assert_eq!(leader.disk_free_share, Some(0.25));
        assert_eq!((follower.disk_free_share, follower.load), (None, None), "its monitoring port is disabled");
        assert_eq!((silent.node_id, silent.error.as_deref()), (None, Some("refused")));
    }

    #[test]
    fn a_single_sample_has_no_load_and_no_rate_of_shed_calls() {
        let only = sample(Instant::now(), 1_000, 500, 2);
        let view = View::between(&only, &only);
        assert_eq!(view.nodes[0].load, None);
        assert_eq!(view.shed_per_second, None);
    }

    #[test]
    fn percentiles_are_unknown_after_a_failed_fetch_of_metrics() {
        let at = Instant::now();
        let mut before = sample(at, 1_000, 500, 0);
        before.nodes[0].metrics = None;
        let view = View::between(&before, &sample(at + Duration::from_secs(1), 3_000, 598, 2));
        assert_eq!(view.payment_p99_seconds, None);
    }

    #[test]
    fn a_restarted_counter_has_grown_by_its_value() {
        let at = Instant::now();
        let view = View::between(&sample(at, 9, 500, 100), &sample(at + Duration::from_secs(1), 9, 10, 3));
        assert_eq!(view.shed_per_second, Some(3.0));
    }
}
