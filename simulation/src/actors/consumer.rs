//! A consumer of change events, which reads them with the library's `EventStream` during all faults.
//!
//! It stores each page with its cursor. About once a second it restarts from that cursor, with another order of the
//! nodes, another consistency and another page size, so it also reads from replicas that are behind it. After the load
//! it catches up once more.
//!
//! Not here: the check of what it has stored (`invariants/each_event_arrives_once.rs`).

use std::time::Duration;

use jangbu_client::{ChangeEvents, ChangeEventsFilter, Client, ClientError, Consistency, EventStream};
use tokio::time::{sleep, timeout};

use super::{CallerConfig, HEALING_MAX, PAGE};
use crate::{
    client_adapter,
    invariants::each_event_arrives_once,
    random::Rng,
    recorder::{Consumed, Phase, Recorder},
    workload::TRANSACTION_LEDGERS,
};

/// The consumer's number among the clients.
pub const NUMBER: u32 = 8_500;

/// Between two pages, at most. Without a pause it would make more calls than any other client.
const PAUSE_MS_MAX: u64 = 100;

const CONSISTENCIES: [Consistency; 3] =
    [Consistency::Linearizable, Consistency::BoundedStaleness(Duration::from_millis(500)), Consistency::Local];

/// Follows the change events until the load ends. `has_groups` says whether clients link steps in this run.
pub async fn consumer(recorder: Recorder, mut config: CallerConfig, has_groups: bool) {
    let mut rng = Rng::new(config.seed, "consumer");
    // Ledger 2 has few events, so its long polls last.
    let mut ledger = *rng.pick(&[0, 0, 1, 2]);
    if has_groups && rng.percent(50) {
        // A consumer of one ledger sees only its part of a group, and `continues` must end with that part.
        ledger = *rng.pick(&TRANSACTION_LEDGERS);
    }
    recorder.data().consumed = Some(Consumed { ledger, ..Consumed::default() });
    while recorder.phase() == Phase::Founding {
        sleep(Duration::from_millis(20)).await;
    }
    while recorder.phase() == Phase::Load {
        rng.shuffle(&mut config.nodes);
        let client = config.connect(config.client_config()).with_consistency(*rng.pick(&CONSISTENCIES));
        let Some(mut stream) = resume(&recorder, &client, *rng.pick(&[2, 20, 100])) else { return };
        for _ in 0..rng.range(1, 30) {
            sleep(Duration::from_millis(rng.range(1, PAUSE_MS_MAX))).await;
            if !recorder.is_under_load() {
                continue;
            }
            let page = stream.next_page().await;
            // After the load, the cursor belongs to `catch_up`.
            if recorder.phase() != Phase::Load || !store(&recorder, &page) {
                return;
            }
        }
    }
}

/// Reads from the stored cursor to the end, if the run has a consumer.
pub(super) async fn catch_up(recorder: &Recorder, client: &Client) -> Result<(), String> {
    let Some(mut stream) = resume(recorder, client, PAGE) else { return Ok(()) };
    let caught_up = timeout(HEALING_MAX, async {
        loop {
            let page = stream.next_page().await;
            if !store(recorder, &page) || page.is_ok_and(|page| !page.has_more) {
                return;
            }
        }
    });
    caught_up.await.map_err(|_| format!("the consumer did not catch up within {HEALING_MAX:?}"))
}

fn resume(recorder: &Recorder, client: &Client, limit: u32) -> Option<EventStream> {
    let (ledger, cursor) = recorder.data().consumed.as_ref().map(|consumed| (consumed.ledger, consumed.cursor))?;
    Some(client.follow(ChangeEventsFilter { ledger, limit, ..ChangeEventsFilter::after(cursor) }))
}

/// Stores a page, or records its error. Returns whether the consumer can continue.
fn store(recorder: &Recorder, page: &Result<ChangeEvents, ClientError>) -> bool {
    let lane = format!("c{NUMBER}");
    match page {
        Ok(page) => {
            recorder.line(
                &lane,
                "answered",
                format!("next_page -> {} events up to {}", page.events.len(), page.cursor),
            );
            let mut data = recorder.data();
            let consumed = data.consumed.as_mut().expect("the run has a consumer");
            consumed.events.extend(page.events.iter().map(client_adapter::event_in));
            consumed.cursor = page.cursor;
        }
        // No plan loses a committed event.
        Err(error @ ClientError::HistoryChanged { .. }) => {
            recorder.violation(each_event_arrives_once::NAME, error.to_string());
            return false;
        }
        Err(error) => recorder.line(&lane, "unavailable", format!("next_page -> {error}")),
    }
    true
}
