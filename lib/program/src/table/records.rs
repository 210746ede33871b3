//! Splits CSV into rows with the `csv` crate, and checks each row against the bytes that it came from.
//!
//! The crate accepts any quoting. A stray quote makes one cell of all rows up to the next quote, and `"Best" Bakery`
//! loses its quotes. Payers write the texts in a statement, and not every bank escapes them, so such rows are reported.

use std::io::{self, Read};

use csv::{ByteRecord, ReaderBuilder};

use super::Layout;

/// The size limit of a row, which bounds the memory that an unclosed quote takes. Real rows are far smaller.
pub const ROW_BYTES_MAX: usize = 1 << 20;

/// Why the cells of a row can't be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Defect {
    #[error("the row is longer than 1 MiB, so the rest of the file wasn't read: check for an unclosed quote")]
    TooLong,
    #[error("a quoted cell is never closed: remove the opening quote, or add a closing quote")]
    UnclosedQuote,
    #[error(
        "text follows a closing quote: enclose the whole cell in quotes, and double each quote within it: \
         \"\"\"Best\"\" Bakery\""
    )]
    TextAfterQuote,
    #[error("a space precedes an opening quote: remove the space")]
    SpaceBeforeQuote,
    #[error("a quoted cell spans lines {first} to {last}: remove the stray quotes or the line break")]
    SpansLines { first: u64, last: u64 },
    /// `column` counts from 0. Each cell of the row has U+FFFD in place of its invalid bytes.
    #[error("cell {} isn't valid UTF-8", column + 1)]
    NotUtf8 { column: usize },
    #[error("{cells} cells, but {columns} columns; a cell that contains the separator must be quoted: \"12,500\"")]
    CellsCount { cells: usize, columns: usize },
}

/// The cells of one row.
#[derive(Default)]
pub struct Row {
    /// The cells without their quotes, one after the other.
    text: String,
    /// The offset in `text` at which each cell ends.
    ends: Vec<usize>,
    line: u64,
    defect: Option<Defect>,
}

impl Row {
    /// Returns the row's first line, counted from 1.
    pub fn line(&self) -> u64 {
        self.line
    }

    pub fn defect(&self) -> Option<Defect> {
        self.defect
    }

    pub fn cells_count(&self) -> usize {
        self.ends.len()
    }

    /// Returns a cell without the white space around it. A cell beyond the last column is empty.
    pub fn get(&self, column: usize) -> &str {
        self.untrimmed(column).trim()
    }

    pub fn untrimmed(&self, column: usize) -> &str {
        let Some(&end) = self.ends.get(column) else { return "" };
        let start = if column == 0 { 0 } else { self.ends[column - 1] };
        &self.text[start..end]
    }

    pub(super) fn is_blank(&self) -> bool {
        let is_well_formed = matches!(self.defect, None | Some(Defect::CellsCount { .. }));
        is_well_formed && self.text.trim().is_empty()
    }

    /// Replaces the cells. Returns the defect of the first cell that isn't UTF-8.
    fn set_cells(&mut self, record: &ByteRecord) -> Option<Defect> {
        self.text.clear();
        self.ends.clear();
        let mut defect = None;
        for (column, cell) in record.iter().enumerate() {
            if let Ok(text) = str::from_utf8(cell) {
                self.text.push_str(text);
            } else {
                self.text.push_str(&String::from_utf8_lossy(cell));
                defect.get_or_insert(Defect::NotUtf8 { column });
            }
            self.ends.push(self.text.len());
        }
        defect
    }
}

/// A reader of rows with a known separator.
pub(super) struct Records<R> {
    reader: csv::Reader<Recorder<R>>,
    record: ByteRecord,
    multiline: bool,
    lines: LineCounter,
    /// The number of cells in the header, if one was read.
    columns_count: Option<usize>,
    /// Whether reading has stopped at a row that is too long. Where the next row starts is then unknown.
    is_abandoned: bool,
}

impl<R: Read> Records<R> {
    /// `source` starts after the lines that `layout` skips.
    pub(super) fn new(source: R, separator: u8, layout: Layout) -> Records<R> {
        let recorder = Recorder { source, bytes: Vec::new(), consumed_count: 0, is_full: false };
        Records {
            reader: ReaderBuilder::new().has_headers(false).flexible(true).delimiter(separator).from_reader(recorder),
            record: ByteRecord::new(),
            multiline: layout.multiline,
            lines: LineCounter { line: layout.skip_lines.saturating_add(1), previous_byte: 0 },
            columns_count: None,
            is_abandoned: false,
        }
    }

