//! A model of a cluster, which plays a situation to the policy of node 1.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jangbu_proto::cluster::v1::{ConditionReply, Fitness};
use jangbu_raft_store::{Damage, DamageKind, Vote};
use openraft::ServerState;
use tokio::time::Instant;

use crate::{
    config::Network,
    group::membership::Successor,
    leadership::{
        policy::{Action, Challenge, Comparison, Outcome, Policy},
        probe::{SMALL_ECHO_BYTES, Speed},
    },
    status::{
        delays::DelayTracker,
        local::{Follower, LocalStatus},
        members::Reports,
        quorum::is_quorum,
    },
};

/// Each tick adds one entry to the log.
const TICKS_PER_SECOND: u64 = 20;
const TICKS_PER_POLL: u64 = 11;
const FIRST_INDEX: u64 = 10_000;

/// Plays a minute, or until a transfer succeeds, and describes what the policy has done.
pub(super) fn play(fault: fn(World) -> World) -> String {
    let start = Instant::now();
    let mut policy = Policy::new(start, &World::healthy(0).local);
    let mut delays = DelayTracker::default();
    let mut reports = Reports::default();
    let mut transcript = Transcript::default();
    for tick in 0..60 * TICKS_PER_SECOND {
        let now = start + Duration::from_millis(tick * 1_000 / TICKS_PER_SECOND);
        let mut world = fault(World::healthy(tick));
        world.local.delays = delays.observe(now, &world.local.raft);
        if !world.local.is_leader() {
            reports.forget_conditions();
        } else if tick % TICKS_PER_POLL == 0 {
            reports.record_conditions(now, world.replies.clone());
        }

        let outcome = match policy.decide(now, &world.local, &reports, || 0) {
            Action::Challenge(challenge) => Outcome::Challenged(world.compare(challenge)),
            Action::FindSuccessor => Outcome::Found(world.successor()),
            Action::Transfer { .. } if world.transfers_fail => Outcome::TransferEnded,
            Action::Transfer { to, reason } => {
                transcript.note_stance(Action::Stay, world.second());
                transcript.events.push(format!("to {to} at {}: {reason:?}", world.second()));
                return transcript.events.join(", ");
            }
            stance => {
                transcript.note_stance(stance, world.second());
                continue;
            }
        };
        policy.record(now, &world.local.timings, outcome);
    }
    transcript.note_stance(Action::Stay, 60);
    if transcript.events.is_empty() { "stays".into() } else { transcript.events.join(", ") }
}

#[derive(Default)]
struct Transcript {
    events: Vec<String>,
    /// The lasting action, and the second in which it began.
    stance: Option<(Action, u64)>,
}

impl Transcript {
    fn note_stance(&mut self, stance: Action, second: u64) {
        match self.stance {
            Some((before, _)) if before == stance => return,
            Some((Action::GoSilent, began)) => self.events.push(format!("silent {began}-{second}")),
            Some((Action::DelayCampaign, began)) => self.events.push(format!("delay {began}-{second}")),
            _ => {}
        }
        self.stance = Some((stance, second));
    }
}

/// The cluster at one tick.
pub(super) struct World {
    tick: u64,
    local: LocalStatus,
    /// The conditions of the voters that respond.
    replies: BTreeMap<u64, ConditionReply>,
    own_speed: Speed,
    challenger_speed: Speed,
    successors_lag: bool,
    transfers_fail: bool,
}

impl World {
    fn healthy(tick: u64) -> Self {
        let mut local = LocalStatus { id: 1, timings: Network::Metro.timings(), ..LocalStatus::default() };
        local.raft.state = ServerState::Leader;
        local.raft.vote = Some(Vote::new_committed(1, 1));
        local.raft.quorum_contact_age = Some(Duration::ZERO);
        local.raft.last_index = FIRST_INDEX + tick;
        local.storage.synced_index = FIRST_INDEX + tick;
        local.storage.log_position = tick * 10_000;
        let fast = Duration::from_millis(2);
        let speed = Speed { echo_bytes: SMALL_ECHO_BYTES, echo: fast, sync: fast, apply: fast };
        let world = Self {
            tick,
            local,
            replies: BTreeMap::new(),
            own_speed: speed,
            challenger_speed: speed,
            successors_lag: false,
            transfers_fail: false,
        };
        world.committed_up_to(FIRST_INDEX + tick).voters(3)
    }

