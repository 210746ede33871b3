//! The closed loop of `jangbu load`: each client has one request in flight, and retries it until its outcome is known.

use std::{sync::Arc, time::Duration};

use jangbu_client::{Client, RetryTimer};

use super::{
    Run,
    driver::Pace,
    request::{self, Request, Results},
    tally::{Outcome, Tally},
};

/// The pause between two attempts. It is long enough not to add load, and short compared with a failover.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Runs one client.
pub(super) async fn run(run: Arc<Run>, client: Client, number: usize) -> Tally {
    let run = &*run;
    let client = &client;
    let send = move |request: Request, _| async move {
        let result = send_until_known(run, client, &request).await;
        (request, result)
    };
    let pace = Pace::closed(run.began, run.arguments.duration, 1);
    run.drive(pace, run.workload(number), move || client.next_id(), send).await
}

/// Sends a request until it is answered or its retry timeout is over, and counts each error for the report.
async fn send_until_known(run: &Run, client: &Client, request: &Request) -> Result<Results, Outcome> {
    let mut timer = RetryTimer::start(run.arguments.retry_timeout).with_pause(RETRY_INTERVAL);
    let mut was_unknown = false;
    let result = loop {
        let error = match request.send(client).await {
            Ok(results) => break Ok(results),
            Err(error) => error,
        };
        *run.counts().errors.entry(request::error_name(&error)).or_default() += 1;
        was_unknown |= matches!(request, Request::Create(_) | Request::Steps(_)) && !error.nothing_was_done();
        if let Err(error) = timer.wait_or_give_up(error).await {
            break Err(error);
        }
    };

    match (was_unknown, result.is_ok()) {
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
