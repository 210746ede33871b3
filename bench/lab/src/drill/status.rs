//! Reads the service's `/v1/status`.
//!
//! Not here: its comparison with the outages that callers saw (`outcome.rs`).

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use jangbu_cluster::http;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::sleep;

use super::people::PATIENCE;

pub const FUNCTIONS: [&str; 4] = ["payment", "purchase", "inquiry", "paper"];

/// The target: a change shows within so many seconds.
pub const DELAY_MAX: usize = 15;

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

pub fn text(changes: &[Change]) -> String {
    let change = |change: &Change| format!("{} from {} s", name(change.state), change.second);
    let line = |changes: &[Change]| {
        format!("status of {}: {}\n", changes[0].function, changes.iter().map(change).collect::<Vec<_>>().join(", "))
    };
    changes.chunk_by(|one, other| one.function == other.function).map(line).collect()
}
