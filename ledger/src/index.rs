//! A hash table that maps a 128-bit id to the position of its record in a list.
//!
//! An entry takes eight bytes: the position, and 32 bits of the id's hash. The id itself is stored only in the record,
//! which is read when those 32 bits match. Most lookups are duplicate checks for new ids, and these almost never read a
//! record. Resizing the table doesn't read any records.
//!
//! Invariants
//! * The table is never iterated, so its order can't affect a result.
//!
//! Not here: the keyed hash, which keeps clients from choosing buckets (`hash.rs`).

use alloc::vec::Vec;

use hashbrown::HashTable;

use crate::IdHash;

/// The part of a table that is filled at a time, when all ids are known: 288 KiB, which stay in the processor's cache.
const REGION_BUCKETS: usize = 1 << 15;

#[derive(Default)]
pub(crate) struct Index {
    table: HashTable<Entry>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    hash: u32,
    place: u32,
}

/// Spreads an entry's hash over 64 bits: the table takes its buckets from the low bits and its tags from the high ones.
#[inline]
fn spread(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

impl Index {
    /// Creates the index of distinct ids, each at its place in the list.
    ///
    /// The ids are first grouped by the region of the table that they fall into, and then inserted region by region. In
    /// the order of the list, each of millions of insertions would miss the CPU cache. The grouping assumes how the
    /// table chooses its buckets, but only the speed depends on that.
    pub(crate) fn of(ids: &[IdHash]) -> Index {
        let mut index = Index { table: HashTable::with_capacity(ids.len()) };
        let regions_count = index.table.capacity().div_ceil(REGION_BUCKETS).next_power_of_two();
        let expected = ids.len() / regions_count;
        let mut regions: Vec<Vec<Entry>> =
            (0..regions_count).map(|_| Vec::with_capacity(expected + expected / 16)).collect();
        for (hash, place) in ids.iter().zip(0..) {
            let entry = Entry { hash: hash.0 as u32, place };
            let region = (spread(entry.hash) as usize / REGION_BUCKETS) & (regions_count - 1);
            regions[region].push(entry);
        }

        for region in regions {
            for entry in region {
                index.insert_entry(entry);
            }
        }
        index
    }

    /// Returns the place whose record has the id; `has_id` compares the record at a place.
    #[inline]
    pub(crate) fn find(&self, hash: IdHash, has_id: impl Fn(u32) -> bool) -> Option<u32> {
        let hash = hash.0 as u32;
        let found = self.table.find(spread(hash), |entry| entry.hash == hash && has_id(entry.place));
        found.map(|entry| entry.place)
    }

    /// Adds an id that is not in the index yet.
    #[inline]
    pub(crate) fn insert(&mut self, hash: IdHash, place: u32) {
        self.insert_entry(Entry { hash: hash.0 as u32, place });
    }

    #[inline]
    fn insert_entry(&mut self, entry: Entry) {
        self.table.insert_unique(spread(entry.hash), entry, |entry| spread(entry.hash));
    }

    /// Removes a place that is in the index.
    pub(crate) fn remove(&mut self, hash: IdHash, place: u32) {
        let entry = self.table.find_entry(spread(hash.0 as u32), |entry| entry.place == place);
        entry.expect("what is removed from the index is in it").remove();
    }

    pub(crate) fn clear(&mut self) {
        self.table.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_that_share_a_hash_are_distinguished_by_their_records() {
        let ids: Vec<u128> = (0..1_000).collect();
        let mut index = Index::default();
        let hash = IdHash(7);
        (0..1_000).for_each(|place| index.insert(hash, place));
        for place in 0..1_000 {
            assert_eq!(index.find(hash, |at| ids[at as usize] == u128::from(place)), Some(place));
        }
        index.remove(hash, 500);
        assert_eq!(index.find(hash, |at| ids[at as usize] == 500), None);
        assert_eq!(index.find(hash, |at| ids[at as usize] == 501), Some(501));
        assert_eq!(index.find(IdHash(8), |_| true), None);
    }
}