    fn second(&self) -> u64 {
        self.tick / TICKS_PER_SECOND
    }

    /// Returns the index that the log had at the last multiple of a period.
    fn index_at_last(&self, period_s: u64) -> u64 {
        FIRST_INDEX + self.tick - self.tick % (period_s * TICKS_PER_SECOND)
    }

    fn committed_up_to(mut self, index: u64) -> Self {
        let raft = &mut self.local.raft;
        raft.committed_index = index;
        raft.applicable_index = index;
        raft.applied_index = index;
        raft.followers.values_mut().for_each(|follower| follower.synced_index = index);
        self.replies.values_mut().for_each(|reply| reply.applied_index = index);
        self
    }

    fn with_configurations(mut self, configurations: Vec<BTreeSet<u64>>) -> Self {
        let index = self.local.raft.committed_index;
        for id in configurations.iter().flatten().filter(|id| **id != 1) {
            let follower = Follower { synced_index: index, contact_age: Some(Duration::ZERO), ..Follower::default() };
            self.local.raft.followers.insert(*id, follower);
            let reply = ConditionReply { applied_index: index, reaches_leader: true, ..ConditionReply::default() };
            self.replies.insert(*id, reply);
        }
        self.local.raft.configurations = configurations;
        self
    }

    fn reply(&mut self, id: u64) -> &mut ConditionReply {
        self.replies.get_mut(&id).unwrap()
    }

    fn follower(&mut self, id: u64) -> &mut Follower {
        self.local.raft.followers.get_mut(&id).unwrap()
    }

    fn compare(&self, challenge: Challenge) -> Comparison {
        let own = self.own_speed;
        let is_within = |limits: Speed| own.echo <= limits.echo && own.sync <= limits.sync && own.apply <= limits.apply;
        if challenge.fast_enough.is_some_and(is_within) {
            Comparison::FastEnough
        } else if !is_quorum(&self.local.raft.configurations, |id| self.replies.contains_key(&id)) {
            Comparison::NoQuorum
        } else if is_within(Challenge::limits(self.challenger_speed, &self.local.timings)) {
            Comparison::WithinLimits
        } else {
            Comparison::Lost
        }
    }

    fn successor(&self) -> Option<Successor> {
        let is_lagging = self.successors_lag;
        let successor = |(id, reply): (&u64, &ConditionReply)| Successor {
            is_lagging,
            fitness: reply.fitness(),
            lag_entries: 0,
            id: *id,
        };
        self.replies.iter().map(successor).min()
    }
}

/// The faults. Where a fault takes two times, the first is the leader's, and the second is the challenger's.
impl World {
    pub(super) fn voters(self, count: u64) -> Self {
        self.with_configurations(vec![(1..=count).collect()])
    }

    pub(super) fn changing_to(self, voters: &[u64]) -> Self {
        self.with_configurations(vec![(1..=3).collect(), voters.iter().copied().collect()])
    }

    pub(super) fn idle(mut self) -> Self {
        self.local.raft.last_index = FIRST_INDEX;
        self.committed_up_to(FIRST_INDEX)
    }

    pub(super) fn no_commits(self) -> Self {
        self.committed_up_to(FIRST_INDEX)
    }

    pub(super) fn commits_every_s(self, period_s: u64) -> Self {
        let index = self.index_at_last(period_s);
        self.committed_up_to(index)
    }

    pub(super) fn syncs_every_s(mut self, period_s: u64) -> Self {
        self.local.storage.synced_index = self.index_at_last(period_s);
        self
    }

    pub(super) fn applies_every_s(mut self, period_s: u64) -> Self {
        self.local.raft.applied_index = self.index_at_last(period_s);
        self
    }

    /// Each entry takes 100 ms to commit.
    pub(super) fn slow_entries(self) -> Self {
        let index = self.local.raft.last_index - 2;
        self.committed_up_to(index)
    }

