//! Finds repeated transfer ids and excessive refunds in a history of any length, with bounded memory.
//!
//! Both checks need every earlier id. They work like a database's hash aggregation: ids go into a hash table until the
//! table is full. Records of further ids are partitioned by hash into temporary files. At the end, each file is checked
//! in the same way, and is partitioned again if it has too many ids.
//!
//! Invariants
//! * All records of one id are checked against the same table, in their original order.
//! * The files have no names, so even a killed process leaves nothing behind.

use std::{
    collections::{HashMap, hash_map::Entry},
    fs::File,
    hash::{BuildHasher as _, RandomState},
    io::{self, BufRead as _, BufReader, BufWriter, Read, Seek as _, Write},
};

use jangbu_ledger::TransferId;

/// The most ids in memory at a time. Their table has 2^23 slots, and takes less than 0.5 GiB even while it grows.
const IDS_IN_MEMORY_MAX: usize = 7_000_000;

/// The number of files per level of partitioning. Two levels hold 28 billion ids, and three levels stay far below the
/// usual limit of 1,024 open files.
const PARTITIONS_COUNT: u64 = 64;

/// What an event says about one id.
#[derive(Clone, Copy)]
pub enum Record {
    /// A transfer was created, and `refundable` of its amount can be refunded.
    Transfer { id: TransferId, refundable: u128 },
    /// The transfer `refund_id` refunded `amount` of an earlier transfer.
    Refund { original_id: TransferId, amount: u128, refund_id: TransferId },
}

#[derive(Default)]
pub struct Findings {
    /// An id for each repeated creation of a transfer.
    pub duplicated: Vec<TransferId>,
    /// Refunds of more than was left of their original.
    pub over_refunded: Vec<TransferId>,
}

/// Checks the records of a history, which the caller adds in order.
pub struct TransferIds {
    ids_max: usize,
    /// The amount that can still be refunded of each transfer in memory.
    refundable: HashMap<TransferId, u128>,
    /// The records that didn't fit into memory, by partition number. A file is created for its first record.
    partitions: HashMap<u64, BufWriter<File>>,
    /// The hash function that selects a partition. Its key is random, because clients choose the ids.
    hasher: RandomState,
    findings: Findings,
}

impl Default for TransferIds {
    fn default() -> TransferIds {
        TransferIds::new(IDS_IN_MEMORY_MAX)
    }
}

impl TransferIds {
    fn new(ids_max: usize) -> TransferIds {
        TransferIds {
            ids_max,
            refundable: HashMap::new(),
            partitions: HashMap::new(),
            hasher: RandomState::new(),
            findings: Findings::default(),
        }
    }

    /// Checks the next record, or writes it to a temporary file for [`TransferIds::finish`].
    pub fn add(&mut self, record: Record) -> io::Result<()> {
        if self.refundable.len() >= self.ids_max && !self.refundable.contains_key(&record.key()) {
            return self.spill(record);
        }
        match record {
            Record::Transfer { id, refundable } => match self.refundable.entry(id) {
                Entry::Occupied(_) => self.findings.duplicated.push(id),
                Entry::Vacant(entry) => {
                    entry.insert(refundable);
                }
            },
            Record::Refund { original_id, amount, refund_id } => match self.refundable.get_mut(&original_id) {
                Some(rest) if *rest >= amount => *rest -= amount,
                _ => self.findings.over_refunded.push(refund_id),
            },
        }
        Ok(())
    }

