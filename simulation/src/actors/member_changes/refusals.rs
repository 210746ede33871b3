//! Provokes each refusal once, before arbitrary requests have changed the voters.
//!
//! Each request breaks a single rule if possible. Otherwise a second rule would hide that the first isn't enforced.

use std::time::Duration;

use jangbu_raft_store::control::VERSION_MAX;
use tokio::time::sleep;

use super::{
    Operator, index_of,
    model::{Request, Role},
    rounds::{HUGE_ID, SPARES_MAX, split_off_largest_minority},
};
use crate::{recorder::HostAction, time::now_ns};

/// The time that a new learner gets to answer the leader. Until then, its promotion is refused because of its lag.
const CATCHING_UP: Duration = Duration::from_millis(150);

/// A reason for which the cluster must refuse a request.
#[derive(Clone, Copy)]
enum Refusal {
    /// The learner that is to be promoted doesn't answer.
    SilentLearner,
    /// The voter that is to become the leader doesn't answer.
    SilentSuccessor,
    /// After the removal of a voter, no majority would answer.
    NoQuorumLeft,
    /// A read replica is to vote or lead, or a learner is to lead.
    WrongRole,
    /// The request names an unknown node, names a node twice, or initializes the cluster again.
    WrongArguments,
    /// A new node has the id of a member.
    MemberId,
    /// A new node has the id of a removed member.
    RemovedId,
    /// A new node's id is too far above those of all members.
    HugeId,
    /// A new node's binary doesn't know the cluster's version.
    OlderBinary,
}

impl Operator {
    /// Provokes the refusals in a random order, because the load may end before the last one.
    pub(super) async fn provoke_refusals(&mut self) {
        let mut with_outage = vec![Refusal::SilentLearner, Refusal::SilentSuccessor, Refusal::NoQuorumLeft];
        let mut without_outage = vec![
            Refusal::WrongRole,
            Refusal::WrongArguments,
            Refusal::MemberId,
            Refusal::RemovedId,
            Refusal::HugeId,
            Refusal::OlderBinary,
        ];
        self.rng.shuffle(&mut with_outage);
        self.rng.shuffle(&mut without_outage);

        // Outages must not overlap, so the other refusals fill the time between them.
        while self.should_continue() {
            let are_all_back = now_ns() >= self.next_outage_ns;
            if are_all_back && let Some(refusal) = with_outage.pop() {
                self.provoke(refusal).await;
            } else if let Some(refusal) = without_outage.pop() {
                self.provoke(refusal).await;
            } else if are_all_back {
                return self.ask_for_single_voter().await;
            } else {
                sleep(Duration::from_millis(50)).await;
            }
        }
    }

    /// Sends the requests that the cluster must refuse for this reason, if the cluster has suitable members.
    async fn provoke(&mut self, refusal: Refusal) {
        match refusal {
            Refusal::SilentLearner => {
                let Some(learner) = self.find_or_add_learner().await else { return };
                self.ask_without(vec![learner], Request::Promote(vec![learner])).await;
            }
            Refusal::SilentSuccessor => {
                let followers = self.shuffled_followers();
                // A second follower must remain, so that the leader keeps its quorum.
                let [successor, _, ..] = followers[..] else { return };
                self.ask_without(vec![successor], Request::MoveLeader(successor)).await;
            }
            Refusal::NoQuorumLeft => {
                let mut followers = self.shuffled_followers();
                let [id, _, ..] = followers[..] else { return };
                let absent = split_off_largest_minority(&mut followers);
                // Without force, the rule against a single voter would refuse this too.
                self.ask_without(absent, Request::Remove { id, force: true }).await;
            }
            Refusal::WrongRole => {
                if let Some(replica) = self.membership.ids(Role::ReadReplica).pop_last() {
                    self.ask(Request::Promote(vec![replica])).await;
                    self.ask(Request::MoveLeader(replica)).await;
                }
                let Some(learner) = self.find_or_add_learner().await else { return };
                self.ask(Request::MoveLeader(learner)).await;
            }
            Refusal::WrongArguments => {
                self.ask(Request::Promote(vec![self.leader, HUGE_ID])).await;
                self.ask(Request::Remove { id: self.membership.highest_id + 1, force: false }).await;
                self.ask(Request::Add(vec![self.leader, self.leader])).await;
                self.ask(Request::Initialize(vec![self.leader])).await;
            }
            Refusal::MemberId => {
                let id = self.any_with(Role::Voter);
                self.offer_unfit_node(HostAction::StartWithId(id)).await;
            }
            Refusal::RemovedId => {
                let Some(id) = self.find_or_add_learner().await else { return };
                self.ask(Request::Remove { id, force: false }).await;
                self.offer_unfit_node(HostAction::StartWithId(id)).await;
            }
            Refusal::HugeId => self.offer_unfit_node(HostAction::StartWithId(HUGE_ID)).await,
            Refusal::OlderBinary => {
                if self.cluster_version == VERSION_MAX {
                    self.offer_unfit_node(HostAction::StartOlderBinary).await;
                }
            }
        }
    }

    /// Asks to remove both followers of three voters, one after the other. A learner then fills the gap.
    async fn ask_for_single_voter(&mut self) {
        let followers = self.shuffled_followers();
        if followers.len() <= 2 {
            for id in followers {
                self.ask(Request::Remove { id, force: false }).await;
            }
        }
        let Some(learner) = self.find_or_add_learner().await else { return };
        self.ask(Request::Promote(vec![learner])).await;
    }

    /// Starts a node that must not join, and tries each way to make it a member.
    async fn offer_unfit_node(&mut self, action: HostAction) {
        let id = self.start(action).await;
        self.facts.unfit.insert(id);
        self.ask(Request::Add(vec![id])).await;
        self.ask(Request::Update(id)).await;
        self.ask(Request::Initialize(vec![id, self.leader])).await;
        self.act(HostAction::SwitchOff(index_of(id))).await;
    }

    /// Returns the learner with the highest id, unless none exists and none could be added.
    async fn find_or_add_learner(&mut self) -> Option<u64> {
        if self.should_continue() && self.membership.ids(Role::Learner).is_empty() && self.spares.len() < SPARES_MAX {
            self.add_spares().await;
            sleep(CATCHING_UP).await;
        }
        self.membership.ids(Role::Learner).pop_last()
    }

    /// Plays a round with this one request, unless the load has ended or a rule was broken.
    async fn ask(&mut self, request: Request) {
        if self.should_continue() {
            self.round(vec![request], &[]).await;
        }
    }
}
