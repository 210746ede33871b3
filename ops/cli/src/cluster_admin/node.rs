//! `jangbu node`: drains, removes or replaces a node, in the order that is safe.
//!
//! Every command first shows the effect on the quorum; with --dry-run it stops there. Steps that were done before are
//! skipped, so an interrupted command can be repeated.
//!
//! Invariants
//! * Nothing is removed before its replacement is there.
//! * A removal that leaves no spare voter needs --force. A removal that leaves no quorum is refused.
//!
//! Not here: the single steps (`member.rs`, `leader.rs`).

use std::time::{Duration, Instant};

use clap::Subcommand;
use jangbu_cluster::{
    connection::GlobalOptions,
    nodes::{self, Node, NodeStatus},
    quorum::majority,
};
use jangbu_program::{
    failure::{Failure, Kind},
    output, progress, text,
};
use serde::Serialize;

use crate::cluster_admin::member;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Drain a node so that it can be stopped without disruption. The node hands over leadership and reports that it
    /// isn't ready.
    #[command(
        after_help = "A drained node continues to vote, replicate and serve requests. Restarting the node clears the \
drain.

Examples:
  jangbu node drain 2 --dry-run
  # before `systemctl restart jangbud` on that machine
  jangbu node drain 2"
    )]
    Drain {
        /// The node id.
        node: u64,
        /// Show what would happen without making any changes.
        #[arg(long)]
        dry_run: bool,
    },
    /// Return a drained node to service.
    Undrain {
        /// The node id.
        node: u64,
    },
    /// Drain a node and remove it permanently, without a replacement.
    #[command(after_help = "Examples:
  jangbu node decommission 5 --dry-run
  # even if the cluster could no longer tolerate a voter failure
  jangbu node decommission 3 --force")]
    Decommission {
        /// The node id. Ids are never reused.
        node: u64,
        /// Proceed even if the cluster could no longer tolerate a voter failure.
        #[arg(long)]
        force: bool,
        /// Show what would happen without making any changes.
        #[arg(long)]
        dry_run: bool,
    },
    /// Replace a node: add a new one, wait until it has caught up, promote it, then drain and remove the old one.
    #[command(
        after_help = "The new node must be running, with a new node_id and an empty data_dir. The old node can be \
down.

Examples:
  jangbu node replace 2 10.0.9.5:7401 --dry-run
  jangbu node replace 2 10.0.9.5:7401"
    )]
    Replace {
        /// The id of the old node. Ids are never reused.
        node: u64,
        /// The peer address of the new node (host:port).
        with: String,
        /// How long to wait for the new node to catch up, such as 30s, 10m or 2h.
        #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = text::duration)]
        wait: Duration,
        /// Show what would happen without making any changes.
        #[arg(long)]
        dry_run: bool,
    },
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let nodes = nodes::ask_all(global).await?;
        nodes::check_any_answer(&nodes)?;
        let (Command::Drain { node, .. }
        | Command::Undrain { node }
        | Command::Decommission { node, .. }
        | Command::Replace { node, .. }) = self;
        refuse_read_replica(&nodes, node)?;
        match self {
            Command::Drain { node, dry_run } => {
                let plan = Plan::new(&nodes, node, vec![Step::Drain], None)?;
                plan.announce(global, dry_run)?;
                // A drained node is usually stopped next, which takes a ready voter away as a removal does.
                if Plan::new(&nodes, node, vec![Step::Remove], None)?.is_needed_for_the_quorum() {
                    output::note(format!(
                        "warning: don't stop node {node} now: too few voters would be ready, and writes would stop"
                    ));
                }
                if !nodes::statuses(&nodes).any(|other| other.ready && other.node_id != node) {
                    output::note(
                        "warning: no other node is ready, so a load balancer will have nowhere to send requests",
                    );
                }
                if !dry_run {
                    plan.drain(global, true).await?;
                }
                Ok(())
            }
            Command::Undrain { node } => Plan::new(&nodes, node, vec![Step::Undrain], None)?.drain(global, false).await,
            Command::Decommission { node, force, dry_run } => {
                if !dry_run && was_removed(global, node).await? {
                    return remove(global, node, force).await;
                }
                let plan = Plan::new(&nodes, node, vec![Step::Drain, Step::Remove], None)?;
                plan.announce(global, dry_run)?;
                plan.check(force)?;
                if dry_run { Ok(()) } else { plan.remove_after_drain(global, force).await }
            }
            Command::Replace { node, with, wait, dry_run } => {
                if !dry_run && was_removed(global, node).await? {
                    return add_voter(global, &with, node, wait).await;
                }
                let steps = vec![Step::Add, Step::CatchUp, Step::Promote, Step::Drain, Step::Remove];
                let plan = Plan::new(&nodes, node, steps, Some(with.clone()))?;
                plan.announce(global, dry_run)?;
                plan.check(false)?;
                if dry_run {
                    return Ok(());
                }
                add_voter(global, &with, node, wait).await?;
                plan.remove_after_drain(global, false).await
            }
        }
    }
}

