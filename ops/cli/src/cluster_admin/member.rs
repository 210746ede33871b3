//! `jangbu member`: lists, adds, moves, promotes and removes nodes of a cluster.

use std::time::{Duration, Instant};

use clap::Subcommand;
use jangbu_cluster::{connection::GlobalOptions, nodes};
use jangbu_program::{
    failure::{Failure, Kind},
    operator::Operator,
    output::{self, Output},
};
use jangbu_proto::cluster::v1::{MemberStatus, MembershipReply};
use serde::Serialize;
use tokio::time::{sleep, timeout};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List all nodes in the cluster, with their lag and the time since they last responded to the leader.
    List,
    /// Add new nodes as learners. Learners replicate the log, but don't vote until they are promoted.
    #[command(
        after_help = "Add and promote two nodes at a time: three or four voters tolerate one node failure, and five \
tolerate two.

Examples:
  # add learners; then run: jangbu member promote 4 5
  jangbu member add 10.0.4.5:7401 10.0.5.5:7401
  # wait until they have caught up, then promote them
  jangbu member add 10.0.4.5:7401 10.0.5.5:7401 --promote"
    )]
    Add {
        /// Peer addresses of the new nodes (host:port).
        #[arg(value_name = "PEER", required = true)]
        peers: Vec<String>,
        /// Wait up to --timeout for the nodes to catch up, then promote them.
        #[arg(long)]
        promote: bool,
    },
    /// Change the addresses of members.
    #[command(after_help = "Stop the node, configure its new addresses (listen or advertise), and start it with its \
existing data_dir. Then run this command with the new peer address.
Update one node at a time to keep the cluster available.

If all nodes have new addresses, they can't elect a leader. Start all of them and specify every address:
  jangbu member update 10.0.9.1:7401 10.0.9.2:7401 10.0.9.3:7401 \\
    --endpoints 10.0.9.1:7400,10.0.9.2:7400,10.0.9.3:7400

Example:
  jangbu member update 10.0.9.5:7401")]
    Update {
        /// New peer addresses of the members (host:port).
        #[arg(value_name = "PEER", required = true)]
        peers: Vec<String>,
    },
    /// Promote learners to voters in a single membership change. The learners must be caught up and reachable.
    Promote {
        /// The node ids.
        #[arg(value_name = "NODE", required = true)]
        nodes: Vec<u64>,
    },
    /// Remove a node permanently; its id is never reused.
    #[command(after_help = "Examples:
  jangbu member remove 3
  # even if only one reachable voter would remain
  jangbu member remove 3 --force")]
    Remove {
        /// The node id.
        node: u64,
        /// Remove the node even if only one reachable voter would remain.
        #[arg(long)]
        force: bool,
    },
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let reply = match self {
            Command::List => list(global).await?,
            Command::Add { peers, promote } => add(global, peers, promote).await?,
            Command::Update { peers } => update(global, &peers).await?,
            Command::Promote { nodes } => {
                let (leader, _) = nodes::leader(global).await?;
                leader.promote_members(nodes).await?
            }
            Command::Remove { node, force } => {
                let (leader, status) = nodes::leader(global).await?;
                let reply = leader.remove_member(node, force).await?;
                // The cluster accepts a repeated removal as a retry, but the user may have mistyped the id.
                let mut members = status.members.iter().filter_map(|member| member.node.as_ref());
                if !members.any(|member| member.node_id == node) {
                    output::note(format!("warning: node {node} wasn't a member, so nothing was changed"));
                }
                reply
            }
        };
        show(global.output, &reply)
    }
}

/// Returns the members as the leader knows them, or without a leader, as any member does. Only a leader knows who
/// answers.
async fn list(global: &GlobalOptions) -> Result<MembershipReply, Failure> {
    let (operator, mut status) = nodes::any(global).await?;
    let leader = timeout(nodes::OPTIONAL_STATUS_TIMEOUT, nodes::leader_of(global, operator, status.clone())).await;
    if let Ok(Ok((_, of_leader))) = leader {
        status = of_leader;
    }
    Ok(MembershipReply { members: status.members, cluster_id: status.cluster_id, node_ids: Vec::new() })
}

/// Adds nodes as learners. With `promote`, waits until they have caught up, and promotes them all in one change.
pub async fn add(global: &GlobalOptions, peers: Vec<String>, promote: bool) -> Result<MembershipReply, Failure> {
    let (leader, _) = nodes::leader(global).await?;
    let reply = leader.add_members(peers).await?;
    let nodes = reply.node_ids.clone();
    if !promote {
        return Ok(reply);
    }
    wait_caught_up(global, &nodes, Instant::now() + global.timeout, |_| {}).await?;
    // Another node may lead by now.
    let (leader, _) = nodes::leader(global).await?;
    leader.promote_members(nodes).await
}

