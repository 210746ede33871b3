//! `jangbu recover`: makes one survivor the only member of a new cluster, after a majority was lost permanently.
//!
//! The first call shows what would be kept and what may be lost, and changes nothing. The second call, with the index
//! that the first one showed, performs the recovery. Both calls make the same checks, and so does a call that finishes
//! an interrupted recovery.
//!
//! Invariants
//! * The new cluster has the most recent history among the survivor, the compared survivors and the backup.
//! * Except for a copy, the recovery is refused while another voter or learner can be reached.
//! * The index must be given, and still be the last one.
//!
//! Not here: the changes to the directory (`raft-store/src/recover.rs`), how the old nodes stop
//! (`node/src/group/stop_notice.rs`), a cluster without survivors (`jangbu backup restore`).

mod archive;
mod report;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{ArgGroup, Args};
use futures_util::future::join_all;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_program::{
    clock,
    failure::{Failure, Kind},
    interruption,
    output::{self, shell_word},
    text,
};
use jangbu_raft_store::{
    DirectoryStatus, StoreError,
    recover::{History, NewCluster, Survivor},
    restore::{AuditNote, RestoreError},
};
use jangbu_transport::{TcpTransport, Transport as _};
use tokio::time::timeout;

use self::{
    archive::{Addition, Archive},
    report::{Compared, Report},
};
use super::{Divergence, backup::LocationArguments};
use crate::monitoring::inspect::{self, DataDir};

/// The time limit for a connection to another member, which is on the same network or lost.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

const USE_ANOTHER_SOURCE: &str = "recover another survivor, or restore a backup (jangbu backup restore)";

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("source").required(true), after_help = "Examples:
  # show what would be kept and what may be lost
  jangbu recover /var/lib/jangbu --backup s3://bank-backup/main --key-file k --compare /mnt/node-2
  # recover; the first command prints this command, with the index
  … --accept-data-loss-after 120345
  # rehearse with a copy of a directory, or read the data of a superseded node
  jangbu recover /tmp/copy --copy --no-backup

The survivor becomes the only member of a new cluster, whose writes are suspended. Without --copy, the old cluster is \
stopped permanently once you allow writes on the new one. If a majority of the voters can be restarted with their disks \
intact, do that instead. If the command is interrupted, run it again. See docs/operating/recovery.md for the whole \
procedure.")]
pub struct Arguments {
    /// The data_dir of a stopped voter or learner. Run the command as its owner.
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// The cluster's backup: a directory, or s3://BUCKET/PREFIX. Entries that only the backup has are kept too.
    #[arg(long, value_name = "LOCATION", group = "source")]
    pub backup: Option<String>,
    /// Recover without a backup, and lose any entries that only the backup has.
    #[arg(long, group = "source")]
    pub no_backup: bool,
    /// A file containing the backup encryption key (64 hexadecimal digits).
    #[arg(long, value_name = "FILE", env = "JANGBU_BACKUP_KEY_FILE", hide_env_values = true)]
    pub key_file: Option<PathBuf>,
    /// The data_dir of another stopped survivor, or a copy that was made after it was disabled. May be repeated.
    #[arg(long, value_name = "DIR")]
    pub compare: Vec<PathBuf>,
    /// DIR is a copy of a node's directory. The old cluster is never stopped, and may be running.
    #[arg(long)]
    pub copy: bool,
    /// The last entry that is kept, as shown when you run the command without this option. Confirms the recovery.
    #[arg(long, value_name = "INDEX")]
    pub accept_data_loss_after: Option<u64>,
    /// Accept a log whose tail or anchor file is missing, and report the loss. Also applies to --compare.
    #[arg(long)]
    pub accept_short_log: bool,
}

/// A recovery that has passed all checks.
struct Plan {
    survivor: Survivor,
    archive: Option<Archive>,
    addition: Addition,
    /// The history that the new cluster will have.
    history: History,
    compared: Vec<Compared>,
    is_lossless: bool,
    /// The cluster that has already superseded the old one, according to any of the directories.
    earlier_successor: Option<[u8; 16]>,
}