    pub(super) fn cut_off(mut self, ids: &[u64]) -> Self {
        for id in ids {
            self.replies.remove(id);
            self.follower(*id).contact_age = None;
        }
        if !is_quorum(&self.local.raft.configurations, |id| !ids.contains(&id)) {
            self.local.raft.quorum_contact_age = None;
        }
        self
    }

    pub(super) fn not_reached_by(mut self, ids: &[u64]) -> Self {
        ids.iter().for_each(|id| self.reply(*id).reaches_leader = false);
        self
    }

    pub(super) fn sending_for_s(mut self, seconds: u64) -> Self {
        self.follower(2).transfer_time = Duration::from_secs(seconds);
        self
    }

    /// Node 3 is down. Node 2 is far behind, and copies one entry in each tick.
    pub(super) fn catching_up(mut self) -> Self {
        self.follower(2).synced_index = 1 + self.tick;
        self.cut_off(&[3])
    }

    pub(super) fn restoring(mut self, id: u64) -> Self {
        self.reply(id).is_restoring_snapshot = true;
        self
    }

    pub(super) fn fitness(mut self, ids: &[u64], fitness: Fitness) -> Self {
        ids.iter().for_each(|id| self.reply(*id).set_fitness(fitness));
        self
    }

    pub(super) fn successors_lag(self) -> Self {
        Self { successors_lag: true, ..self }
    }

    pub(super) fn transfers_fail_until_s(self, second: u64) -> Self {
        Self { transfers_fail: self.second() < second, ..self }
    }

    pub(super) fn wrong_clock(mut self) -> Self {
        self.local.is_clock_wrong = true;
        self
    }

    pub(super) fn damaged(mut self) -> Self {
        self.local.storage.damage = Some(Damage { kind: DamageKind::Permanent, detail: "a wrong checksum".into() });
        self
    }

    pub(super) fn draining(mut self) -> Self {
        self.local.is_draining = true;
        self
    }

    pub(super) fn avoiding(mut self) -> Self {
        self.local.avoids_leadership = true;
        self
    }

    pub(super) fn echo_ms(mut self, own_ms: u64, challenger_ms: u64) -> Self {
        self.own_speed.echo = Duration::from_millis(own_ms);
        self.challenger_speed.echo = Duration::from_millis(challenger_ms);
        self
    }

    pub(super) fn apply_ms(mut self, own_ms: u64, challenger_ms: u64) -> Self {
        self.own_speed.apply = Duration::from_millis(own_ms);
        self.challenger_speed.apply = Duration::from_millis(challenger_ms);
        self
    }

    pub(super) fn syncs_ms(mut self, own_ms: u64, challenger_ms: u64) -> Self {
        self.local.storage.sync_time = Duration::from_millis(own_ms);
        self.own_speed.sync = Duration::from_millis(own_ms);
        self.challenger_speed.sync = Duration::from_millis(challenger_ms);
        self
    }

    pub(super) fn all_syncs_ms(self, ms: u64) -> Self {
        self.syncs_ms(ms, ms)
    }

    pub(super) fn sync_in_progress_s(mut self, from: u64, until: u64) -> Self {
        if (from..until).contains(&self.second()) {
            self.local.storage.unsynced_for = Duration::from_secs(1);
        }
        self
    }

    pub(super) fn deposed_at_s(mut self, second: u64) -> Self {
        if self.second() >= second {
            self.local.raft.state = ServerState::Follower;
        }
        self
    }

    pub(super) fn leads_from_s(mut self, second: u64) -> Self {
        if self.second() >= second {
            self.local.raft.state = ServerState::Leader;
        }
        self
    }

    /// Node 1 is a follower, nothing is committed, and a new term begins at each of these seconds.
    pub(super) fn elections_at_s(mut self, seconds: &[u64]) -> Self {
        let begun_count = seconds.iter().filter(|second| **second <= self.second()).count() as u64;
        self.local.raft.vote = Some(Vote::new(1 + begun_count, 2));
        self.deposed_at_s(0).no_commits()
    }
}
