//! Queries the status and the metrics of each node.
//!
//! Not here: rates, which need two samples (`view.rs`).

use std::time::{Duration, Instant};

use jangbu_program::failure::Failure;
use tokio::task::JoinSet;

use crate::{
    connection::GlobalOptions,
    http,
    nodes::{self, Node, NodeStatus},
};

/// The statuses and the metrics of all nodes at one time.
pub struct Sample {
    pub at: Instant,
    pub nodes: Vec<NodeSample>,
}

impl Sample {
    /// Queries all nodes concurrently.
    pub async fn take(global: &GlobalOptions) -> Result<Sample, Failure> {
        let nodes = nodes::ask_all_for_health(global).await?;
        let at = Instant::now();
        let mut asking = JoinSet::new();
        for (place, node) in nodes.iter().enumerate() {
            let Some(address) = http::metrics_address(node) else { continue };
            let limit = global.timeout;
            asking.spawn(async move { (place, Metrics::fetch(&address, limit).await) });
        }
        let mut nodes: Vec<NodeSample> = nodes.into_iter().map(|node| NodeSample { node, metrics: None }).collect();
        for (place, metrics) in asking.join_all().await {
            nodes[place].metrics = metrics;
        }
        Ok(Sample { at, nodes })
    }

    /// Returns the statuses of the nodes that responded.
    pub fn statuses(&self) -> impl Iterator<Item = &NodeStatus> {
        self.nodes.iter().filter_map(NodeSample::status)
    }

    /// Returns the sample of the node with this id, if that node responded.
    pub fn find(&self, node_id: u64) -> Option<&NodeSample> {
        self.nodes.iter().find(|sample| sample.status().is_some_and(|status| status.node_id == node_id))
    }

    /// Returns the time at which the newest backup was complete, in seconds since 1970, or 0 if there is no backup.
    /// Returns `None` if no node's metrics can be read.
    pub fn newest_backup_s(&self) -> Option<f64> {
        let metrics = self.nodes.iter().filter_map(|sample| sample.metrics.as_ref());
        metrics.filter_map(|metrics| metrics.value("jangbu_backup_newest_timestamp_seconds")).reduce(f64::max)
    }

    /// Returns a copy of the nodes without their metrics.
    pub fn to_nodes(&self) -> Vec<Node> {
        self.nodes.iter().map(|sample| sample.node.clone()).collect()
    }
}

/// The status and the metrics of one node.
pub struct NodeSample {
    pub node: Node,
    /// The node's metrics, or `None` if they couldn't be fetched.
    pub metrics: Option<Metrics>,
}

impl NodeSample {
    pub fn status(&self) -> Option<&NodeStatus> {
        self.node.status.as_ref()
    }
}

/// A bucket of a cumulative histogram.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bucket {
    pub upper_bound: f64,
    /// The number of observations up to the upper bound, including those of all lower buckets.
    pub count: f64,
}

/// Adds up the buckets that have the same upper bound, and returns the sums in the order of their bounds.
pub fn merge_buckets(buckets: impl IntoIterator<Item = Bucket>) -> Vec<Bucket> {
    let mut sums: Vec<Bucket> = Vec::new();
    for bucket in buckets {
        match sums.iter_mut().find(|sum| sum.upper_bound == bucket.upper_bound) {
            Some(sum) => sum.count += bucket.count,
            None => sums.push(bucket),
        }
    }
    sums.sort_by(|one, other| one.upper_bound.total_cmp(&other.upper_bound));
    sums
}

/// The response of `/metrics`: one line per series.
#[derive(Debug, Default, PartialEq)]
pub struct Metrics(Vec<Series>);

#[derive(Debug, PartialEq)]
struct Series {
    name: String,
    labels: String,
    value: f64,
}

impl Metrics {
    /// Fetches a node's metrics. Returns `None` if the node sends an error, or no response within `limit`.
    async fn fetch(address: &str, limit: Duration) -> Option<Metrics> {
        let (status, body) = http::get(address, "/metrics", limit).await?;
        if status.is_success() { Some(Metrics::parse(&body)) } else { None }
    }

    pub fn parse(text: &str) -> Metrics {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        Metrics(lines.filter_map(Series::parse).collect())
    }

    /// Sums all series of that name whose labels satisfy `wanted`.
    pub fn sum(&self, name: &str, wanted: impl Fn(&str) -> bool) -> f64 {
        self.0.iter().filter(|series| series.name == name && wanted(&series.labels)).map(|series| series.value).sum()
    }

    pub fn value(&self, name: &str) -> Option<f64> {
        self.0.iter().find(|series| series.name == name).map(|series| series.value)
    }

    /// Returns a histogram's buckets, summed over the series whose labels satisfy `wanted`.
    pub fn buckets(&self, name: &str, wanted: impl Fn(&str) -> bool) -> Vec<Bucket> {
        let name = format!("{name}_bucket");
        let matching = self.0.iter().filter(|series| series.name == name && wanted(&series.labels));
        merge_buckets(matching.filter_map(Series::bucket))
    }
}

impl Series {
    fn parse(line: &str) -> Option<Series> {
        let (series, value) = line.rsplit_once(' ')?;
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let labels = labels.strip_suffix('}').unwrap_or(labels);
        Some(Series { name: name.into(), labels: labels.into(), value: value.parse().ok()? })
    }

    /// Returns the series as a bucket of a histogram, or `None` if it has no upper bound (the label `le`).
    fn bucket(&self) -> Option<Bucket> {
        let upper_bound = self.label("le")?.parse().ok()?;
        Some(Bucket { upper_bound, count: self.value })
    }

    /// Returns the value of a label. Assumes that values contain no quotes and no commas.
    fn label(&self, name: &str) -> Option<&str> {
        let labels = self.labels.split(',').filter_map(|label| label.split_once('='));
        labels.into_iter().find(|(known, _)| *known == name).map(|(_, value)| value.trim_matches('"'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_parsed() {
        let metrics = Metrics::parse(
            "# TYPE jangbu_shed counter\n\
             jangbu_shed_total{node=\"1\",class=\"start\"} 3\n\
             jangbu_shed_total{node=\"1\",class=\"read\"} 4\n\
             jangbu_ready{node=\"1\"} 1\n\
             jangbu_x_seconds_bucket{le=\"+Inf\",node=\"1\",method=\"b\"} 9\n\
             jangbu_x_seconds_bucket{le=\"0.5\",node=\"1\",method=\"a\"} 2\n\
             jangbu_x_seconds_bucket{le=\"0.5\",node=\"1\",method=\"b\"} 5\n\
             # EOF\n",
        );
        assert_eq!(metrics.value("jangbu_ready"), Some(1.0));
        assert_eq!(metrics.sum("jangbu_shed_total", |_| true), 7.0);
        assert_eq!(metrics.sum("jangbu_shed_total", |labels| labels.contains("\"read\"")), 4.0);
        assert_eq!(
            metrics.buckets("jangbu_x_seconds", |_| true),
            [Bucket { upper_bound: 0.5, count: 7.0 }, Bucket { upper_bound: f64::INFINITY, count: 9.0 }]
        );
        assert_eq!(metrics.value("nothing"), None);
    }
}