/// Fails if node `id` is a read replica, which takes no operator's calls and has no part in the quorum.
fn refuse_read_replica(nodes: &[Node], id: u64) -> Result<(), Failure> {
    let mut read_replicas = nodes::statuses(nodes).flat_map(|status| &status.read_replicas);
    if read_replicas.any(|replica| replica.node_id == id) {
        return Err(Failure::new(Kind::Conflict, format!("node {id} is a read replica"))
            .advise(format!("you can stop it at any time; to remove it, run: jangbu member remove {id}")));
    }
    Ok(())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    Add,
    CatchUp,
    Promote,
    Drain,
    Undrain,
    Remove,
}

/// The number of voters, and how many of them may fail before writes stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
struct Quorum {
    voters: usize,
    serving: usize,
    /// The number of voters that may still fail. A negative number says how many are missing for a quorum.
    may_be_lost: i64,
}

impl Quorum {
    fn of(voters: usize, serving: usize) -> Quorum {
        Quorum { voters, serving, may_be_lost: serving as i64 - majority(voters) as i64 }
    }
}

/// The steps for a node, and their effect on the quorum.
#[derive(Debug, Serialize)]
struct Plan {
    node: u64,
    role: String,
    /// The node's client address, or `None` if the node doesn't respond.
    endpoint: Option<String>,
    /// The peer address of the replacement, if the node is replaced.
    with: Option<String>,
    steps: Vec<Step>,
    now: Quorum,
    afterwards: Quorum,
}

impl Plan {
    /// Computes the quorum before and after the steps for node `id`. `with` is the peer address of its replacement.
    /// Fails if the node is not a member, or if the replacement is one of the old voters.
    fn new(nodes: &[Node], id: u64, steps: Vec<Step>, with: Option<String>) -> Result<Plan, Failure> {
        let answers = || nodes.iter().filter_map(|node| Some((node, node.status.as_ref()?)));
        let newest = nodes::newest_status(nodes).expect("some node has answered");
        let voters = &newest.voters;
        if !newest.is_member(id) {
            return Err(Failure::new(Kind::Conflict, format!("node {id} is not a member"))
                .advise("to list the members, run: jangbu member list"));
        }

        let found = answers().find(|(_, status)| status.node_id == id);
        let serves = |id: &u64| answers().any(|(_, status)| status.node_id == *id && status.serves());
        let serving = voters.iter().filter(|id| serves(id)).count();
        let now = Quorum::of(voters.len(), serving);

        let loses_voter = steps.contains(&Step::Remove) && voters.contains(&id);
        let replacement = answers().find(|(_, status)| with.as_ref() == Some(&status.peer_address));
        let voting_replacement = replacement.map(|(_, status)| status.node_id).filter(|id| voters.contains(id));
        if let Some(voter) = voting_replacement {
            check_resumed(voters, voter, id)?;
        }
        let gains_voter = steps.contains(&Step::Promote) && voting_replacement.is_none();
        let voters_afterwards = voters.len() - usize::from(loses_voter) + usize::from(gains_voter);
        let serving_afterwards = serving - usize::from(loses_voter && serves(&id)) + usize::from(gains_voter);
        let afterwards = Quorum::of(voters_afterwards, serving_afterwards);

        let endpoint = found.map(|(node, _)| node.endpoint.clone());
        let role = found.map_or_else(|| "not responding".into(), |(_, status)| status.role.clone());
        Ok(Plan { node: id, role, endpoint, with, steps, now, afterwards })
    }

