//! Writes the tables of an export, whatever the file format, and keeps their checksums.
//!
//! Invariants
//! * Memory holds some thousands of rows, however long the table.
//! * A row that can't be read is refused with file, row and field.
//!
//! Not here: what the columns are (`columns.rs`).

pub mod csv;
pub mod parquet;

use std::{
    fs::File,
    io::{self, BufWriter, Read as _, Write},
    path::{Path, PathBuf},
};

use aws_lc_rs::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::columns::Row;
use crate::{
    failure::{During as _, Failure, Kind},
    text,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    Csv,
    Parquet,
}

impl Format {
    pub const ALL: [Format; 2] = [Format::Csv, Format::Parquet];

    /// Returns the format's name, which is also the extension of its files.
    pub fn name(self) -> &'static str {
        match self {
            Format::Csv => "csv",
            Format::Parquet => "parquet",
        }
    }

    /// Returns the name of the file that holds the table of `R`, such as `accounts.csv`.
    pub fn file_of<R: Row>(self) -> String {
        format!("{}.{}", R::TABLE, self.name())
    }

    pub fn create<R: Row>(self, directory: &Path) -> Result<Box<dyn Sink<R>>, Failure> {
        let output = Output::create(directory.join(self.file_of::<R>()))?;
        Ok(match self {
            Format::Csv => Box::new(csv::Writer::new::<R>(output)?),
            Format::Parquet => Box::new(parquet::Writer::new(output)?),
        })
    }
}

/// Writes the rows of a table.
pub trait Sink<R> {
    fn push(&mut self, row: &R) -> Result<(), Failure>;
    /// Writes what is buffered. The file is durable on return.
    fn finish(self: Box<Self>) -> Result<Written, Failure>;
}

/// A complete file, as the manifest lists it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    pub name: String,
    pub rows_count: u64,
    pub bytes: u64,
    /// The file's SHA-256 in hexadecimal, as `sha256sum` prints it.
    pub sha256: String,
}

/// A file being written, with its checksum.
pub struct Output {
    path: PathBuf,
    file: BufWriter<File>,
    sha256: Context,
    bytes: u64,
}

impl Output {
    fn create(path: PathBuf) -> Result<Output, Failure> {
        let file = File::create_new(&path).during(|| path.display().to_string())?;
        Ok(Output { path, file: BufWriter::with_capacity(1 << 20, file), sha256: Context::new(&SHA256), bytes: 0 })
    }

    /// Returns the failure for an error in writing this file.
    pub fn failed(&self, error: impl std::fmt::Display) -> Failure {
        Failure::general(format!("{}: {error}", self.path.display())).advise(
            "the export is incomplete and will be removed: free disk space or name another directory, and repeat it",
        )
    }

