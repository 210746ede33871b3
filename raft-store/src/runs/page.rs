//! Encodes a page of an index run: sorted key-value pairs, delta-encoded.
//!
//! ```text
//! page   number of pairs | base value | pairs …
//! pair   key delta | value delta
//! ```
//!
//! A key is stored as its difference from the previous key. If the two keys are equal, the value is stored as its
//! difference from the previous value. Otherwise, it is stored as its difference from the page's base value.

use jangbu_raft_log::error::StoreError;

use super::{Pair, missing_page, pair};
use crate::{
    codec::{self, Decoder, Put},
    engine::RowRef,
    schema::{self, Family, RunPart},
};

/// The number of pairs in a full page. A page of history then has about 2 KiB, and decodes in a few microseconds.
pub(super) const PAIRS_PER_PAGE: usize = 512;

/// The average number of pairs in a page of hashes, which pack less well than other keys.
const HASHED_PAIRS_PER_PAGE: u64 = 192;

/// The space that is reserved for a packed pair. Most need less: seven bytes of a hash, three of an event number.
const PACKED_PAIR_BYTES: usize = 11;

/// The most bytes that a page's count and base value take.
const PAGE_HEAD_BYTES_MAX: usize = 12;

pub(super) fn hashed_pages_count(pairs_count: u64) -> u64 {
    pairs_count.div_ceil(HASHED_PAIRS_PER_PAGE)
}

/// Encodes sorted pairs as a page. `first_key` is stored in the row's key, and no pair's key may be less.
pub(super) fn encode_page(first_key: u64, pairs: &[Pair]) -> Vec<u8> {
    let base = pairs.iter().map(|pair| pair.value).min().unwrap_or(0);
    let mut out = Vec::with_capacity(pairs.len() * PACKED_PAIR_BYTES + PAGE_HEAD_BYTES_MAX + codec::TRAILER_BYTES);
    out.put_varint(pairs.len() as u128);
    out.put_varint(u128::from(base));
    let mut before = pair(first_key, base);
    for pair in pairs {
        if pair.key == before.key {
            out.put_varint(0);
            out.put_varint(u128::from(pair.value - before.value));
        } else {
            out.put_varint(u128::from(pair.key - before.key));
            out.put_varint(u128::from(pair.value - base));
        }
        before = *pair;
    }
    out
}

/// Decodes a page into `pairs`, replacing its contents.
fn decode_page(first_key: u64, payload: &[u8], pairs: &mut Vec<Pair>) -> Option<()> {
    pairs.clear();
    let mut decoder = Decoder::new(payload);
    let count = decoder.varint_u32()? as usize;
    let base = decoder.varint_u64()?;
    if count > payload.len() {
        return None;
    }
    pairs.reserve(count);
    let mut before = pair(first_key, base);
    for _ in 0..count {
        let key = before.key.checked_add(decoder.varint_u64()?)?;
        let from = if key == before.key { before.value } else { base };
        before = pair(key, from.checked_add(decoder.varint_u64()?)?);
        pairs.push(before);
    }
    decoder.is_empty().then_some(())
}

/// Decodes a row that must be a page into `pairs`, and returns the pair in its key. A missing page is damage, not the
/// end of the run.
pub(super) fn read_page(run: u64, row: Option<RowRef<'_>>, pairs: &mut Vec<Pair>) -> Result<Pair, StoreError> {
    let Some((key, value)) = row.filter(|(key, _)| schema::is_run_part(key, run, RunPart::Page)) else {
        return Err(missing_page(run));
    };
    let number = |at: usize| u64::from_be_bytes(key[at..at + 8].try_into().expect("keys of runs have 25 bytes"));
    let first = pair(number(9), number(17));
    let payload = codec::verify_checksum(Family::Runs, key, value)?;
    decode_page(first.key, payload, pairs)
        .ok_or_else(|| codec::corrupt(Family::Runs, key, "is not a valid run page"))?;
    Ok(first)
}

pub(super) fn page_key(run: u64, first: Pair) -> [u8; schema::RUN_KEY_BYTES] {
    schema::run_key(run, RunPart::Page, first.key, first.value)
}

/// The first key that can lie behind the page that begins with `first`.
pub(super) fn behind_page(run: u64, first: Pair) -> Vec<u8> {
    let mut behind = page_key(run, first).to_vec();
    behind.push(0);
    behind
}