    /// Prints the plan: as the command's result in a dry run, and otherwise as a note.
    fn announce(&self, global: &GlobalOptions, dry_run: bool) -> Result<(), Failure> {
        if dry_run {
            return output::show(global.output, self, Plan::text);
        }
        output::note(self.text());
        Ok(())
    }

    fn text(&self) -> String {
        let quorum = |quorum: Quorum| {
            let spare = match quorum.may_be_lost {
                spare @ 0.. => format!("can tolerate {spare} failure(s)"),
                missing => format!("{} short of a quorum", -missing),
            };
            format!("{} voters, {} ready, {spare}", quorum.voters, quorum.serving)
        };
        let steps: Vec<String> = self.steps.iter().map(|step| self.step_text(*step)).collect();
        output::pairs([
            ("node", format!("{} ({})", self.node, self.role)),
            ("steps", steps.join(", then ")),
            ("now", quorum(self.now)),
            ("afterwards", quorum(self.afterwards)),
        ])
    }

    fn step_text(&self, step: Step) -> String {
        let node = self.node;
        let with = self.with.as_deref().unwrap_or_default();
        match step {
            Step::Add => format!("add {with}"),
            Step::CatchUp => "wait until it has caught up".into(),
            Step::Promote => "promote it to voter".into(),
            Step::Drain if self.endpoint.is_none() => format!("(skip the drain: node {node} isn't responding)"),
            Step::Drain if self.role == "Leader" => format!("drain node {node}, which transfers leadership"),
            Step::Drain => format!("drain node {node}"),
            Step::Undrain => format!("undrain node {node}"),
            Step::Remove => format!("remove node {node} permanently"),
        }
    }

    /// Returns whether the plan removes a ready voter while the quorum has no voter to spare.
    fn is_needed_for_the_quorum(&self) -> bool {
        self.afterwards.serving < self.now.serving && self.now.may_be_lost <= 0
    }

    /// Refuses a loss of quorum, and without `force` also a quorum without spare voters.
    fn check(&self, force: bool) -> Result<(), Failure> {
        let refuse = |message: &str, advice: &str| Err(Failure::new(Kind::Conflict, message).advise(advice));
        match self.afterwards.may_be_lost {
            _ if self.now.may_be_lost < 0 => {
                refuse("too few voters are ready: members can't be added or removed without a quorum", nodes::NO_QUORUM)
            }
            ..0 => refuse(
                "this would leave too few voters ready, and writes would stop",
                "start another voter first, or replace this node: jangbu node replace",
            ),
            0 if !force => refuse(
                "this would leave the cluster unable to tolerate a voter failure",
                "replace the node instead (jangbu node replace), or confirm with --force",
            ),
            _ => Ok(()),
        }
    }

    /// Drains the node, or ends its drain if `drain` is false, and prints the result.
    async fn drain(&self, global: &GlobalOptions, drain: bool) -> Result<(), Failure> {
        let Some(endpoint) = &self.endpoint else {
            return Err(Failure::new(Kind::Unavailable, format!("node {} isn't responding", self.node))
                .advise("a node that is down doesn't need to be drained; check its state: jangbu cluster status"));
        };
        let reply = global.operator(endpoint)?.drain(!drain).await?;
        let text = match (drain, reply.led) {
            (true, true) => format!("node {} is drained; the leader is node {}", self.node, reply.leader_id),
            (true, false) => format!("node {} is drained; it wasn't the leader", self.node),
            (false, _) => format!("node {} is back in service", self.node),
        };
        output::show(global.output, &Drained { node: self.node, draining: drain, leader_id: reply.leader_id }, |_| text)
    }

