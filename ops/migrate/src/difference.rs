//! A difference between a source and the ledger; the CSV file that lists them, and the one that accepts known ones.

use std::{
    collections::HashMap,
    fmt,
    fs::File,
    path::{Path, PathBuf},
};

use jangbu_archive::import::extract::{NOT_NFC, Problem};
use jangbu_shared::{
    atomic_file,
    failure::{During as _, Failure, Kind},
    text,
};
use serde::Serialize;

use crate::excerpt::first_lines;

/// The kind that is listed, but is no error.
pub const IN_TRANSIT: &str = "in_transit";

/// Amounts are in the source's unit.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Difference {
    /// `missing` or `extra` in the ledger, `different`, `balance`, `invalid`, `held`, `ambiguous` or `in_transit`.
    pub kind: &'static str,
    /// `account` or `transfer`.
    pub record: &'static str,
    /// The id in the source, and in the ledger.
    pub key: String,
    pub id: String,
    /// In the source's file; otherwise 0.
    pub line: u64,
    pub field: String,
    /// The field's value on each side. Of a balance: the sum of the source's rows, and the ledger's balance.
    pub source: String,
    pub ledger: String,
    /// Of a balance: the one that the source records.
    pub recorded: String,
    /// The source's amount, or the recorded balance, less the ledger's.
    pub difference: String,
}

const COLUMNS: [&str; 11] =
    ["kind", "record", "key", "id", "line", "field", "source", "ledger", "recorded", "difference", "reason"];

impl Difference {
    /// A row whose recorded balance doesn't follow from the account's previous one, or whose journal doesn't balance.
    pub fn unbalanced(problem: &Problem) -> Difference {
        Difference {
            kind: "balance",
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
        [kind.into(), record.into(), key, id, line, field, source, ledger, recorded, difference, String::new()]
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.kind, self.record, if self.key.is_empty() { &self.id } else { &self.key })?;
        if self.line != 0 {
            write!(f, " (line {})", self.line)?;
        }
        let source = if self.kind == "balance" { "sum of rows" } else { "source" };
        let values = [("recorded", &self.recorded), (source, &self.source), ("ledger", &self.ledger)];
        let values =
            values.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| format!("{name} {value}"));
        let parts: Vec<String> =
            Some(self.field.clone()).filter(|field| !field.is_empty()).into_iter().chain(values).collect();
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

/// Writes a file for a spreadsheet, which evaluates none of its cells. Refuses to replace one of the `inputs`, reasons, or a file
/// that it can't read as differences: a spreadsheet may have saved reasons in another dialect.
/// `is_named`: the user has typed the path, so it may be a link or a pipe.
pub fn write<'a>(
    path: &Path,
    is_named: bool,
    differences: &[Difference],
    mut inputs: impl Iterator<Item = &'a PathBuf>,
) -> Result<(), Failure> {
    let resolved = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let is_input = inputs.any(|input| input.canonicalize().is_ok_and(|it| it == resolved));
    let replaced = if is_named { resolved.as_path() } else { path };
    if is_input || unexplained_count(replaced).is_none() {
        let message = format!(
            "{} isn't replaced: it is an input of this command, has reasons, or can't be read as differences",
            path.display()
        );
        return Err(Failure::usage(message).advise("name another file with --out"));
    }
    // The byte order mark tells spreadsheets that it is UTF-8.
    let mut file = format!("\u{feff}{}\n", COLUMNS.join(","));
    for difference in differences {
        let is_number = |cell: &str| {
            cell.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.' || byte == b'-') && !cell[1..].contains('-')
        };
        let cells = difference.cells().map(|cell| match cell.starts_with('-') && is_number(&cell) {
            true => cell,
            false => text::csv_cell(&one_line(&cell)),
        });
        file += &(cells.join(",") + "\n");
    }
    let put = if is_named { atomic_file::write_output } else { atomic_file::replace };
    put(path, file.as_bytes(), 0o600).during(|| path.display().to_string())
}

/// Whether this is a file of an earlier run without reasons, which would pass for the present result.
pub fn is_unexplained(path: &Path) -> bool {
    unexplained_count(path).is_some_and(|count| count > 0)
}

