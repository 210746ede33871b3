//! A difference between a source and the ledger; the CSV file that lists them, and the one that accepts known ones.

use std::{
    collections::HashMap,
    fmt,
    fs::File,
    path::{Path, PathBuf},
};

use jangbu_formats::import::extract::{NOT_NFC, Problem};
use jangbu_program::{
    atomic_file,
    failure::{Failure, IoContext as _, Kind},
    table::{self, Columns, NamedRow, Others},
    text,
};
use serde::Serialize;

use crate::excerpt::first_lines;

/// The way in which a source and the ledger differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    /// Only the source has the record.
    Missing,
    /// Only the ledger has the record.
    Extra,
    /// Both sides have the record, but a field differs.
    #[default]
    Different,
    /// A balance differs, or doesn't follow from the rows.
    Balance,
    /// A row of the source is invalid.
    Invalid,
    /// An account's pending debits differ.
    Held,
}

impl fmt::Display for DifferenceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "missing",
            Self::Extra => "extra",
            Self::Different => "different",
            Self::Balance => "balance",
            Self::Invalid => "invalid",
            Self::Held => "held",
        })
    }
}

/// One difference between a source and the ledger. Amounts are in the source's unit.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Difference {
    pub kind: DifferenceKind,
    /// The type of the record: `account` or `transfer`.
    pub record: &'static str,
    /// The record's id in the source.
    pub key: String,
    /// The record's id in the ledger.
    pub id: String,
    /// The row's line in the source's file, or 0 if there is no such line.
    pub line: u64,
    pub field: String,
    /// The field's value in the source. For a balance, it is the sum of the source's rows.
    pub source: String,
    /// The field's value in the ledger.
    pub ledger: String,
    /// The balance that the source records, if the difference is in a balance.
    pub recorded: String,
    /// The source's amount, or the recorded balance, less the ledger's.
    pub difference: String,
}

const COLUMNS: [&str; 11] =
    ["kind", "record", "key", "id", "line", "field", "source", "ledger", "recorded", "difference", "reason"];

const TABLE: Columns = Columns::Named { required: &COLUMNS, optional: &[], others: Others::Refused };

impl Difference {
    /// Returns the difference for a row whose recorded balance doesn't follow from the account's previous one, or whose
    /// journal doesn't balance.
    pub fn unbalanced(problem: &Problem) -> Difference {
        Difference {
            kind: DifferenceKind::Balance,
            record: "transfer",
            key: problem.key.clone(),
            line: problem.line,
            field: problem.reason.clone(),
            // --accept tells balances apart by this column.
            difference: problem.reason.clone(),
            ..Difference::default()
        }
    }

    fn cells(&self) -> [String; COLUMNS.len()] {
        let Difference { kind, record, key, id, line, field, source, ledger, recorded, difference } = self.clone();
        let line = if line == 0 { String::new() } else { line.to_string() };
        [kind.to_string(), record.into(), key, id, line, field, source, ledger, recorded, difference, String::new()]
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.kind, self.record, if self.key.is_empty() { &self.id } else { &self.key })?;
        if self.line != 0 {
            write!(f, " (line {})", self.line)?;
        }

        let mut parts = Vec::new();
        if !self.field.is_empty() {
            parts.push(self.field.clone());
        }
        let source = if self.kind == DifferenceKind::Balance { "sum of rows" } else { "source" };
        for (name, value) in [("recorded", &self.recorded), (source, &self.source), ("ledger", &self.ledger)] {
            if !value.is_empty() {
                parts.push(format!("{name} {value}"));
            }
        }
        if !parts.is_empty() {
            write!(f, ": {}", parts.join(", "))?;
        }

        for (name, text) in [("key", &self.key), ("source's text", &self.source), ("ledger's text", &self.ledger)] {
            if !unicode_normalization::is_nfc(text) {
                write!(f, "; the {name} {NOT_NFC}")?;
            }
        }
        Ok(())
    }
}