    async fn remove_after_drain(&self, global: &GlobalOptions, force: bool) -> Result<(), Failure> {
        if self.endpoint.is_some() {
            self.drain(global, true).await?;
        }
        remove(global, self.node, force).await
    }
}

/// Checks that the replacement `id`, which votes already, looks as if an interrupted attempt had promoted it. It must
/// have the highest id, and the voters without `replaced` must be an odd number of at least three. Otherwise the
/// command would remove a voter without replacing it.
fn check_resumed(voters: &[u64], id: u64, replaced: u64) -> Result<(), Failure> {
    let left = voters.iter().filter(|voter| **voter != replaced).count();
    if voters.iter().max() == Some(&id) && id != replaced && left >= 3 && left % 2 == 1 {
        return Ok(());
    }
    Err(Failure::new(
        Kind::Conflict,
        format!(
            "node {id} is already a voter, so it can't replace node {replaced}"
        ),
    )
    .advise(
        "specify the new node's peer address; if it is already a voter, remove the old node: jangbu node decommission",
    ))
}

/// Returns whether the node was removed before. Fails if it never was a member.
async fn was_removed(global: &GlobalOptions, node: u64) -> Result<bool, Failure> {
    let (leader, status) = nodes::leader(global).await?;
    if NodeStatus::from(status).is_member(node) {
        return Ok(false);
    }
    // Changes nothing: the leader confirms that the node was removed, or that it never was a member.
    leader.remove_member(node, false).await?;
    Ok(true)
}

async fn remove(global: &GlobalOptions, node: u64, force: bool) -> Result<(), Failure> {
    let (leader, _) = nodes::leader(global).await?;
    let reply = leader.remove_member(node, force).await?;
    member::show(global.output, &reply)
}

#[derive(Serialize)]
struct Drained {
    node: u64,
    draining: bool,
    /// The leader's id, or 0 if the leader is unknown.
    leader_id: u64,
}

