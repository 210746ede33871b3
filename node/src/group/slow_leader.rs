//! Replaces a leader that still commits, but far more slowly than another voter would.
//!
//! The cause may be the leader's links, its disk, its state machine, or a slow voter that its quorum depends on. A busy
//! leader regularly measures how quickly it can reach a quorum (a *probe*, see `probe.rs`). If the result is slow, the
//! leader asks another voter, the *challenger*, to probe a quorum that excludes the leader. If the challenger is
//! consistently much faster, the leader transfers the leadership to the challenger.
//!
//! Invariants
//! * A delay that affects all voters doesn't cause a transfer, because it slows down the challenger too.
//! * A backlog of entries doesn't cause a transfer, because probes don't queue behind entries. For the same reason, a
//!   leader that is starved of CPU is rarely replaced.
//!
//! Not here: a leader that commits nothing (`watchdog.rs`), or whose storage has stalled (`leader_check.rs`).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use jangbu_proto::cluster::v1::{Fitness, ProbeRequest};
use jangbu_raft_store::Raft;
use openraft::async_runtime::WatchReceiver as _;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    config::Timings,
    group::{
        applied_index::AppliedIndex,
        condition::Condition,
        leadership::Leadership,
        membership::Membership,
        probe::{ECHO_TIME_MAX, Prober, SMALL_ECHO_BYTES, Speed},
    },
    peers::{Peers, Purpose},
};

/// How many times longer than the challenger the leader may take. On equal links, its load makes it a few times slower.
const SLOWER_BY_MAX: u32 = 8;

/// The growth of the log after which a leader probes its quorum even if its entries are fast. On a slow downlink,
/// requests may queue at their senders, where the leader can't see them.
const PROBE_EVERY_BYTES: u64 = 2 * SMALL_ECHO_BYTES as u64;

/// The pause after a comparison is this many times as long as the comparison, which spares slow links.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(15);

pub struct SlowLeaderCheck {
    pub raft: Raft,
    pub peers: Arc<Peers>,
    pub prober: Arc<Prober>,
    pub applied: AppliedIndex,
    pub condition: Arc<Condition>,
    pub membership: Arc<Membership>,
    pub leadership: watch::Receiver<Leadership>,
}

impl SlowLeaderCheck {
    /// Checks this node in each term in which it leads, until the node stops.
    pub async fn run(self) {
        let mut leadership = self.leadership.clone();
        while leadership.wait_for(Leadership::is_here).await.is_ok() {
            tokio::select! {
                biased;
                changed = leadership.changed() => if changed.is_err() { return },
                () = self.check_whenever_slow() => {}
            }
        }
    }

