//! Writes the tables of an export, whatever the file format, and keeps their checksums.
//!
//! Invariants
//! * Memory holds some thousands of rows, however long the table.
//!
//! Not here: what the columns are (`columns.rs`). Only other programs read an export.

pub mod csv;
pub mod parquet;

use std::{
    fs::File,
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use aws_lc_rs::digest::{Context, SHA256};
use serde::Serialize;

use super::{columns::Row, names::Names};
use crate::{
    failure::{Failure, IoContext as _},
    text,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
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

    pub fn create<R: Row>(self, directory: &Path, names: &Arc<Names>) -> Result<Box<dyn Sink<R>>, Failure> {
        let output = Output::create(directory.join(self.file_of::<R>()))?;
        Ok(match self {
            Format::Csv => Box::new(csv::Writer::new::<R>(output, names.clone())?),
            Format::Parquet => Box::new(parquet::Writer::new(output, names.clone())?),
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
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
            "the export is incomplete and will be removed: free up disk space or specify another directory, then run \
             it again",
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

#[cfg(test)]
mod tests {
    use ::parquet::{
        file::reader::{FileReader as _, SerializedFileReader},
        record::Field,
    };
    use jangbu_ledger::{
        Account, AccountFlags, AccountId, Amount, Author, Fingerprint, Leg, LegRole, StepKind, Text, Transfer,
        TransferFlags, TransferId,
    };

    use super::*;
    use crate::export::columns::{Expiry, TransferRow};

    fn by_ann(transfer: Transfer) -> TransferRow {
        TransferRow { transfer, author: Author::new("ann").unwrap() }
    }

    fn write<R: Row>(format: Format, directory: &Path, rows: &[R]) -> Result<PathBuf, Failure> {
        let mut sink = format.create::<R>(directory, &Arc::default())?;
        rows.iter().try_for_each(|row| sink.push(row))?;
        let written = sink.finish()?;
        assert_eq!(written.rows_count, rows.len() as u64);
        Ok(directory.join(written.name))
    }

    /// Writes a table, and returns each row of its file as the cells joined by commas.
    fn lines<R: Row>(format: Format, rows: &[R]) -> Result<Vec<String>, Failure> {
        let directory = tempfile::tempdir().unwrap();
        let path = write(format, directory.path(), rows)?;
        if format == Format::Parquet {
            return Ok(parquet_lines::<R>(&path));
        }
        let file = std::fs::read_to_string(path).unwrap();
        let mut lines = file.lines().map(str::to_owned);
        assert_eq!(lines.next(), Some(R::column_names().join(",")));
        Ok(lines.collect())
    }

    /// Reads a file with the library's own reader, as other tools do.
    fn parquet_lines<R: Row>(path: &Path) -> Vec<String> {
        let file = SerializedFileReader::new(File::open(path).unwrap()).unwrap();
        let mut lines = Vec::new();
        for row in file.get_row_iter(None).unwrap() {
            let row = row.unwrap();
            assert!(row.get_column_iter().map(|(name, _)| name.as_str()).eq(R::column_names()));
            let cells: Vec<String> = row.get_column_iter().map(|(_, field)| parquet_cell(field)).collect();
            lines.push(cells.join(","));
        }
        lines
    }

    fn parquet_cell(field: &Field) -> String {
        match field {
            Field::Null => String::new(),
            Field::Str(text) => text.clone(),
            Field::Decimal(decimal) => u128::from_be_bytes(decimal.data().try_into().unwrap()).to_string(),
            Field::ULong(_) | Field::UInt(_) | Field::UShort(_) | Field::UByte(_) => field.to_string(),
            _ => panic!("no column has the type of {field:?}"),
        }
    }

    /// Checks the lines of rows that have no names. `expected` omits the empty cells of the names.
    fn assert_lines_in_both_formats<R: Row>(rows: &[R], expected: &[&str]) {
        let no_names = ",".repeat(R::NAME_COLUMNS.len());
        let expected = Vec::from_iter(expected.iter().map(|line| format!("{line}{no_names}")));
        for format in Format::ALL {
            assert_eq!(lines(format, rows).unwrap(), expected, "{format:?}");
        }
    }

    #[test]
    fn a_table_can_be_empty_or_longer_than_a_row_group() {
        for count in [0, 140_000u64] {
            let rows = Vec::from_iter((0..count).map(|timestamp| Expiry { pending_id: TransferId(7), timestamp }));
            let expected = Vec::from_iter((0..count).map(|timestamp| format!("7,{timestamp}")));
            for format in Format::ALL {
                assert!(lines(format, &rows).unwrap() == expected, "{count} rows as {format:?}");
            }
        }
    }

    #[test]
    fn each_field_of_an_account_has_a_column_that_holds_its_greatest_value() {
        let account = Account {
            id: AccountId(u128::MAX),
            debits_pending: Amount(1),
            debits_posted: Amount(2),
            credits_pending: Amount(3),
            credits_posted: Amount(4),
            user_data_128: 5,
            user_data_64: u64::MAX,
            user_data_32: u32::MAX,
            ledger: 6,
            code: u16::MAX,
            flags: AccountFlags::HISTORY.with(AccountFlags::CLOSED),
            timestamp: 7,
            limit: Amount(10u128.pow(38) - 1),
            text: Text::new("r", "사과").unwrap(),
            author: Author::new("ann").unwrap(),
            ..Account::default()
        };
        let expected = "340282366920938463463374607431768211455,1,2,3,4,5,18446744073709551615,4294967295,6,65535,\
            history|closed,7,99999999999999999999999999999999999999,r,사과,ann";
        assert_lines_in_both_formats(&[account], &[expected]);
    }

    #[test]
    fn each_field_of_a_transfer_has_a_column() {
        let transfer = Transfer {
            id: TransferId(1),
            debit_account_id: AccountId(2),
            credit_account_id: AccountId(3),
            amount: Amount(4),
            pending_id: TransferId(5),
            user_data_128: 6,
            user_data_64: 7,
            user_data_32: 8,
            timeout: 9,
            ledger: 10,
            code: 11,
            flags: TransferFlags::LINKED,
            timestamp: 12,
            ..Transfer::default()
        };
        assert_lines_in_both_formats(
            &[by_ann(transfer)],
            &["1,2,3,4,5,6,7,8,9,10,11,linked,12,0,0,0,12,0,0,,,,,,,,,ann"],
        );
    }

    #[test]
    fn an_original_a_limit_a_closing_and_a_leg_have_columns_of_their_own() {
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
        let expected = [
            "7,0,0,5,0,0,0,0,0,0,0,refund,0,6,0,0,0,0,0,,,,,,,,,ann",
            "8,1,2,0,0,0,0,0,0,0,0,setting_limit,0,0,9,0,0,0,0,,,,,,,,,ann",
            "9,1,2,0,0,0,0,0,0,0,0,closing_period,0,0,0,33,0,0,0,,,,,,,,,ann",
            "0,0,0,0,0,0,0,0,0,0,0,,0,0,0,0,44,0,3,r,m,ride-17,refund,case-4,fare,split,\
                0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a,ann",
        ];
        assert_lines_in_both_formats(&rows.map(by_ann), &expected);
    }

    #[test]
    fn a_transfer_that_once_set_the_greatest_limit_does_not_prevent_a_parquet_export() {
        let rows = [Transfer::setting_limit(TransferId(8), AccountId(1), AccountId(2), Amount::MAX)].map(by_ann);
        assert!(lines(Format::Parquet, &rows).unwrap()[0].contains(&u128::MAX.to_string()));
    }

    #[test]
    fn an_amount_beyond_38_digits_needs_csv() {
        let rows = [Transfer { amount: Amount::MAX, ..Transfer::default() }].map(by_ann);
        let refused = lines(Format::Parquet, &rows).unwrap_err();
        assert!(refused.message.contains("row 1 of transfers: amount"), "{refused}");
        assert!(lines(Format::Csv, &rows).unwrap()[0].contains(&u128::MAX.to_string()));
    }
}
