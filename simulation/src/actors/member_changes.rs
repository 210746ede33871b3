//! An operator who asks for arbitrary changes of members, including those that must be refused.
//!
//! The operator works in rounds. A round sends one or two requests at once, reads the committed membership, and checks
//! that the rules (`model.rs`) explain the difference from the membership before.
//!
//! Invariants
//! * Nothing else changes the members in such a run (`Plan::allows_member_changes`).
//! * A request without a definite response stays in doubt for the rest of the run, because it may arrive late.
//! * One of the first nodes always stays a voter, because clients know no other addresses.
//!
//! Not here: which requests are sent (`rounds.rs`), what is done to the hosts (`cluster/member_changes.rs`).

mod model;
mod rounds;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use futures_util::future::join_all;
use jangbu_client::Client;
use jangbu_proto::cluster::v1::{
    AddMemberRequest, InitializeRequest, MoveLeaderRequest, PromoteMemberRequest, RemoveMemberRequest, StatusReply,
    StatusRequest, UpdateMemberRequest,
};
use tokio::time::sleep;
use tonic::{Code, Status};

use self::model::{Membership, NodeFacts, Request, Role};
use super::{
    RETRY_PAUSE, act_on_host, balance_inquiry, client_config, connect,
    operator_api::{OperatorApi, Stub, nothing_was_done},
    peer_address,
};
use crate::{
    auditor::records::{Answer, Level},
    client_adapter,
    environment::PEER_PORT,
    invariants::{MEMBERS_CHANGE_BY_THE_RULES, Notice},
    marks,
    plan::Plan,
    random::Rng,
    recorder::{HostAction, Phase, Recorder},
};

/// How many of the first nodes may be removed. Two let a cluster of three shrink to a single voter.
pub const INITIAL_MEMBERS_REMOVED_MAX: usize = 2;

/// The deadline of a request. A leader waits half as long for a silent node before it refuses.
const DEADLINE_MS: u64 = 1_000;

/// The deadline of each call that reads the membership. It allows for a few round trips across a continent.
const READ_DEADLINE: Duration = Duration::from_millis(400);

/// The pauses between the polls that wait for a leader to apply its log.
const APPLY_BACKOFF_MS: [u64; 5] = [0, 10, 40, 150, 400];

/// Part of the error of a leader that has begun a transfer of the leadership, and so has accepted the request.
const TRANSFER_BEGUN: &str = "did not take over";

/// Returns another spelling of a node's peer address. Peers take it for a new address, and the old one still works.
pub fn second_peer_address(node: usize) -> String {
    format!("n{}:0{PEER_PORT}", node + 1)
}

/// Returns the index of the node with this id.
fn index_of(id: u64) -> usize {
    id as usize - 1
}

/// Returns the id of the node with this index.
fn id_of(node: usize) -> u64 {
    node as u64 + 1
}

/// Changes the members from the plan's time until the load ends, and keeps `voters` up to date.
pub async fn operator(
    recorder: Recorder,
    plan: Plan,
    incarnations: Rc<RefCell<Vec<u64>>>,
    voters: Rc<RefCell<Vec<usize>>>,
) {
    let Some(from_ms) = plan.changes_members_from_ms else { return };
    while recorder.phase() == Phase::Bootstrap {
        sleep(Duration::from_millis(50)).await;
    }
    sleep(Duration::from_millis(from_ms)).await;
    if recorder.phase() != Phase::Load {
        return;
    }

    recorder.data().callers_running += 1;
    let began_ns = recorder.now_ns();
    recorder.data().member_changes.began_ns = Some(began_ns);
    recorder.notify(&Notice::MemberChangesBegin);

    let mut operator = Operator::new(recorder.clone(), plan, incarnations, voters);
    operator.read_membership().await;
    operator.offer_node_with_used_id().await;
    operator.ask_for_removal_without_quorum().await;
    while operator.should_continue() {
        operator.run_rounds().await;
    }
    operator.finish().await;
    recorder.data().callers_running -= 1;
}

