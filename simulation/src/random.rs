//! Random numbers from a seed. Every part of a run has a stream of its own, so that a change to one doesn't shift the
//! others.

// These are the parameters of the 64-bit hash FNV-1a.
const FNV_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0000_0100_0000_01b3;

/// The increment of SplitMix64, which is 2^64 divided by the golden ratio.
const GOLDEN_GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// A SplitMix64 generator. It is small and fast, and no update of a library can change its numbers.
#[derive(Debug, Clone)]
pub struct Rng(u64);

impl Rng {
    /// Returns the stream called `name` of a seed.
    pub fn new(seed: u64, name: &str) -> Self {
        // A weak hash is enough, because streams need only differ.
        let mut name_hash = FNV_OFFSET_BASIS;
        for byte in name.bytes() {
            name_hash = (name_hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
        }

        let mut rng = Self(seed.wrapping_mul(GOLDEN_GAMMA) ^ name_hash);
        rng.next_u64();
        rng
    }

    /// Returns the next number. The shifts and multipliers are those of SplitMix64.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(GOLDEN_GAMMA);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number in `0..bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "the bound is positive");
        self.next_u64() % bound
    }

    /// Returns a number in `min..=max`.
    pub fn range(&mut self, min: u64, max: u64) -> u64 {
        min + self.below(max - min + 1)
    }

    /// Returns true with a probability of `percent`.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// Returns a random item. Panics if there is none.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len() as u64) as usize]
    }

    /// Returns an item with a probability in proportion to its weight. Panics if no item has a weight.
    pub fn pick_weighted<'a, T>(&mut self, items: &'a [T], weight_of: impl Fn(&T) -> u64) -> &'a T {
        let mut drawn = self.below(items.iter().map(&weight_of).sum());
        for item in items {
            if drawn < weight_of(item) {
                return item;
            }
            drawn -= weight_of(item);
        }
        unreachable!("the drawn number is below the sum of the weights")
    }

    /// Puts the items in random order, by the Fisher-Yates shuffle.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            let other = self.below(last as u64 + 1) as usize;
            items.swap(last, other);
        }
    }
}
