//! Checks the quotes of CSV records in the file's own text, and finds their line numbers.
//!
//! The `csv` crate accepts any quoting: a stray quote makes one cell of all rows up to the next quote, or to the end of the file. Payers
//! write the texts in a statement, and not every bank escapes them.

/// The text of a file, consumed record by record.
pub(super) struct Source<'a> {
    content: &'a [u8],
    separator: u8,
    /// Whether a quoted cell may span lines.
    multiline: bool,
    /// The end of the last record, and the line there, from 1.
    offset: usize,
    line: u64,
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

impl<'a> Source<'a> {
    pub(super) fn new(content: &'a str, separator: u8, multiline: bool) -> Source<'a> {
        let offset = content.len() - content.strip_prefix('\u{feff}').unwrap_or(content).len();
        Source { content: content.as_bytes(), separator, multiline, offset, line: 1 }
    }

    /// Consumes the record that ends at byte `end`. Returns its first line, and what is wrong with its quotes.
    pub(super) fn check_to(&mut self, end: u64) -> (u64, Result<(), String>) {
        let (mut cell, mut lines, mut has_text_after_quote) = (Cell::Start, None, false);
        for at in self.offset..end as usize {
            let byte = self.content[at];
            match byte {
                b'\n' if at > 0 && self.content[at - 1] == b'\r' => {}
                b'\n' | b'\r' => self.line += 1,
                _ => lines = Some((lines.map_or(self.line, |(first, _)| first), self.line)),
            }
            cell = match (cell, byte) {
                (Cell::Start | Cell::Closed, b'"') => Cell::Quoted,
                (Cell::Quoted, b'"') => Cell::Closed,
                (Cell::Quoted, _) => Cell::Quoted,
                _ if [self.separator, b'\n', b'\r'].contains(&byte) => Cell::Start,
                _ => {
                    has_text_after_quote |= cell == Cell::Closed;
                    Cell::Unquoted
                }
            };
        }
        self.offset = end as usize;
        let (first, last) = lines.unwrap_or((self.line, self.line));
        let spans = |advice: &str| Err(format!("a quoted cell spans lines {first} to {last}{advice}"));
        let checked = match cell {
            Cell::Quoted => Err("a quote opens a cell and is never closed: remove it, or close it".into()),
            _ if first == last => Ok(()),
            _ if has_text_after_quote => spans(", and text follows a closing quote: remove the stray quote"),
            _ if self.multiline => Ok(()),
            _ => spans(": remove the stray quotes; if the file has such cells, confirm it with --multiline"),
        };
        (first, checked)
    }
}
