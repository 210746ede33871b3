//! Queries the status and the metrics of each node.
//!
//! Not here: rates, which need two samples (`view.rs`).

use std::time::{Duration, Instant};

use jangbu_shared::failure::Failure;
use tokio::task::JoinSet;

use crate::common::{
    connection::Global,
    http,
    nodes::{self, Node},
};

pub struct Sample {
    pub at: Instant,
    pub nodes: Vec<(Node, Option<Metrics>)>,
}

impl Sample {
    /// Queries all nodes concurrently.
    pub async fn take(global: &Global) -> Result<Sample, Failure> {
        let nodes = nodes::ask_all(global).await?;
        let at = Instant::now();
        let mut asking = JoinSet::new();
        for (place, node) in nodes.iter().enumerate() {
            let Some(address) = http::address(node) else { continue };
            let limit = global.timeout;
            asking.spawn(async move { (place, Metrics::fetch(&address, limit).await) });
        }
        let mut metrics_of: Vec<Option<Metrics>> = nodes.iter().map(|_| None).collect();
        for (place, metrics) in asking.join_all().await {
            metrics_of[place] = metrics;
        }
        Ok(Sample { at, nodes: nodes.into_iter().zip(metrics_of).collect() })
    }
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
        status.is_success().then(|| Metrics::parse(&body))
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

    /// Returns the least value that satisfies `wanted`, among all series of that name.
    pub fn least(&self, name: &str, wanted: impl Fn(f64) -> bool) -> Option<f64> {
        let values = self.0.iter().filter(|series| series.name == name).map(|series| series.value);
        values.filter(|value| wanted(*value)).reduce(f64::min)
    }

    /// Returns a histogram's upper bounds and cumulative counts, summed over the series whose labels satisfy `wanted`.
    pub fn buckets(&self, name: &str, wanted: impl Fn(&str) -> bool) -> Vec<(f64, f64)> {
        let name = format!("{name}_bucket");
        let mut buckets: Vec<(f64, f64)> = Vec::new();
        for series in self.0.iter().filter(|series| series.name == name && wanted(&series.labels)) {
            let Some(bound) = series.label("le").and_then(|le| le.parse::<f64>().ok()) else { continue };
            match buckets.iter_mut().find(|(known, _)| *known == bound) {
                Some((_, count)) => *count += series.value,
                None => buckets.push((bound, series.value)),
            }
        }
        buckets.sort_by(|one, other| one.0.total_cmp(&other.0));
        buckets
    }
}

impl Series {
    fn parse(line: &str) -> Option<Series> {
        let (series, value) = line.rsplit_once(' ')?;
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let labels = labels.strip_suffix('}').unwrap_or(labels);
        Some(Series { name: name.into(), labels: labels.into(), value: value.parse().ok()? })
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
        assert_eq!(metrics.buckets("jangbu_x_seconds", |_| true), [(0.5, 7.0), (f64::INFINITY, 9.0)]);
        assert_eq!(metrics.value("nothing"), None);
    }
}