    async fn check_whenever_slow(&self) {
        // The challengers take turns, because one of them may be as slow as this leader.
        let mut tried = BTreeSet::new();
        loop {
            tokio::select! {
                biased;
                () = self.wait_for_slow_entry() => {}
                () = self.wait_for_log_growth() => {}
            }
            // Payments wait for a voter that is catching up, and an echo would take bandwidth from that voter.
            if self.condition.findings().is_restoring_quorum {
                continue;
            }
            let began = Instant::now();
            if self.prober.stays_within(good_speed(self.timings())).await {
                tried.clear();
            } else if let Some(challenger) = self.next_challenger(&mut tried) {
                match self.keeps_losing_to(challenger).await {
                    Some(true) => self.transfer_to(challenger).await,
                    Some(false) => {}
                    None => {
                        sleep(self.timings().election_max).await;
                        continue;
                    }
                }
            }
            sleep((PAUSE_FACTOR * began.elapsed()).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }

    /// Returns once an entry has taken longer than half a heartbeat to be committed and applied.
    async fn wait_for_slow_entry(&self) {
        loop {
            let last_index = self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
            sleep(self.timings().heartbeat / 2).await;
            if self.applied.get() < last_index {
                return;
            }
        }
    }

    async fn wait_for_log_growth(&self) {
        let due_position = self.prober.log.position() + PROBE_EVERY_BYTES;
        while self.prober.log.position() < due_position {
            sleep(self.timings().election_max).await;
        }
    }

    /// Returns whether the links or the entries are slow now. The mean times of an idle leader may be outdated.
    async fn is_still_slow(&self) -> bool {
        let good_links = Speed { sync: Duration::MAX, apply: Duration::MAX, ..good_speed(self.timings()) };
        !self.prober.stays_within(good_links).await
            || timeout(self.timings().takeover_max(), self.wait_for_slow_entry()).await.is_ok()
    }

    /// Returns the fittest voter that hasn't been tried, and starts over when all have been.
    fn next_challenger(&self, tried: &mut BTreeSet<u64>) -> Option<u64> {
        let findings = self.condition.findings();
        // Any other voter would soon pass the leadership on.
        let candidates = || findings.voters.iter().filter(|(_, voter)| voter.fitness <= Fitness::LastChoice);
        if candidates().all(|(id, _)| tried.contains(id)) {
            tried.clear();
        }
        let (id, _) = candidates().filter(|(id, _)| !tried.contains(id)).min_by_key(|(_, voter)| voter.fitness)?;
        tried.insert(*id);
        Some(*id)
    }

    /// Returns whether this leader loses every comparison for longer than a disk may pause, and stays slow meanwhile.
    /// Returns `None` if the challenger can't probe a quorum.
    async fn keeps_losing_to(&self, challenger: u64) -> Option<bool> {
        let timings = self.timings();
        let began = Instant::now();
        loop {
            let is_last = began.elapsed() >= timings.disk_hang();
            let speed = self.ask_for_probe(challenger).await?;
            if self.prober.stays_within(limits_from(speed, timings)).await {
                return Some(false);
            }
            if is_last {
                tracing::warn!(
                    challenger,
                    ?speed,
                    "this leader is stepping down because its links or its storage are far slower than another voter's"
                );
                return Some(true);
            }

            // The echo must first drain from the link, or it would delay the entries itself.
            sleep(timings.election_max).await;
            if !self.is_still_slow().await {
                return Some(false);
            }
        }
    }

    async fn ask_for_probe(&self, challenger: u64) -> Option<Speed> {
        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let link = self.peers.link(challenger, membership.membership().get_node(&challenger)?, Purpose::Control);
        let mut client = link.client().ok()?;
        let call = client.probe(ProbeRequest { envelope: Some(link.envelope()) });
        let reply = timeout(2 * ECHO_TIME_MAX + self.timings().takeover_max(), call).await.ok()?.ok()?;
        Some(reply.into_inner().into())
    }

    async fn transfer_to(&self, challenger: u64) {
        self.condition.findings().stepped_down_at = Some(Instant::now());
        let deadline = Instant::now() + 2 * self.timings().takeover_max();
        if let Err(error) = self.membership.move_leader(Some(challenger), deadline).await {
            tracing::warn!(%error, "failed to transfer leadership");
        }
    }

    fn timings(&self) -> &Timings {
        &self.peers.common.timings
    }
}

/// Returns the limits within which a leader is fast enough, however fast the other voters are.
fn good_speed(timings: &Timings) -> Speed {
    let storage = timings.heartbeat / 2;
    Speed { echo_bytes: SMALL_ECHO_BYTES, echo: timings.latency_target, sync: storage, apply: storage }
}

/// Returns the limits that a leader must stay within, given a challenger's speed.
fn limits_from(challenger: Speed, timings: &Timings) -> Speed {
    let good = good_speed(timings);
    Speed {
        echo_bytes: challenger.echo_bytes,
        // An overloaded leader is slow to handle any message, so even the fastest challenger allows it over a second.
        echo: SLOWER_BY_MAX * challenger.echo.max(good.echo),
        sync: good.sync.max(SLOWER_BY_MAX * challenger.sync),
        apply: good.apply.max(SLOWER_BY_MAX * challenger.apply),
    }
}