struct Operator {
    recorder: Recorder,
    rng: Rng,
    plan: Plan,
    /// How often each node has stopped or started again. The count is odd while the node is down.
    incarnations: Rc<RefCell<Vec<u64>>>,
    /// The indexes of the voters, which faults strike and the finisher checks.
    voters: Rc<RefCell<Vec<usize>>>,
    connections: BTreeMap<u64, Rc<Connection>>,
    /// The id of the leader that has confirmed `membership`.
    leader: u64,
    /// The last index of that leader's log at the time.
    confirmed_index: u64,
    membership: Membership,
    facts: NodeFacts,
    /// The requests that may still take effect at any time.
    in_doubt: BTreeSet<Request>,
    /// The ids of the nodes that were started in order to join.
    spares: Vec<u64>,
    /// The earliest time at which this operator takes nodes away again.
    next_outage_ns: u64,
    /// The ids of the nodes that the last outage took away.
    last_absent: Vec<u64>,
    /// Whether a rule was broken. The model then no longer describes the cluster.
    has_failed: bool,
}

impl Operator {
    fn new(
        recorder: Recorder,
        plan: Plan,
        incarnations: Rc<RefCell<Vec<u64>>>,
        voters: Rc<RefCell<Vec<usize>>>,
    ) -> Self {
        Self {
            recorder,
            rng: Rng::new(plan.seed, "changes of members"),
            plan,
            incarnations,
            voters,
            connections: BTreeMap::new(),
            leader: 1,
            confirmed_index: 0,
            membership: Membership::default(),
            facts: NodeFacts::default(),
            in_doubt: BTreeSet::new(),
            spares: Vec::new(),
            next_outage_ns: 0,
            last_absent: Vec::new(),
            has_failed: false,
        }
    }

    fn should_continue(&self) -> bool {
        self.recorder.phase() == Phase::Load && !self.has_failed
    }

    /// Sends requests at once, and judges their outcomes. The nodes in `cut_off` reach no peer until the deadline has
    /// passed or the load ends. Blocks until the cluster has a leader.
    async fn round(&mut self, requests: Vec<Request>, cut_off: &[u64]) {
        if self.has_failed || !self.keeps_enough_initial_members(&requests) {
            return;
        }
        self.note_open_requests(&requests);
        let incarnations_before = self.incarnations.borrow().clone();
        let responses = self.send_all(&requests).await;

        // Without a definite response, only the leader's log shows what the leader has proposed.
        let is_unknown =
            |response: &Result<(), Status>| response.as_ref().is_err_and(|status| !nothing_was_done(status));
        if responses.iter().any(is_unknown) {
            self.act(HostAction::ReadVoters { node: index_of(self.leader), after_index: self.confirmed_index }).await;
        }
        self.facts.unreachable = self.down_since(&incarnations_before);
        if self.recorder.phase() == Phase::Load {
            self.facts.unreachable.extend(cut_off);
        }
        self.check_proposed_removal(&requests);

        let mut accepted = Vec::new();
        for (request, response) in requests.iter().zip(responses) {
            let is_accepted = self.record(request, response);
            if is_accepted {
                accepted.push(request.clone());
            }
        }
        self.check_membership(&accepted).await;

        // An acknowledged request took effect during its call, so its copies can only explain later rounds.
        if self.plan.needs_relay() {
            self.in_doubt.extend(accepted);
        }
        self.note_open_requests(&[]);
    }

    /// Sends requests at once, each to a node that is drawn for it. Returns the responses in the same order.
    async fn send_all(&mut self, requests: &[Request]) -> Vec<Result<(), Status>> {
        let mut calls = Vec::new();
        for request in requests {
            let receiver = self.receiver_of(request);
            let connection = self.connection(receiver);
            self.recorder.line("operator", "command", format!("{request:?} at n{receiver}"));
            calls.push(async move { connection.send(request).await });
        }
        join_all(calls).await
    }

    /// Tells the cluster whether these requests, or those in doubt, may change the voters.
    fn note_open_requests(&self, in_flight: &[Request]) {
        let changes_voters = |request: &Request| matches!(request, Request::Promote(_) | Request::Remove { .. });
        let may_change = in_flight.iter().chain(&self.in_doubt).any(changes_voters);
        self.recorder.data().member_changes.voters_may_change = may_change;
    }

    /// Records a response, and returns whether the cluster has accepted the request.
    fn record(&mut self, request: &Request, response: Result<(), Status>) -> bool {
        // A forwarded request may be duplicated or replayed, even if it was refused.
        if self.plan.needs_relay() && response.is_err() {
            self.in_doubt.insert(request.clone());
        }
        let Err(status) = response else {
            self.recorder.line("operator", "done", format!("{request:?}"));
            return true;
        };

        self.recorder.line("operator", "failed", format!("{request:?}: {}", status.message()));
        if !nothing_was_done(&status) {
            self.in_doubt.insert(request.clone());
        } else if status.code() == Code::FailedPrecondition
            && let Err(rule) = self.membership.after(request, &self.facts)
        {
            self.recorder.mark(rule);
        }
        status.message().contains(TRANSFER_BEGUN)
    }