    fn spill(&mut self, record: Record) -> io::Result<()> {
        let number = self.hasher.hash_one(record.key()) % PARTITIONS_COUNT;
        let file = match self.partitions.entry(number) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(BufWriter::new(tempfile::tempfile()?)),
        };
        record.write(file)
    }

    /// Checks the records in the temporary files, and returns all findings, sorted by id. Blocks on the disk.
    pub fn finish(self) -> io::Result<Findings> {
        let TransferIds { ids_max, refundable, partitions, mut findings, .. } = self;
        // Only one table may be in memory at a time.
        drop(refundable);
        for partition in partitions.into_values() {
            let found = TransferIds::load(partition.into_inner()?, ids_max)?.finish()?;
            findings.duplicated.extend(found.duplicated);
            findings.over_refunded.extend(found.over_refunded);
        }
        findings.duplicated.sort_unstable();
        findings.over_refunded.sort_unstable();
        Ok(findings)
    }

    /// Adds a partition's records to a new table, and frees the partition's disk space.
    fn load(mut file: File, ids_max: usize) -> io::Result<TransferIds> {
        file.rewind()?;
        let mut reader = BufReader::new(file);
        let mut ids = TransferIds::new(ids_max);
        while !reader.fill_buf()?.is_empty() {
            ids.add(Record::read(&mut reader)?)?;
        }
        Ok(ids)
    }
}

// In a file, a record is one of these tags, followed by 16 bytes for each field.
const TRANSFER_TAG: u8 = 1;
const REFUND_TAG: u8 = 2;

impl Record {
    /// Returns the id whose table entry the record needs.
    fn key(self) -> TransferId {
        match self {
            Record::Transfer { id, .. } => id,
            Record::Refund { original_id, .. } => original_id,
        }
    }

    fn write(self, file: &mut impl Write) -> io::Result<()> {
        match self {
            Record::Transfer { id, refundable } => write_fields(file, TRANSFER_TAG, &[id.0, refundable]),
            Record::Refund { original_id, amount, refund_id } => {
                write_fields(file, REFUND_TAG, &[original_id.0, amount, refund_id.0])
            }
        }
    }

    fn read(file: &mut impl Read) -> io::Result<Record> {
        let mut tag = [0];
        file.read_exact(&mut tag)?;
        let id = TransferId(read_field(file)?);
        let amount = read_field(file)?;
        match tag[0] {
            TRANSFER_TAG => Ok(Record::Transfer { id, refundable: amount }),
            REFUND_TAG => Ok(Record::Refund { original_id: id, amount, refund_id: TransferId(read_field(file)?) }),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

fn write_fields(file: &mut impl Write, tag: u8, fields: &[u128]) -> io::Result<()> {
    file.write_all(&[tag])?;
    fields.iter().try_for_each(|field| file.write_all(&field.to_le_bytes()))
}

fn read_field(file: &mut impl Read) -> io::Result<u128> {
    let mut bytes = [0; 16];
    file.read_exact(&mut bytes)?;
    Ok(u128::from_le_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transfer(id: u128) -> Record {
        Record::Transfer { id: TransferId(id), refundable: 5 }
    }

    fn refund(id: u128, original_id: u128, amount: u128) -> Record {
        Record::Refund { original_id: TransferId(original_id), amount, refund_id: TransferId(id) }
    }

    #[test]
    fn the_findings_do_not_depend_on_how_many_ids_fit_into_memory() {
        let mut history: Vec<Record> = (1..=300).map(transfer).collect();
        history.extend((1..=300).map(|id| refund(1_000 + id, id, 3)));
        // A repeated transfer doesn't renew the refundable amount.
        history.extend([transfer(1), transfer(300), refund(2_001, 1, 3), refund(2_002, 300, 3)]);
        // The first refund takes exactly what is left. The second refund precedes its original.
        history.extend([refund(2_003, 299, 2), refund(2_004, 301, 1), transfer(301)]);

        // These limits need no files, one level of files, and several levels.
        for ids_max in [1_000, 100, 1] {
            let mut ids = TransferIds::new(ids_max);
            for record in &history {
                ids.add(*record).unwrap();
            }
            assert!(ids.refundable.len() <= ids_max);
            assert_eq!(ids.partitions.is_empty(), ids_max == 1_000);

            let findings = ids.finish().unwrap();
            assert_eq!(findings.duplicated, [1, 300].map(TransferId));
            assert_eq!(findings.over_refunded, [2_001, 2_002, 2_004].map(TransferId));
        }
    }
}
