//! Writes and reads the ack log: a file with the transfers or steps that the cluster acknowledged.
//!
//! The file begins with a header of 128 bytes: a magic string, the run's id, and zeros. The magic says what follows.
//! * A log of transfers has a record of 128 bytes for each transfer, with its timestamp. A truncated record at the end,
//!   as after a crash, is ignored.
//! * A log of steps has all legs of each step, in order. A leg is such a record followed by its encoded text, which
//!   names its transaction and step. A log with anything but whole steps is refused.

use std::{
    fs::File,
    io::{BufWriter, Write as _},
    path::{Path, PathBuf},
    sync::Mutex,
};

use jangbu_ledger::{Text, Transfer};
use jangbu_program::failure::{Failure, IoContext as _};

const TRANSFERS_MAGIC: &[u8; 16] = b"jangbu-ack-log-1";
const STEPS_MAGIC: &[u8; 16] = b"jangbu-ack-steps";

/// What an ack log records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    Transfers,
    Steps,
}

pub struct AckLog {
    path: PathBuf,
    content: Content,
    file: Mutex<BufWriter<File>>,
}

impl AckLog {
    pub fn create(path: &Path, run_id: u128, content: Content) -> Result<AckLog, Failure> {
        let file = File::create(path).during(|| path.display().to_string())?;
        let magic = match content {
            Content::Transfers => TRANSFERS_MAGIC,
            Content::Steps => STEPS_MAGIC,
        };
        let mut header = [0; Transfer::BYTES];
        header[..16].copy_from_slice(magic);
        header[16..32].copy_from_slice(&run_id.to_le_bytes());
        let log =
            AckLog { path: path.to_path_buf(), content, file: Mutex::new(BufWriter::with_capacity(1 << 20, file)) };
        log.write(&header)?;
        Ok(log)
    }

    /// Appends transfers, or the legs of whole steps.
    pub fn acknowledged(&self, transfers: &[Transfer]) -> Result<(), Failure> {
        let mut records = Vec::with_capacity(transfers.len() * Transfer::BYTES);
        for transfer in transfers {
            let mut record = [0; Transfer::BYTES];
            transfer.encode(&mut record);
            records.extend_from_slice(&record);
            if self.content == Content::Steps {
                transfer.text.encode(&mut records);
            }
        }
        self.write(&records)
    }

    pub fn finish(&self) -> Result<(), Failure> {
        self.file().flush().during(|| self.path.display().to_string())
    }

    fn write(&self, bytes: &[u8]) -> Result<(), Failure> {
        self.file().write_all(bytes).during(|| self.path.display().to_string())
    }

    fn file(&self) -> std::sync::MutexGuard<'_, BufWriter<File>> {
        self.file.lock().expect("writing doesn't panic")
    }
}

/// Reads all transfers of an ack log. The transfers of a log of steps are the legs.
pub fn read(path: &Path) -> Result<Vec<Transfer>, Failure> {
    let bytes = std::fs::read(path).map_err(|error| Failure::unreadable(path, &error))?;
    let (records, _cut_short) = bytes.as_chunks::<{ Transfer::BYTES }>();
    match records.split_first() {
        Some((header, records)) if header.starts_with(TRANSFERS_MAGIC) => {
            Ok(records.iter().map(Transfer::decode).collect())
        }
        Some((header, _)) if header.starts_with(STEPS_MAGIC) => decode_steps(path, &bytes),
        _ => Err(Failure::usage(format!("{} is not an ack log of `jangbu load`", path.display()))),
    }
}

/// Returns all legs in a log of steps. `bytes` is the whole file.
fn decode_steps(path: &Path, bytes: &[u8]) -> Result<Vec<Transfer>, Failure> {
    let mut rest = &bytes[Transfer::BYTES..];
    let mut legs = Vec::new();
    while !rest.is_empty() {
        let offset = bytes.len() - rest.len();
        let Some(step) = take_step(&mut rest) else {
            let message = format!("{} has a damaged or incomplete step at byte {offset}", path.display());
            let advice = format!("to check only the earlier steps, verify a copy of the first {offset} bytes");
            return Err(Failure::usage(message).advise(advice));
        };
        legs.extend(step);
    }
    Ok(legs)
}

/// Takes the legs of one step from the front of `bytes`. Returns `None` if a leg is malformed or missing.
fn take_step(bytes: &mut &[u8]) -> Option<Vec<Transfer>> {
    let mut legs = Vec::new();
    loop {
        let record = Transfer::decode(bytes.first_chunk()?);
        *bytes = &bytes[Transfer::BYTES..];
        let text = Text::decode_recorded(bytes).ok()?;
        let leg = text.leg()?;
        if usize::from(leg.index) != legs.len() {
            return None;
        }
        let is_last = leg.is_last();
        legs.push(Transfer { text, ..record });
        if is_last {
            return Some(legs);
        }
    }
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::TransferId;

    use super::*;
    use crate::development::load::steps::tests::booked_order;

    #[test]
    fn what_was_written_is_read_and_a_record_cut_short_is_left_out() {
        let path = std::env::temp_dir().join(format!("jangbu-ack-log-{}", std::process::id()));
        let transfers = [1, 2, 3].map(|id| Transfer { id: TransferId(id), timestamp: 7, ..Transfer::default() });
        let log = AckLog::create(&path, 5, Content::Transfers).unwrap();
        log.acknowledged(&transfers[..1]).unwrap();
        log.acknowledged(&transfers[1..]).unwrap();
        log.finish().unwrap();
        assert_eq!(read(&path).unwrap(), transfers);
        let bytes = std::fs::read(&path).unwrap();
        std::fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
        assert_eq!(read(&path).unwrap(), transfers[..2]);
        std::fs::write(&path, b"something else").unwrap();
        assert!(read(&path).is_err());
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn a_log_of_steps_is_read_only_if_all_its_steps_are_whole() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("acks");
        let (_, legs) = booked_order(1);
        let log = AckLog::create(&path, 5, Content::Steps).unwrap();
        log.acknowledged(&legs).unwrap();
        log.finish().unwrap();
        assert_eq!(read(&path).unwrap(), legs);

        let bytes = std::fs::read(&path).unwrap();
        for length in Transfer::BYTES + 1..bytes.len() {
            assert!(decode_steps(&path, &bytes[..length]).is_err(), "truncated to {length} bytes");
        }

        log.acknowledged(&legs[1..]).unwrap();
        log.finish().unwrap();
        assert!(read(&path).is_err(), "the second step is missing its first leg");
    }
}
