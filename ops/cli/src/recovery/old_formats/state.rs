//! Rewrites a state of an old format in the current format.
//!
//! Every value gets the current version and a new checksum. Only the header and the refusals of steps change otherwise.

use std::{mem, path::Path, sync::Arc};

use jangbu_ledger::{Digest, StepKey, StepRefusal};
use jangbu_program::progress;
use jangbu_raft_store::{
    StoreError, codec,
    engine::{AFTER_ALL_KEYS, Engine, EngineFactory as _, WriteBatch, rocks::RocksEngines},
    schema::{self, Family, STATE_HEADER},
    state_header::StateHeader,
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed, xxh3_128};

use super::OldFormat;

/// The size of the block cache. Each value is read once, so the cache needs room only for the tables' indexes.
const CACHE_BYTES: usize = 8 << 20;

/// The converted values are flushed whenever this many bytes have gathered, which is about the size of a node's flush.
const BATCH_BYTES: usize = 32 << 20;

/// The offset of the membership's length in a header, after two optional log ids.
const MEMBERSHIP_LENGTH_AT: usize = 2 * 25;

/// The size of the header's fields between the membership and the number of authors: the highest node id, the head
/// and the number of accounts.
const BYTES_BEFORE_AUTHORS: usize = 8 + (5 * 8 + Digest::BYTES) + 4;

/// The offset of a refusal's time, after its attempt, its fingerprint and its cause.
const REFUSAL_TIME_AT: usize = 4 + 16 + 4;

/// The first field of the bytes by which a digest covers a refusal.
const REFUSAL_DIGEST_TAG: u16 = 4;

/// A state of an old format, open for reading.
pub(super) struct OldState {
    pub(super) format: OldFormat,
    /// The state's header, with the digest that the old format gives the state.
    pub(super) header: StateHeader,
    engine: Arc<dyn Engine>,
}

impl OldState {
    /// Opens a RocksDB database without changing it. Blocks on the disk.
    pub(super) fn open(dir: &Path, format: OldFormat) -> Result<OldState, StoreError> {
        let engine = RocksEngines::new(CACHE_BYTES).open_read_only(dir)?;
        let header = match engine.get(Family::Meta, STATE_HEADER)? {
            None => StateHeader::start(),
            Some(value) => {
                let payload = verified_payload(format, Family::Meta, STATE_HEADER, &value)?;
                decode_header(format, payload).ok_or_else(|| invalid(Family::Meta, STATE_HEADER))?
            }
        };
        Ok(OldState { format, header, engine })
    }

    /// Writes the converted state into an empty engine, and flushes it. Returns the sum of [`digest_change`] over all
    /// refusals. Blocks on the disk.
    pub(super) fn write_into(&self, target: &dyn Engine) -> Result<u128, StoreError> {
        let bar = progress::bytes("converting", self.engine.usage().disk_bytes);
        let (first_refusal, refusals_end) = schema::step_refusal_rows();
        let refusal_keys = &first_refusal[..]..&refusals_end[..];
        let mut total_change = 0_u128;
        let mut batch = WriteBatch::new();
        for family in Family::ALL {
            self.engine.scan(family, &[], AFTER_ALL_KEYS, &mut |key, value| {
                let mut payload = verified_payload(self.format, family, key, value)?.to_vec();
                if family == Family::Rows && refusal_keys.contains(&key) {
                    let change = convert_refusal_row(self.format, key, &mut payload);
                    total_change = total_change.wrapping_add(change.ok_or_else(|| invalid(family, key))?);
                }
                batch.put_checksummed(family, key, payload);
                if batch.value_bytes() >= BATCH_BYTES {
                    bar.inc(batch.value_bytes() as u64);
                    target.write(mem::take(&mut batch))?;
                    target.flush()?;
                }
                Ok(())
            })?;
        }

        // This replaces the copy of the old header. A state that was never flushed has no header.
        if self.header.applied.is_some() {
            let mut header = self.header.clone();
            header.head.digest.journal = header.head.digest.journal.wrapping_add(total_change);
            batch.put_checksummed(Family::Meta, STATE_HEADER, header.encode());
        }
        target.write(batch)?;
        target.flush()?;
        bar.finish_and_clear();
        Ok(total_change)
    }
}

/// Returns how much a refusal adds to the current digest, beyond what it added to the digest of the old format.
pub(super) fn digest_change(format: OldFormat, key: &StepKey, refusal: &StepRefusal) -> u128 {
    let mut encoded = Vec::new();
    StepRefusal { breach: None, ..refusal.clone() }.encode(&mut encoded);
    encoded.drain(REFUSAL_TIME_AT..REFUSAL_TIME_AT + missing_refusal_bytes(format));
    // The last byte says that there is no breach.
    encoded.pop();

    let mut hashed = Vec::from(REFUSAL_DIGEST_TAG.to_le_bytes());
    key.encode(&mut hashed);
    hashed.extend(encoded);
    Digest::of_step_refusal(key, refusal).wrapping_sub(xxh3_128(&hashed))
}

/// Gives the refusal in a row's payload a time of 0 and no breach, and returns its [`digest_change`]. Returns `None` if
/// the row is invalid.
fn convert_refusal_row(format: OldFormat, key: &[u8], payload: &mut Vec<u8>) -> Option<u128> {
    // The log index of a flush precedes the refusal.
    let refusal_at = size_of::<u64>();
    let (before_time, after_time) = payload.split_at_checked(refusal_at + REFUSAL_TIME_AT)?;
    *payload = [before_time, &vec![0; missing_refusal_bytes(format)], after_time, &[0]].concat();

    let mut encoded = &payload[refusal_at..];
    let refusal = StepRefusal::decode(&mut encoded).ok()?;
    let step = schema::parse_step_refusal_row(key)?;
    encoded.is_empty().then(|| digest_change(format, &step, &refusal))
}

/// Returns how many bytes an old refusal is missing after its cause: the time, and perhaps an absent step index.
fn missing_refusal_bytes(format: OldFormat) -> usize {
    if format.has_linked_steps() { size_of::<u64>() } else { size_of::<u64>() + 1 }
}

fn decode_header(format: OldFormat, payload: &[u8]) -> Option<StateHeader> {
    if format.has_authors() {
        return StateHeader::decode(payload);
    }
    let membership_bytes = u32::from_le_bytes(*payload.get(MEMBERSHIP_LENGTH_AT..)?.first_chunk()?) as usize;
    let authors_at = MEMBERSHIP_LENGTH_AT + size_of::<u32>() + membership_bytes + BYTES_BEFORE_AUTHORS;
    let (before_authors, after_authors) = payload.split_at_checked(authors_at)?;
    StateHeader::decode(&[before_authors, &0_u32.to_le_bytes(), after_authors].concat())
}

/// Returns the payload of an old value, after verifying its checksum and its version.
fn verified_payload<'v>(
    format: OldFormat,
    family: Family,
    key: &[u8],
    value: &'v [u8],
) -> Result<&'v [u8], StoreError> {
    let seed = xxh3_64(key) ^ (u64::from(family as u8) << 56);
    if let Some((covered, checksum)) = value.split_last_chunk()
        && xxh3_64_with_seed(covered, seed) == u64::from_le_bytes(*checksum)
        && let Some(payload) = covered.strip_suffix(&[format.state_version()])
    {
        return Ok(payload);
    }
    Err(invalid(family, key))
}

fn invalid(family: Family, key: &[u8]) -> StoreError {
    StoreError::corrupt(codec::describe(family, key, "doesn't match its checksum or its format"))
}
