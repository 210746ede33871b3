//! `jangbu cluster`: creates a cluster, shows its status and health, and resolves problems with its time.

use std::collections::BTreeSet;

use clap::Subcommand;
use jangbu_client::ClusterId;
use jangbu_cluster::{
    connection::GlobalOptions,
    health::{Health, health_text},
    nodes::{self, Node, NodeStatus, newest_status},
};
use jangbu_program::{
    failure::{Failure, Kind},
    output, text,
};

use crate::cluster_admin::{member, time};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a cluster from new nodes. Run this once, against one of the nodes.
    #[command(after_help = "Example:
  jangbu cluster init 10.0.1.5:7401,10.0.2.5:7401,10.0.3.5:7401 --endpoints 10.0.1.5:7400")]
    Init {
        /// Comma-separated peer addresses of all nodes (host:port).
        #[arg(value_delimiter = ',', required = true)]
        peers: Vec<String>,
        /// Use this cluster id instead of a random one. Use it only for development: clients can't tell two clusters
        /// with the same id apart.
        #[arg(long, value_name = "ID")]
        new_cluster_id: Option<ClusterId>,
    },
    /// Show the status of each node, and the cluster's id.
    #[command(after_help = "Examples:\n  jangbu cluster status\n  jangbu cluster status -o json")]
    Status,
    /// Check that every node is ready, a leader is elected, writes aren't suspended, and the replicas agree. Exits with
    /// code 3 if a check fails, 4 if there is no leader, and 4 or 5 if no node could be queried.
    #[command(after_help = "Example:\n  jangbu cluster health && echo healthy")]
    Health,
    /// Make the nodes follow their clocks again after a jump ahead. Use it only if the clocks are right, because log
    /// time can't move back.
    #[command(after_help = "Example:\n  jangbu cluster accept-clock 2027-02-17T10:00:00+09:00")]
    AcceptClock {
        /// The current time (RFC 3339), from a source other than the nodes' time server. A node refuses if its clock
        /// differs by more than 5 minutes.
        #[arg(value_parser = text::timestamp)]
        current_time: u64,
    },
    /// Acknowledge that log time is ahead of the clocks, so that the health check passes until the next jump.
    #[command(after_help = "Example:\n  jangbu cluster acknowledge-log-time")]
    AcknowledgeLogTime,
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        match self {
            Command::Init { peers, new_cluster_id } => {
                if global.cluster_id.is_some() {
                    return Err(Failure::usage("a new cluster generates its own id")
                        .advise("omit --cluster-id and unset JANGBU_CLUSTER_ID"));
                }
                let operator = global.operator(&global.endpoints()?[0])?;
                let reply = operator.initialize(peers, new_cluster_id).await?;
                member::show(global.output, &reply)
            }
            Command::Status => {
                let nodes = nodes::ask_all(global).await?;
                output::show(global.output, &nodes, |nodes| status_text(nodes))?;
                nodes::check_any_answer(&nodes)
            }
            Command::Health => {
                let nodes = nodes::ask_all_for_health(global).await?;
                let health = Health::of(&nodes);
                output::show(global.output, &health, health_text)?;
                nodes::check_any_answer(&nodes)?;
                health.verdict()
            }
            Command::AcceptClock { current_time } => time::accept_clock(global, current_time).await,
            Command::AcknowledgeLogTime => time::acknowledge_log_time(global).await,
        }
    }
}

/// Formats a table with a row for each node: its status, or the reason why the status is missing. The cluster's id
/// follows the table.
fn status_text(nodes: &[Node]) -> String {
    let newest = newest_status(nodes);
    let role = |status: &NodeStatus| match newest {
        _ if status.cluster_id.is_empty() => "not in a cluster".into(),
        // The node was removed, and doesn't know it yet.
        Some(newest) if !newest.is_member(status.node_id) => "not a member".into(),
        _ => status.role.clone(),
    };
    let rows = nodes.iter().map(|node| match &node.status {
        Some(status) => vec![
            status.node_id.to_string(),
            status.data_center.clone(),
            node.endpoint.clone(),
            role(status),
            status.term.to_string(),
            status.committed_index.to_string(),
            status.applied_index.to_string(),
            text::grouped(status.accounts_count),
            text::grouped(status.events_count),
            status.digest.chars().take(12).collect(),
            if status.ready { "yes".into() } else { format!("no: {}", status.not_ready_because) },
        ],
        None => vec![
            node.member.as_ref().map_or_else(|| "?".into(), |member| member.node_id.to_string()),
            node.member.as_ref().map_or_else(|| "-".into(), |member| member.data_center.clone()),
            node.endpoint.clone(),
            match &node.refusal {
                Some(refusal) if refusal.kind == Kind::Denied => format!("denied: {refusal}"),
                Some(refusal) => format!("refused: {refusal}"),
                None => format!("no response: {}", node.error.as_deref().unwrap_or("")),
            },
        ],
    });
    let mut text = output::table(
        &[
            "node",
            "data centre",
            "endpoint",
            "role",
            "term",
            "committed",
            "applied",
            "accounts",
            "events",
            "digest",
            "ready",
        ],
        rows,
    );
    let statuses = nodes.iter().filter_map(|node| node.status.as_ref());
    let ids: BTreeSet<&str> = statuses.map(|status| status.cluster_id.as_str()).filter(|id| !id.is_empty()).collect();
    for id in ids {
        text += &format!("\n\ncluster id: {id}");
    }
    text
}

#[cfg(test)]
mod tests {
    use jangbu_cluster::testing::gone;

    use super::*;

    #[test]
    fn the_status_names_a_member_that_is_down() {
        let member = nodes::Member { node_id: 3, data_center: "busan".into() };
        let text = status_text(&[Node { member: Some(member), ..gone("a") }, gone("b")]);
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words.contains("3 busan a no response") && words.contains("? - b no response"), "{text}");
    }

    #[test]
    fn the_status_shows_a_denial_as_one() {
        let text = status_text(&[Node { refusal: Some(Failure::new(Kind::Denied, "revoked")), ..gone("a") }]);
        assert!(text.contains("denied: revoked") && !text.contains("no response"), "{text}");
    }
}
