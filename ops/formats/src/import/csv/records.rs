//! Splits a stream of CSV into records, with their line numbers and what is wrong with their quotes.
//!
//! The `csv` crate accepts any quoting: a stray quote makes one cell of all rows up to the next quote, or to the end
//! of the file. Payers write the texts in a statement, and not every bank escapes them.

use std::{
    io::{self, BufReader, Read},
    mem,
};

use super::Origin;

/// The size limit of a record, which bounds the memory that an unclosed quote takes. Real rows are far smaller.
pub(super) const RECORD_BYTES_MAX: usize = 1 << 20;

/// The cells of one record.
#[derive(Default)]
pub(super) struct Cells {
    /// The cells without their quotes, and the separators between them.
    text: String,
    /// The offset in `text` at which each cell ends.
    ends: Vec<usize>,
    /// The record's first line, counted from 1.
    pub(super) line: u64,
    /// What is wrong with the record's length or quotes.
    pub(super) defect: Option<String>,
    /// The first column of a query's row that isn't UTF-8. The row then has `?` for each byte that isn't ASCII.
    pub(super) not_utf8: Option<usize>,
}

impl Cells {
    pub(super) fn count(&self) -> usize {
        self.ends.len()
    }

    /// Returns a cell without the white space around it. A cell beyond the last column is empty.
    pub(super) fn get(&self, column: usize) -> &str {
        self.untrimmed(column).trim()
    }

    pub(super) fn untrimmed(&self, column: usize) -> &str {
        let Some(&end) = self.ends.get(column) else { return "" };
        let start = if column == 0 { 0 } else { self.ends[column - 1] + 1 };
        &self.text[start..end]
    }

    pub(super) fn is_blank(&self) -> bool {
        (0..self.count()).all(|column| self.get(column).is_empty())
    }
}

/// A reader of CSV records.
pub(super) struct Records<R> {
    bytes: io::Bytes<BufReader<R>>,
    origin: Origin,
    separator: u8,
    /// Whether a quoted cell may span lines.
    multiline: bool,
    skip_lines: u64,
    /// The line of the next byte. LF, CRLF and CR each end one.
    line: u64,
    previous_byte: u8,
    /// Whether reading has stopped at a record that is too long. Where the next record starts is then unknown.
    is_abandoned: bool,
}

/// The position within a cell.
#[derive(Clone, Copy, PartialEq)]
enum CellState {
    Start,
    Unquoted,
    Quoted,
    /// The last byte was a quote that closes the cell, unless another quote follows.
    Closed,
}

/// What was seen while the bytes of one record were read.
struct Scan {
    /// The record's first line, or `None` while the record has no byte.
    first_line: Option<u64>,
    last_line: u64,
    state: CellState,
    has_text_after_quote: bool,
}

impl<R: Read> Records<R> {
    pub(super) fn new(source: R, origin: Origin, separator: u8, multiline: bool, skip_lines: u64) -> Records<R> {
        let bytes = BufReader::new(source).bytes();
        Records { bytes, origin, separator, multiline, skip_lines, line: 1, previous_byte: 0, is_abandoned: false }
    }

    /// Reads the next record into `cells`, and returns `false` if none is left. Fails with `InvalidData` if a file
    /// isn't UTF-8.
    pub(super) fn read(&mut self, cells: &mut Cells) -> io::Result<bool> {
        let mut text = mem::take(&mut cells.text).into_bytes();
        text.clear();
        cells.ends.clear();
        cells.not_utf8 = None;

        let scan = self.scan_record(&mut text, &mut cells.ends)?;
        cells.defect = self.defect(&scan);
        cells.line = scan.first_line.unwrap_or_default();
        if self.is_abandoned {
            // A record that is too long may be cut within a character, so it has no cells.
            cells.ends.clear();
        } else {
            self.store_text(text, cells)?;
        }
        Ok(scan.first_line.is_some())
    }

