//! `jangbu recover`: makes one survivor the only member of its cluster, after a majority was lost permanently.
//!
//! The first call shows what the survivor has and what may be lost, and changes nothing. The second call, with the
//! index that the first one showed, appends a membership of that node alone to the log, and a record to the audit
//! trail.
//!
//! Invariants
//! * It is refused if the node is running, another member can be reached, or a better survivor is at hand.
//! * The index must be given, and still be the last one.
//!
//! Not here: a cluster without survivors (`jangbu backup restore`).

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use clap::Args;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_program::{
    clock,
    failure::{Failure, Kind},
    interruption, output, text,
};
use jangbu_raft_store::{
    LogId, StoreError,
    inspect::{EntryView, PayloadView},
    recover,
    restore::{AuditNote, RestoreError},
};
use jangbu_transport::{TcpTransport, Transport as _};
use serde::Serialize;
use tokio::time::timeout;

use crate::monitoring::inspect::{self, DataDir};

/// The time limit for a connection to another member, which is on the same network or lost.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The action by which the audit trail names a recovery.
pub const ACTION: &str = "recover";

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  # show what would be kept and what may be lost
  jangbu recover /var/lib/jangbu
  # check whether another survivor has more data
  jangbu recover /var/lib/jangbu --compare /mnt/node-2
  # recover; 120345 is the last entry, as shown by the first command
  jangbu recover /var/lib/jangbu --accept-data-loss-after 120345

If a majority of the voters can be restarted with their disks intact, do that instead, because nothing is lost. If a \
backup is more recent than the survivor, restore the backup instead (jangbu backup list).")]
pub struct Arguments {
    /// The survivor's data_dir. The node must be stopped.
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// Another survivor's data_dir, or a copy of it. May be repeated.
    #[arg(long, value_name = "DIR")]
    pub compare: Vec<PathBuf>,
    /// The last entry, as shown when you run the command without this option. Confirms that you accept losing any later
    /// transfers on the lost nodes.
    #[arg(long, value_name = "INDEX")]
    pub accept_data_loss_after: Option<u64>,
    /// Accept a log whose tail or anchor file is missing, and report the loss. Also applies to --compare.
    #[arg(long)]
    pub accept_short_log: bool,
}

/// The data of a surviving node.
#[derive(Debug, Serialize)]
struct Survivor {
    directory: PathBuf,
    node_id: u64,
    cluster_id: String,
    #[serde(skip)]
    last: LogId,
    last_index: u64,
    last_term: u64,
    /// The last index that the node knew to be committed.
    committed_index: u64,
    /// The time of the last log entry after the flushed state, RFC 3339.
    last_time: Option<String>,
    /// What the node's own log has lost, if `--accept-short-log` was needed to read it.
    log_loss: Option<String>,
    voters: Vec<u64>,
    /// The id and peer address of each other member.
    #[serde(skip)]
    others: Vec<(u64, String)>,
}

#[derive(Serialize)]
struct Report {
    survivor: Survivor,
    /// Whether the survivor was made the only member. Otherwise nothing was changed.
    recovered: bool,
}

