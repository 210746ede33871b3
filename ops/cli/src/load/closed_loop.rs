//! The closed loop of `jangbu load`: each client has one request in flight, and retries it until its outcome is known.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use jangbu_client::{Client, ClientError, PackedStream, StreamConfig};

use super::{
    Run,
    driver::Pace,
    request::{self, Request, Results},
    tally::{Outcome, Tally},
};
use crate::retry::retry_every;

/// Between attempts: long enough not to add load, short compared with a failover.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Runs one client.
pub(super) async fn run(run: Arc<Run>, client: Client, number: usize) -> Tally {
    let stream = run.arguments.packed.then(|| client.stream(StreamConfig::default()));
    let (run, client, stream) = (&*run, &client, stream.as_ref());
    let send = move |request: Request, _| async move {
        let result = send_until_known(run, client, stream, &request).await;
        (request, result)
    };
    let pace = Pace::closed(run.began, run.arguments.duration, 1);
    run.drive(pace, run.workload(number), move || client.next_id(), send).await
}

async fn send_until_known(
    run: &Run,
    client: &Client,
    stream: Option<&PackedStream>,
    request: &Request,
) -> Result<Results, Outcome> {
    let was_unknown = &AtomicBool::new(false);
    let attempt = move || async move {
        let result = send(client, stream, request).await;
        if let Err(error) = &result {
            *run.counts().errors.entry(request::error_name(error)).or_default() += 1;
            was_unknown.fetch_or(matches!(request, Request::Create(_)) && !error.nothing_was_done(), Ordering::Relaxed);
        }
        result
    };
    let result = retry_every(RETRY_INTERVAL, run.arguments.patience, attempt).await;
    match (was_unknown.load(Ordering::Relaxed), result.is_ok()) {
        (true, true) => run.counts().unknown_resolved += 1,
        (true, false) => run.counts().unknown_left += 1,
        (false, _) => {}
    }
    if result.is_err() {
        // The next request would probably fail at once, too.
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    result.map_err(request::outcome)
}

async fn send(client: &Client, stream: Option<&PackedStream>, request: &Request) -> Result<Results, ClientError> {
    match (stream, request) {
        (Some(stream), Request::Create(transfers)) => Ok(stream.submit_transfers(transfers).await?.await?.results()),
        _ => request.send(client).await,
    }
}
