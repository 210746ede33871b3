//! `jangbu leader balance`: transfers leadership to the preferred data centre.
//!
//! A cluster has one log and one leader, so there is no load to balance: what drifts is where it leads. Every failover,
//! drain and upgrade leaves the leader wherever the last election put it, and if that is far from the clients, every
//! payment is slower.
//!
//! Invariants
//! * A transfer interrupts payments for a moment, so there is none without need, nor while a voter is missing: the
//!   failure of another one would then be an outage.
//! * Repeated, it finds nothing to do.
//!
//! Not here: the transfer itself (`node/src/group/membership.rs`).

use jangbu_cluster::{
    connection::GlobalOptions,
    nodes::{self, Node, NodeStatus},
};
use jangbu_program::{
    failure::{Failure, Kind},
    output, progress,
};
use jangbu_proto::cluster::v1::MemberStatus;
use serde::Serialize;

/// Entries that the target may lack; the leader has the same limit (`node/src/group/membership.rs`).
const LAG_ENTRIES_MAX: u64 = 1_000;

/// Shows the plan, and transfers leadership if that is needed and nothing prevents it. A dry run transfers nothing.
pub(super) async fn run(global: &GlobalOptions, prefer: &[String], dry_run: bool) -> Result<(), Failure> {
    let nodes = nodes::ask_all(global).await?;
    // Only the leader knows the lag of each voter.
    let (leader, status) = nodes::leader(global).await?;
    let voters = voters(&nodes, &status.members);
    let plan = Plan::new(&voters, status.leader_id, prefer)?;
    if dry_run {
        output::show(global.output, &plan, Plan::text)?;
        return plan.check();
    }
    output::note(plan.text());
    plan.check()?;
    let mut done = Done { leader_id: plan.leader_id, term: status.term, moved: false };
    if plan.moves() {
        let moving = progress::spinner(format!("transferring leadership to node {}", plan.target_id));
        let reply = leader.move_leader(plan.target_id).await?;
        moving.finish_and_clear();
        done = Done { leader_id: reply.leader_id, term: reply.term, moved: true };
    }
    output::show(global.output, &done, |done| match done.moved {
        true => format!("the leader is node {} in term {}", done.leader_id, done.term),
        false => format!("node {} is already the leader", done.leader_id),
    })
}

#[derive(Serialize)]
struct Done {
    leader_id: u64,
    term: u64,
    moved: bool,
}

/// A voter, as this binary and the leader see it.
#[derive(Clone, Debug)]
struct Voter {
    id: u64,
    data_center: String,
    state: VoterState,
    /// The voter's lag as the leader reports it, or `None` if the voter is the leader or hasn't answered the leader.
    lag_entries: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum VoterState {
    Ready,
    /// An operator has drained the voter, so that it doesn't lead.
    Drained,
    Missing,
}

fn voters(nodes: &[Node], members: &[MemberStatus]) -> Vec<Voter> {
    let status = |id| nodes.iter().filter_map(|node| node.status.as_ref()).find(|status| status.node_id == id);
    let state = |status: Option<&NodeStatus>| match status {
        Some(status) if status.draining => VoterState::Drained,
        Some(status) if status.ready => VoterState::Ready,
        _ => VoterState::Missing,
    };
    let voters = members.iter().filter(|member| member.voter).filter_map(|member| {
        let node = member.node.clone()?;
        let state = state(status(node.node_id));
        Some(Voter { id: node.node_id, data_center: node.data_center, state, lag_entries: member.lag_entries })
    });
    voters.collect()
}

/// The current leader, the preferred one, and what prevents the transfer.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Plan {
    leader_id: u64,
    leader_data_center: String,
    target_id: u64,
    target_data_center: String,
    /// The reasons why leadership can't be transferred now, if there are any.
    blockers: Vec<String>,
}

impl Plan {
    /// Chooses the leader from the first data centre of `prefer` that has a voter that isn't drained.
    fn new(voters: &[Voter], leader_id: u64, prefer: &[String]) -> Result<Plan, Failure> {
        let known = |name: &&String| voters.iter().any(|voter| voter.data_center == **name);
        if let Some(unknown) = prefer.iter().find(|name| !known(name)) {
            let mut names: Vec<&str> = voters.iter().map(|voter| voter.data_center.as_str()).collect();
            names.sort_unstable();
            names.dedup();
            return Err(Failure::usage(format!("--prefer: data centre `{unknown}` has no voters"))
                .advise(format!("data centres with voters: {}", names.join(", "))));
        }
        let leader = voters
            .iter()
            .find(|voter| voter.id == leader_id)
            .ok_or_else(|| Failure::new(Kind::Unavailable, "the leader has changed").advise("run the command again"))?;
        // Drained voters shouldn't lead.
        let candidates_in = |name: &String| -> Vec<&Voter> {
            voters.iter().filter(|voter| voter.data_center == *name && voter.state != VoterState::Drained).collect()
        };
        let Some(candidates) = prefer.iter().map(candidates_in).find(|candidates| !candidates.is_empty()) else {
            return Err(Failure::new(Kind::Conflict, format!("every voter in {} is drained", prefer.join(", ")))
                .advise("undrain a node (jangbu node undrain), or specify more data centres"));
        };
        // Among several, the current leader stays; otherwise the voter with the smallest lag.
        let rank = |voter: &&&Voter| (voter.state, voter.lag_entries.unwrap_or(u64::MAX), voter.id);
        let target = candidates.iter().find(|voter| voter.id == leader_id).or(candidates.iter().min_by_key(rank));
        let target = target.expect("there is a candidate");
        Ok(Plan {
            leader_id,
            leader_data_center: leader.data_center.clone(),
            target_id: target.id,
            target_data_center: target.data_center.clone(),
            blockers: if target.id == leader_id { Vec::new() } else { blockers(voters, target) },
        })
    }

