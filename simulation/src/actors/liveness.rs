//! The client of the liveness phase, which checks the guarantee of `docs/high-availability.md`.
//!
//! The client knows every node of the healthy majority, and no other node. A single payment proves little, because it
//! may succeed between two failed leaders. So the cluster has recovered only when a *steady period* begins, in which
//! payments keep succeeding without a long gap.
//!
//! Not here: which faults stay in place (`cluster/liveness.rs`).

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{
    RETRY_PAUSE, Retries, client_config, connect, customer_number, first_id, named, recorded_call, small_payment,
};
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

/// How fast the disks and links of the healthy majority are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pace {
    Usual,
    Slow,
}

struct Bounds {
    /// The latest beginning of the steady period.
    recovery: Duration,
    /// The longest time between two acknowledgements in the steady period.
    gap: Duration,
    /// The length of the steady period.
    steady: Duration,
}

impl Bounds {
    fn of(network: Network, pace: Pace) -> Self {
        let seconds = Duration::from_secs;
        match (pace, network) {
            (Pace::Usual, Network::Metro) => Self { recovery: seconds(20), gap: seconds(2), steady: seconds(5) },
            (Pace::Usual, Network::Continent) => Self { recovery: seconds(60), gap: seconds(2), steady: seconds(5) },
            (Pace::Slow, _) => Self { recovery: seconds(60), gap: seconds(5), steady: seconds(10) },
        }
    }
}

/// Pays through the nodes of `majority` until a steady period is complete or overdue. Then ends the liveness phase.
pub async fn probe(recorder: Recorder, seed: u64, majority: Vec<usize>, pace: Pace) {
    let bounds = Bounds::of(recorder.network(), pace);
    let client = connect(majority, named(NUMBER, client_config(seed, "liveness", bounds.gap, ATTEMPTS_MAX)));
    // To recognize a repeated old payment, a node reads its state from the disk, which is where applying can block.
    let old_payment = small_payment(first_id(customer_number(0)));
    let mut id = first_id(NUMBER);

    let began_at = Instant::now();
    let mut steady_since = began_at;
    let mut paid_at = began_at;
    let mut paid_count = 0;
    while paid_at < steady_since + bounds.steady && steady_since <= began_at + bounds.recovery {
        id += 1;
        let payment = Op::CreateTransfers(vec![small_payment(id), old_payment]);
        let response = recorded_call(&recorder, &client, NUMBER, payment, Level::Linearizable, Retries::On).await;
        if paid_at.elapsed() > bounds.gap {
            steady_since = Instant::now();
        }
        if matches!(response, Answer::Written { .. }) {
            paid_at = Instant::now();
            paid_count += 1;
        }
        sleep(RETRY_PAUSE).await;
    }

    let recovery = steady_since - began_at;
    if recovery > bounds.recovery {
        let text = format!(
            "payments were not steady {:?} after a majority had been repaired; {paid_count} were acknowledged",
            bounds.recovery
        );
        recorder.violation(INVARIANT, text);
    } else {
        recorder.line("liveness", "note", format!("payments were steady after {recovery:.1?}"));
    }
    recorder.data().liveness = Liveness::Over;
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
