//! Draws the operator's requests at random, and takes nodes away while they are served.
//!
//! Two situations are scripted, because random requests reach them rarely or never: a new node that has a voter's id,
//! and a removal that would leave no quorum.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    DEADLINE_MS, INITIAL_MEMBERS_REMOVED_MAX, Operator, index_of,
    model::{Request, Role},
};
use crate::{
    recorder::HostAction,
    time::{NS_PER_MS, now_ns},
};

/// The most spare nodes of a run. Each host costs CPU time.
const SPARES_MAX: usize = 5;

/// An outage lasts longer than a request, so that its nodes are certainly silent.
const OUTAGE_MS: u64 = DEADLINE_MS + 100;

/// The time that the nodes get to rejoin after an outage, before the next outage may begin.
const REJOINING_MS: u64 = 400;

/// The additional time that a node needs to rejoin if it was cut off. The simulated TCP doesn't retransmit, so the
/// node's connections stay blocked until their keepalives time out.
const RECONNECTING_MS: u64 = 1_800;

/// The time that a new process gets to open its ports.
const STARTING: Duration = Duration::from_millis(60);

/// This id is too far above those of all members.
const HUGE_ID: u64 = 5_000;

impl Operator {
    /// Starts an empty node under the id of a voter, and tries each way to make it a member.
    pub(super) async fn offer_node_with_used_id(&mut self) {
        let voter = self.any_with(Role::Voter);
        let id = self.start(HostAction::StartWithId(voter)).await;
        self.facts.unfit.insert(id);
        for request in [Request::Add(vec![id]), Request::Update(id), Request::Initialize(vec![id, self.leader])] {
            if self.should_continue() {
                self.round(vec![request], &[]).await;
            }
        }
        self.act(HostAction::SwitchOff(index_of(id))).await;
    }

    /// Takes the largest minority of the voters away, and asks to remove one of the remaining followers.
    pub(super) async fn ask_for_removal_without_quorum(&mut self) {
        let mut followers = self.shuffled_followers();
        let [id, _, ..] = followers[..] else { return };
        let absent = split_off_largest_minority(&mut followers);
        // Without force, the rule against a single voter would refuse this too.
        self.ask_without(absent, Request::Remove { id, force: true }).await;
    }

    /// Plays a few rounds of a random kind.
    pub(super) async fn run_rounds(&mut self) {
        sleep(Duration::from_millis(self.rng.range(10, 60))).await;
        let voters_count = self.membership.ids(Role::Voter).len();
        let may_disturb = now_ns() >= self.next_outage_ns && voters_count > 2;
        let has_learner = !self.membership.ids(Role::Learner).is_empty();

        // If the condition of an arm doesn't hold, the draw falls through to a later arm.
        match self.rng.below(20) {
            0..4 if may_disturb => self.ask_during_outage().await,
            4..8 if may_disturb => self.interrupt_change().await,
            8..10 if may_disturb => self.move_member().await,
            0..3 if voters_count == 2 => {
                let id = self.any_with(Role::Voter);
                self.round(vec![Request::Remove { id, force: false }], &[]).await;
            }
            10..17 if !has_learner && self.spares.len() < SPARES_MAX => self.add_spares().await,
            // Otherwise most learners would be removed before their promotion is drawn.
            10..15 if has_learner => {
                let learners = Vec::from_iter(self.membership.ids(Role::Learner));
                self.round(vec![Request::Promote(learners)], &[]).await;
            }
            17..20 => {
                let requests = vec![self.any_request(), self.any_request()];
                self.round(requests, &[]).await;
            }
            _ => {
                let request = self.any_request();
                self.round(vec![request], &[]).await;
            }
        }
    }

    /// Draws a request of any kind, without regard to whether the rules allow it.
    fn any_request(&mut self) -> Request {
        match self.rng.below(16) {
            0..2 => Request::Add(vec![self.any_running()]),
            2 => Request::Add(vec![self.any_running(), self.any_running()]),
            3..5 => Request::Promote(vec![self.any_with(Role::Learner)]),
            5 => Request::Promote(vec![self.any_with(Role::Learner), self.any_id()]),
            6..8 => Request::Promote(vec![self.any_with(Role::ReadReplica)]),
            8 => self.removal(self.leader),
            9..11 => {
                let id = self.any_running();
                self.removal(id)
            }
            11 => {
                let id = self.any_id();
                self.removal(id)
            }
            12 => Request::Update(self.any_running()),
            13 => Request::MoveLeader(self.any_id()),
            14 => Request::MoveLeader(self.any_with(Role::Learner)),
            _ => Request::Initialize(vec![self.any_with(Role::Voter)]),
        }
    }

    /// Returns a request to remove a node. An unknown id stands in for a read replica, which other actors need.
    fn removal(&mut self, id: u64) -> Request {
        let is_replica = self.membership.role(id) == Some(Role::ReadReplica);
        let id = if is_replica { HUGE_ID } else { id };
        Request::Remove { id, force: self.rng.percent(40) }
    }

    /// Takes the learners and the largest minority of the voters away, and asks for a change that may need them.
    async fn ask_during_outage(&mut self) {
        let mut followers = self.shuffled_followers();
        let mut absent = split_off_largest_minority(&mut followers);
        let absent_voter = absent[0];
        let learners = Vec::from_iter(self.membership.ids(Role::Learner));
        absent.extend(&learners);

        let request = match self.rng.below(10) {
            0..4 if !learners.is_empty() => Request::Promote(learners),
            4..6 => Request::MoveLeader(absent_voter),
            6 => self.removal(absent_voter),
            7 => self.removal(self.leader),
            _ => self.removal(followers[0]),
        };
        self.ask_without(absent, request).await;
    }