    fn moves(&self) -> bool {
        self.target_id != self.leader_id
    }

    fn check(&self) -> Result<(), Failure> {
        if self.blockers.is_empty() {
            return Ok(());
        }
        Err(Failure::new(Kind::Conflict, format!("can't transfer leadership now: {}", self.blockers.join("; ")))
            .advise("resolve the problem (see jangbu cluster health), then run the command again"))
    }

    fn text(&self) -> String {
        let step = match self.moves() {
            true => format!("transfer leadership to node {}, {}", self.target_id, self.target_data_center),
            false => "none: the leader is already in the preferred data centre".into(),
        };
        let mut rows =
            vec![("leader", format!("node {}, {}", self.leader_id, self.leader_data_center)), ("step", step)];
        rows.extend(self.blockers.iter().map(|what| ("blocked by", what.clone())));
        output::pairs(rows)
    }
}

fn blockers(voters: &[Voter], target: &Voter) -> Vec<String> {
    let missing = voters.iter().filter(|voter| voter.state == VoterState::Missing);
    let mut found: Vec<String> = missing.map(|voter| format!("node {} isn't ready", voter.id)).collect();
    match target.lag_entries {
        Some(..=LAG_ENTRIES_MAX) => {}
        Some(lag) => found.push(format!("node {} is {lag} entries behind", target.id)),
        None => found.push(format!("node {} hasn't responded to the leader", target.id)),
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 in seoul leads; 2 is in daejeon, 3 and 4 in busan, 5 in seoul.
    fn five() -> Vec<Voter> {
        let places = ["seoul", "daejeon", "busan", "busan", "seoul"];
        let voter = |(place, id): (&str, u64)| Voter {
            id,
            data_center: place.into(),
            state: VoterState::Ready,
            lag_entries: (id != 1).then_some(10 * id),
        };
        places.into_iter().zip(1..).map(voter).collect()
    }

    fn plan(voters: &[Voter], prefer: &[&str]) -> Result<Plan, Failure> {
        Plan::new(voters, 1, &prefer.iter().map(ToString::to_string).collect::<Vec<_>>())
    }

    #[test]
    fn the_target_is_the_most_up_to_date_voter_in_the_preferred_data_centre() {
        let plan = plan(&five(), &["busan", "seoul"]).unwrap();
        assert_eq!((plan.target_id, plan.moves()), (3, true));
        plan.check().unwrap();
    }

    #[test]
    fn a_leader_in_the_right_place_stays_even_if_a_voter_is_missing() {
        let mut voters = five();
        voters[2].state = VoterState::Missing;
        let plan = plan(&voters, &["seoul"]).unwrap();
        assert!(!plan.moves(), "{plan:?}");
        plan.check().unwrap();
    }

    #[test]
    fn a_missing_voter_or_a_lagging_target_blocks_the_transfer() {
        let mut voters = five();
        voters[4].state = VoterState::Missing;
        voters[1].lag_entries = Some(5_000);
        let failure = plan(&voters, &["daejeon"]).unwrap().check().unwrap_err();
        assert_eq!(failure.kind, Kind::Conflict);
        assert!(failure.message.contains("node 5 isn't ready"), "{failure}");
        assert!(failure.message.contains("node 2 is 5000 entries behind"), "{failure}");
    }

    #[test]
    fn where_all_are_drained_the_next_data_centre_counts() {
        let mut voters = five();
        voters[1].state = VoterState::Drained;
        assert_eq!(plan(&voters, &["daejeon", "busan"]).unwrap().target_id, 3);
        assert_eq!(plan(&voters, &["daejeon"]).unwrap_err().kind, Kind::Conflict);
    }

    #[test]
    fn a_data_centre_without_voters_is_named_with_those_that_have_some() {
        let failure = plan(&five(), &["osaka"]).unwrap_err();
        assert!(failure.message.contains("osaka"), "{failure}");
        assert_eq!(failure.advice.unwrap(), "data centres with voters: busan, daejeon, seoul");
    }
}
