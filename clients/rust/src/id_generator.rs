//! Time-ordered ids: 48 bits of milliseconds, 80 random bits.
//!
//! Ids sort by the time at which they were made. Across processes, that order is as precise as the clocks are. Within
//! one generator, each id is greater than the previous id, even if the clock jumps back.
//!
//! Invariants
//! * An id is neither 0 nor 2^128 - 1.
//!
//! Not here: which id belongs to which transfer. Store it with your own records before the first attempt.

use std::sync::{LazyLock, Mutex};

use jangbu_ledger::TransferId;

use crate::environment::{Clock, Entropy, system_clock, system_entropy};

const RANDOM_BITS: u32 = 80;
const MILLISECONDS_MAX: u64 = (1 << 48) - 1;

/// Generates unique ids for accounts and transfers.
pub struct IdGenerator {
    clock: Clock,
    entropy: Entropy,
    last: Mutex<u128>,
}

impl IdGenerator {
    /// Creates a generator that gets timestamps from `clock` and random bits from `entropy`.
    pub fn new(clock: Clock, entropy: Entropy) -> Self {
        Self { clock, entropy, last: Mutex::new(0) }
    }

    /// Returns a new id that is greater than all ids that this generator has returned before.
    pub fn next(&self) -> u128 {
        let milliseconds = ((self.clock)() / 1_000_000).min(MILLISECONDS_MAX);
        let fresh = ((milliseconds as u128) << RANDOM_BITS) | self.random();
        let mut last = self.last.lock().expect("the lock is not poisoned");
        if fresh >> RANDOM_BITS > *last >> RANDOM_BITS {
            *last = fresh;
        } else {
            // In the same millisecond, or after the clock jumped back, the next id is a random step above the last: so
            // that it can't be guessed, and two generators with equal ids diverge.
            let step = 1 + u128::from((self.entropy)() as u32);
            *last = last.checked_add(step).expect("the clock isn't in the year 10889");
        }
        *last
    }

    /// Returns the random part of an id.
    fn random(&self) -> u128 {
        let high = u128::from((self.entropy)());
        let low = u128::from((self.entropy)());
        // The top bit stays 0, so that the steps within one millisecond don't overflow into the next.
        let mask = (1 << (RANDOM_BITS - 1)) - 1;
        ((high << 64) | low) & mask
    }
}

/// Returns a new unique id based on the system clock and random bits. Ids increase monotonically within a process.
pub fn id() -> TransferId {
    static IDS: LazyLock<IdGenerator> = LazyLock::new(|| IdGenerator::new(system_clock(), system_entropy()));
    TransferId(IDS.next())
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    };

    use super::*;

    fn ids(now: &Arc<AtomicU64>) -> IdGenerator {
        let now = now.clone();
        let state = AtomicU64::new(1);
        let entropy = move || state.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed).rotate_left(31);
        IdGenerator::new(Arc::new(move || now.load(Ordering::Relaxed)), Arc::new(entropy))
    }

    #[test]
    fn ids_rise_within_a_millisecond_and_when_the_clock_jumps_back() {
        let now = Arc::new(AtomicU64::new(1_700_000_000_000_000_000));
        let ids = ids(&now);
        let mut last = 0;
        for round in 0..10_000u64 {
            if round % 1_000 == 999 {
                now.fetch_sub(5_000_000, Ordering::Relaxed);
            }
            let id = ids.next();
            assert!(id > last, "{id:x} after {last:x}");
            last = id;
        }
    }

    #[test]
    fn an_id_starts_with_its_milliseconds() {
        let now = Arc::new(AtomicU64::new(1_700_000_000_123_999_999));
        let ids = ids(&now);
        for _ in 0..1_000 {
            assert_eq!(ids.next() >> RANDOM_BITS, 1_700_000_000_123);
        }
    }

    #[test]
    fn a_broken_clock_still_makes_ids() {
        let now = Arc::new(AtomicU64::new(0));
        assert_ne!(ids(&now).next(), 0);
        now.store(u64::MAX, Ordering::Relaxed);
        assert_ne!(ids(&now).next(), u128::MAX);
    }

    #[test]
    fn ids_of_the_process_rise() {
        let first = id();
        let second = id();
        assert!(second > first);
    }
}
