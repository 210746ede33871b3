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

use super::{CallerConfig, HEALING_MAX, PAGE_ROWS, wait_for_load};
use crate::{
    client_adapter,
    invariants::each_event_arrives_once,
    random::Rng,
    recorder::{ConsumerState, Phase, Recorder},
    workload::{FOREIGN_LEDGER, MAIN_LEDGER, TRANSACTION_LEDGERS},
};

/// The consumer's number among the clients.
pub const NUMBER: u32 = 8_500;

/// In a filter, this ledger selects the events of all ledgers.
const ALL_LEDGERS: u32 = 0;

/// The longest pause between two pages. Without a pause, the consumer would make more calls than any other client.
const PAUSE_MS_MAX: u64 = 100;

const CONSISTENCIES: [Consistency; 3] =
    [Consistency::Linearizable, Consistency::BoundedStaleness(Duration::from_millis(500)), Consistency::Local];

/// Follows the change events until the load ends. `has_groups` says whether clients link steps in this run.
pub async fn consumer(recorder: Recorder, mut config: CallerConfig, has_groups: bool) {
    let mut rng = Rng::new(config.seed, "consumer");
    let ledger = draw_ledger(&mut rng, has_groups);
    recorder.data().consumed = Some(ConsumerState { ledger, ..ConsumerState::default() });
    wait_for_load(&recorder).await;

    while recorder.phase() == Phase::Load {
        rng.shuffle(&mut config.nodes);
        let client = config.client().with_consistency(*rng.pick(&CONSISTENCIES));
        let page_size = *rng.pick(&[2, 20, 100]);
        let Some(mut stream) = resume(&recorder, &client, page_size) else { return };

        let pages_count = rng.range(1, 30);
        for _ in 0..pages_count {
            sleep(Duration::from_millis(rng.range(1, PAUSE_MS_MAX))).await;
            if !recorder.is_under_load() {
                continue;
            }
            let page = stream.next_page().await;
            // After the load, the cursor belongs to `catch_up`.
            if recorder.phase() != Phase::Load {
                return;
            }
            let can_continue = store(&recorder, &page);
            if !can_continue {
                return;
            }
        }
    }
}

/// Draws the ledger whose events the consumer follows.
fn draw_ledger(rng: &mut Rng, has_groups: bool) -> u32 {
    // The foreign ledger has few events, so its long polls have to wait.
    let ledger = *rng.pick(&[ALL_LEDGERS, ALL_LEDGERS, MAIN_LEDGER, FOREIGN_LEDGER]);
    if has_groups && rng.percent(50) {
        // A consumer of one ledger sees only its part of a group, and `continues` must end with that part.
        return *rng.pick(&TRANSACTION_LEDGERS);
    }
    ledger
}

/// Reads from the stored cursor to the end, if the run has a consumer.
pub(super) async fn catch_up(recorder: &Recorder, client: &Client) -> Result<(), String> {
    let Some(mut stream) = resume(recorder, client, PAGE_ROWS) else { return Ok(()) };
    let caught_up = timeout(HEALING_MAX, async {
        loop {
            let page = stream.next_page().await;
            let can_continue = store(recorder, &page);
            let is_last_page = page.is_ok_and(|page| !page.has_more);
            if !can_continue || is_last_page {
                return;
            }
        }
    });
    caught_up.await.map_err(|_| format!("the consumer did not catch up within {HEALING_MAX:?}"))
}

/// Opens a stream after the stored cursor, with pages of `limit` events. Returns `None` if the run has no consumer.
fn resume(recorder: &Recorder, client: &Client, limit: u32) -> Option<EventStream> {
    let data = recorder.data();
    let consumed = data.consumed.as_ref()?;
    let filter = ChangeEventsFilter { ledger: consumed.ledger, limit, ..ChangeEventsFilter::after(consumed.cursor) };
    Some(client.follow(filter))
}

/// Stores a page, or records its error. Returns whether the consumer can continue.
fn store(recorder: &Recorder, page: &Result<ChangeEvents, ClientError>) -> bool {
    let lane = format!("c{NUMBER}");
    match page {
        Ok(page) => {
            let text = format!("next_page -> {} events up to {}", page.events.len(), page.cursor);
            recorder.line(&lane, "answered", text);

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
