//! The async runtime that openraft runs on: tokio, with a seedable random number generator.
//!
//! openraft takes its random election timeouts from `thread_rng`. In production, that generator is seeded by the
//! operating system. A simulation first calls [`set_thread_seed`], which makes the timeouts reproducible. The seed is
//! thread-local rather than task-local, because openraft also generates random numbers in tasks that hyper has spawned.
//!
//! Invariants
//! * Production and the simulator use the same runtime type, and so run the same code.
//! * A panic in any openraft task, including the state machine's task, terminates the process (`panics.rs`).
//!
//! Not here: Jangbu's own jitter and random ids, which come from the node's `Entropy`.

use std::{cell::Cell, future::Future, time::Duration};

use openraft_rt::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::{TokioMpsc, TokioMutex, TokioOneshot, TokioRuntime, TokioWatch};
use rand::{SeedableRng, rngs::SmallRng};

use crate::panics::critical_task;

thread_local! {
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Makes all random numbers that openraft draws on this thread follow from `seed`. Simulations call this.
pub fn set_thread_seed(seed: u64) {
    SEED.set(Some(seed));
}

/// Advances the thread's seed by SplitMix64, and returns the next value. Returns `None` if the thread has no seed.
fn next_seed() -> Option<u64> {
    let state = SEED.get()?.wrapping_add(0x9e37_79b9_7f4a_7c15);
    SEED.set(Some(state));
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    Some(mixed ^ (mixed >> 31))
}

/// The runtime for openraft. It differs from tokio's only in `spawn` and `thread_rng`.
#[derive(Debug)]
pub struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = SmallRng;
    type Mpsc = TokioMpsc;
    type Watch = TokioWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(critical_task(future))
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> SmallRng {
        match next_seed() {
            Some(seed) => SmallRng::seed_from_u64(seed),
            None => rand::make_rng(),
        }
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    fn draws() -> Vec<u64> {
        (0..8).map(|_| Runtime::thread_rng().random()).collect()
    }

    #[test]
    fn a_seeded_generator_is_deterministic() {
        assert_ne!(draws(), draws(), "unseeded, each draw is new");
        set_thread_seed(7);
        let first = draws();
        set_thread_seed(7);
        assert_eq!(draws(), first);
        set_thread_seed(8);
        assert_ne!(draws(), first);
    }
}
