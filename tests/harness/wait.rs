//! Waits for named conditions, with a deadline.

use std::{
    fmt::Display,
    time::{Duration, Instant},
};

/// The deadline for anything that takes a second or two on an idle machine. Tests run beside each other, and beside
/// compilers, on two cores.
pub const DEADLINE: Duration = Duration::from_secs(60);

/// How many deadlines a condition may take in all while it makes progress.
const STRETCH_MAX: u32 = 5;

/// The polling interval. Short against an election, long against a poll.
const INTERVAL: Duration = Duration::from_millis(20);

/// Waits until `look` returns something. Panics with `what` after the deadline.
pub async fn until<T>(what: impl Display, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    until_ok(what, async || look().await.ok_or("not yet")).await
}

/// Waits until `ask` succeeds. Panics with `what` and the last error after the deadline.
pub async fn until_ok<T, E: Display>(what: impl Display, ask: impl AsyncFnMut() -> Result<T, E>) -> T {
    until_ok_nearer(what, ask, async || ()).await
}

/// The same for conditions that take as long as a busy machine makes them: the deadline begins anew whenever the value
/// of `near` changes, up to `STRETCH_MAX` deadlines in all.
pub async fn until_ok_nearer<T, E: Display, N: PartialEq>(
    what: impl Display,
    mut ask: impl AsyncFnMut() -> Result<T, E>,
    mut near: impl AsyncFnMut() -> N,
) -> T {
    let began = Instant::now();
    let mut moved = Instant::now();
    let mut before = near().await;
    loop {
        let answer = match ask().await {
            Ok(found) => return found,
            Err(answer) => answer,
        };
        let now = near().await;
        if now != before {
            moved = Instant::now();
            before = now;
        }
        if moved.elapsed() > DEADLINE || began.elapsed() > DEADLINE * STRETCH_MAX {
            panic!("waited {:?} in vain until {what}; the last response was: {answer}", began.elapsed())
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