    /// Consumes the bytes of one record, up to a line break outside quotes. Empty lines before the record are skipped.
    ///
    /// Appends the cells without their quotes, and the separators, to `text`. Appends the end of each cell to `ends`.
    fn scan_record(&mut self, text: &mut Vec<u8>, ends: &mut Vec<usize>) -> io::Result<Scan> {
        let mut scan = Scan { first_line: None, last_line: 0, state: CellState::Start, has_text_after_quote: false };
        while !self.is_abandoned {
            let Some(byte) = self.bytes.next().transpose()? else { break };
            let line = self.line;
            self.count_line_break(byte);

            let is_line_break = matches!(byte, b'\n' | b'\r');
            if line <= self.skip_lines || (is_line_break && scan.first_line.is_none()) {
                continue;
            }
            if !is_line_break {
                scan.first_line.get_or_insert(line);
                scan.last_line = line;
            }

            let state_before = scan.state;
            scan.state = match (state_before, byte) {
                (CellState::Start | CellState::Closed, b'"') => CellState::Quoted,
                (CellState::Quoted, b'"') => CellState::Closed,
                (CellState::Quoted, _) => CellState::Quoted,
                _ if is_line_break => break,
                _ if byte == self.separator => CellState::Start,
                _ => CellState::Unquoted,
            };
            match (state_before, scan.state) {
                // Opening and closing quotes are dropped. Of a doubled quote within a cell, the second one is kept.
                (CellState::Start, CellState::Quoted) | (_, CellState::Closed) => continue,
                (_, CellState::Start) => ends.push(text.len()),
                (CellState::Closed, CellState::Unquoted) => scan.has_text_after_quote = true,
                _ => {}
            }
            text.push(byte);
            self.is_abandoned = text.len() > RECORD_BYTES_MAX;
        }
        ends.push(text.len());
        Ok(scan)
    }

    /// Advances the line number if `byte` ends a line. CRLF counts once.
    fn count_line_break(&mut self, byte: u8) {
        if byte == b'\r' || (byte == b'\n' && self.previous_byte != b'\r') {
            self.line += 1;
        }
        self.previous_byte = byte;
    }

    /// Returns what is wrong with the length or the quotes of the record that was just scanned.
    fn defect(&self, scan: &Scan) -> Option<String> {
        if self.is_abandoned {
            return Some(
                "the row is longer than 1 MiB, so the rest of the file wasn't read: check for an unclosed quote".into(),
            );
        }
        if scan.state == CellState::Quoted {
            return Some("a quoted cell is never closed: remove the opening quote, or add a closing quote".into());
        }

        // Stray quotes within one line can't hide another row.
        let first_line = scan.first_line?;
        if first_line == scan.last_line {
            return None;
        }
        let advice = if scan.has_text_after_quote {
            ", and text follows a closing quote: remove the stray quote"
        } else if self.multiline {
            return None;
        } else {
            ": remove the stray quotes, or pass --multiline if the file has multi-line cells"
        };
        Some(format!("a quoted cell spans lines {first_line} to {}{advice}", scan.last_line))
    }

    /// Stores a record's bytes in `cells`. Bytes that aren't UTF-8 fail a whole file, but only mark a query's row.
    fn store_text(&self, mut text: Vec<u8>, cells: &mut Cells) -> io::Result<()> {
        if self.origin == Origin::Query
            && let Err(error) = str::from_utf8(&text)
        {
            let column = cells.ends.partition_point(|end| *end <= error.valid_up_to());
            cells.not_utf8 = Some(column);
            text = text.iter().map(|byte| if byte.is_ascii() { *byte } else { b'?' }).collect();
        }
        cells.text = String::from_utf8(text).map_err(|_| {
            io::Error::new(io::ErrorKind::InvalidData, format!("line {} isn't valid UTF-8", cells.line))
        })?;
        Ok(())
    }
}
