//! Test doubles for the disk and the I/O threads: a disk that crashes at a chosen operation, and work queues that a
//! test runs step by step.
//!
//! The module is public because the `raft-store` tests, the simulator and the fuzzer also use it. Production code
//! doesn't use it.

mod crash_vfs;
mod hostile_bodies;
mod manual_lanes;

pub use crash_vfs::{CrashVfs, Survival};
pub use hostile_bodies::{GUESSED_KEY, recover_hostile_bodies};
pub use manual_lanes::ManualLanes;

/// SplitMix64: a small generator for choices in tests, the same everywhere from the same seed.
#[derive(Debug, Clone)]
pub struct Dice(pub u64);

impl Dice {
    pub fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `end`, or 0 if `end` is 0.
    pub fn below(&mut self, end: u64) -> u64 {
        self.roll() % end.max(1)
    }

    /// Returns true with a probability of one in `n`.
    pub fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }
}
