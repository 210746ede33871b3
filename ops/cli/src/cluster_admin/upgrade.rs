//! `jangbu upgrade`: shows and raises the cluster's version, which is independent of the binaries' versions.
//!
//! Binaries are upgraded one node at a time. Until the cluster's version is raised, log entries and snapshots stay in
//! the old format, and the old binary can be used again.
//!
//! Not here: `upgrade convert` (`recovery/convert.rs`).

use clap::Subcommand;
use jangbu_cluster::{connection::GlobalOptions, nodes};
use jangbu_program::{failure::Failure, output};
use jangbu_proto::cluster::v1::FinalizeUpgradeReply;
use serde::Serialize;

use crate::recovery::convert;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the cluster version and the newest version that each node supports.
    Status,
    /// Raise the cluster version to the newest version that all nodes support. After this, older binaries can no longer
    /// be used.
    #[command(after_help = "Examples:\n  jangbu upgrade finalize --dry-run\n  jangbu upgrade finalize")]
    Finalize {
        /// Show what would happen without making any changes.
        #[arg(long)]
        dry_run: bool,
    },
    /// Convert the data directories of a stopped cluster from an old format, into the first node of a new cluster.
    Convert(convert::Arguments),
}

#[derive(Serialize)]
struct Upgrade {
    version_before: u32,
    version: u32,
    raised: bool,
    nodes: Vec<NodeVersion>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct NodeVersion {
    node_id: u64,
    binary_version: String,
    cluster_version_max: u32,
}

impl Upgrade {
    fn new(reply: FinalizeUpgradeReply, dry_run: bool) -> Upgrade {
        let nodes = reply.nodes.into_iter().map(|node| NodeVersion {
            node_id: node.node_id,
            binary_version: node.binary_version,
            cluster_version_max: node.cluster_version_max,
        });
        Upgrade {
            version_before: reply.version_before,
            version: reply.version,
            raised: !dry_run && reply.version > reply.version_before,
            nodes: nodes.collect(),
            warnings: reply.warnings,
        }
    }

    fn text(&self) -> String {
        let rows = self
            .nodes
            .iter()
            .map(|node| [node.node_id.to_string(), node.binary_version.clone(), node.cluster_version_max.to_string()]);
        let table = output::table(&["node", "binary", "supports up to"], rows);
        let verdict = match (self.raised, self.version > self.version_before) {
            (true, _) => format!("the cluster is now at version {} (previously {})", self.version, self.version_before),
            (false, true) => format!(
                "the cluster is at version {}, and all nodes support version {}; to upgrade, run: jangbu upgrade \
                 finalize",
                self.version_before, self.version
            ),
            (false, false) => format!("the cluster is at version {}, the newest that all nodes support", self.version),
        };
        let mut lines = vec![table, verdict];
        lines.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        lines.join("\n")
    }
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let dry_run = match self {
            Command::Status => true,
            Command::Finalize { dry_run } => dry_run,
            Command::Convert(arguments) => return arguments.run(global).await,
        };
        let (leader, _) = nodes::leader(global).await?;
        let upgrade = Upgrade::new(leader.finalize_upgrade(dry_run).await?, dry_run);
        output::show(global.output, &upgrade, Upgrade::text)
    }
}
