//! Shows this node's status to the policy at short intervals, and performs the policy's actions.
//!
//! An action that waits for peers runs alongside the loop, so a slow challenge never delays a transfer or a silence.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::{
    policy::{Action, Challenge, Comparison, Outcome, Policy, Reason},
    probe::Prober,
};
use crate::{group::Group, peers::conditions::ask_voters, status::local::LocalStatus};

/// The time limit for finding a successor, and for a transfer to that successor.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(4);

/// Runs the policy until the node stops.
pub(super) async fn run(group: Arc<Group>) {
    let group = &*group;
    let mut policy = Policy::new(Instant::now(), &group.status());
    let mut draining = group.process.draining.subscribe();
    let mut leadership = group.leadership.clone();
    let mut in_progress: FuturesUnordered<BoxFuture<'_, Outcome>> = FuturesUnordered::new();
    let mut led_term = None;
    let mut stance = Action::Stay;
    loop {
        let local = group.status();
        if led_term != local.led_term() {
            led_term = local.led_term();
            in_progress.clear();
            group.members.reports().forget_conditions();
            if local.is_leader() {
                in_progress.push(poll_voters(group).boxed());
            }
        }

        let now = Instant::now();
        let random = || group.process.environment.entropy.next_u64();
        let action = policy.decide(now, &local, &group.members.reports(), random);
        group.publish_policy(policy.status(now));
        match action {
            Action::Stay | Action::DelayCampaign | Action::GoSilent if action != stance => {
                change_stance(group, &local, stance, action);
                stance = action;
            }
            Action::Stay | Action::DelayCampaign | Action::GoSilent => {}
            Action::Challenge(challenge) => {
                in_progress.push(compare(group, challenge).map(Outcome::Challenged).boxed())
            }
            Action::FindSuccessor => in_progress.push(find_successor(group).boxed()),
            Action::Transfer { to, reason } => in_progress.push(transfer(group, to, reason).boxed()),
        }

        tokio::select! {
            biased;
            Some(outcome) = in_progress.next() => policy.record(Instant::now(), &local.timings, outcome),
            Ok(()) = draining.changed() => {}
            Ok(()) = leadership.changed() => {}
            () = sleep(Policy::interval(&local)) => {}
        }
    }
}

/// Switches this node's heartbeats and openraft's election timer on or off.
fn change_stance(group: &Group, local: &LocalStatus, before: Action, stance: Action) {
    group.raft.runtime_config().elect(stance == Action::Stay);
    group.process.peers.common.is_silent.store(stance == Action::GoSilent, Ordering::Relaxed);
    if stance == Action::GoSilent {
        let cause = if local.has_quorum_contact() {
            "commits have stalled although a quorum is reachable"
        } else {
            "no quorum is responding in time"
        };
        tracing::error!("{cause}: this leader is suspending its heartbeats to force an election");
    } else if before == Action::GoSilent {
        tracing::info!(leads = local.is_leader(), "this node has resumed its heartbeats");
    }
}

/// Asks the voters for their conditions once in each election timeout. Never returns.
async fn poll_voters(group: &Group) -> Outcome {
    let peers = &group.process.peers;
    let mut ticks = interval(peers.common.timings.election_max);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let membership = group.raft.server_metrics().borrow_watched().membership_config.clone();
        let replies: Vec<_> = ask_voters(peers, &membership, peers.common.timings.read_index_max()).collect().await;
        group.members.reports().record_conditions(Instant::now(), replies);
    }
}

/// Compares this leader's speed with a challenger's. Blocks on the voters.
async fn compare(group: &Group, challenge: Challenge) -> Comparison {
    let prober = Prober::new(group);
    if let Some(limits) = challenge.fast_enough
        && prober.stays_within(limits).await
    {
        return Comparison::FastEnough;
    }
    let Some(speed) = prober.ask_for_speed(challenge.challenger).await else { return Comparison::NoQuorum };
    let limits = Challenge::limits(speed, &group.process.peers.common.timings);
    let comparison = if prober.stays_within(limits).await { Comparison::WithinLimits } else { Comparison::Lost };
    tracing::debug!(challenge.challenger, ?speed, ?limits, ?comparison, "compared this leader with another voter");
    comparison
}

async fn find_successor(group: &Group) -> Outcome {
    let successor = group.membership.successor(Instant::now() + ATTEMPT_LIMIT).await;
    Outcome::Found(successor.inspect_err(|error| tracing::debug!(%error, "leadership can't be transferred yet")).ok())
}

async fn transfer(group: &Group, successor: u64, reason: Reason) -> Outcome {
    match reason {
        Reason::Draining | Reason::AvoidsLeadership => {
            tracing::info!(successor, "this leader is stepping down because {reason}");
        }
        _ => tracing::warn!(successor, "this leader is stepping down because {reason}"),
    }
    // A slow leader needs the time to send its last entries.
    let limit = match reason {
        Reason::Slow => 2 * group.process.peers.common.timings.takeover_max(),
        _ => ATTEMPT_LIMIT,
    };
    if let Err(error) = group.membership.move_leader(Some(successor), Instant::now() + limit).await {
        tracing::warn!(%error, "failed to transfer leadership");
    }
    Outcome::TransferEnded
}
