//! The low-level encoding of the state's values: adds a version and a checksum to each value, and encodes integers as
//! varints.
//!
//! ```text
//! payload … | version u8 | xxh3-64 u64 (of the payload and the version, seeded by the hash of family and key)
//! ```
//!
//! The checksum also covers the key, so it detects a value under the wrong key as well as a flipped bit. The checksum
//! is stored last, so that a page can be built and checksummed in one buffer.
//!
//! Not here: the log's records and the snapshot's manifest, which have checksums of their own (`raft-log`).

use jangbu_ledger::Text;
use jangbu_raft_log::error::StoreError;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::schema::{FORMAT, Family};

/// The size of version and checksum.
pub const TRAILER_BYTES: usize = 9;

/// Appends version and checksum to a payload.
pub fn add_checksum(family: Family, key: &[u8], mut payload: Vec<u8>) -> Vec<u8> {
    payload.push(FORMAT);
    let checksum = xxh3_64_with_seed(&payload, seed(family, key));
    payload.extend_from_slice(&checksum.to_le_bytes());
    payload
}

/// Verifies a checksummed value and returns its payload.
pub fn verify_checksum<'a>(family: Family, key: &[u8], value: &'a [u8]) -> Result<&'a [u8], StoreError> {
    let Some(payload_bytes) = value.len().checked_sub(TRAILER_BYTES) else {
        return Err(StoreError::corrupt(describe(family, key, "is too short to have a checksum")));
    };
    let (covered, checksum) = value.split_at(payload_bytes + 1);
    if xxh3_64_with_seed(covered, seed(family, key)).to_le_bytes() != checksum {
        return Err(StoreError::corrupt(describe(family, key, "doesn't match its checksum")));
    }
    if covered[payload_bytes] != FORMAT {
        return Err(corrupt(
            family,
            key,
            &format!("has the unknown format {}; this binary supports {FORMAT}", covered[payload_bytes]),
        ));
    }
    Ok(&covered[..payload_bytes])
}

/// Returns the error for a value that matches its checksum, but is invalid.
pub fn corrupt(family: Family, key: &[u8], what: &str) -> StoreError {
    StoreError::DamagedState(describe(family, key, what))
}

/// Returns a sentence that names a value by its key, and continues with `what`.
pub fn describe(family: Family, key: &[u8], what: &str) -> String {
    let key: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("the value under {}/{key} {what}", family.name())
}

fn seed(family: Family, key: &[u8]) -> u64 {
    xxh3_64(key) ^ (u64::from(family as u8) << 56)
}

/// Appends numbers to a payload.
pub trait Put {
    fn put_u8(&mut self, value: u8);
    fn put_u16(&mut self, value: u16);
    fn put_u32(&mut self, value: u32);
    fn put_u64(&mut self, value: u64);
    fn put_u128(&mut self, value: u128);
    /// Appends a varint (LEB128): seven bits per byte, lowest first. A byte's high bit says that more bytes follow.
    fn put_varint(&mut self, value: u128);
}

impl Put for Vec<u8> {
    fn put_u8(&mut self, value: u8) {
        self.push(value);
    }
    fn put_u16(&mut self, value: u16) {
        self.extend_from_slice(&value.to_le_bytes());
    }
    fn put_u32(&mut self, value: u32) {
        self.extend_from_slice(&value.to_le_bytes());
    }
    fn put_u64(&mut self, value: u64) {
        self.extend_from_slice(&value.to_le_bytes());
    }
    fn put_u128(&mut self, value: u128) {
        self.extend_from_slice(&value.to_le_bytes());
    }
    #[inline]
    fn put_varint(&mut self, value: u128) {
        if value < 0x80 {
            return self.push(value as u8);
        }
        if value >> WORD_VARINT_BITS == 0 {
            let value = value as u64;
            let bytes = (64 - value.leading_zeros()).div_ceil(7);
            let continuation_bits = 0x8080_8080_8080_8080 & ((1 << (8 * (bytes - 1))) - 1);
            let end = self.len() + bytes as usize;
            // Copying a whole word and truncating is faster than a copy of variable length.
            self.extend_from_slice(&(spread(value) | continuation_bits).to_le_bytes());
            self.truncate(end);
            return;
        }
        let mut rest = value;
        while rest >= 0x80 {
            self.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.push(rest as u8);
    }
}

/// Nearly all numbers have fewer bits than this and take at most eight bytes: they are written and read as one word,
/// without a loop.
const WORD_VARINT_BITS: u32 = 56;

/// Splits the low 56 bits into eight groups of seven, and puts each group into a byte of its own.
fn spread(value: u64) -> u64 {
    let halves = (value & 0x0000_0000_0fff_ffff) | ((value & 0x00ff_ffff_f000_0000) << 4);
    let quarters = (halves & 0x0000_3fff_0000_3fff) | ((halves & 0x0fff_c000_0fff_c000) << 2);
    (quarters & 0x007f_007f_007f_007f) | ((quarters & 0x3f80_3f80_3f80_3f80) << 1)
}

/// Concatenates the low seven bits of each byte. This is the inverse of [`spread`].
fn gather(bytes: u64) -> u64 {
    let pairs = (bytes & 0x007f_007f_007f_007f) | ((bytes & 0x7f00_7f00_7f00_7f00) >> 1);
    let quarters = (pairs & 0x0000_3fff_0000_3fff) | ((pairs & 0x3fff_0000_3fff_0000) >> 2);
    (quarters & 0x0000_0000_0fff_ffff) | ((quarters & 0x0fff_ffff_0000_0000) >> 4)
}

/// Reads numbers from a payload. Every method returns `None` past the end: that never happens with a valid checksum, so
/// callers make one error of it for the whole value.
pub struct Decoder<'a> {
    rest: &'a [u8],
}

