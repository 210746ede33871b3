//! Reads the service's `/v1/status`, and compares it with the outages that callers saw.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use jangbu_cluster::http;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::sleep;

use super::{
    outcome::Outcome,
    people::{Ask, PATIENCE},
    shops::REDEMPTION,
};

pub const FUNCTIONS: [&str; 4] = ["payment", "purchase", "inquiry", "paper"];

/// The aim: a change shows within so many seconds.
pub const DELAY_MAX: usize = 15;
/// The service judges rounds of three seconds, so it may miss an outage of fewer seconds than this.
const OUTAGE_MIN: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Ok,
    Degraded,
    Down,
}

/// For each of [`FUNCTIONS`], the worst state among the instances. `None`: no instance responded.
pub type States = [Option<State>; 4];

pub fn name(state: Option<State>) -> &'static str {
    match state {
        Some(State::Ok) => "ok",
        Some(State::Degraded) => "degraded",
        Some(State::Down) => "down",
        None => "no response",
    }
}

pub async fn read(services: &[String]) -> States {
    let responses = join_all(services.iter().map(|address| http::get(address, "/v1/status", PATIENCE))).await;
    let bodies: Vec<Value> =
        responses.into_iter().flatten().filter_map(|(_, body)| serde_json::from_str(&body).ok()).collect();
    FUNCTIONS.map(|function| bodies.iter().filter_map(|body| State::deserialize(&body[function]).ok()).max())
}

/// Returns whether each instance reports each function as ok within [`DELAY_MAX`].
pub async fn becomes_ok(services: &[String]) -> bool {
    let deadline = Instant::now() + Duration::from_secs(DELAY_MAX as u64);
    for service in services.chunks(1) {
        while read(service).await != [Some(State::Ok); 4] {
            if Instant::now() > deadline {
                return false;
            }
            sleep(Duration::from_millis(200)).await;
        }
    }
    true
}

/// A function's state from this second on.
#[derive(Serialize)]
pub struct Change {
    pub function: &'static str,
    pub second: usize,
    pub state: Option<State>,
}

/// Returns the timeline of the status, function by function.
pub fn changes(outcome: &Outcome) -> Vec<Change> {
    let mut changes: Vec<Change> = Vec::new();
    for (index, function) in FUNCTIONS.into_iter().enumerate() {
        for (second, state) in outcome.timeline.iter().map(|sample| sample.status[index]).enumerate() {
            if changes.last().is_none_or(|last| (last.function, last.state) != (function, state)) {
                changes.push(Change { function, second, state });
            }
        }
    }
    changes
}

pub fn text(changes: &[Change]) -> String {
    let change = |change: &Change| format!("{} from {} s", name(change.state), change.second);
    let line = |changes: &[Change]| {
        format!("status of {}: {}\n", changes[0].function, changes.iter().map(change).collect::<Vec<_>>().join(", "))
    };
    changes.chunk_by(|one, other| one.function == other.function).map(line).collect()
}

/// Returns a sentence for each outage, and whether the status showed it in time.
///
/// An outage is [`OUTAGE_MIN`] or more seconds in a row in each of which less than half of a function's requests were
/// answered.
pub fn outages(outcome: &Outcome) -> Vec<(String, bool)> {
    let (people, mut outages) = (&outcome.experience.tally, Vec::new());
    let [payment, purchase, inquiry] = [Ask::Payment, Ask::Purchase, Ask::Balance].map(|ask| (people, ask as usize));
    for (index, (tally, class)) in [payment, purchase, inquiry, (&outcome.shops, REDEMPTION)].into_iter().enumerate() {
        let summaries = (0..outcome.seconds()).map(|second| (second, tally.summary(class, second..second + 1)));
        let bad: Vec<usize> = summaries.filter(|(_, it)| 2 * it.answered < it.offered).map(|it| it.0).collect();
        for seconds in bad.chunk_by(|one, next| one + 1 == *next).filter(|seconds| seconds.len() >= OUTAGE_MIN) {
            let (start, end) = (seconds[0], seconds[0] + seconds.len());
            let mut samples = outcome.timeline.iter().skip(start).take(DELAY_MAX);
            let delay = samples.position(|sample| sample.status[index] > Some(State::Ok));
            let shown = delay.map_or("not shown".into(), |delay| format!("shown after {delay} s"));
            outages.push((format!("{} from {start} to {end} s: {shown}", FUNCTIONS[index]), delay.is_some()));
        }
    }
    outages
}
