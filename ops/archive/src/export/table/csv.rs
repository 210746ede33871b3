//! Writes and reads exported tables as CSV: a header line, numbers in decimal, flags by name joined by `|`,
//! times as RFC 3339 in UTC, text as `text::csv_cell` escapes it.

use std::{
    fmt::Write as _,
    fs::File,
    io::Write as _,
    marker::PhantomData,
    path::{Path, PathBuf},
};

use csv::{ByteRecord, ReaderBuilder};
use jangbu_ledger::Invalid;
use jangbu_shared::time_zone;

use super::{Format, Output, Sink, Written, malformed};
use crate::{
    export::columns::{Kind, Record, Row},
    failure::Failure,
    text,
};

pub struct Writer {
    output: Output,
    line: String,
    rows_count: u64,
}

impl Writer {
    pub fn new<R: Row>(output: Output) -> Result<Writer, Failure> {
        let mut writer = Writer { output, line: String::new(), rows_count: 0 };
        writer.line = R::column_names().join(",");
        writer.write_line()?;
        Ok(writer)
    }

    /// Ends the buffered line, writes it, and clears the buffer.
    fn write_line(&mut self) -> Result<(), Failure> {
        self.line.push('\n');
        let written = self.output.write_all(self.line.as_bytes());
        self.line.clear();
        written.map_err(|error| self.output.failed(error))
    }
}

impl<R: Row> Sink<R> for Writer {
    /// Writes a row as one line: its numeric columns, and then its texts.
    fn push(&mut self, row: &R) -> Result<(), Failure> {
        for (index, column) in R::COLUMNS.iter().enumerate() {
            if index > 0 {
                self.line.push(',');
            }
            let number = (column.get)(row);
            // Writing to a String can't fail. Most numbers are small, and u64 is formatted faster.
            let _ = match (column.kind, u64::try_from(number)) {
                (Kind::Flags(_), Ok(0)) => Ok(()),
                (Kind::Flags(names), _) => self.line.write_str(&(names.to_text)(number)),
                (Kind::Time, _) => self.line.write_str(&time_text(number as u64)),
                (Kind::Boolean, _) => write!(self.line, "{}", number != 0),
                (Kind::Amount, _) if row.has_negative_amount() => write!(self.line, "-{number}"),
                (_, Ok(small)) => write!(self.line, "{small}"),
                (_, Err(_)) => write!(self.line, "{number}"),
            };
        }
        for column in R::TEXT_COLUMNS {
            self.line.push(',');
            self.line.push_str(&text::csv_cell(&(column.get)(row)));
        }
        self.rows_count += 1;
        self.write_line()
    }

    fn finish(self: Box<Self>) -> Result<Written, Failure> {
        self.output.finish(self.rows_count)
    }
}

/// Formats a time with exactly six decimals, so that the texts sort as the times do.
fn time_text(nanoseconds: u64) -> String {
    format!("{:.6}", time_zone::instant(nanoseconds))
}

/// An iterator over the rows of an exported table.
pub struct Reader<R> {
    path: PathBuf,
    records: csv::Reader<File>,
    record: ByteRecord,
    /// The number of the row that was read last, counted from 1 below the header.
    row: u64,
    row_type: PhantomData<R>,
}

impl<R: Record> Reader<R> {
    /// Opens the table of `R` in `directory`, and checks that its header has exactly the expected columns.
    pub fn open(directory: &Path) -> Result<Reader<R>, Failure> {
        let path = directory.join(Format::Csv.file_of::<R>());
        let file = File::open(&path).map_err(|error| Failure::unreadable(&path, &error))?;
        let mut records = ReaderBuilder::new().buffer_capacity(1 << 20).from_reader(file);
        let header = records.byte_headers().map_err(|error| malformed(&path, 0, "header", &error.to_string()))?;
        let expected = R::column_names();
        if !header.iter().eq(expected.iter().map(|name| name.as_bytes())) {
            return Err(malformed(&path, 0, "header", &format!("the columns are not {}", expected.join(","))));
        }
        Ok(Reader { path, records, record: ByteRecord::new(), row: 0, row_type: PhantomData })
    }

    /// Reads and parses the next row. Returns `None` at the end of the file.
    fn read(&mut self) -> Result<Option<R>, Failure> {
        self.row += 1;
        let read = self.records.read_byte_record(&mut self.record);
        let has_row = read.map_err(|error| malformed(&self.path, self.row, "line", &error.to_string()))?;
        if !has_row {
            return Ok(None);
        }

        let mut numbers = Vec::with_capacity(R::COLUMNS.len());
        for (column, field) in R::COLUMNS.iter().zip(&self.record) {
            let number = parse(column.kind, field).map_err(|why| malformed(&self.path, self.row, column.name, &why))?;
            numbers.push(number);
        }
        let mut texts = Vec::with_capacity(R::TEXT_COLUMNS.len());
        for (index, column) in R::TEXT_COLUMNS.iter().enumerate() {
            texts.push(self.text(index, column.name)?);
        }
        let refused = |invalid: Invalid| malformed(&self.path, self.row, invalid.field, invalid.reason);
        R::from_cells(&numbers, &texts).map(Some).map_err(refused)
    }

    /// Returns the unescaped cell of the text column with this index in `TEXT_COLUMNS`. An error calls it `name`.
    fn text(&self, index: usize, name: &str) -> Result<String, Failure> {
        let cell = std::str::from_utf8(&self.record[R::COLUMNS.len() + index]);
        cell.map(text::from_csv_cell).map_err(|_| malformed(&self.path, self.row, name, "is not UTF-8"))
    }
}

impl<R: Record> Iterator for Reader<R> {
    type Item = Result<R, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read().transpose()
    }
}

/// Parses the cell of a numeric column, and checks that the number fits the column's kind.
fn parse(kind: Kind, field: &[u8]) -> Result<u128, String> {
    let text = std::str::from_utf8(field).map_err(|error| error.to_string())?;
    let number = match kind {
        Kind::Flags(names) => (names.from_text)(text)?,
        _ if text.bytes().all(|byte| byte.is_ascii_digit()) => {
            text.parse().map_err(|_| format!("`{text}` is no number from 0 to {}", kind.max()))?
        }
        _ => return Err(format!("`{text}` is no number")),
    };
    if number > kind.max() {
        return Err(format!("{number} is more than {}", kind.max()));
    }
    Ok(number)
}