    /// Syncs the file to the disk, and returns its entry for the manifest.
    pub fn finish(mut self, rows_count: u64) -> Result<Written, Failure> {
        self.file.flush().map_err(|error| self.failed(error))?;
        self.file.get_ref().sync_all().map_err(|error| self.failed(error))?;
        Ok(Written {
            name: self.path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            rows_count,
            bytes: self.bytes,
            sha256: text::hex(self.sha256.finish().as_ref()),
        })
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.file.write(bytes)?;
        self.sha256.update(&bytes[..count]);
        self.bytes += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Compares a file with its recorded checksum.
pub fn check(directory: &Path, written: &Written) -> Result<(), Failure> {
    let path = directory.join(&written.name);
    let mut file = File::open(&path).map_err(|error| Failure::unreadable(&path, &error))?;
    let mut sha256 = Context::new(&SHA256);
    let mut buffer = vec![0; 1 << 20];
    loop {
        match file.read(&mut buffer).during(|| path.display().to_string())? {
            0 => break,
            count => sha256.update(&buffer[..count]),
        }
    }

    let found = text::hex(sha256.finish().as_ref());
    if found == written.sha256 {
        return Ok(());
    }
    Err(Failure::new(
        Kind::Unhealthy,
        format!("{} was changed or damaged since the export: its checksum is {found}", path.display()),
    )
    .advise("copy or export it again; to import files of your own, use --format csv"))
}

/// Returns the failure for a row that can't be read.
pub fn malformed(path: &Path, row: u64, field: &str, why: &str) -> Failure {
    Failure::usage(format!("{}, row {row}: {field}: {why}", path.display())).advise(
        "rows are counted from 1, below the header; export again, or correct the file and import it with --format csv",
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use ::parquet::{
        file::reader::{FileReader as _, SerializedFileReader},
        record::Field,
    };
    use jangbu_ledger::{Account, AccountId, Amount, Fingerprint, Leg, LegRole, StepKind, Text, Transfer, TransferId};

    use super::*;
    use crate::export::columns::{
        Expiry, Kind as ColumnKind, Record,
        tests::{filled, record_of},
    };

    struct Directory(PathBuf);

    impl Directory {
        fn new(name: &str) -> Directory {
            let path = std::env::temp_dir().join(format!("jangbu-table-{name}-{}", std::process::id()));
            std::fs::create_dir_all(&path).unwrap();
            Directory(path)
        }
    }

    impl Drop for Directory {
        fn drop(&mut self) {
            std::fs::remove_dir_all(&self.0).unwrap();
        }
    }

    fn write<R: Record>(format: Format, directory: &Path, rows: &[R]) -> Result<Written, Failure> {
        let mut sink = format.create::<R>(directory)?;
        rows.iter().try_for_each(|row| sink.push(row))?;
        sink.finish()
    }

    fn read<R: Record>(format: Format, directory: &Path) -> Result<Vec<R>, Failure> {
        match format {
            Format::Csv => csv::Reader::open(directory)?.collect(),
            Format::Parquet => Ok(read_parquet(&directory.join(format.file_of::<R>()))),
        }
    }

    /// By the library's own reader, as other tools read it.
    fn read_parquet<R: Record>(path: &Path) -> Vec<R> {
        let file = SerializedFileReader::new(File::open(path).unwrap()).unwrap();
        let wide = |bytes: &[u8]| u128::from_be_bytes(bytes.try_into().unwrap());
        let read = |row: ::parquet::record::Row| {
            let mut numbers = Vec::new();
            for (column, (name, field)) in R::COLUMNS.iter().zip(row.get_column_iter()) {
                assert_eq!(column.name, name);
                let number = match (column.kind, field) {
                    (ColumnKind::Id, Field::Str(digits)) => digits.parse().unwrap(),
                    (ColumnKind::Amount, Field::Decimal(decimal)) => wide(decimal.data()),
                    (ColumnKind::Number(64), Field::ULong(number)) => (*number).into(),
                    (ColumnKind::Number(32), Field::UInt(number)) => (*number).into(),
                    (ColumnKind::Number(16), Field::UShort(number)) => (*number).into(),
                    (ColumnKind::Number(8), Field::UByte(number)) => (*number).into(),
                    (ColumnKind::Flags(names), Field::Str(text)) => (names.from_text)(text).unwrap(),
                    (_, field) => panic!("{name}: {field:?}"),
                };
                numbers.push(number);
            }
            assert!(row.get_column_iter().map(|(name, _)| name.as_str()).eq(R::column_names()));
            let texts = row.get_column_iter().skip(R::COLUMNS.len()).map(|(name, field)| match field {
                Field::Str(text) => text.clone(),
                Field::Null => String::new(),
                field => panic!("{name}: {field:?}"),
            });
            R::from_cells(&numbers, &Vec::from_iter(texts)).unwrap()
        };
        file.get_row_iter(None).unwrap().map(|row| read(row.unwrap())).collect()
    }

    /// More than a row group holds, with the least and the greatest of every column.
    fn rows<R: Record>() -> Vec<R> {
        let mut rows: Vec<R> = (0..140_000).map(filled).collect();
        let greatest = record_of(|_, kind| match kind {
            ColumnKind::Amount => 10u128.pow(38) - 1,
            // All that have names.
            ColumnKind::Flags(_) => 0b11_1111,
            kind => kind.max(),
        });
        rows.extend([R::default(), greatest]);
        rows
    }

    #[test]
    fn tables_round_trip_in_both_formats() {
        fn round<R: Record + PartialEq + std::fmt::Debug>(format: Format, directory: &Path) {
            for rows in [Vec::new(), rows::<R>()] {
                let written = write(format, directory, &rows).unwrap();
                assert_eq!((written.rows_count, &*written.name), (rows.len() as u64, &*format.file_of::<R>()));
                check(directory, &written).unwrap();
                assert!(read::<R>(format, directory).unwrap() == rows, "{}", written.name);
                std::fs::remove_file(directory.join(written.name)).unwrap();
            }
        }
        for format in Format::ALL {
            let directory = Directory::new(format.name());
            round::<Account>(format, &directory.0);
            round::<Transfer>(format, &directory.0);
            round::<Expiry>(format, &directory.0);
        }
    }

    #[test]
    fn an_original_a_limit_a_closing_and_a_leg_have_columns_of_their_own() {
        let directory = Directory::new("shared");
        let leg = Leg {
            transaction_id: "ride-17".parse().unwrap(),
            step: StepKind::Refund,
            refund_id: "case-4".parse().unwrap(),
            item: "fare".parse().unwrap(),
            role: LegRole::Split,
            index: 0,
            count: 3,
            effective_at: 44,
            fingerprint: Some(Fingerprint([10; 16])),
        };
        let rows = [
            Transfer::refund(TransferId(7), TransferId(6), Amount(5)),
            Transfer::setting_limit(TransferId(8), AccountId(1), AccountId(2), Amount(9)),
            Transfer::closing_period(TransferId(9), AccountId(1), AccountId(2), 33),
            Transfer { text: Text::new("r", "m").unwrap().with_leg(leg).unwrap(), ..Transfer::default() },
        ];
        for format in Format::ALL {
            write(format, &directory.0, &rows).unwrap();
            assert_eq!(read::<Transfer>(format, &directory.0).unwrap(), rows);
        }
        let file = std::fs::read_to_string(directory.0.join("transfers.csv")).unwrap();
        let lines = Vec::from_iter(file.lines().skip(1));
        let expected = [
            "7,0,0,5,0,0,0,0,0,0,0,refund,0,6,0,0,0,0,0,,,,,,,,",
            "8,1,2,0,0,0,0,0,0,0,0,setting_limit,0,0,9,0,0,0,0,,,,,,,,",
            "9,1,2,0,0,0,0,0,0,0,0,closing_period,0,0,0,33,0,0,0,,,,,,,,",
            "0,0,0,0,0,0,0,0,0,0,0,,0,0,0,0,44,0,3,r,m,ride-17,refund,case-4,fare,split,0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn a_transfer_that_once_set_the_greatest_limit_does_not_prevent_a_parquet_export() {
        let directory = Directory::new("unlimited");
        let rows = [Transfer::setting_limit(TransferId(8), AccountId(1), AccountId(2), Amount::MAX)];
        write(Format::Parquet, &directory.0, &rows).unwrap();
        assert_eq!(read::<Transfer>(Format::Parquet, &directory.0).unwrap(), rows);
    }

    #[test]
    fn an_amount_beyond_38_digits_needs_csv() {
        let directory = Directory::new("wide");
        let rows = [Transfer { amount: Amount::MAX, ..Transfer::default() }];
        let refused = write(Format::Parquet, &directory.0, &rows).unwrap_err();
        assert!(refused.message.contains("row 1 of transfers: amount"), "{refused}");
        write(Format::Csv, &directory.0, &rows).unwrap();
        assert_eq!(read::<Transfer>(Format::Csv, &directory.0).unwrap(), rows);
    }

    #[test]
    fn a_row_that_cannot_be_read_is_named_with_its_field() {
        let directory = Directory::new("bad");
        let good = "7,1,2,30,0,0,0,0,0,700,1,pending|linked,5,0,0,0,5,0,0,A-x,apples,,,,,,";
        write::<Transfer>(Format::Csv, &directory.0, &[]).unwrap();
        let path = directory.0.join("transfers.csv");
        let header = std::fs::read_to_string(&path).unwrap();
        for (row, message) in [
            (good.replace("30", "-3"), "amount: `-3` is no number"),
            (good.replace("30", ""), "amount: `` is no number"),
            (good.replace("700", "4294967296"), "ledger: 4294967296 is more than 4294967295"),
            (good.replace("pending", "held"), "flags: `held` is no flag"),
            (
                good.replacen('7', "340282366920938463463374607431768211456", 1),
                "id: `340282366920938463463374607431768211456`",
            ),
            (good.replace("apples", "a\tb"), "memo: must not have control characters"),
            (good.replace("d,5,0,0", "d,5,9,0"), "original_id: needs the flag `refund`"),
            (good.replace("d,5,0,0", "d,5,0,9"), "limit: needs the flag `setting_limit`"),
            (good.replace("30,0", "30,9").replace("pending", "refund"), "pending_id: must be 0 in a refund"),
            (good.replace("0,5,0,0,A", "4,5,0,0,A"), "closed_until: needs the flag `closing_period`"),
            (good.replace("5,0,0,A", "4,0,0,A"), "effective_at: must be the timestamp"),
            (good.replace("apples,", "apples,ride-17"), "step: must be pay, hold"),
            ("7,1,2".into(), "line:"),
        ] {
            std::fs::write(&path, format!("{header}{good}\n{row}\n")).unwrap();
            let refused = read::<Transfer>(Format::Csv, &directory.0).unwrap_err();
            assert!(refused.message.contains(&format!("transfers.csv, row 2: {message}")), "{refused}");
        }
        std::fs::write(&path, header.replace("amount", "sum")).unwrap();
        let refused = read::<Transfer>(Format::Csv, &directory.0).unwrap_err();
        assert!(refused.message.contains("the columns are not id,debit_account_id"), "{refused}");
    }

    #[test]
    fn a_csv_file_with_any_bit_flipped_is_read_or_refused() {
        let directory = Directory::new("flipped");
        write(Format::Csv, &directory.0, &(0..3).map(filled::<Expiry>).collect::<Vec<_>>()).unwrap();
        let path = directory.0.join("expiries.csv");
        let bytes = std::fs::read(&path).unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        let mut refused = 0;
        for bit in 0..bytes.len() * 8 {
            let (byte, place) = (bytes[bit / 8], bit as u64 / 8);
            file.write_all_at(&[byte ^ 1 << (bit % 8)], place).unwrap();
            if let Err(failure) = read::<Expiry>(Format::Csv, &directory.0) {
                assert!(failure.message.contains("expiries.csv") && failure.advice.is_some(), "{failure}");
                refused += 1;
            }
            file.write_all_at(&[byte], place).unwrap();
        }
        assert!(refused > bytes.len(), "only {refused} of {} were refused", bytes.len() * 8);
    }
}
