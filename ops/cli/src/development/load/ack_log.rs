//! Writes and reads the ack log: a file with the transfers that the cluster acknowledged.
//!
//! A header of 128 bytes (magic, the run's id, zeros), then each transfer as a record of 128 bytes, with its timestamp.
//! A truncated record at the end, as after a crash, is ignored.

use std::{
    fs::File,
    io::{BufWriter, Write as _},
    path::{Path, PathBuf},
    sync::Mutex,
};

use jangbu_ledger::Transfer;
use jangbu_shared::failure::{During as _, Failure};

const MAGIC: &[u8; 16] = b"jangbu-ack-log-1";

pub struct AckLog {
    path: PathBuf,
    file: Mutex<BufWriter<File>>,
}

impl AckLog {
    pub fn create(path: &Path, run_id: u128) -> Result<AckLog, Failure> {
        let file = File::create(path).during(|| path.display().to_string())?;
        let mut header = [0; Transfer::BYTES];
        header[..16].copy_from_slice(MAGIC);
        header[16..32].copy_from_slice(&run_id.to_le_bytes());
        let log = AckLog { path: path.to_path_buf(), file: Mutex::new(BufWriter::with_capacity(1 << 20, file)) };
        log.write(&header)?;
        Ok(log)
    }

    pub fn acknowledged(&self, transfers: &[Transfer]) -> Result<(), Failure> {
        let mut records = vec![0; transfers.len() * Transfer::BYTES];
        for (transfer, record) in transfers.iter().zip(records.as_chunks_mut().0) {
            transfer.encode(record);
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

/// Reads all transfers of an ack log.
pub fn read(path: &Path) -> Result<Vec<Transfer>, Failure> {
    let bytes = std::fs::read(path).map_err(|error| Failure::unreadable(path, &error))?;
    let (records, _cut_short) = bytes.as_chunks::<{ Transfer::BYTES }>();
    match records.split_first() {
        Some((header, records)) if header.starts_with(MAGIC) => Ok(records.iter().map(Transfer::decode).collect()),
        _ => Err(Failure::usage(format!("{} is not an ack log of `jangbu load`", path.display()))),
    }
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::TransferId;

    use super::*;

    #[test]
    fn what_was_written_is_read_and_a_record_cut_short_is_left_out() {
        let path = std::env::temp_dir().join(format!("jangbu-ack-log-{}", std::process::id()));
        let transfers = [1, 2, 3].map(|id| Transfer { id: TransferId(id), timestamp: 7, ..Transfer::default() });
        let log = AckLog::create(&path, 5).unwrap();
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
}
