//! Splits a stream of CSV into records, with their line numbers and what is wrong with their quotes.
//!
//! The `csv` crate accepts any quoting: a stray quote makes one cell of all rows up to the next quote, or to the end of the file. Payers
//! write the texts in a statement, and not every bank escapes them.

use std::{
    io::{self, BufReader, Read},
    mem,
};

use super::Origin;

/// Far more than a row of a ledger has. An unclosed quote takes no more memory.
pub(super) const RECORD_BYTES_MAX: usize = 1 << 20;

/// One record.
#[derive(Default)]
pub(super) struct Cells {
    /// The cells without their quotes, and the separators between them.
    text: String,
    ends: Vec<usize>,
    /// Its first line, from 1.
    pub(super) line: u64,
    pub(super) defect: Option<String>,
    /// The first column of a query's row that isn't UTF-8. The row then has `?` for each byte that isn't ASCII.
    pub(super) not_utf8: Option<usize>,
}

impl Cells {
    pub(super) fn count(&self) -> usize {
        self.ends.len()
    }

    /// Without the white space around it; empty beyond the last column.
    pub(super) fn get(&self, column: usize) -> &str {
        self.untrimmed(column).trim()
    }

    pub(super) fn untrimmed(&self, column: usize) -> &str {
        let Some(&end) = self.ends.get(column) else { return "" };
        &self.text[column.checked_sub(1).map_or(0, |before| self.ends[before] + 1)..end]
    }
}

pub(super) struct Records<R> {
    bytes: io::Bytes<BufReader<R>>,
    origin: Origin,
    separator: u8,
    /// Whether a quoted cell may span lines.
    multiline: bool,
    skip_lines: u64,
    /// The line of the next byte. LF, CRLF and CR each end one.
    line: u64,
    previous: u8,
    /// After a record that is too long: where the next one starts is unknown.
    is_abandoned: bool,
}

/// The position within a cell.
#[derive(Clone, Copy, PartialEq)]
enum Cell {
    Start,
    Unquoted,
    Quoted,
    /// After a quote that closes the cell, unless another one follows.
    Closed,
}

impl<R: Read> Records<R> {
    pub(super) fn new(source: R, origin: Origin, separator: u8, multiline: bool, skip_lines: u64) -> Records<R> {
        let bytes = BufReader::new(source).bytes();
        Records { bytes, origin, separator, multiline, skip_lines, line: 1, previous: 0, is_abandoned: false }
    }

    /// Reads the next record into `cells`; `false` at the end. A file that isn't UTF-8 is `InvalidData`.
    pub(super) fn read(&mut self, cells: &mut Cells) -> io::Result<bool> {
        let mut text = mem::take(&mut cells.text).into_bytes();
        text.clear();
        cells.ends.clear();
        cells.not_utf8 = None;
        let (mut cell, mut first, mut last, mut has_text_after_quote) = (Cell::Start, 0, 0, false);
        while !self.is_abandoned {
            let Some(byte) = self.bytes.next().transpose()? else { break };
            let (line, is_break) = (self.line, matches!(byte, b'\n' | b'\r'));
            self.line += u64::from(byte == b'\r' || (byte == b'\n' && self.previous != b'\r'));
            self.previous = byte;
            if line <= self.skip_lines || (is_break && first == 0) {
                continue;
            }
            if !is_break {
                (first, last) = (if first == 0 { line } else { first }, line);
            }
            let before = cell;
            cell = match (cell, byte) {
                (Cell::Start | Cell::Closed, b'"') => Cell::Quoted,
                (Cell::Quoted, b'"') => Cell::Closed,
                (Cell::Quoted, _) => Cell::Quoted,
                _ if is_break => break,
                _ if byte == self.separator => Cell::Start,
                _ => Cell::Unquoted,
            };
            match (before, cell) {
                (Cell::Start, Cell::Quoted) | (_, Cell::Closed) => continue,
                (_, Cell::Start) => cells.ends.push(text.len()),
                (Cell::Closed, Cell::Unquoted) => has_text_after_quote = true,
                _ => {}
            }
            text.push(byte);
            self.is_abandoned = text.len() > RECORD_BYTES_MAX;
        }
        let spans = |advice: &str| Some(format!("a quoted cell spans lines {first} to {last}{advice}"));
        cells.defect = match cell {
            _ if self.is_abandoned => Some(
                "the row is longer than 1 MiB, so the rest isn't read: look for a quote that is never closed".into(),
            ),
            Cell::Quoted => Some("a quote opens a cell and is never closed: remove it, or close it".into()),
            _ if first == last => None,
            _ if has_text_after_quote => spans(", and text follows a closing quote: remove the stray quote"),
            _ if self.multiline => None,
            _ => spans(": remove the stray quotes; if the file has such cells, confirm it with --multiline"),
        };
        cells.line = first;
        // A record that is too long may be cut within a character, so it has no cells.
        if self.is_abandoned {
            cells.ends.clear();
        } else {
            cells.ends.push(text.len());
            if self.origin == Origin::Query
                && let Err(error) = str::from_utf8(&text)
            {
                cells.not_utf8 = Some(cells.ends.partition_point(|end| *end <= error.valid_up_to()));
                text = text.iter().map(|byte| if byte.is_ascii() { *byte } else { b'?' }).collect();
            }
            cells.text = String::from_utf8(text)
                .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, format!("line {first} isn't UTF-8")))?;
        }
        Ok(first != 0)
    }
}