impl Arguments {
    /// Shows what the new cluster would have, and recovers if `--accept-data-loss-after` names its last entry. Without
    /// that option, it changes nothing, and fails with the command that confirms.
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let plan = self.plan(global).await?;
        let mut report = self.report(&plan);
        let last = report.last_index;
        match self.accept_data_loss_after {
            None => {
                output::show(global.output, &report, Report::text)?;
                let effect = if self.copy { "recover the copy" } else { "recover" };
                Err(conflict(
                    "nothing was changed: confirmation is required",
                    format!("to {effect}: {} --accept-data-loss-after {last}", self.preview_command()),
                ))
            }
            Some(confirmed) if confirmed != last => Err(conflict(
                format!("the last entry is {last}, not {confirmed}"),
                "run the command without --accept-data-loss-after first; if the backup is still growing, the old \
                 cluster is running",
            )),
            Some(_) => {
                let recovery = self.recover(plan, report.audit_detail());
                let new_cluster_id = interruption::track("the recovery", recovery).await?;
                report.recovered = true;
                report.new_cluster_id = Some(text::hex(&new_cluster_id));
                output::show(global.output, &report, Report::text)
            }
        }
    }

    /// Works out the new cluster's history, and fails if this survivor must not be recovered. Changes nothing.
    async fn plan(&self, global: &GlobalOptions) -> Result<Plan, Failure> {
        inspect::check_owner(&self.dir)?;
        let survivor = self.open(&self.dir)?;
        self.check_survivor(&survivor)?;
        global.check_cluster_id(self.dir.display(), &text::hex(&survivor.cluster_id))?;
        let archive = self.open_backup(global, &survivor).await?;

        let mut earlier_successor = survivor.successor();
        let mut intact_logs = BTreeSet::new();
        if survivor.lost_end.is_none() {
            intact_logs.insert(survivor.node_id);
        }
        let mut compared = vec![Compared::from(&survivor)];
        for dir in &self.compare {
            let other = self.open(dir)?;
            compared.push(Compared::from(&other));
            check_compared(&survivor, &other, archive.as_ref())?;
            earlier_successor = earlier_successor.or(other.successor());
            if other.lost_end.is_none() && !other.was_interrupted() {
                intact_logs.insert(other.node_id);
            }
        }

        let mut history = survivor.history.clone();
        let addition = match &archive {
            Some(archive) => self.complete_from_backup(&survivor, archive, &mut history).await?,
            None => Addition::default(),
        };
        if !self.copy {
            check_others_are_lost(survivor.node_id, &history).await?;
        }

        // If the backup has more than the survivors, a compared directory is out of date. An interrupted attempt may
        // have erased that evidence, and the evidence of a short log.
        let are_logs_trusted = addition.entries_count == 0 && !survivor.was_interrupted();
        let has_ledger_continued = self.copy || earlier_successor.is_some();
        let is_lossless = are_logs_trusted && !has_ledger_continued && history.intersects_every_quorum(&intact_logs);
        Ok(Plan { survivor, archive, addition, history, compared, is_lossless, earlier_successor })
    }

    /// Locks and reads the directory of a stopped voter or learner.
    fn open(&self, dir: &Path) -> Result<Survivor, Failure> {
        let inspector = inspect::open(&DataDir { dir: dir.to_owned() })?.accept_lost_end(self.accept_short_log);
        let survivor = Survivor::open(dir, inspector).map_err(store_failure)?;
        if survivor.history.member(survivor.node_id).is_some_and(|node| node.read_replica) {
            return Err(conflict(
                format!("{} belongs to a read replica, which is never a survivor", dir.display()),
                "specify only the directories of voters and learners",
            ));
        }
        if survivor.is_state_damaged {
            output::note(format!(
                "warning: {} has damaged state. After a recovery, the node can be repaired only from its own snapshot. \
                 Start the node once before you recover it, and keep the directories of all other survivors",
                dir.display()
            ));
        }
        Ok(survivor)
    }

    /// Fails if the survivor isn't a member, or can run by itself.
    fn check_survivor(&self, survivor: &Survivor) -> Result<(), Failure> {
        let node_id = survivor.node_id;
        if survivor.history.member(node_id).is_none() {
            let why = format!("node {node_id} isn't a member: it was removed, or hadn't finished joining");
            return Err(conflict(why, USE_ANOTHER_SOURCE));
        }
        if survivor.was_removed && !self.copy {
            return Err(conflict(
                format!("node {node_id} was removed from the cluster, so it can't stop the old nodes"),
                format!("{USE_ANOTHER_SOURCE}; if there is neither, recover a copy of this directory with --copy"),
            ));
        }
        let can_start = survivor.status == DirectoryStatus::Active && survivor.lost_end.is_none();
        let voters: BTreeSet<u64> = survivor.history.membership().voter_ids().collect();
        if voters == BTreeSet::from([node_id]) && can_start && !self.copy {
            return Err(conflict(
                format!("node {node_id} is already the only voter of cluster {}", text::hex(&survivor.cluster_id)),
                "start the node: it doesn't need any other nodes",
            ));
        }
        Ok(())
    }

    /// Opens the backup, if one was given. Fails if it is of another cluster than the survivor.
    async fn open_backup(&self, global: &GlobalOptions, survivor: &Survivor) -> Result<Option<Archive>, Failure> {
        let Some(location) = &self.backup else { return Ok(None) };
        let arguments = LocationArguments { location: location.clone(), key_file: self.key_file.clone() };
        let repository = arguments.existing(global).await?;
        let cluster_id = text::hex(&survivor.cluster_id);
        if repository.cluster_id() != cluster_id {
            return Err(conflict(
                format!("{location} is a backup of cluster {}, not of {cluster_id}", repository.cluster_id()),
                "specify the backup of the survivor's cluster",
            ));
        }
        Archive::read(repository).await.map(Some)
    }

    /// Adds the backup's entries to the survivor's history. Fails if only a restore can keep them.
    async fn complete_from_backup(
        &self,
        survivor: &Survivor,
        archive: &Archive,
        history: &mut History,
    ) -> Result<Addition, Failure> {
        let why = if archive.has_gap_after(history) {
            let committed = history.committed().log_id.index;
            format!("its log has a gap after the node's last committed entry, {committed}")
        } else {
            let addition = archive.complete(history).await?;
            if history.member(survivor.node_id).is_some() {
                return Ok(addition);
            }
            "it shows that the node was removed from the cluster".into()
        };
        let member_ids = history.membership().nodes().map(|(id, _)| *id);
        let highest_id = member_ids.fold(survivor.highest_node_id.max(archive.highest_node_id().await?), u64::max);
        Err(conflict(
            format!("the backup is more recent than node {}, but {why}", survivor.node_id),
            format!("restore the backup instead: {}", self.restore_command(survivor, highest_id + 1)),
        ))
    }

    /// Creates the new cluster, and returns its id.
    async fn recover(&self, plan: Plan, detail: String) -> Result<[u8; 16], Failure> {
        let old_backup = plan.archive.as_ref().map(Archive::extent).transpose()?;
        let mut recovery = plan.survivor.begin(plan.history.last().log_id).await.map_err(store_failure)?;
        if let Some(archive) = &plan.archive {
            archive.copy(&plan.addition, &mut recovery).await?;
        }
        let note = AuditNote {
            actor: super::operator_name(),
            action: jangbu_raft_store::control::NOTE_RECOVER.into(),
            detail,
            time: clock::now_ns(),
        };
        let cluster = NewCluster { id: rand::random(), supersedes_old_cluster: !self.copy, old_backup, note };
        recovery.finish(&cluster).await.map_err(store_failure)?;
        Ok(cluster.id)
    }

    fn report(&self, plan: &Plan) -> Report {
        let committed = plan.history.committed();
        Report {
            survivor: (&plan.survivor).into(),
            compared: plan.compared.clone(),
            backup_entries_count: plan.archive.as_ref().map(|_| plan.addition.entries_count),
            dropped_entries_count: plan.addition.dropped_count,
            last_index: plan.history.last().log_id.index,
            diverges_after: Divergence::new(committed.log_id.index, committed.time),
            is_lossless: plan.is_lossless,
            is_copy: self.copy,
            earlier_successor_id: plan.earlier_successor.map(|id| text::hex(&id)),
            recovered: false,
            new_cluster_id: None,
        }
    }

    /// Returns this command without its confirmation.
    fn preview_command(&self) -> String {
        let mut command = format!("jangbu recover {}", shell_word(self.dir.display()));
        command += &match self.backup_arguments() {
            Some(arguments) => format!(" --backup {arguments}"),
            None => " --no-backup".to_owned(),
        };
        for dir in &self.compare {
            command += &format!(" --compare {}", shell_word(dir.display()));
        }
        if self.copy {
            command += " --copy";
        }
        if self.accept_short_log {
            command += " --accept-short-log";
        }
        command
    }

    /// Returns the command that restores the backup for a new node on the survivor's machine.
    fn restore_command(&self, survivor: &Survivor, node_id: u64) -> String {
        let backup = self.backup_arguments().unwrap_or_default();
        let node = survivor.history.member(survivor.node_id).cloned().unwrap_or_default();
        format!(
            "jangbu backup restore {backup} --into EMPTY_DIR --node-id {node_id} --peer-address {} --client-address {}",
            shell_word(node.peer_address),
            shell_word(node.client_address),
        )
    }

    /// Returns the backup's location and its key file as they are typed, or `None` without a backup.
    fn backup_arguments(&self) -> Option<String> {
        let location = shell_word(self.backup.as_ref()?);
        Some(match &self.key_file {
            Some(key_file) => format!("{location} --key-file {}", shell_word(key_file.display())),
            None => location,
        })
    }
}