/// Writes the differences as a CSV file in which a spreadsheet evaluates no cell.
///
/// Refuses to replace one of the `inputs`, or a file that has reasons. Also refuses to replace a file that can't be
/// read as differences, because it may have reasons too.
///
/// `is_named` says that the user has typed the path, which may then be a link or a pipe.
pub fn write<'a>(
    path: &Path,
    is_named: bool,
    differences: &[Difference],
    mut inputs: impl Iterator<Item = &'a PathBuf>,
) -> Result<(), Failure> {
    let resolved = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let is_input = inputs.any(|input| input.canonicalize().is_ok_and(|input| input == resolved));
    let replaced = if is_named { resolved.as_path() } else { path };
    if is_input || unexplained_count(replaced).is_none() {
        let message = format!(
            "refusing to overwrite {}: it is an input to this command, contains reasons, or isn't a valid differences \
             file",
            path.display()
        );
        return Err(Failure::usage(message).advise("specify another file with --out"));
    }

    // The byte order mark tells spreadsheets that it is UTF-8.
    let mut file = format!("\u{feff}{}\n", COLUMNS.join(","));
    for difference in differences {
        let cells = difference.cells().map(spreadsheet_cell);
        file += &(cells.join(",") + "\n");
    }

    let put = if is_named { atomic_file::write_output } else { atomic_file::replace };
    put(path, file.as_bytes(), 0o600).during(|| path.display().to_string())
}

/// Escapes a cell so that a spreadsheet doesn't evaluate it. A negative number stays a number.
fn spreadsheet_cell(cell: String) -> String {
    let is_number = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    if cell.strip_prefix('-').is_some_and(is_number) { cell } else { text::csv_cell(&one_line(&cell)) }
}

/// Returns whether the file lists an earlier run's differences without reasons, and so could be mistaken for the
/// present result.
pub fn is_unexplained(path: &Path) -> bool {
    unexplained_count(path).is_some_and(|count| count > 0)
}

/// Counts the differences in the regular file of this name; an absent file has 0. Returns `None` if the file has
/// reasons or other content, or is unreadable.
fn unexplained_count(path: &Path) -> Option<usize> {
    if !path.symlink_metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() > 0) {
        return Some(0);
    }
    let file = atomic_file::open(path, File::options().read(true)).ok()?;
    let mut count = 0;
    let read = table::read(&path.display().to_string(), file, TABLE, |row| {
        count += 1;
        if row.get("reason").is_empty() { Ok(()) } else { Err("the row has a reason".into()) }
    });
    read.is_ok().then_some(count)
}

fn one_line(cell: &str) -> String {
    text::printable(cell).replace('\n', "\\n").replace('\t', "\\t")
}

/// Returns a row's cells in the order of `COLUMNS`, without their escapes.
fn unescaped_cells(row: &NamedRow) -> [String; COLUMNS.len()] {
    COLUMNS.map(|name| text::from_csv_cell(row.get(name)))
}

/// Differences that a person has explained, with how often each is listed.
#[derive(Default)]
pub struct Accepted(HashMap<Vec<String>, usize>);

impl Accepted {
    pub fn read(path: Option<&Path>) -> Result<Accepted, Failure> {
        let Some(path) = path else { return Ok(Accepted::default()) };
        let mut counts: HashMap<Vec<String>, usize> = HashMap::new();
        table::read_file(path, TABLE, |row| {
            if row.get("reason").is_empty() {
                return Err("reason: explain why the difference is accepted, or remove the row".into());
            }
            *counts.entry(identity(&unescaped_cells(row))).or_default() += 1;
            Ok(())
        })?;
        Ok(Accepted(counts))
    }

    pub fn contains(&self, difference: &Difference) -> bool {
        !self.0.is_empty() && self.0.contains_key(&identity(&difference.cells().map(|cell| one_line(&cell))))
    }

    /// Removes one difference for each accepted one, and returns their number.
    pub fn remove_from(&self, differences: &mut Vec<Difference>) -> usize {
        let mut left = self.0.clone();
        let is_accepted = |difference: &mut Difference| {
            let cells = difference.cells().map(|cell| one_line(&cell));
            match left.get_mut(&identity(&cells)) {
                Some(count) if *count > 0 => {
                    *count -= 1;
                    true
                }
                _ => false,
            }
        };
        differences.extract_if(.., is_accepted).count()
    }