/// The differences in the regular file of this name, or 0 without one. `None`: it has reasons or other content, or is unreadable.
fn unexplained_count(path: &Path) -> Option<usize> {
    if !path.symlink_metadata().is_ok_and(|it| it.is_file() && it.len() > 0) {
        return Some(0);
    }
    let rows = rows(path, atomic_file::open(path, File::options().read(true)).ok()?).ok()?;
    rows.iter().all(|row| row[10].trim().is_empty()).then_some(rows.len())
}

fn one_line(cell: &str) -> String {
    text::printable(cell).replace('\n', "\\n").replace('\t', "\\t")
}

fn rows(path: &Path, file: File) -> Result<Vec<Vec<String>>, Failure> {
    let invalid = |error: csv::Error| Failure::usage(format!("{}: {error}", path.display()));
    let mut reader = csv::Reader::from_reader(file);
    if !reader.headers().map_err(invalid)?.iter().eq(COLUMNS) {
        return Err(Failure::usage(format!("{}: the header must be {}", path.display(), COLUMNS.join(","))));
    }
    reader.records().map(|row| Ok(row.map_err(invalid)?.iter().map(text::from_csv_cell).collect())).collect()
}

/// Differences that a person has explained, with how often each is listed.
#[derive(Default)]
pub struct Accepted(HashMap<Vec<String>, usize>);

impl Accepted {
    pub fn read(path: Option<&Path>) -> Result<Accepted, Failure> {
        let Some(path) = path else { return Ok(Accepted::default()) };
        let rows = rows(path, File::open(path).map_err(|error| Failure::unreadable(path, &error))?)?;
        if let Some(index) = rows.iter().position(|row| row[10].trim().is_empty()) {
            let message =
                format!("{}, line {}: reason: must say why the difference is accepted", path.display(), index + 2);
            return Err(Failure::usage(message).advise("fill it in, or remove the row"));
        }
        let mut counts = HashMap::new();
        rows.iter().for_each(|row| *counts.entry(identity(row)).or_default() += 1);
        Ok(Accepted(counts))
    }

    pub fn contains(&self, difference: &Difference) -> bool {
        !self.0.is_empty() && self.0.contains_key(&identity(&difference.cells().map(|cell| one_line(&cell))))
    }

    /// Removes one difference for each accepted one, and returns their number.
    pub fn remove_from(&self, differences: &mut Vec<Difference>) -> usize {
        let mut left = self.0.clone();
        let is_accepted = |difference: &mut Difference| {
            let count = left.get_mut(&identity(&difference.cells().map(|cell| one_line(&cell))));
            count.filter(|count| **count > 0).map(|count| *count -= 1).is_some()
        };
        differences.extract_if(.., is_accepted).count()
    }

    /// Fails unless all these differences are accepted, and names the first of the others.
    pub fn require_all(&self, mut differences: Vec<Difference>) -> Result<(), Failure> {
        self.remove_from(&mut differences);
        if differences.is_empty() {
            return Ok(());
        }
        let lines = first_lines(differences.iter().map(Difference::to_string), "`jangbu reconcile` names all");
        let message = format!("the source and the ledger differ:\n  {}", lines.collect::<Vec<_>>().join("\n  "));
        Err(Failure::new(Kind::Unhealthy, message).advise(
            "only one side may be written to, and `jangbu migrate run` must follow until the cut-over, `jangbu migrate back` after it; `jangbu reconcile` writes the file for --accept",
        ))
    }
}

/// What must be equal for a difference to be the accepted one. Balances move with every payment; their difference stays.
fn identity(cells: &[String]) -> Vec<String> {
    let columns: &[usize] =
        if matches!(&*cells[0], "balance" | "held") { &[0, 1, 3, 9] } else { &[0, 1, 2, 3, 5, 6, 7] };
    columns.iter().map(|column| cells[*column].clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_written_file_has_no_formula_and_with_reasons_accepts_exactly_its_differences() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("differences.csv");
        let text = Difference {
            kind: "different",
            key: "=1+1".into(),
            source: "-2+3\n\"x\",@a".into(),
            ..Difference::default()
        };
        let balance =
            Difference { kind: "balance", id: "7".into(), difference: "-0.10".into(), ..Difference::default() };
        write(&path, false, &[text.clone(), balance.clone()], [].iter()).unwrap();
        let written = std::fs::read_to_string(&path).unwrap();
        assert!(written.contains(",'=1+1,") && written.contains("\"'-2+3") && written.contains(",-0.10,"), "{written}");
        assert!(Accepted::read(Some(&path)).is_err_and(|failure| failure.message.contains("line 2: reason")));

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
}
