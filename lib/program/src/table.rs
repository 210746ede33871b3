//! Reads tables in CSV. Every tool reads its tables here, so a file means the same to all of them.
//!
//! [`read_file`] is enough for a table with fixed columns. [`Table`] is for a caller that finds its own columns, or
//! that reports all invalid rows instead of the first one.
//!
//! The rules:
//! * A file is UTF-8, with or without a byte order mark. LF, CRLF and CR each end a line.
//! * The separator is a tab, a semicolon, `|` or a comma: whichever splits the header into the required columns. It is
//!   never guessed from a later row, whose text a payer may have chosen.
//! * Column names ignore case. White space around a name or a cell isn't part of it.
//! * Empty lines and rows of empty cells are skipped.
//! * Each row has as many cells as the header. Quotes follow RFC 4180 (see `table/records.rs`).
//!
//! Invariants
//! * Each row of a file is either returned, or reported with its line number.
//!
//! Not here: what a cell's text means, and the writing of cells (`text.rs`).

mod fixed_columns;
mod records;
#[cfg(test)]
mod tests;

use std::io::{self, Chain, Cursor, Read};

use self::records::Records;
pub use self::{
    fixed_columns::{Columns, NamedRow, Others, read, read_file},
    records::{Defect, ROW_BYTES_MAX, Row},
};
use crate::{failure::Failure, small_file::BYTE_ORDER_MARK};

/// The separators that a header is tried with. The comma is last, because names contain it most often.
const SEPARATORS: &[u8] = b"\t;|,";

/// How a table's bytes are divided into rows. The default is a file with a header.
#[derive(Clone, Copy, Debug, Default)]
pub struct Layout {
    /// The byte between two cells, or `None` to detect it.
    pub separator: Option<u8>,
    /// Whether the first record is a row. It then takes the place of the header in detecting the separator.
    pub no_header: bool,
    /// Whether a quoted cell may span lines.
    pub multiline: bool,
    /// The number of lines above the header, which are ignored.
    pub skip_lines: u64,
    /// Whether a row of empty cells is returned. In the output of a query, it is a row of nulls.
    pub keep_blank_rows: bool,
}

/// Why a table can't be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error("the file is empty")]
    Empty,
    /// The first record is malformed, or the caller refused it.
    #[error("line {line}: {reason}")]
    Header { line: u64, reason: String },
    /// The first record isn't UTF-8.
    #[error("line {line} isn't valid UTF-8")]
    Encoding { line: u64, is_utf16: bool },
}

/// A stream of a table's rows.
pub struct Table<R> {
    records: Records<Chain<Cursor<Vec<u8>>, R>>,
    layout: Layout,
    row: Row,
}

impl<R: Read> Table<R> {
    /// Reads the first record, and returns the table with the columns that `find_columns` found in that record.
    ///
    /// `find_columns` is called with the record's cells for each possible separator, until it accepts them. If it never
    /// does, its error for the separator that gave the most cells is returned, as that is likely the real one.
    pub fn open<C>(
        mut source: R,
        layout: Layout,
        mut find_columns: impl FnMut(&[String]) -> Result<C, String>,
    ) -> Result<(Table<R>, C), OpenError> {
        // The beginning is kept in memory, because it is read with each separator, and a pipe can't be reread.
        let mut head = Vec::new();
        source.by_ref().take(2 * ROW_BYTES_MAX as u64).read_to_end(&mut head)?;
        if head.starts_with(b"\xff\xfe") || head.starts_with(b"\xfe\xff") {
            return Err(OpenError::Encoding { line: 1, is_utf16: true });
        }
        let head = without_preamble(&head, layout.skip_lines).to_vec();

        let (separator, columns) = detect_separator(&head, layout, &mut find_columns)?;
        let records = Records::new(Cursor::new(head).chain(source), separator, layout);
        let mut table = Table { records, layout, row: Row::default() };
        if !layout.no_header {
            table.records.read_header(&mut table.row)?;
        }
        Ok((table, columns))
    }

