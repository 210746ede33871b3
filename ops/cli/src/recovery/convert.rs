//! `jangbu upgrade convert`: creates a new cluster's first node from data directories of an old format.
//!
//! 1. Locks and reads the directories of the old cluster's stopped nodes.
//! 2. Converts the most recently flushed state among them.
//! 3. Applies the entries that follow that state in the most recent log.
//! 4. Makes the node its new cluster's only member, with writes suspended, as a restore does.
//!
//! Invariants
//! * Unless the operator accepts a loss, the new cluster has every write that the old cluster acknowledged. Each such
//!   write is in a majority of the logs, and so in the most recent log of any nodes that intersect every majority.
//! * No node starts with the new directory until the conversion is complete.
//!
//! Not here: the old formats (`old_formats.rs`), and their backups (`backup/restore.rs`).

use std::{collections::BTreeSet, path::PathBuf};

use clap::Args;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_program::{
    failure::{Failure, Kind},
    interruption, output, text,
};
use jangbu_raft_store::{
    StoreError,
    recover::History,
    restore::{RestoreError, Restoring},
};
use serde::Serialize;

use super::{
    new_node::{self, NewNode},
    old_formats::{
        directory::{OldDirectory, Replica},
        workspace::Workspace,
    },
    recover::is_running,
};

const FLUSH_ADVICE: &str = "flush the log: start the old nodes with their own binary, stop all applications, and \
    take a backup with the old `jangbu backup run`. Then stop the nodes, and convert all their directories, or restore \
    that backup";

#[derive(Debug, Args)]
#[command(after_help = "Example:
  jangbu upgrade convert /var/lib/jangbu /mnt/copy-of-node-2 --into /var/lib/jangbu-new \\
    --node-id 4 --peer-address 10.0.1.5:7401 --client-address 10.0.1.5:7400

Stop all old nodes first. Their directories are only read. The new node is the only member of a new cluster, whose \
writes are suspended. If the command is interrupted, run it again. See docs/operating/upgrade.md for the whole \
procedure.")]
pub struct Arguments {
    /// The data_dir of each old node, or a copy that was made after the node had stopped. A majority of the voters is
    /// enough.
    #[arg(value_name = "OLD_DIR", required = true)]
    pub dirs: Vec<PathBuf>,
    #[command(flatten)]
    pub node: NewNode,
    /// Convert too few directories for a majority, and lose any writes that only the other nodes have.
    #[arg(long)]
    pub accept_data_loss: bool,
}

#[derive(Serialize)]
struct Converted {
    directory: PathBuf,
    node_id: u64,
    cluster_id: String,
    source_cluster_id: String,
    source_format: u32,
    /// The last log entry of the old cluster.
    log_index: u64,
    digest: String,
}

impl Arguments {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let NewNode { into, node_id, .. } = &self.node;
        let directories = self.open_directories()?;
        let source_format = directories[0].format.0;
        let source_cluster_id = text::hex(&directories[0].cluster_id);
        global.check_cluster_id(directories[0].path.display(), &source_cluster_id)?;
        self.node.check_directory()?;
        interruption::progress(format!("{} is unfinished, and the old directories are unchanged", into.display()));
        let source = format!("data directories of format {source_format} of cluster {source_cluster_id}");
        let workspace = Workspace::claim(into, &source)?;

        let replicas = directories.iter().map(|directory| directory.read(&workspace));
        let replicas: Vec<Replica> = replicas.collect::<Result<_, _>>().map_err(failed)?;
        let most_recent = replicas.iter().max_by_key(|replica| replica.history.last().log_id).expect("there is one");
        self.check_complete(&directories, &most_recent.history).await?;
        let entries = most_recent.entries.clone();

        // A flushed state has only committed entries, so the most recent log continues it, whichever node it is from.
        let most_flushed = replicas.into_iter().max_by_key(Replica::flushed_index).expect("there is one");
        let flushed_index = most_flushed.flushed_index();
        let (mut restoring, mut replay) = most_flushed.convert_state(&workspace, *node_id).await.map_err(failed)?;
        for entry in entries.into_iter().filter(|entry| Some(entry.log_id.index) > flushed_index) {
            replay.apply(&mut restoring, entry).await.map_err(failed)?;
            if let Some(doubt) = replay.doubt() {
                return Err(Failure::new(Kind::Conflict, doubt.to_string()).advise(FLUSH_ADVICE));
            }
            restoring.flush_if_due().await.map_err(failed)?;
        }