/// Fails if another survivor is of another cluster, or would give the new cluster a more recent history.
fn check_compared(survivor: &Survivor, other: &Survivor, archive: Option<&Archive>) -> Result<(), Failure> {
    let dir = other.data_dir.display();
    if other.cluster_id != survivor.cluster_id {
        return Err(conflict(
            format!(
                "{dir} belongs to cluster {}, but {} belongs to cluster {}",
                text::hex(&other.cluster_id),
                survivor.data_dir.display(),
                text::hex(&survivor.cluster_id)
            ),
            "if that node was recovered already, start it: a second recovery would create a second ledger",
        ));
    }

    // Of two survivors that the backup is ahead of, the better one is the one that the backup's log can continue.
    let rank = |history: &History| match archive {
        Some(archive) => (archive.last_entry_with(history), !archive.has_gap_after(history)),
        None => (history.last().log_id, true),
    };
    if other.was_interrupted() && rank(&other.history) >= rank(&survivor.history) {
        return Err(conflict(format!("a recovery of {dir} has begun"), "finish that recovery instead"));
    }
    if rank(&other.history) <= rank(&survivor.history) {
        return Ok(());
    }
    let advice = match other.history.member(other.node_id) {
        // A recovered copy on this machine wouldn't be at the address where the old nodes look for that node.
        Some(node) => format!(
            "recover node {} instead, on its own machine ({}), and compare this directory there",
            other.node_id, node.peer_address
        ),
        None => {
            "that node isn't a member, so it can't be recovered: omit it from --compare to discard its entries".into()
        }
    };
    let theirs = other.history.last().log_id;
    let ours = survivor.history.last().log_id;
    let why = format!(
        "{dir} has a more recent log: entry {} of term {}, compared with entry {} of term {}",
        theirs.index, theirs.leader_id.term, ours.index, ours.leader_id.term
    );
    Err(conflict(why, advice))
}

