//! Sorts the key-value pairs of a flush in linear time (radix sort), before they become index runs.
//!
//! Two stable passes sort by the highest 22 bits in which the keys differ. A comparison sort then orders the pairs that
//! share those bits. That sort is cheap: each such group is typically either a few hashes, or one account's pairs,
//! which are mostly in order already.
//!
//! Invariants
//! * The order is that of [`Pair`]: by key, then by value.
//! * Even if an attacker chooses colliding keys, the cost is no worse than that of a comparison sort.
//!
//! Not here: merging sorted runs (`merge.rs`).

use super::{Pair, pair};

/// The width of the digit that one pass sorts by. Its counters fit the CPU's first-level cache.
const DIGIT_BITS: u32 = 11;
const DIGITS: usize = 1 << DIGIT_BITS;

/// Sorts pairs by key, then by value. Allocates a second buffer of the same size.
pub fn sort(pairs: &mut [Pair]) {
    let mut set_in_all = u64::MAX;
    let mut set_in_any = 0;
    for pair in pairs.iter() {
        set_in_all &= pair.key;
        set_in_any |= pair.key;
    }
    let differing_bits = 64 - (set_in_all ^ set_in_any).leading_zeros();

    let low = differing_bits.saturating_sub(2 * DIGIT_BITS);
    let mut buffer = vec![pair(0, 0); pairs.len()];
    scatter(pairs, &mut buffer, low);
    scatter(&buffer, pairs, low + DIGIT_BITS);
    for alike in pairs.chunk_by_mut(|a, b| a.key >> low == b.key >> low) {
        alike.sort_unstable();
    }
}

/// Copies `from` into `into`, sorted by the digit whose lowest bit is `shift`; stable.
fn scatter(from: &[Pair], into: &mut [Pair], shift: u32) {
    let digit = |pair: &Pair| (pair.key >> shift) as usize % DIGITS;
    let mut places = [0; DIGITS];
    for pair in from {
        places[digit(pair)] += 1;
    }
    // Turns each digit's count into the index at which its pairs begin.
    let mut before = 0;
    for place in &mut places {
        let count = *place;
        *place = before;
        before += count;
    }
    for pair in from {
        let place = &mut places[digit(pair)];
        into[*place] = *pair;
        *place += 1;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Keys that spread over all bits, over few, and that are nearly all the same.
        #[test]
        fn radix_sort_matches_a_comparison_sort(
            keys in prop::collection::vec(any::<u64>(), 0..300),
            mask in prop::sample::select(vec![u64::MAX, 0xff, 0, 0xffff_ff00_0000_0000, 1 << 63, 0x7_ffff_ffff]),
            values in 1u64..5,
        ) {
            let mut pairs: Vec<Pair> = keys.iter().map(|key| pair(key & mask, key % values)).collect();
            let mut expected = pairs.clone();
            expected.sort();
            sort(&mut pairs);
            prop_assert_eq!(pairs, expected);
        }
    }
}