/// Records new addresses of members.
async fn update(global: &GlobalOptions, peers: &[String]) -> Result<MembershipReply, Failure> {
    // Fails if no named node answers, or if they are of two clusters.
    let (node, status) = nodes::any(global).await?;
    let leader = match nodes::leader_of(global, node, status).await {
        // Another node may have the old address now.
        Ok((leader, status)) if status.role == "Leader" => leader,
        _ => elect_at_new_addresses(global, peers).await?,
    };
    let mut reply = MembershipReply::default();
    for peer in peers {
        reply = leader.update_member(peer.clone()).await?;
    }
    Ok(reply)
}

/// The time between two polls for a new leader, or for the lag of a node that catches up.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Tells all named nodes that answer where the members are now, and waits until they have a leader.
async fn elect_at_new_addresses(global: &GlobalOptions, peers: &[String]) -> Result<Operator, Failure> {
    let nodes = nodes::responding(global).await?;
    for node in &nodes {
        node.locate_members(peers.to_vec()).await?;
    }
    let deadline = Instant::now() + global.timeout;
    loop {
        for node in &nodes {
            if node.status().await.is_ok_and(|status| status.role == "Leader") {
                return Ok(node.clone());
            }
        }
        if Instant::now() >= deadline {
            let message = "the nodes have the new addresses, but haven't elected a leader yet";
            return Err(Failure::new(Kind::Unavailable, message).advise(
                "start a majority of the voters, then run the command again with all their peer addresses as arguments \
                 and their client addresses in --endpoints",
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The most entries that a learner may lack when it is promoted. The rest arrives during the membership change.
const LAG_ENTRIES_MAX: u64 = 100;

/// Waits until all these nodes have nearly the whole log. Calls `show` with the number of entries that one of them
/// lacks.
pub async fn wait_caught_up(
    global: &GlobalOptions,
    nodes: &[u64],
    deadline: Instant,
    mut show: impl FnMut(u64),
) -> Result<(), Failure> {
    loop {
        let (_, status) = nodes::leader(global).await?;
        let lag = |id: u64| {
            let has_id = |member: &&MemberStatus| member.node.as_ref().is_some_and(|node| node.node_id == id);
            status.members.iter().find(has_id).and_then(|member| member.lag_entries)
        };
        let behind = nodes.iter().find(|id| lag(**id).is_none_or(|lag| lag > LAG_ENTRIES_MAX));
        let Some(behind) = behind else { return Ok(()) };
        if let Some(lag_entries) = lag(*behind) {
            show(lag_entries);
        }
        if Instant::now() >= deadline {
            let ids: Vec<String> = nodes.iter().map(u64::to_string).collect();
            return Err(Failure::new(Kind::Unavailable, format!("node {behind} has not caught up yet")).advise(
                format!(
                    "wait until `jangbu member list` shows a small lag, then run: jangbu member promote {}",
                    ids.join(" ")
                ),
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[derive(Serialize)]
struct Members {
    members: Vec<Member>,
}

#[derive(Serialize)]
struct Member {
    node_id: u64,
    data_center: String,
    peer_address: String,
    client_address: String,
    voter: bool,
    read_replica: bool,
    lag_entries: Option<u64>,
    /// The time since the member last answered the present leader. It is `None` if the member never did, or if no
    /// leader was reached.
    last_contact_age_ms: Option<u64>,
}

impl Member {
    fn role(&self) -> &'static str {
        if self.voter {
            "voter"
        } else if self.read_replica {
            "read replica"
        } else {
            "learner"
        }
    }
}

impl From<&MemberStatus> for Member {
    fn from(status: &MemberStatus) -> Member {
        let node = status.node.clone().unwrap_or_default();
        Member {
            node_id: node.node_id,
            data_center: node.data_center,
            peer_address: node.peer_address,
            client_address: node.client_address,
            voter: status.voter,
            read_replica: node.read_replica,
            lag_entries: status.lag_entries,
            last_contact_age_ms: status.last_contact_age_ms,
        }
    }
}

/// Prints the members, as a table or as JSON.
pub fn show(output: Output, reply: &MembershipReply) -> Result<(), Failure> {
    let members = Members { members: reply.members.iter().map(Member::from).collect() };
    // A leader reports at least itself.
    let is_from_leader = members.members.iter().any(|member| member.last_contact_age_ms.is_some());
    output::show(output, &members, |members| {
        let rows = members.members.iter().map(|member| {
            [
                member.node_id.to_string(),
                member.data_center.clone(),
                member.client_address.clone(),
                member.peer_address.clone(),
                member.role().into(),
                member.lag_entries.map_or_else(|| "-".into(), |lag| lag.to_string()),
                match member.last_contact_age_ms {
                    Some(age_ms) => format!("{:.1} s ago", age_ms as f64 / 1_000.0),
                    None if is_from_leader => "none with this leader".into(),
                    None => "-".into(),
                },
            ]
        });
        output::table(&["node", "data centre", "client", "peer", "role", "lag", "last contact"], rows)
    })
}
