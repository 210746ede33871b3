//! Waits for named conditions, with a deadline.

use std::{
    fmt::Display,
    time::{Duration, Instant},
};

/// The deadline for anything that takes a second or two on an idle machine. Tests run beside each other, and beside
/// compilers, on two cores.
pub const DEADLINE: Duration = Duration::from_secs(60);

/// How many deadlines a condition may take in all while it makes progress.
const DEADLINES_MAX: u32 = 5;

/// The polling interval. Short against an election, long against a poll.
const INTERVAL: Duration = Duration::from_millis(20);

/// Waits until `poll` returns something. Panics with `what` after the deadline.
pub async fn until<T>(what: impl Display, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    until_ok(what, async || poll().await.ok_or("not yet")).await
}

/// Waits until `attempt` succeeds. Panics with `what` and the last error after the deadline.
pub async fn until_ok<T, E: Display>(what: impl Display, attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    until_ok_with_progress(what, attempt, async || ()).await
}

/// Waits until `attempt` succeeds, for conditions that take much longer on a busy machine. The deadline restarts
/// whenever the value of `progress` changes, up to `DEADLINES_MAX` deadlines in all.
pub async fn until_ok_with_progress<T, E: Display, P: PartialEq>(
    what: impl Display,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
    mut progress: impl AsyncFnMut() -> P,
) -> T {
    let began = Instant::now();
    let mut progressed_at = began;
    let mut last_progress = progress().await;
    loop {
        let error = match attempt().await {
            Ok(value) => return value,
            Err(error) => error,
        };

        let current_progress = progress().await;
        if current_progress != last_progress {
            progressed_at = Instant::now();
            last_progress = current_progress;
        }

        if progressed_at.elapsed() > DEADLINE || began.elapsed() > DEADLINE * DEADLINES_MAX {
            panic!("waited {:?} in vain until {what}; the last response was: {error}", began.elapsed())
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
