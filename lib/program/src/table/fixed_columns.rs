//! Reads a table whose columns the program knows by name, and stops at the first invalid row.

use std::{fmt::Display, fs::File, io::Read, path::Path};

use super::{Defect, Layout, OpenError, Row, Table, encoding_failure, find_column, quoted_names};
use crate::{failure::Failure, interruption, output::note};

/// The columns of a table.
#[derive(Clone, Copy)]
pub enum Columns<'a> {
    /// The table has a header, with these columns in any order.
    Named { required: &'a [&'a str], optional: &'a [&'a str], others: Others },
    /// The table has no header, and has these columns in this order. A row may leave out the last ones. The first
    /// column begins with a digit and contains no separator, which determines the table's separator.
    Positional(&'a [&'a str]),
}

/// What happens to the columns of a header that the program doesn't know.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Others {
    Refused,
    /// They are listed on standard error, and aren't read.
    Listed,
}

/// A well-formed row, whose cells are found by their columns' names.
pub struct NamedRow<'a> {
    row: &'a Row,
    places: &'a Places<'a>,
}

impl NamedRow<'_> {
    pub fn line(&self) -> u64 {
        self.row.line()
    }

    /// Returns the cell of a column, without the white space around it. It is empty if the table has no such column.
    pub fn get(&self, name: &str) -> &str {
        let place = self.places.known.iter().find(|(known, _)| *known == name);
        place.map_or("", |(_, column)| self.row.get(*column))
    }

    /// Parses a cell that must not be empty. An error begins with the column's name.
    pub fn parse<T, E: Display>(&self, name: &str, parse: impl FnOnce(&str) -> Result<T, E>) -> Result<T, String> {
        self.parse_optional(name, parse)?.ok_or_else(|| format!("{name}: the cell is empty"))
    }

    /// Parses a cell, or returns `None` if it is empty. An error begins with the column's name.
    pub fn parse_optional<T, E: Display>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, String> {
        match self.get(name) {
            "" => Ok(None),
            cell => parse(cell).map(Some).map_err(|error| format!("{name}: {error}")),
        }
    }
}

/// Calls `visit` with each row of a file, or of standard input if the path is `-`. See [`read`].
pub fn read_file(
    path: &Path,
    columns: Columns,
    visit: impl FnMut(&NamedRow) -> Result<(), String>,
) -> Result<(), Failure> {
    let result = if path.as_os_str() == "-" {
        read("standard input", std::io::stdin().lock(), columns, visit)
    } else {
        let file = File::open(path).map_err(|error| Failure::unreadable(path, &error))?;
        read(&path.display().to_string(), file, columns, visit)
    };
    // A signal also ends the writer of a pipe, so the input may have been cut off.
    interruption::check()?;
    result
}

/// Calls `visit` with each row of `source`. Fails at the first row that is malformed or that `visit` refuses, with the
/// message `NAME: line N, REASON`. An empty source is a table without rows only if it needs no header.
pub fn read(
    name: &str,
    source: impl Read,
    columns: Columns,
    mut visit: impl FnMut(&NamedRow) -> Result<(), String>,
) -> Result<(), Failure> {
    let layout = Layout { no_header: matches!(columns, Columns::Positional(_)), ..Layout::default() };
    let (mut table, places) = match Table::open(source, layout, |first| Places::find(columns, first)) {
        Ok(opened) => opened,
        Err(OpenError::Empty) if layout.no_header => return Ok(()),
        Err(error) => return Err(error.into_failure(name)),
    };
    if !places.unread.is_empty() {
        note(format!("{name}: these columns aren't read: {}", quoted_names(&places.unread)));
    }

    while let Some(row) = table.next_row().map_err(|error| OpenError::from(error).into_failure(name))? {
        let result = match row.defect() {
            Some(Defect::NotUtf8 { .. }) => return Err(encoding_failure(name, row.line(), false)),
            Some(defect) => Err(defect.to_string()),
            None => places.check_nothing_is_dropped(row).and_then(|()| visit(&NamedRow { row, places: &places })),
        };
        result.map_err(|reason| Failure::usage(format!("{name}: line {}, {reason}", row.line())))?;
    }
    Ok(())
}

/// Where a table has its columns.
struct Places<'a> {
    /// The name and the index of each known column that the table has.
    known: Vec<(&'a str, usize)>,
    /// The names of the columns that are listed instead of read.
    unread: Vec<String>,
    /// Whether each column has a name. A column without one must be empty, like that after a trailing separator.
    is_named: Vec<bool>,
}

impl<'a> Places<'a> {
    /// Finds `columns` in the table's first record.
    fn find(columns: Columns<'a>, first: &[String]) -> Result<Places<'a>, String> {
        let (required, optional, others) = match columns {
            Columns::Named { required, optional, others } => (required, optional, others),
            Columns::Positional(names) => return Places::positional(names, &first[0]),
        };

        let mut known = Vec::new();
        let mut missing = Vec::new();
        for &name in required.iter().chain(optional) {
            match find_column(first, name)? {
                Some(column) => known.push((name, column)),
                None if required.contains(&name) => missing.push(name),
                None => {}
            }
        }
        if !missing.is_empty() {
            return Err(format!("missing column {}; the header has {}", quoted_names(&missing), quoted_names(first)));
        }

        let is_unread = |column: usize| !first[column].is_empty() && known.iter().all(|(_, known)| *known != column);
        let unread: Vec<String> = (0..first.len()).filter(|i| is_unread(*i)).map(|i| first[i].clone()).collect();
        if others == Others::Refused && !unread.is_empty() {
            let names = [required, optional].concat();
            return Err(format!("unknown column {}; the columns are {}", quoted_names(&unread), quoted_names(&names)));
        }
        Ok(Places { known, unread, is_named: first.iter().map(|name| !name.is_empty()).collect() })
    }

    fn positional(names: &'a [&'a str], first_cell: &str) -> Result<Places<'a>, String> {
        let has_separator = first_cell.bytes().any(|byte| super::SEPARATORS.contains(&byte));
        if has_separator || !first_cell.starts_with(|character: char| character.is_ascii_digit()) {
            let columns = quoted_names(names);
            return Err(format!("expected a row with {columns}, and no header: the first cell must be a number"));
        }
        let known = names.iter().copied().zip(0..).collect();
        Ok(Places { known, unread: Vec::new(), is_named: vec![true; names.len()] })
    }

    /// Fails if `row` has a value in a column without a name.
    fn check_nothing_is_dropped(&self, row: &Row) -> Result<(), String> {
        let is_dropped = |column: &usize| self.is_named.get(*column) != Some(&true) && !row.get(*column).is_empty();
        let Some(column) = (0..row.cells_count()).find(is_dropped) else { return Ok(()) };
        let names: Vec<&str> = self.known.iter().map(|(name, _)| *name).collect();
        Err(format!(
            "cell {} belongs to none of the columns {}: remove it, or quote the cell that contains the separator",
            column + 1,
            quoted_names(&names)
        ))
    }
}