impl Arguments {
    /// Shows what the survivor has, and recovers if `--accept-data-loss-after` names its last entry. Without that
    /// option, it changes nothing, and fails with the command that confirms.
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        inspect::check_owner(&self.dir)?;
        let survivor = Survivor::read(self.dir.clone(), self.accept_short_log)?;
        global.check_cluster_id(self.dir.display(), &survivor.cluster_id)?;
        self.check(&survivor).await?;
        let last = survivor.last_index;
        let recovered = match self.accept_data_loss_after {
            None => false,
            Some(confirmed) if confirmed != last => {
                return Err(Failure::new(Kind::Conflict, format!("the last entry is {last}, not {confirmed}"))
                    .advise("run the command without --accept-data-loss-after first"));
            }
            Some(_) => {
                self.make_only_member(&survivor).await?;
                true
            }
        };
        output::show(global.output, &Report { survivor, recovered }, text_of)?;
        if recovered {
            return Ok(());
        }
        Err(Failure::new(Kind::Conflict, "nothing was changed: confirmation is required")
            .advise(format!("to recover: {} --accept-data-loss-after {last}", self.preview_command())))
    }

    /// Returns the command that shows what the survivor has.
    fn preview_command(&self) -> String {
        let flag = if self.accept_short_log { " --accept-short-log" } else { "" };
        format!("jangbu recover {}{flag}", output::shell_word(self.dir.display()))
    }

    /// Fails if this survivor must not be recovered: it is not a voter or is the only voter; a compared directory is of
    /// another cluster, is its only voter, or has a newer log; or another member still accepts connections.
    async fn check(&self, survivor: &Survivor) -> Result<(), Failure> {
        let refuse = |why: String, advice: &str| Err(Failure::new(Kind::Conflict, why).advise(advice));
        let node_id = survivor.node_id;
        // A sole voter does need a recovery if its log is short, because it refuses to start.
        if survivor.voters == [node_id] && survivor.log_loss.is_none() {
            return refuse(
                format!("node {node_id} is already the only voter"),
                "start the node: it doesn't need any other nodes",
            );
        }
        if !survivor.voters.contains(&node_id) {
            return refuse(
                format!("node {node_id} was not a voter: it may be missing committed entries"),
                "specify the directory of a voter, or restore a backup (jangbu backup restore)",
            );
        }
        for dir in &self.compare {
            let other = Survivor::read(dir.clone(), self.accept_short_log)?;
            if other.cluster_id != survivor.cluster_id {
                return refuse(
                    format!(
                        "{} belongs to cluster {}, but {} belongs to cluster {}",
                        dir.display(),
                        other.cluster_id,
                        self.dir.display(),
                        survivor.cluster_id
                    ),
                    "compare directories from the same cluster",
                );
            }
            if other.voters == [other.node_id] {
                return refuse(
                    format!("{} is already the only voter in the cluster", dir.display()),
                    "if that node was recovered, start it instead: two sole voters would create two separate ledgers",
                );
            }
            if (other.last.leader_id, other.last.index) > (survivor.last.leader_id, survivor.last.index) {
                return refuse(
                    format!(
                        "{} has a more recent log: entry {}, compared with entry {}",
                        dir.display(),
                        other.last_entry(),
                        survivor.last_entry()
                    ),
                    match other.voters.contains(&other.node_id) {
                        true => "recover that node instead",
                        false => {
                            "that node was not a voter and can't be recovered: restore a backup that \
                             includes its entries, or omit it from --compare to discard them"
                        }
                    },
                );
            }
        }
        for (id, address) in &survivor.others {
            if is_running(address).await {
                return refuse(
                    format!("node {id} is accepting connections at {address}, so it isn't lost"),
                    "if a majority can be started, do that; otherwise stop that node, and compare its directory with \
                     --compare",
                );
            }
        }
        Ok(())
    }

    /// Makes the survivor the only member, and records in the audit trail which voters were given up.
    async fn make_only_member(&self, survivor: &Survivor) -> Result<(), Failure> {
        let lost: Vec<String> =
            survivor.voters.iter().filter(|id| **id != survivor.node_id).map(ToString::to_string).collect();
        let mut detail = format!("single member after entry {}", survivor.last_index);
        if !lost.is_empty() {
            detail = format!("{detail}, without nodes {}", lost.join(", "));
        }
        if let Some(loss) = &survivor.log_loss {
            detail = format!("{detail}; {loss}");
        }
        let record = AuditNote { actor: super::operator_name(), action: ACTION.into(), detail, time: clock::now_ns() };
        interruption::advise(format!("check whether the recovery completed: {}", self.preview_command()));
        let recovery = async {
            let recovered = recover::make_only_member(&self.dir, &record, self.accept_short_log).await;
            recovered.map(drop).map_err(|error| match error {
                RestoreError::Store(StoreError::Refused { .. }) => Failure::new(Kind::Conflict, error.to_string()),
                error => Failure::new(Kind::Unhealthy, error.to_string())
                    .advise("recover another survivor, or restore a backup (jangbu backup restore)"),
            })
        };
        interruption::track(format!("node {} is the only member", survivor.node_id), recovery).await
    }
}

/// Returns whether a process accepts connections at a member's peer address.
pub async fn is_running(peer_address: &str) -> bool {
    let connecting = TcpTransport.connect(peer_address.to_owned());
    timeout(CONNECT_TIMEOUT, connecting).await.is_ok_and(|connected| connected.is_ok())
}

impl Survivor {
    /// Describes the last entry with the whole leader id, by which logs are compared: one term can have several
    /// leaders.
    fn last_entry(&self) -> String {
        format!("{} (term {}, proposed by node {})", self.last_index, self.last_term, self.last.leader_id.node_id)
    }