/// Fails if another voter or learner accepts connections.
async fn check_others_are_lost(node_id: u64, history: &History) -> Result<(), Failure> {
    let others = history.membership().nodes().filter(|(id, node)| **id != node_id && !node.read_replica);
    let checks = others.map(|(id, node)| async move {
        if !is_running(&node.peer_address).await {
            return Ok(());
        }
        Err(conflict(
            format!("node {id} is accepting connections at {}, so it isn't lost", node.peer_address),
            "if a majority can be started, do that; otherwise disable that node, and add its directory with --compare",
        ))
    });
    join_all(checks).await.into_iter().collect()
}

/// Returns whether a process accepts connections at a member's peer address.
pub async fn is_running(peer_address: &str) -> bool {
    let connecting = TcpTransport.connect(peer_address.to_owned());
    timeout(CONNECT_TIMEOUT, connecting).await.is_ok_and(|connected| connected.is_ok())
}

fn conflict(why: impl Into<String>, advice: impl Into<String>) -> Failure {
    Failure::new(Kind::Conflict, why).advise(advice)
}

/// Converts an error of the survivor's directory to a failure with advice.
fn store_failure(error: RestoreError) -> Failure {
    match &error {
        RestoreError::Store(StoreError::Refused { .. } | StoreError::DirectoryInUse { .. }) => {
            conflict(error.to_string(), format!("if that can't be fixed, {USE_ANOTHER_SOURCE}"))
        }
        RestoreError::Store(StoreError::Io { .. } | StoreError::LogRead { .. } | StoreError::Fenced(_))
        | RestoreError::Io(_) => {
            Failure::general(error.to_string()).advise("check the disk, and then run the same command again")
        }
        _ => Failure::new(Kind::Unhealthy, error.to_string()).advise(USE_ANOTHER_SOURCE),
    }
}