    /// Checks a removal that the leader has logged. A removal that leaves no quorum is never acknowledged, and may be
    /// committed when the silent nodes are back, so only the log shows that it should have been refused.
    fn check_proposed_removal(&mut self, requests: &[Request]) {
        let logged = std::mem::take(&mut self.recorder.data().member_changes.logged_voters);
        // A change of one voter is logged without a joint configuration.
        let Some(new_voters) = logged.last() else { return };
        let [request @ Request::Remove { id, .. }] = requests else { return };

        let old_voters = self.membership.ids(Role::Voter);
        let remaining_voters = &old_voters - &BTreeSet::from([*id]);
        let is_logged = old_voters.contains(id) && *new_voters == remaining_voters;
        let was_asked_before = self.in_doubt.iter().any(|earlier| earlier.removes(*id));
        let is_forbidden = self.membership.after(request, &self.facts).is_err();
        if is_logged && is_forbidden && !was_asked_before {
            self.fail(format!("{request:?} was proposed with the voters {old_voters:?}, despite {:?}", self.facts));
        }
    }

    /// Reads the membership, and checks that the requests explain it. Blocks until the cluster has a leader.
    async fn check_membership(&mut self, accepted: &[Request]) {
        let before = self.membership.clone();
        let leader_before = self.leader;
        let ended = std::mem::take(&mut self.recorder.data().member_changes.ended_as_removed);
        self.read_membership().await;

        if !before.leads_to(&self.membership, accepted, &self.in_doubt, &self.facts) {
            self.fail(format!(
                "the rules don't explain the accepted requests {accepted:?}\n    before: {before:?}\n    \
                 after: {:?}\n    in doubt: {:?}\n    {:?}",
                self.membership, self.in_doubt, self.facts
            ));
        }
        for node in ended {
            if !self.membership.excludes(id_of(node)) {
                self.fail(format!("n{} has ended as if it was removed, and it was not", node + 1));
            }
        }
        self.mark_changes(&before, leader_before);
    }

    /// Marks which kinds of change the last round has made.
    fn mark_changes(&self, before: &Membership, leader_before: u64) {
        if self.membership.excludes(leader_before) {
            self.recorder.mark(&marks::LEADER_REMOVED);
        }
        if !self.membership.ids(Role::Voter).is_subset(&before.ids(Role::Voter)) {
            self.recorder.mark(&marks::SPARE_PROMOTED);
        }
        if !self.membership.moved.is_subset(&before.moved) {
            self.recorder.mark(&marks::ADDRESS_UPDATED);
        }
    }

    /// Reports a broken rule, and ends the rounds. Only the first is reported, because later ones may follow from it.
    fn fail(&mut self, text: String) {
        if !self.has_failed {
            self.recorder.violation(MEMBERS_CHANGE_BY_THE_RULES, text);
        }
        self.has_failed = true;
    }

    /// Reads the committed membership, and tells the rest of the simulator. Blocks until the cluster has a leader.
    async fn read_membership(&mut self) {
        let status = loop {
            if !self.is_down(self.leader)
                && let Some(status) = self.connection(self.leader).confirmed_status().await
            {
                break status;
            }

            // The leader that the watcher last saw may be gone, so some attempts go to a random node.
            sleep(Duration::from_millis(30)).await;
            self.leader = match self.recorder.leader() {
                Some(node) if self.rng.percent(70) => id_of(node),
                _ => self.any_host(),
            };
        };

        let membership = Membership::of(&status);
        let voters = membership.ids(Role::Voter);
        if voters != self.membership.ids(Role::Voter) {
            self.recorder.line("operator", "note", format!("the voters are {voters:?}"));
            *self.voters.borrow_mut() = voters.iter().copied().map(index_of).collect();
            self.recorder.notify(&Notice::VotersCommitted { log_index: status.last_log_index, voters });
        }
        self.membership = membership;
        self.confirmed_index = status.last_log_index;
    }