/// Adds the node at this address, and promotes it when it has caught up. Fails if it doesn't replace `replaced`.
async fn add_voter(global: &GlobalOptions, peer: &str, replaced: u64, wait: Duration) -> Result<(), Failure> {
    let (leader, _) = nodes::leader(global).await?;
    // If the node is a member already, this succeeds and changes nothing.
    let reply = leader.add_members(vec![peer.to_owned()]).await?;
    let id = *reply
        .node_ids
        .first()
        .ok_or_else(|| Failure::general("the leader's response doesn't include the added node"))?;
    if id == replaced {
        return Err(Failure::usage(format!("the node at {peer} is node {id} itself"))
            .advise("specify the peer address of the new node, which must have a new id and an empty data_dir"));
    }
    let voters = reply.members.iter().filter(|member| member.voter);
    let voters: Vec<u64> = voters.filter_map(|member| Some(member.node.as_ref()?.node_id)).collect();
    if voters.contains(&id) {
        // The plan misses this case if `peer` is spelled differently from the address that the voter advertises.
        check_resumed(&voters, id, replaced)?;
    } else {
        output::note(format!("node {id} at {peer} will be a learner until it has caught up"));
        let waiting = progress::spinner(format!("waiting for node {id} to catch up"));
        member::wait_caught_up(global, &[id], Instant::now() + wait, |lag| {
            waiting.set_message(format!("node {id} is {lag} entries behind"));
        })
        .await?;
        waiting.finish_and_clear();
        let (leader, _) = nodes::leader(global).await?;
        leader.promote_members(vec![id]).await?;
    }
    output::note(format!("node {id} at {peer} is now a voter"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use jangbu_cluster::testing::one_of;

    use super::*;

    /// Voters 1 to `voters`; those in `down` don't answer; node 1 leads.
    fn nodes(voters: u64, down: &[u64]) -> Vec<Node> {
        let node = |id| one_of(voters, id, if id == 1 { "Leader" } else { "Follower" }, 0);
        (1..=voters).filter(|id| !down.contains(id)).map(node).collect()
    }

    fn removal(voters: u64, down: &[u64], id: u64) -> Plan {
        Plan::new(&nodes(voters, down), id, vec![Step::Drain, Step::Remove], None).unwrap()
    }

    #[test]
    fn one_of_five_voters_can_be_removed() {
        let plan = removal(5, &[], 5);
        assert_eq!((plan.now.may_be_lost, plan.afterwards.may_be_lost), (2, 1));
        plan.check(false).unwrap();
    }

    #[test]
    fn removing_one_of_three_voters_needs_force() {
        let plan = removal(3, &[], 3);
        assert_eq!(plan.check(false).unwrap_err().kind, Kind::Conflict);
        plan.check(true).unwrap();
    }

    #[test]
    fn removing_a_dead_voter_keeps_the_quorum_margin() {
        let plan = removal(3, &[3], 3);
        assert_eq!((plan.now.may_be_lost, plan.afterwards.may_be_lost), (0, 0));
        assert!(plan.text().contains("not responding"), "{}", plan.text());
    }

    #[test]
    fn a_removal_that_would_lose_the_quorum_is_refused() {
        let plan = removal(3, &[3], 2);
        assert_eq!(plan.afterwards.may_be_lost, -1);
        assert!(plan.check(true).unwrap_err().message.contains("too few"));
    }

    #[test]
    fn a_drained_voter_that_is_cut_off_does_not_count_for_the_quorum() {
        let mut nodes = nodes(3, &[]);
        let status = nodes[2].status.as_mut().unwrap();
        status.ready = false;
        status.draining = true;
        status.staleness_ns = "9000000000".into();
        Plan::new(&nodes, 2, vec![Step::Remove], None).unwrap().check(true).unwrap_err();
    }

    /// The other refusals advise `jangbu node replace`, which can't work without a quorum.
    #[test]
    fn without_a_quorum_a_removal_or_replacement_is_refused_with_the_advice_to_recover() {
        let two_of_three_down = nodes(3, &[2, 3]);
        let removal_steps = vec![Step::Drain, Step::Remove];
        let replacement_steps = vec![Step::Add, Step::CatchUp, Step::Promote, Step::Drain, Step::Remove];
        let force = true;

        for steps in [removal_steps, replacement_steps] {
            let plan = Plan::new(&two_of_three_down, 3, steps, None).unwrap();

            let refusal = plan.check(force).unwrap_err();

            let advice = refusal.advice.expect("the refusal says what to do");
            assert!(advice.contains("jangbu cluster health"), "{advice}");
        }
    }

    #[test]
    fn a_replacement_keeps_the_quorum_margin() {
        let steps = vec![Step::Add, Step::CatchUp, Step::Promote, Step::Drain, Step::Remove];
        let plan = Plan::new(&nodes(3, &[]), 1, steps, Some("10.0.0.9:7401".into())).unwrap();
        assert_eq!(plan.now, plan.afterwards);
        plan.check(false).unwrap();
        assert!(plan.text().contains("transfers leadership"), "{}", plan.text());
    }

    #[test]
    fn a_voter_passes_for_a_replacement_only_after_an_earlier_attempt() {
        let passes = |voters: &[u64], id| check_resumed(voters, id, 2).is_ok();
        assert!(passes(&[1, 2, 3, 4], 4) && passes(&[1, 3, 4], 4) && passes(&[1, 2, 3, 4, 5, 6], 6));
        assert!(!passes(&[1, 2, 3], 3) && !passes(&[1, 2, 3, 4, 5], 5));
        assert!(!passes(&[1, 2, 3, 4], 1) && !passes(&[1, 3], 3) && !passes(&[1, 3, 4, 5], 5));
    }

    #[test]
    fn a_ready_voter_is_needed_while_another_is_down() {
        let is_needed = |down: &[u64], id| removal(3, down, id).is_needed_for_the_quorum();
        assert!(is_needed(&[3], 2) && is_needed(&[2, 3], 1) && !is_needed(&[3], 3) && !is_needed(&[], 2));
    }

    #[test]
    fn a_non_member_is_reported() {
        let failure = Plan::new(&nodes(3, &[]), 9, vec![Step::Drain], None).unwrap_err();
        assert_eq!(failure.message, "node 9 is not a member");
    }
}