        let mark = restoring.mark().at;
        let converted = Converted {
            directory: into.clone(),
            node_id: *node_id,
            cluster_id: text::hex(&restoring.identity().cluster_id.unwrap_or_default()),
            source_cluster_id,
            source_format,
            log_index: mark.log_index,
            digest: text::hex(&mark.digest),
        };
        let detail = format!("from {source}, up to entry {}, digest {}", converted.log_index, converted.digest);
        self.finish(restoring, detail).await?;
        output::show(global.output, &converted, text_of)
    }

    /// Locks the old directories. Fails unless they all have the same cluster and format.
    fn open_directories(&self) -> Result<Vec<OldDirectory>, Failure> {
        let mut directories: Vec<OldDirectory> = Vec::new();
        for path in &self.dirs {
            if !path.join("identity").exists() {
                let why = format!("{} is not a node's data directory: it has no `identity` file", path.display());
                return Err(Failure::usage(why).advise("specify the data_dir from the old node's configuration"));
            }
            let directory = OldDirectory::open(path).map_err(|error| failed(error.into()))?;
            if let Some(first) = directories.first()
                && (first.cluster_id != directory.cluster_id || first.format != directory.format)
            {
                let why = format!("{} has another cluster or format than {}", path.display(), first.path.display());
                return Err(Failure::new(Kind::Conflict, why).advise("specify only the directories of one cluster"));
            }
            directories.push(directory);
        }
        Ok(directories)
    }

    /// Fails if the old cluster may have acknowledged writes that aren't in `history`, or may still do so.
    async fn check_complete(&self, directories: &[OldDirectory], history: &History) -> Result<(), Failure> {
        for (id, node) in history.membership().nodes().filter(|(_, node)| !node.read_replica) {
            if is_running(&node.peer_address).await {
                let why = format!("node {id} of the old cluster is accepting connections at {}", node.peer_address);
                return Err(Failure::new(Kind::Conflict, why).advise("stop all old nodes, and prevent their restart"));
            }
        }

        let node_ids: BTreeSet<u64> = directories.iter().map(|directory| directory.node_id).collect();
        if history.intersects_every_quorum(&node_ids) || self.accept_data_loss {
            return Ok(());
        }
        let others = history.membership().voter_ids().filter(|id| !node_ids.contains(id));
        let others: Vec<String> = others.map(|id| id.to_string()).collect();
        let why =
            format!("voters {} may have acknowledged writes that these directories don't have", others.join(", "));
        Err(Failure::new(Kind::Conflict, why).advise(
            "add their directories, or copies of them. If they are lost, restore a backup, or use --accept-data-loss",
        ))
    }

    /// Writes the state to disk, and lets a node start with it as the only member of a new cluster.
    async fn finish(&self, mut restoring: Restoring, detail: String) -> Result<(), Failure> {
        new_node::check_node_id(self.node.node_id, restoring.highest_node_id())?;
        restoring.persist().await.map_err(failed)?;
        let last = restoring.last().expect("a history has at least one entry");
        new_node::create_cluster(&restoring, last, self.node.info(), detail).await.map_err(failed)?;
        drop(restoring);
        new_node::mark_finished(&self.node.into)
    }
}

fn text_of(converted: &Converted) -> String {
    let pairs = output::pairs([
        ("directory", converted.directory.display().to_string()),
        ("new cluster", converted.cluster_id.clone()),
        ("old cluster", format!("{}, format {}", converted.source_cluster_id, converted.source_format)),
        ("last entry", text::grouped(converted.log_index)),
        ("digest", converted.digest.clone()),
    ]);
    format!("{pairs}\n\n{}", new_node::instructions(converted.node_id, &converted.directory))
}

/// Converts an error of the old or the new directory to a failure with advice.
fn failed(error: RestoreError) -> Failure {
    const USE_ANOTHER_SOURCE: &str = "convert the directories of the other nodes, or restore a backup";
    match &error {
        RestoreError::Store(StoreError::Refused { .. } | StoreError::DirectoryInUse { .. }) => {
            Failure::new(Kind::Conflict, error.to_string())
                .advise("specify the data_dir of each stopped old node, and omit any that can't be used")
        }
        RestoreError::Malformed(malformed) if malformed.field == "entry" => {
            Failure::new(Kind::Conflict, error.to_string()).advise(FLUSH_ADVICE)
        }
        // The error's own text would advise replacing the node.
        RestoreError::Store(StoreError::Damaged { path, offset, reason, .. }) => {
            let why = format!("damaged data in {} at byte {offset}: {reason}", path.display());
            Failure::new(Kind::Unhealthy, why).advise(USE_ANOTHER_SOURCE)
        }
        RestoreError::Malformed(_) | RestoreError::Store(StoreError::Corrupt(_) | StoreError::DamagedState(_)) => {
            Failure::new(Kind::Unhealthy, error.to_string()).advise(USE_ANOTHER_SOURCE)
        }
        _ => Failure::general(error.to_string()).advise("check the disk, and then run the same command again"),
    }
}