    /// Fails unless all these differences are accepted, and names the first of the others.
    pub fn require_all(&self, mut differences: Vec<Difference>) -> Result<(), Failure> {
        self.remove_from(&mut differences);
        if differences.is_empty() {
            return Ok(());
        }
        let lines =
            first_lines(differences.iter().map(Difference::to_string), "run `jangbu reconcile` for the full list");
        let message = format!("the source and the ledger differ:\n  {}", lines.collect::<Vec<_>>().join("\n  "));
        Err(Failure::new(Kind::Unhealthy, message).advise(
            "write to only one side, and keep `jangbu migrate run` running until the cutover and `jangbu migrate \
             failback` after it; `jangbu reconcile` creates the file for --accept",
        ))
    }
}

/// Returns the cells that must be equal for a difference to be the accepted one. Balances move with every payment, so
/// only the amount by which they differ is compared. White space around a cell is lost when a file is read.
fn identity(cells: &[String]) -> Vec<String> {
    let compared: &[&str] = match cells[0].as_str() {
        "balance" | "held" => &["kind", "record", "id", "difference"],
        _ => &["kind", "record", "key", "id", "field", "source", "ledger"],
    };
    let named_cells = COLUMNS.into_iter().zip(cells);
    named_cells.filter(|(name, _)| compared.contains(name)).map(|(_, cell)| cell.trim().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_written_file_has_no_formula_and_with_reasons_accepts_exactly_its_differences() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("differences.csv");
        let text = Difference {
            kind: DifferenceKind::Different,
            key: "=1+1".into(),
            source: "-2+3\n\"x\",@a".into(),
            ..Difference::default()
        };
        let balance = Difference {
            kind: DifferenceKind::Balance,
            id: "7".into(),
            difference: "-0.10".into(),
            ..Difference::default()
        };
        write(&path, false, &[text.clone(), balance.clone()], [].iter()).unwrap();
        let written = std::fs::read_to_string(&path).unwrap();
        assert!(written.contains(",'=1+1,") && written.contains("\"'-2+3") && written.contains(",-0.10,"), "{written}");
        assert!(Accepted::read(Some(&path)).is_err_and(|failure| failure.message.contains("line 2, reason")));

        std::fs::write(&path, written.replace(",\n", ",known\n")).unwrap();
        let accepted = Accepted::read(Some(&path)).unwrap();
        let removed = |differences: &[Difference]| accepted.remove_from(&mut differences.to_vec());
        assert_eq!(removed(&[text.clone(), Difference { ledger: "5".into(), ..balance.clone() }]), 2);
        assert_eq!(removed(&[text.clone(), text.clone()]), 1, "a row accepts one difference");
        assert_eq!(removed(&[Difference { ledger: "5".into(), ..text }]), 0);
        assert_eq!(removed(&[Difference { difference: "-0.11".into(), ..balance }]), 0);
        assert!(write(&path, false, &[], [].iter()).is_err(), "the reasons would be lost");
        let link = directory.path().join("link");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        assert!(write(&link, true, &[], [].iter()).is_err(), "also through a link");
        std::fs::write(&path, written.replace(",\n", ",known, ticket 7\n")).unwrap();
        assert!(write(&path, false, &[], [].iter()).is_err(), "also in a file that isn't valid CSV");
    }

    #[test]
    fn a_file_that_a_spreadsheet_has_saved_accepts_the_same_differences() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("accepted.csv");
        let header = COLUMNS.join(";").to_uppercase();
        let row = "different;transfer;7;7;;memo;Rent ;Fee;;";
        let read = |reason: &str| {
            std::fs::write(&path, format!("\u{feff}{header}\r\n{row};{reason}\r\n;;;;;;;;;;\r\n")).unwrap();
            Accepted::read(Some(&path))
        };
        let difference = Difference {
            record: "transfer",
            key: "7".into(),
            id: "7".into(),
            field: "memo".into(),
            source: "Rent ".into(),
            ledger: "Fee".into(),
            ..Difference::default()
        };
        assert!(read("known, ticket 7").unwrap().contains(&difference));
        assert!(write(&path, false, &[], [].iter()).is_err(), "the reason would be lost");
        assert!(
            read("\"known").is_err_and(|failure| failure.message.contains("line 2, a quoted cell is never closed"))
        );
    }
}