    /// Waits until the voters can't change any more, so that the finisher checks the right nodes.
    async fn finish(&mut self) {
        if !self.in_doubt.is_empty() {
            // Requests that a fault has held back arrive now.
            sleep(Duration::from_millis(DEADLINE_MS)).await;
        }
        loop {
            // The promotion of a voter changes nothing, and succeeds only outside of a joint configuration.
            let request = Request::Promote(vec![self.leader]);
            let response = self.connection(self.leader).send(&request).await;
            self.check_membership(&[]).await;
            if response.is_ok() {
                return;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn act(&self, action: HostAction) {
        act_on_host(&self.recorder, action).await;
    }

    fn is_down(&self, id: u64) -> bool {
        // The counter starts at 0, and rises at each stop and at each restart.
        self.incarnations.borrow()[index_of(id)] % 2 == 1
    }

    /// Returns the ids of the nodes that have been down all the time since `incarnations_before` was copied.
    fn down_since(&self, incarnations_before: &[u64]) -> BTreeSet<u64> {
        let is_unchanged = |id: u64| self.incarnations.borrow()[index_of(id)] == incarnations_before[index_of(id)];
        (1..=incarnations_before.len() as u64).filter(|id| self.is_down(*id) && is_unchanged(*id)).collect()
    }

    /// Returns the clients of a node, and creates them at their first use.
    fn connection(&mut self, id: u64) -> Rc<Connection> {
        let seed = self.plan.seed;
        let connection = self.connections.entry(id).or_insert_with(|| Rc::new(Connection::new(seed, index_of(id))));
        Rc::clone(connection)
    }
}

/// The clients of one node. They make one attempt for each call, so that a refusal is definite.
struct Connection {
    operator: OperatorApi,
    ledger: Client,
}

impl Connection {
    fn new(seed: u64, node: usize) -> Self {
        let config = client_config(seed, &format!("members at {node}"), READ_DEADLINE, 1);
        Self {
            operator: OperatorApi::new([node], Duration::from_millis(DEADLINE_MS), 1),
            ledger: connect([node], config),
        }
    }

    /// Makes the call of the operator API that a request stands for, and discards the reply's contents.
    async fn send(&self, request: &Request) -> Result<(), Status> {
        let address_of = |id: &u64| peer_address(index_of(*id));
        match request {
            Request::Add(ids) => {
                let message = AddMemberRequest { peer_addresses: ids.iter().map(address_of).collect() };
                self.operator.call(Stub::add_member, message).await.map(drop)
            }
            Request::Promote(ids) => {
                let message = PromoteMemberRequest { node_ids: ids.clone() };
                self.operator.call(Stub::promote_member, message).await.map(drop)
            }
            Request::Remove { id, force } => {
                let message = RemoveMemberRequest { node_id: *id, force: *force };
                self.operator.call(Stub::remove_member, message).await.map(drop)
            }
            Request::Update(id) => {
                let message = UpdateMemberRequest { peer_address: address_of(id) };
                self.operator.call(Stub::update_member, message).await.map(drop)
            }
            Request::MoveLeader(id) => {
                let message = MoveLeaderRequest { node_id: *id };
                self.operator.call(Stub::move_leader, message).await.map(drop)
            }
            Request::Initialize(ids) => {
                let message =
                    InitializeRequest { peer_addresses: ids.iter().map(address_of).collect(), ..Default::default() };
                self.operator.call(Stub::initialize, message).await.map(drop)
            }
        }
    }

    /// Returns the node's status if its members are current and committed. A linearizable read proves that the node
    /// still led, and a later status proves that it has applied its whole log of that moment.
    async fn confirmed_status(&self) -> Option<StatusReply> {
        let first = self.status_as_leader().await?;
        let answer = client_adapter::call(&self.ledger, &balance_inquiry(), Level::Linearizable).await;
        if !matches!(answer, Answer::Read { .. }) {
            return None;
        }

        for pause_ms in APPLY_BACKOFF_MS {
            sleep(Duration::from_millis(pause_ms)).await;
            let later = self.status_as_leader().await?;
            if later.term != first.term || Membership::of(&later) != Membership::of(&first) {
                return None;
            }
            if later.applied_index >= first.last_log_index {
                return Some(first);
            }
        }
        None
    }

    /// Returns the node's status if it leads, unless it has removed itself and is about to step down.
    async fn status_as_leader(&self) -> Option<StatusReply> {
        let operator = self.operator.with_deadline(READ_DEADLINE);
        let status = operator.call(Stub::status, StatusRequest {}).await.ok()?;
        let id = status.node.as_ref()?.node_id;
        let is_voter = Membership::of(&status).role(id) == Some(Role::Voter);
        (status.role == "Leader" && is_voter).then_some(status)
    }
}
