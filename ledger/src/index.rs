//! A hash table from 128-bit ids to the position of their record in a list.
//!
//! An entry takes eight bytes: the position, and 32 bits of the id's hash. The id itself is only in the record, which is read when
//! those 32 bits agree. Deduplication nearly always looks for an id that doesn't exist, and then almost never reads a record. The
//! table also grows without reading any record.
//!
//! Invariants
//! * It is never iterated: no result depends on the order of a hash table.
//!
//! Not here: a defence against ids chosen so that their hashes collide. Only authenticated clients choose ids.

use alloc::vec::Vec;
use core::hash::BuildHasher;

use foldhash::fast::FixedState;
use hashbrown::HashTable;

/// The part of a table that is filled at a time, when all ids are known: 288 KiB, which stay in the processor's cache.
const REGION_BUCKETS: usize = 1 << 15;

#[derive(Default)]
pub(crate) struct Index {
    table: HashTable<Entry>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    fragment: u32,
    place: u32,
}

/// The 32 bits of an id's hash. Computed once where several indexes are searched.
#[derive(Clone, Copy)]
pub(crate) struct Fragment(u32);

impl Fragment {
    #[inline]
    pub(crate) fn of(id: u128) -> Fragment {
        Fragment(FixedState::default().hash_one(id) as u32)
    }

    /// Spreads the fragment over 64 bits: the table takes its buckets from the low bits and its tags from the high ones.
    #[inline]
    fn hash(self) -> u64 {
        u64::from(self.0).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

impl Index {
    /// Creates the index of distinct ids, each at its place in the list.
    ///
    /// Fills the table region by region: in the order of the list, each of millions of ids would wait for main memory. Only the
    /// speed depends on how the table chooses its buckets.
    pub(crate) fn of(ids: impl ExactSizeIterator<Item = u128>) -> Index {
        let mut index = Index { table: HashTable::with_capacity(ids.len()) };
        let regions_count = index.table.capacity().div_ceil(REGION_BUCKETS).next_power_of_two();
        let expected = ids.len() / regions_count;
        let mut regions: Vec<Vec<Entry>> =
            (0..regions_count).map(|_| Vec::with_capacity(expected + expected / 16)).collect();
        for (id, place) in ids.zip(0..) {
            let fragment = Fragment::of(id);
            let region = (fragment.hash() as usize / REGION_BUCKETS) & (regions_count - 1);
            regions[region].push(Entry { fragment: fragment.0, place });
        }
        regions.into_iter().flatten().for_each(|entry| index.insert(Fragment(entry.fragment), entry.place));
        index
    }

    /// Returns the place whose record has the id; `is_it` compares the record at a place.
    #[inline]
    pub(crate) fn find(&self, fragment: Fragment, is_it: impl Fn(u32) -> bool) -> Option<u32> {
        let found = self.table.find(fragment.hash(), |entry| entry.fragment == fragment.0 && is_it(entry.place));
        found.map(|entry| entry.place)
    }

    /// Adds an id that is not in the index yet.
    #[inline]
    pub(crate) fn insert(&mut self, fragment: Fragment, place: u32) {
        let entry = Entry { fragment: fragment.0, place };
        self.table.insert_unique(fragment.hash(), entry, |entry| Fragment(entry.fragment).hash());
    }

    /// Removes a place that is in the index.
    pub(crate) fn remove(&mut self, fragment: Fragment, place: u32) {
        let entry = self.table.find_entry(fragment.hash(), |entry| entry.place == place);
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
    fn ids_that_share_a_fragment_are_told_apart_by_their_records() {
        let ids: Vec<u128> = (0..1_000).collect();
        let mut index = Index::default();
        let fragment = Fragment(7);
        (0..1_000).for_each(|place| index.insert(fragment, place));
        for place in 0..1_000 {
            assert_eq!(index.find(fragment, |at| ids[at as usize] == u128::from(place)), Some(place));
        }
        index.remove(fragment, 500);
        assert_eq!(index.find(fragment, |at| ids[at as usize] == 500), None);
        assert_eq!(index.find(fragment, |at| ids[at as usize] == 501), Some(501));
        assert_eq!(index.find(Fragment(8), |_| true), None);
    }
}
