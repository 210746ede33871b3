//! The client of the liveness phase, which checks the guarantee of `docs/high-availability.md`.
//!
//! The client knows every node of the healthy majority, and no other node. It offers a steady load, whatever the
//! responses. A trickle of payments proves little, so the cluster has recovered only when a *steady period* begins, in
//! which most of that load is served.
//!
//! Not here: which faults stay in place (`cluster/liveness.rs`).

use std::time::Duration;

use futures_util::{StreamExt as _, stream::FuturesOrdered};
use tokio::time::{Instant, sleep_until};

use super::{Retries, client_config, connect, customer::old_payment, first_id, named, recorded_call, small_payment};
use crate::{
    auditor::records::{Answer, Level, Op},
    plan::Network,
    recorder::{Liveness, Recorder},
};

const INVARIANT: &str = "a_healthy_majority_pays";

/// The client's number in the history.
const NUMBER: u32 = 8_900;

const ATTEMPTS_MAX: u32 = 6;

/// A request with this many transfers takes about a mebibyte of the log.
const LARGE_REQUEST_TRANSFERS: usize = 8_000;

/// The time between two requests.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

/// The number of new transfers in a request.
const TRANSFERS_PER_REQUEST: u128 = 10;

/// The length of the steady period, in requests. It exceeds the leader's stall timeout and its silence together.
const STEADY_REQUESTS: usize = 100;

/// How many requests of the steady period must be served.
const SERVED_REQUESTS_MIN: usize = 90;

/// How fast the disks and links of the healthy majority are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pace {
    Usual,
    Slow,
}

struct Bounds {
    /// The latest beginning of the steady period.
    recovery: Duration,
    /// The time in which a request must be served.
    deadline: Duration,
}

impl Bounds {
    fn of(network: Network, pace: Pace) -> Self {
        let seconds = Duration::from_secs;
        match (pace, network) {
            (Pace::Usual, Network::Metro) => Self { recovery: seconds(20), deadline: seconds(2) },
            (Pace::Usual, Network::Continent) => Self { recovery: seconds(60), deadline: seconds(2) },
            (Pace::Slow, Network::Metro) => Self { recovery: seconds(40), deadline: seconds(10) },
            (Pace::Slow, Network::Continent) => Self { recovery: seconds(60), deadline: seconds(10) },
        }
    }
}

/// Pays through the nodes of `majority` until a steady period is complete or overdue. Then ends the liveness phase.
pub async fn probe(recorder: Recorder, seed: u64, majority: Vec<usize>, pace: Pace) {
    let bounds = Bounds::of(recorder.network(), pace);
    let client = connect(majority, named(NUMBER, client_config(seed, "liveness", bounds.deadline, ATTEMPTS_MAX)));
    let mut in_flight = FuturesOrdered::new();
    let mut sent_count = 0;
    // Whether each request was served, in the order in which the requests were sent.
    let mut outcomes: Vec<bool> = Vec::new();

    let began_at = Instant::now();
    loop {
        tokio::select! {
            biased;
            Some(answer) = in_flight.next() => outcomes.push(matches!(answer, Answer::Written { .. })),
            () = sleep_until(began_at + REQUEST_INTERVAL * sent_count) => {
                let op = request(sent_count);
                in_flight.push_back(recorded_call(&recorder, &client, NUMBER, op, Level::Linearizable, Retries::On));
                sent_count += 1;
                continue;
            }
        }

        let Some(first) = outcomes.len().checked_sub(STEADY_REQUESTS) else { continue };
        let served_count = outcomes[first..].iter().filter(|is_served| **is_served).count();
        let recovery = REQUEST_INTERVAL * first as u32;
        if outcomes[first] && served_count >= SERVED_REQUESTS_MIN {
            recorder.line("liveness", "note", format!("payments were steady after {recovery:.1?}"));
            break;
        }
        if recovery > bounds.recovery {
            let text = format!(
                "only {served_count} of {STEADY_REQUESTS} requests were served, {:?} after a majority had been repaired",
                bounds.recovery
            );
            recorder.violation(INVARIANT, text);
            break;
        }
    }

    // The auditor needs every call that may have had an effect.
    while in_flight.next().await.is_some() {}
    recorder.data().liveness = Liveness::Over;
}

/// Returns the request with this number.
fn request(number: u32) -> Op {
    let first = first_id(NUMBER) + 1 + u128::from(number) * TRANSFERS_PER_REQUEST;
    let mut transfers = Vec::from_iter((first..first + TRANSFERS_PER_REQUEST).map(small_payment));
    transfers.push(old_payment());
    Op::CreateTransfers(transfers)
}

/// Writes entries of about a mebibyte each. Their transfers have no id and are refused, so the books don't grow.
pub async fn write_large_entries(recorder: Recorder, seed: u64, nodes: Vec<usize>, count: u64) {
    let config = client_config(seed, "large entries", Duration::from_secs(5), ATTEMPTS_MAX);
    let client = connect(nodes, named(NUMBER, config));
    recorder.data().callers_running += 1;
    for _ in 0..count {
        let request = Op::CreateTransfers(vec![small_payment(0); LARGE_REQUEST_TRANSFERS]);
        recorded_call(&recorder, &client, NUMBER, request, Level::Linearizable, Retries::On).await;
    }
    recorder.data().callers_running -= 1;
}
