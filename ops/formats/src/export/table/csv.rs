//! Writes exported tables as CSV: a header line, numbers in decimal, flags by name joined by `|`,
//! times as RFC 3339 in UTC, text as `text::csv_cell` escapes it.

use std::{fmt::Write as _, io::Write as _, sync::Arc};

use jangbu_program::time_zone;

use super::{Output, Sink, Written};
use crate::{
    export::{
        columns::{Kind, Row},
        names::Names,
    },
    failure::Failure,
    text,
};

pub struct Writer {
    output: Output,
    names: Arc<Names>,
    line: String,
    rows_count: u64,
}

impl Writer {
    pub fn new<R: Row>(output: Output, names: Arc<Names>) -> Result<Writer, Failure> {
        let mut writer = Writer { output, names, line: String::new(), rows_count: 0 };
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
    /// Writes a row as one line: its numeric columns, its texts, and then its names.
    fn push(&mut self, row: &R) -> Result<(), Failure> {
        for (index, column) in R::COLUMNS.iter().enumerate() {
            if index > 0 {
                self.line.push(',');
            }
            let number = (column.get)(row);
            // Writing to a String can't fail. Most numbers are small, and u64 is formatted faster.
            let _ = match (column.kind, u64::try_from(number)) {
                (Kind::Flags(_), Ok(0)) => Ok(()),
                (Kind::Flags(to_text), _) => self.line.write_str(&to_text(number)),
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
        for column in R::NAME_COLUMNS {
            self.line.push(',');
            self.line.push_str(&text::csv_cell((column.get)(row, &self.names)));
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