    /// Returns the next row, or `None` at the end. The caller must check [`Row::defect`] before it trusts the cells.
    pub fn next_row(&mut self) -> io::Result<Option<&Row>> {
        while self.records.read(&mut self.row)? {
            if self.layout.keep_blank_rows || !self.row.is_blank() {
                return Ok(Some(&self.row));
            }
        }
        Ok(None)
    }
}

impl OpenError {
    /// Returns the failure for the table that `name` describes, such as a path.
    pub fn into_failure(self, name: &str) -> Failure {
        match self {
            OpenError::Encoding { line, is_utf16 } => encoding_failure(name, line, is_utf16),
            OpenError::Unreadable(error) => Failure::usage(format!("failed to read {name}: {error}")),
            OpenError::Empty | OpenError::Header { .. } => Failure::usage(format!("{name}: {self}")),
        }
    }
}

/// Returns the failure for a file that isn't UTF-8. CSV doesn't name its encoding, so no other encoding is read.
pub fn encoding_failure(name: &str, line: u64, is_utf16: bool) -> Failure {
    let advice = if is_utf16 {
        "convert the file first: iconv -f utf-16 -t utf-8 OLD.csv > NEW.csv"
    } else {
        "convert the file first: iconv -f cp949 -t utf-8 OLD.csv > NEW.csv (cp949 is for Korean; use windows-1252 for \
         Western European languages)"
    };
    Failure::usage(format!("failed to read {name}: line {line} isn't valid UTF-8")).advise(advice)
}

/// Returns the index of the column with this name, ignoring case. Fails if two columns have the name.
pub fn find_column(header: &[String], name: &str) -> Result<Option<usize>, String> {
    let name = name.trim().to_lowercase();
    let mut found = (0..header.len()).filter(|column| header[*column].to_lowercase() == name);
    match (found.next(), found.next()) {
        (Some(first), Some(second)) => {
            Err(format!("columns {} and {} are both called `{name}`: rename one", first + 1, second + 1))
        }
        (first, _) => Ok(first),
    }
}

/// Returns column names as a list for a message.
pub fn quoted_names(names: &[impl AsRef<str>]) -> String {
    names.iter().map(|name| format!("`{}`", name.as_ref())).collect::<Vec<_>>().join(", ")
}

/// Returns the first separator that splits the first record of `head` into cells that `find_columns` accepts.
fn detect_separator<C>(
    head: &[u8],
    layout: Layout,
    find_columns: &mut impl FnMut(&[String]) -> Result<C, String>,
) -> Result<(u8, C), OpenError> {
    let separators = layout.separator.as_ref().map_or(SEPARATORS, std::slice::from_ref);
    let mut error = OpenError::Empty;
    let mut cells_count_max = 0;
    let mut first = Row::default();
    for &separator in separators {
        if !Records::new(head, separator, layout).read_header(&mut first)? {
            return Err(OpenError::Empty);
        }
        // A record that no separator splits is taken as one column, but only after all separators were tried.
        if first.cells_count() == 1 && separators.last() != Some(&separator) {
            continue;
        }

        let line = first.line();
        let names: Vec<String> = (0..first.cells_count()).map(|column| first.get(column).to_owned()).collect();
        let refusal = match first.defect() {
            Some(Defect::NotUtf8 { .. }) => OpenError::Encoding { line, is_utf16: false },
            Some(defect) => OpenError::Header { line, reason: defect.to_string() },
            None => match find_columns(&names) {
                Ok(columns) => return Ok((separator, columns)),
                Err(reason) => OpenError::Header { line, reason },
            },
        };
        if names.len() >= cells_count_max {
            cells_count_max = names.len();
            error = refusal;
        }
    }
    Err(error)
}

/// Returns `head` without its first `lines_count` lines, and without a byte order mark.
fn without_preamble(mut head: &[u8], lines_count: u64) -> &[u8] {
    for _ in 0..lines_count {
        let Some(end) = head.iter().position(|byte| matches!(byte, b'\r' | b'\n')) else { return &[] };
        let break_length = if head[end..].starts_with(b"\r\n") { 2 } else { 1 };
        head = &head[end + break_length..];
    }
    let mark = BYTE_ORDER_MARK.to_string();
    while let Some(rest) = head.strip_prefix(mark.as_bytes()) {
        head = rest;
    }
    head
}