    /// Reads the first row that isn't blank, and returns `false` if there is none. Each later row must have the same
    /// number of cells.
    pub(super) fn read_header(&mut self, row: &mut Row) -> io::Result<bool> {
        while self.read(row)? {
            if !row.is_blank() {
                self.columns_count = Some(row.cells_count());
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads the next row, and returns `false` if none is left.
    pub(super) fn read(&mut self, row: &mut Row) -> io::Result<bool> {
        if self.is_abandoned {
            return Ok(false);
        }
        let start = self.reader.position().byte();
        let has_record = self.reader.read_byte_record(&mut self.record)?;
        let length = (self.reader.position().byte() - start) as usize;

        let recorder = self.reader.get_mut();
        let was_cut_off = recorder.is_full;
        let raw = recorder.consume(length);
        // The crate skips empty lines, so they precede the row's own bytes.
        let (empty_lines, raw) = raw.split_at(raw.iter().take_while(|byte| is_line_break(**byte)).count());
        let (raw, line_break) = raw.split_at(raw.iter().rposition(|byte| !is_line_break(*byte)).map_or(0, |i| i + 1));
        let first = self.lines.advance(empty_lines);
        let last = self.lines.advance(raw);
        self.lines.advance(line_break);
        row.line = first;

        if was_cut_off || raw.len() > ROW_BYTES_MAX {
            self.is_abandoned = true;
            row.set_cells(&ByteRecord::new());
            row.defect = Some(Defect::TooLong);
            return Ok(true);
        }

        let encoding = row.set_cells(&self.record);
        let quotes = check_quotes(raw, &self.record).err();
        let span = (first != last && !self.multiline).then_some(Defect::SpansLines { first, last });
        let cells = self.record.len();
        let other_count = self.columns_count.filter(|columns| *columns != cells);
        let count = other_count.map(|columns| Defect::CellsCount { cells, columns });
        row.defect = encoding.or(quotes).or(span).or(count);
        Ok(has_record)
    }
}

/// Checks that each cell of `record` is either unquoted in `raw`, the record's bytes, or quoted as a whole.
fn check_quotes(mut raw: &[u8], record: &ByteRecord) -> Result<(), Defect> {
    if !raw.contains(&b'"') {
        return Ok(());
    }
    for cell in record {
        let after_cell = match raw {
            [b'"', content @ ..] => skip_quoted(content, cell)?,
            _ if cell.trim_ascii_start().starts_with(b"\"") => return Err(Defect::SpaceBeforeQuote),
            _ => raw.get(cell.len()..).unwrap_or_default(),
        };
        let after_separator = after_cell.get(1..).unwrap_or_default();
        raw = after_separator;
    }
    Ok(())
}

/// Returns what follows a quoted cell. `raw` starts after the opening quote, and `cell` is what the crate made of it.
fn skip_quoted<'a>(mut raw: &'a [u8], cell: &[u8]) -> Result<&'a [u8], Defect> {
    for content_length in 0..=cell.len() {
        raw = match raw {
            [] => break,
            [b'"', b'"', rest @ ..] => rest,
            [b'"', rest @ ..] => {
                // The crate appends whatever follows the closing quote to the cell.
                let appended = &cell[content_length..];
                if !appended.trim_ascii().is_empty() {
                    return Err(Defect::TextAfterQuote);
                }
                return Ok(rest.get(appended.len()..).unwrap_or_default());
            }
            [_, rest @ ..] => rest,
        };
    }
    Err(Defect::UnclosedQuote)
}

fn is_line_break(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

/// Counts lines as an editor does. The crate's own count ignores CR, and includes the empty lines before a row.
struct LineCounter {
    /// The line of the next byte.
    line: u64,
    previous_byte: u8,
}

impl LineCounter {
    /// Returns the line of the byte that follows `bytes`.
    fn advance(&mut self, bytes: &[u8]) -> u64 {
        for &byte in bytes {
            if byte == b'\r' || (byte == b'\n' && self.previous_byte != b'\r') {
                self.line += 1;
            }
            self.previous_byte = byte;
        }
        self.line
    }
}

/// A reader that keeps the bytes that it passes on, until they are consumed. It reports the end of the input once it
/// holds more than a row may have.
struct Recorder<R> {
    source: R,
    bytes: Vec<u8>,
    /// How many bytes at the start of `bytes` have been consumed.
    consumed_count: usize,
    is_full: bool,
}

impl<R> Recorder<R> {
    fn consume(&mut self, count: usize) -> &[u8] {
        let start = self.consumed_count;
        self.consumed_count += count;
        &self.bytes[start..self.consumed_count]
    }
}

impl<R: Read> Read for Recorder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.bytes.drain(..self.consumed_count);
        self.consumed_count = 0;
        // The crate reads only when it has parsed everything before, so all remaining bytes belong to one row. The
        // margin is for the line breaks around that row.
        self.is_full = self.bytes.len() > ROW_BYTES_MAX + buffer.len();
        if self.is_full {
            return Ok(0);
        }
        let count = self.source.read(buffer)?;
        self.bytes.extend_from_slice(&buffer[..count]);
        Ok(count)
    }
}
