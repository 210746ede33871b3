//! The hash chain over the records of the audit trail.
//!
//! Invariants
//! * Each record carries the hash of the one before: changing one changes all that follow, and the last hash, which all
//!   replicas store and compare.
//! * A refusal's text is part of the hash. Replicas of different versions would disagree if it were ever reworded.
//!
//! Not here: what is recorded and when (`jangbu_control`, `node/src/group/administration.rs`).

use sha2::{Digest as _, Sha256};

use crate::cluster::v1::AuditRecord;

pub const HASH_BYTES: usize = 32;

/// The most records in one reply of `cluster.v1.Operator/Audit`.
pub const RECORDS_MAX: usize = 1_000;

/// Returns the hash of a record, which includes the hash of the one before it.
pub fn hash_of(record: &AuditRecord) -> [u8; HASH_BYTES] {
    let mut hasher = Sha256::new();
    for number in [record.number, record.log_index, record.timestamp, record.command.len() as u64] {
        hasher.update(number.to_le_bytes());
    }
    hasher.update(&record.command);
    hasher.update((record.refused.len() as u64).to_le_bytes());
    hasher.update(record.refused.as_bytes());
    hasher.update(&record.previous_hash);
    hasher.finalize().into()
}

/// Verifies that `records` continue the chain. `before` is the number and hash of the preceding record, or 0 and zeros
/// at the start of the trail.
///
/// Returns the number and hash of the last record, or what is wrong with the first record that doesn't fit.
pub fn verify(before: (u64, Vec<u8>), records: &[AuditRecord]) -> Result<(u64, Vec<u8>), String> {
    let (mut last_number, mut last_hash) = before;
    for record in records {
        if record.number != last_number + 1 {
            return Err(format!("record {} follows record {last_number}: records are missing", record.number));
        }
        if record.previous_hash[..] != last_hash[..] {
            return Err(format!("record {} does not contain the hash of the previous record", record.number));
        }
        if hash_of(record)[..] != record.hash[..] {
            return Err(format!("record {} does not match its own hash: it has been modified", record.number));
        }
        last_number = record.number;
        last_hash = record.hash.to_vec();
    }
    Ok((last_number, last_hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trail() -> Vec<AuditRecord> {
        let mut previous_hash = vec![0; HASH_BYTES];
        let record = |number: u64| {
            let mut record = AuditRecord {
                number,
                log_index: number + 10,
                timestamp: number * 100,
                command: format!("act {number}").into_bytes().into(),
                previous_hash: previous_hash.clone().into(),
                ..AuditRecord::default()
            };
            previous_hash = hash_of(&record).to_vec();
            record.hash = previous_hash.clone().into();
            record
        };
        (1..=4).map(record).collect()
    }

    #[test]
    fn a_record_that_was_changed_dropped_or_moved_breaks_the_trail() {
        let start = || (0, vec![0; HASH_BYTES]);
        assert_eq!(verify(start(), &trail()), Ok((4, trail()[3].hash.to_vec())));
        let with = |change: &dyn Fn(&mut Vec<AuditRecord>)| {
            let mut records = trail();
            change(&mut records);
            verify(start(), &records)
        };
        assert!(with(&|records| records[1].command = b"act 9".to_vec().into()).is_err());
        assert!(with(&|records| records[2].timestamp += 1).is_err());
        assert!(with(&|records| drop(records.remove(1))).is_err());
        assert!(with(&|records| records.swap(1, 2)).is_err());
        assert!(with(&|records| records[3].refused = "no".into()).is_err());
    }
}
