//! The CSV tables that the tools read.

use jangbu_program::table::{self, Columns, Layout, Others, Table};

const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];

/// The first byte chooses the layout and the separator. The other bytes are read as a whole file, and as the rows below
/// a fixed header.
pub fn csv_table(bytes: &[u8]) {
    let Some((&options, bytes)) = bytes.split_first() else { return };
    let layout = Layout {
        separator: None,
        no_header: options & 4 != 0,
        multiline: options & 8 != 0,
        keep_blank_rows: options & 16 != 0,
        skip_lines: u64::from(options >> 6),
    };
    check_file(bytes, layout);
    check_fixed_columns(bytes);
    check_rows(&String::from_utf8_lossy(bytes), SEPARATORS[usize::from(options % 4)]);
}

/// Checks that line numbers increase, and that each well-formed row has as many cells as the header.
fn check_file(bytes: &[u8], layout: Layout) {
    let Ok((mut table, columns_count)) = Table::open(bytes, layout, |header| Ok(header.len())) else { return };
    let mut previous_line = layout.skip_lines;
    while let Some(row) = table.next_row().expect("the file is in memory") {
        assert!(row.line() > previous_line);
        previous_line = row.line();
        assert!(layout.no_header || row.defect().is_some() || row.cells_count() == columns_count);
    }
}

/// Checks that the cells of a table with fixed columns are trimmed.
fn check_fixed_columns(bytes: &[u8]) {
    let named = Columns::Named { required: &["id"], optional: &["amount"], others: Others::Refused };
    for columns in [named, Columns::Positional(&["id", "amount"])] {
        let _ = table::read("input", bytes, columns, |row| {
            assert_eq!(row.get("amount"), row.get("amount").trim());
            Ok(())
        });
    }
}

/// Checks that each line is a row, with the cells that the model finds or with a defect. A malformed row may span the
/// lines that follow it, so the check ends at that row.
fn check_rows(rows: &str, separator: char) {
    let text = format!("a{separator}b{separator}c\n{rows}");
    let layout = Layout { keep_blank_rows: true, ..Layout::default() };
    let (mut table, columns_count) =
        Table::open(text.as_bytes(), layout, |header| Ok(header.len())).expect("the header is valid");
    assert_eq!(columns_count, 3, "only the header determines the separator");

    for (line, number) in rows.replace("\r\n", "\n").split(['\r', '\n']).zip(2_u64..) {
        if line.is_empty() {
            continue;
        }
        let row = table.next_row().expect("the file is in memory").expect("no row is lost");
        assert_eq!(row.line(), number);
        let Some(expected) = split_line(line, separator) else {
            assert!(row.defect().is_some());
            return;
        };
        let cells: Vec<&str> = (0..row.cells_count()).map(|column| row.untrimmed(column)).collect();
        assert_eq!(cells, expected);
        assert_eq!(row.defect().is_none(), expected.len() == columns_count);
    }
    assert!(table.next_row().expect("the file is in memory").is_none());
}

/// Returns the cells of a line, or `None` if its quotes are malformed. This function is the model of the reader.
fn split_line(mut line: &str, separator: char) -> Option<Vec<String>> {
    let mut cells = Vec::new();
    loop {
        let mut cell = String::new();
        let is_quoted = line.starts_with('"');
        // A doubled quote is read as the end of one quoted part and the start of the next.
        while let Some(opened) = line.strip_prefix('"') {
            let (content, rest) = opened.split_once('"')?;
            cell.push_str(content);
            if rest.starts_with('"') {
                cell.push('"');
            }
            line = rest;
        }

        let (unquoted, rest) = line.split_at(line.find(separator).unwrap_or(line.len()));
        let trimmed = unquoted.trim_ascii();
        if trimmed.starts_with('"') || (is_quoted && !trimmed.is_empty()) {
            return None;
        }
        cell.push_str(unquoted);
        cells.push(cell);
        let Some(next) = rest.strip_prefix(separator) else { return Some(cells) };
        line = next;
    }
}