impl<'a> Decoder<'a> {
    pub fn new(payload: &'a [u8]) -> Decoder<'a> {
        Decoder { rest: payload }
    }

    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(count)?;
        self.rest = rest;
        Some(taken)
    }

    /// Reads the text of a recorded transfer, which may be a leg.
    pub fn text(&mut self) -> Option<Text> {
        Text::decode_recorded(&mut self.rest).ok()
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.rest.split_first_chunk::<N>()?;
        self.rest = rest;
        Some(*taken)
    }

    pub fn u8(&mut self) -> Option<u8> {
        self.array::<1>().map(|[byte]| byte)
    }
    pub fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }
    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }
    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }
    pub fn u128(&mut self) -> Option<u128> {
        self.array().map(u128::from_le_bytes)
    }

    #[inline(always)]
    pub fn varint(&mut self) -> Option<u128> {
        if let [byte @ 0..=0x7f, rest @ ..] = self.rest {
            self.rest = rest;
            return Some(u128::from(*byte));
        }
        match self.word_varint() {
            Some(value) => Some(u128::from(value)),
            None => self.varint_by_bytes(),
        }
    }

    /// Reads a varint of any length, byte by byte. Returns `None` if it is cut off, or exceeds 128 bits.
    #[inline]
    fn varint_by_bytes(&mut self) -> Option<u128> {
        let mut value = 0;
        let mut shift = 0;
        loop {
            let byte = self.u8()?;
            let bits = u128::from(byte & 0x7f);
            if shift > 126 || (shift == 126 && bits > 3) {
                return None;
            }
            value |= bits << shift;
            if byte < 0x80 {
                return Some(value);
            }
            shift += 7;
        }
    }

    /// Reads a varint as one word. Consumes nothing, and returns `None`, if the varint is longer than eight bytes or
    /// fewer than eight bytes are left.
    #[inline(always)]
    fn word_varint(&mut self) -> Option<u64> {
        let word = u64::from_le_bytes(*self.rest.first_chunk()?);
        let last = !word & 0x8080_8080_8080_8080;
        if last == 0 {
            return None;
        }
        // The mask covers all bytes up to and including the first byte without a continuation bit.
        let covered = last ^ (last - 1);
        self.rest = &self.rest[last.trailing_zeros() as usize / 8 + 1..];
        Some(gather(word & covered))
    }

    #[inline(always)]
    pub fn varint_u64(&mut self) -> Option<u64> {
        u64::try_from(self.varint()?).ok()
    }

    #[inline(always)]
    pub fn varint_u32(&mut self) -> Option<u32> {
        u32::try_from(self.varint()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checksummed_value_can_be_read_back() {
        let checksummed = add_checksum(Family::Meta, b"stamp", b"what was written".to_vec());
        assert_eq!(verify_checksum(Family::Meta, b"stamp", &checksummed).unwrap(), b"what was written");
    }

    #[test]
    fn any_flipped_bit_is_noticed() {
        let checksummed = add_checksum(Family::Journal, b"key", b"a page".to_vec());
        for bit in 0..checksummed.len() * 8 {
            let mut damaged = checksummed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(verify_checksum(Family::Journal, b"key", &damaged).is_err(), "bit {bit}");
        }
        for length in 0..checksummed.len() {
            assert!(verify_checksum(Family::Journal, b"key", &checksummed[..length]).is_err(), "cut to {length}");
        }
    }

    #[test]
    fn a_value_under_another_key_is_noticed() {
        let checksummed = add_checksum(Family::Journal, b"key", b"a page".to_vec());
        assert!(verify_checksum(Family::Journal, b"kez", &checksummed).is_err());
        assert!(verify_checksum(Family::Accounts, b"key", &checksummed).is_err());
    }

    #[test]
    fn varints_of_every_length_read_back() {
        for shift in 0..128 {
            for value in [1u128 << shift, (1u128 << shift) - 1, u128::MAX >> shift] {
                let mut payload = Vec::new();
                payload.put_varint(value);
                let mut decoder = Decoder::new(&payload);
                assert_eq!(decoder.varint(), Some(value));
                assert!(decoder.is_empty());
            }
        }
    }

    #[test]
    fn varints_end_where_the_next_begins() {
        let values: Vec<u128> = (0..128).flat_map(|shift| [1 << shift, u128::MAX >> shift, shift]).collect();
        let mut payload = Vec::new();
        values.iter().for_each(|value| payload.put_varint(*value));
        let mut decoder = Decoder::new(&payload);
        let taken: Vec<u128> = values.iter().map_while(|_| decoder.varint()).collect();
        assert_eq!(taken, values);
        assert!(decoder.is_empty());
    }

    #[test]
    fn a_varint_of_more_than_128_bits_is_refused() {
        let mut payload = vec![0xff; 18];
        payload.push(0x04);
        assert_eq!(Decoder::new(&payload).varint(), None);
    }
}