    /// Reads the end of the log and the newest membership from a stopped node's directory. Fails if the replica is
    /// fenced, or has no entry.
    fn read(directory: PathBuf, accept_short_log: bool) -> Result<Survivor, Failure> {
        let inspector = inspect::open(&DataDir { dir: directory.clone() })?.accept_lost_end(accept_short_log);
        let unreadable = |error: StoreError| {
            Failure::new(Kind::Unhealthy, error.to_string())
                .advise("recover another survivor, or restore a backup (jangbu backup restore)")
        };
        let state = inspector.state_for_recovery().map_err(|error| match error {
            StoreError::Refused { .. } => Failure::new(Kind::Unhealthy, error.to_string())
                .advise("if the node can't repair itself, recover another survivor, or restore a backup"),
            error => unreadable(error),
        })?;
        if state.is_damaged {
            output::note(format!(
                "warning: {} has damaged state. After a recovery, the node can be repaired only from its own snapshot. \
                 Start the node once before you recover it, and keep the directories of all other survivors",
                directory.display()
            ));
        }
        if let Some(reason) = state.fenced {
            return Err(Failure::new(
                Kind::Conflict,
                format!("{}: this replica was fenced: {reason}", directory.display()),
            )
            .advise("its state is invalid: recover another survivor, or restore a backup"));
        }
        // The members may have changed after the state was flushed.
        let first = state.header.applied.map_or(0, |applied| applied.index + 1);
        let log = inspector.log(first..u64::MAX, usize::MAX).map_err(unreadable)?;
        let newest = log.entries.last().map(|entry| entry.log_id).or(state.header.applied);
        let last = newest.ok_or_else(|| {
            Failure::new(Kind::Conflict, format!("{}: its log is empty", directory.display()))
                .advise("recover another survivor, or restore a backup")
        })?;
        let identity = inspector.identity();
        let changed = log.entries.iter().rev().find_map(members);
        let Members { voters, nodes: mut others } = changed.unwrap_or_else(|| {
            let nodes = state.header.membership.nodes().map(|(id, node)| (*id, node.peer_address.clone()));
            Members { voters: state.header.voters(), nodes: nodes.collect() }
        });
        others.retain(|(id, _)| *id != identity.node_id);
        Ok(Survivor {
            node_id: identity.node_id,
            cluster_id: text::hex(&identity.cluster_id.unwrap_or_default()),
            last,
            last_index: last.index,
            last_term: last.leader_id.term,
            committed_index: log.committed.map_or(0, |committed| committed.index),
            last_time: log.entries.iter().rev().find_map(time).map(text::timestamp_text),
            log_loss: log.lost_end.map(|lost_end| lost_end.to_string()),
            voters,
            others,
            directory,
        })
    }
}

struct Members {
    /// The ids of the voters. During a membership change, they are those of both configurations, as a quorum of each is
    /// needed.
    voters: Vec<u64>,
    /// All nodes with their peer addresses.
    nodes: Vec<(u64, String)>,
}

fn members(entry: &EntryView) -> Option<Members> {
    match &entry.payload {
        PayloadView::Membership { configs, nodes } => {
            let voters: BTreeSet<u64> = configs.iter().flatten().copied().collect();
            Some(Members { voters: voters.into_iter().collect(), nodes: nodes.clone() })
        }
        _ => None,
    }
}

fn time(entry: &EntryView) -> Option<u64> {
    match entry.payload {
        PayloadView::Batch { time, .. } | PayloadView::Expiry { time } | PayloadView::Admin { time, .. } => Some(time),
        _ => None,
    }
}

fn text_of(report: &Report) -> String {
    let survivor = &report.survivor;
    let voters: Vec<String> = survivor.voters.iter().map(ToString::to_string).collect();
    let pairs = output::pairs([
        ("survivor", format!("node {} of cluster {}", survivor.node_id, survivor.cluster_id)),
        ("voters", voters.join(", ")),
        ("last entry", survivor.last_entry()),
        ("last entry time", survivor.last_time.clone().unwrap_or_else(|| "-".into())),
        ("known committed", survivor.committed_index.to_string()),
    ]);
    let what = if report.recovered {
        "Node {id} is now the only member. Issue its certificates from a new peer CA.
Start the node, then run jangbu verify --deep, jangbu audit list, and:
  jangbu member add PEER PEER --promote   two more nodes, each with a new id and an empty directory
  jangbu token list                       tokens that were revoked after that entry are valid again: revoke them

Before clients reconnect, rebook everything that was lost after that entry. Otherwise money can be paid out twice.
Destroy the directories of the lost nodes: if two of them were restarted, they would revive the old cluster.
See docs/operating/recovery.md for these steps."
    } else {
        "May be lost: an unknown number of payments that the other nodes acknowledged after that entry.\n\
         Kept: all entries up to that entry, including any that this node hadn't seen committed."
    };
    let warning = match &survivor.log_loss {
        Some(loss) => format!("Warning: {loss}.\nPayments that this node acknowledged may be lost.\n\n"),
        None => String::new(),
    };
    format!("{pairs}\n\n{warning}{}", what.replace("{id}", &survivor.node_id.to_string()))
}

#[cfg(test)]
mod tests {
    use jangbu_raft_store::log_id;

    use super::*;

    #[test]
    fn the_voters_of_a_joint_membership_are_those_of_both_configurations() {
        let payload = PayloadView::Membership { configs: vec![vec![1, 2], vec![1]], nodes: Vec::new() };
        assert_eq!(members(&EntryView { log_id: log_id(1, 1, 5), payload }).unwrap().voters, [1, 2]);
    }
}