    fn shuffled_followers(&mut self) -> Vec<u64> {
        let mut followers = Vec::from_iter(self.membership.ids(Role::Voter));
        followers.retain(|id| *id != self.leader);
        self.rng.shuffle(&mut followers);
        followers
    }

    /// Kills or cuts off the `absent` nodes, and sends a request while they are away.
    async fn ask_without(&mut self, absent: Vec<u64>, request: Request) {
        let requests = vec![request];
        if !self.should_continue() || !self.keeps_enough_initial_members(&requests) {
            return;
        }
        self.postpone_next_outage();
        self.last_absent.clone_from(&absent);

        let mut cut_off = Vec::new();
        for id in absent {
            let node = index_of(id);
            if self.rng.percent(70) {
                self.act(HostAction::Kill { node, after_ms: 0, for_ms: OUTAGE_MS }).await;
            } else {
                self.act(HostAction::CutOff { node, for_ms: OUTAGE_MS }).await;
                cut_off.push(id);
            }
        }
        if !cut_off.is_empty() {
            self.next_outage_ns += RECONNECTING_MS * NS_PER_MS;
        }
        self.round(requests, &cut_off).await;
    }

    /// Kills the leader at about the time when it changes the voters.
    async fn interrupt_change(&mut self) {
        let learners = Vec::from_iter(self.membership.ids(Role::Learner));
        let voter = self.any_with(Role::Voter);
        let request = if learners.is_empty() { self.removal(voter) } else { Request::Promote(learners) };
        let after_ms = self.rng.range(5, 30);

        self.postpone_next_outage();
        self.act(HostAction::Kill { node: index_of(self.leader), after_ms, for_ms: 300 }).await;
        self.round(vec![request], &[]).await;
    }

    fn postpone_next_outage(&mut self) {
        self.next_outage_ns = now_ns() + (OUTAGE_MS + REJOINING_MS) * NS_PER_MS;
    }

    /// Restarts a voter with its second address, and asks the cluster to record that address.
    async fn move_member(&mut self) {
        let id = self.any_with(Role::Voter);
        self.act(HostAction::Move(index_of(id))).await;
        self.facts.moved.insert(id);
        sleep(STARTING).await;
        self.round(vec![Request::Update(id)], &[]).await;
    }

    /// Starts one or two nodes, and adds them. If the second is added alone, the id of the first is too low.
    async fn add_spares(&mut self) {
        let mut ids = vec![self.start(HostAction::StartSpare).await];
        if self.spares.len() + 2 <= SPARES_MAX && self.rng.percent(30) {
            ids.push(self.start(HostAction::StartSpare).await);
        }
        self.spares.extend(&ids);

        if self.rng.percent(50) {
            return self.round(vec![Request::Add(ids)], &[]).await;
        }
        for id in ids.into_iter().rev() {
            self.round(vec![Request::Add(vec![id])], &[]).await;
        }
    }

    /// Starts a node, and returns its host's number.
    async fn start(&self, action: HostAction) -> u64 {
        self.act(action).await;
        let id = self.hosts_count();
        sleep(STARTING).await;
        id
    }

    /// Returns whether clients still reach the cluster if these requests and all those in doubt take effect.
    pub(super) fn keeps_enough_initial_members(&self, requests: &[Request]) -> bool {
        let may_be_removed = |id: u64| requests.iter().chain(&self.in_doubt).any(|request| request.removes(id));
        let initial_members = 1..=self.plan.nodes as u64;
        let removed_count = initial_members.filter(|id| self.membership.excludes(*id) || may_be_removed(*id)).count();
        removed_count <= INITIAL_MEMBERS_REMOVED_MAX && removed_count < self.plan.nodes
    }

    /// Chooses the node that a request is sent to.
    pub(super) fn receiver_of(&mut self, request: &Request) -> u64 {
        let voter = self.any_with(Role::Voter);
        let may_be_absent = now_ns() < self.next_outage_ns && self.last_absent.contains(&voter);
        match request {
            Request::Initialize(ids) => ids[0],
            // A transfer needs no commit, so a deposed leader could accept it by an outdated membership.
            Request::MoveLeader(_) => self.leader,
            _ if self.is_down(voter) || may_be_absent => self.leader,
            _ => voter,
        }
    }

    fn hosts_count(&self) -> u64 {
        self.incarnations.borrow().len() as u64
    }

    pub(super) fn any_host(&mut self) -> u64 {
        let hosts_count = self.hosts_count();
        self.rng.range(1, hosts_count)
    }

    /// Draws a node that runs, if possible, because a call to any other only waits for its deadline.
    fn any_running(&mut self) -> u64 {
        let running: Vec<u64> = (1..=self.hosts_count()).filter(|id| !self.is_down(*id)).collect();
        if running.is_empty() { self.leader } else { *self.rng.pick(&running) }
    }

    /// Draws the id of any node that ever ran, or the next id.
    fn any_id(&mut self) -> u64 {
        let hosts_count = self.hosts_count();
        self.rng.range(1, hosts_count + 1)
    }

    /// Draws a member with a role, or any id if no member has that role.
    fn any_with(&mut self, role: Role) -> u64 {
        let ids = Vec::from_iter(self.membership.ids(role));
        if ids.is_empty() { self.any_id() } else { *self.rng.pick(&ids) }
    }
}

/// Removes and returns as many of a leader's followers as may fail while the leader keeps its quorum.
fn split_off_largest_minority(followers: &mut Vec<u64>) -> Vec<u64> {
    let needed_count = followers.len().div_ceil(2);
    followers.split_off(needed_count)
}
