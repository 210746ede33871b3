//! Finds the fields of accounts or transfers among the columns of a header.
//!
//! A table is *made for import* if none of `--map`, `--set` and `--id-from` is given: each of its columns must then be
//! named after a field. Any other table, such as a bank's statement, may have further columns, which are ignored.
//!
//! A separator at the end of each line makes a column without a name. Such a column must be empty, because an unquoted
//! separator within a cell would shift a value into it.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_program::table::{find_column, quoted_names};

use super::{ACCOUNT_FIELDS, AMOUNTS, CsvOptions, FIELDS, Origin, TRANSFER_FIELDS, Table};
use crate::{
    export::columns::{Row as _, TransferRow},
    import::problem::Record,
};

/// The fields that a table of transfers must have, besides one of `AMOUNTS`.
const REQUIRED_TRANSFER_FIELDS: &[&str] = &["id", "debit_account_id", "credit_account_id", "ledger", "code"];
const REQUIRED_ACCOUNT_FIELDS: &[&str] = &["id", "ledger", "code"];

/// The fields that are read only through `--map`, unless the table was made for import. A bank's text may be personal
/// data, which can't be erased from the ledger, and a column called `Timestamp` or `Position` can mean anything.
const ONLY_BY_MAP: [&str; 10] = [
    "reference",
    "memo",
    "timestamp",
    "position",
    "journal",
    "limit",
    "closed_until",
    "effective_at",
    "debit_balance_after",
    "credit_balance_after",
];

/// The fields whose columns must be mapped or ignored explicitly, unless the table was made for import. Reading a
/// bank's `Flags` could make a payment a hold, and ignoring real flags would make a hold a payment.
const NEVER_GUESSED: [&str; 4] = ["flags", "timeout", "pending_id", "original_id"];

/// Where the rows have a value.
pub(super) enum Place {
    Absent,
    Column(usize),
    /// Every row has this value, which `--set` gave.
    Value(String),
}

/// One of the values from which a transfer's id is derived.
pub(super) struct IdPart {
    pub(super) place: Place,
    /// Whether the value is in an amount's column, which may be empty.
    pub(super) is_amount: bool,
}

/// Where a table has its fields.
pub(super) struct Columns {
    /// The place of each field, in the order of `FIELDS`.
    pub(super) places: Vec<Place>,
    /// The values that ids are derived from, in the order of `CsvOptions::id_from`.
    pub(super) id_from: Vec<IdPart>,
    /// The column that says in which direction a row moves money.
    pub(super) direction: Option<usize>,
    /// The fields that have a column, have a value for all rows, or are derived.
    pub(super) present: BTreeSet<&'static str>,
    /// The names of the columns that aren't read. A column without a name has its number, as in `#3`.
    pub(super) unused: Vec<String>,
    /// The number of columns in the header.
    pub(super) count: usize,
    /// The number of columns up to the last one that has a name.
    pub(super) named_count: usize,
    /// Whether the table is the transfers of an export.
    pub(super) is_exported: bool,
}

impl Columns {
    /// Finds each field among the column names in `header`. Fails if a column is missing, ambiguous or unknown.
    pub(super) fn find(table: Table, header: &[String]) -> Result<Columns, String> {
        let named_count = header.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
        let mut search = Search {
            table,
            header: &header[..named_count],
            fields: BTreeMap::new(),
            id_from: Vec::new(),
            direction: None,
            missing: Vec::new(),
        };
        search.find_by_options()?;
        search.find_by_field_names()?;
        search.finish(header.len())
    }
}

/// The columns of a header that have been assigned so far.
struct Search<'a> {
    table: Table<'a>,
    header: &'a [String],
    /// The column of each field, by the field's name.
    fields: BTreeMap<&'static str, usize>,
    /// The column of each name in `CsvOptions::id_from`, or `None` where `--set` gives the value.
    id_from: Vec<Option<usize>>,
    direction: Option<usize>,
    /// The names of the needed columns that the header lacks.
    missing: Vec<&'a str>,
}

impl Search<'_> {
    /// Finds the columns that `--id-from`, `--map` and `--reverse-if` name, and notes those that are missing.
    fn find_by_options(&mut self) -> Result<(), String> {
        let reading = self.table.reading;
        for name in &reading.id_from {
            let column = find_column(self.header, name)?;
            if column.is_some() || reading.set.contains_key(name) {
                self.id_from.push(column);
            } else {
                self.missing.push(name);
            }
        }

        for (field, name) in &reading.map {
            let Some(&field) = self.known_fields().iter().find(|known| *known == field) else {
                return Err(format!("unknown field `{field}`"));
            };
            if let Some(column) = find_column(self.header, name)? {
                self.fields.insert(field, column);
            } else {
                self.missing.push(name);
            }
        }

        if let Some((name, _)) = reading.reverse_if.first() {
            self.direction = find_column(self.header, name)?;
            if self.direction.is_none() {
                self.missing.push(name);
            }
        }
        Ok(())
    }

    /// Gives each field that no option covers the column of its own name, and notes required fields that have none.
    fn find_by_field_names(&mut self) -> Result<(), String> {
        let reading = self.table.reading;
        for &field in self.known_fields() {
            let has_option = reading.map.contains_key(field) || reading.set.contains_key(field);
            let needs_map = !self.is_made_for_import() && ONLY_BY_MAP.contains(&field);
            if has_option || needs_map {
                continue;
            }

            let free_column = find_column(self.header, field)?.filter(|column| !self.is_taken(*column, field));
            let Some(column) = free_column else {
                if self.is_required(field) && !self.is_derived(field) {
                    self.missing.push(field);
                }
                continue;
            };
            if self.is_derived(field) {
                return Err("the file already has an id column: omit --id-from, or rename the column".into());
            }
            if !self.is_made_for_import() && NEVER_GUESSED.contains(&field) {
                let name = &self.header[column];
                return Err(format!(
                    "column `{name}` is ambiguous: read it as the transfer's `{field}` with --map {field}={name}, or \
                     ignore it with --set {field}="
                ));
            }
            self.fields.insert(field, column);
        }
        Ok(())
    }

    /// Checks that no column is missing or unknown, and returns where each field is. `count` includes the columns
    /// without a name at the end.
    fn finish(mut self, count: usize) -> Result<Columns, String> {
        let present: BTreeSet<&'static str> =
            self.known_fields().iter().copied().filter(|field| self.is_present(field)).collect();
        let has_amount = AMOUNTS.iter().any(|field| present.contains(field.name()));
        if self.table.record == Record::Transfer && !has_amount {
            self.missing.push("amount");
        }
        if !self.missing.is_empty() {
            return Err(missing_columns(self.table, &self.missing, self.header));
        }

        let has_both_directions =
            present.contains("signed_amount") || present.contains("reverse_amount") || self.direction.is_some();
        if present.contains("journal") && !has_both_directions {
            return Err(
                "`journal` requires `signed_amount`: the signed amounts of a journal's lines must add up to zero"
                    .into(),
            );
        }

        let unused = self.unused_columns();
        // An export's transfers also have the columns of legs. No leg loses them here, as the rules refuse a leg's id.
        // An export's column `author` is left out too, because the cluster records the importer.
        let is_exported = self.table.record == Record::Transfer && is_exported_header(self.header);
        if self.is_made_for_import()
            && !is_exported
            && let Some(misspelt) = unused.first()
        {
            return Err(format!("column `{misspelt}` is unknown; valid columns: {}", self.known_fields().join(", ")));
        }

        let reading = self.table.reading;
        let places = FIELDS.iter().map(|field| place(reading, field, self.fields.get(field).copied())).collect();
        Ok(Columns {
            places,
            id_from: self.id_parts(),
            direction: self.direction,
            present,
            unused,
            count,
            named_count: self.header.len(),
            is_exported,
        })
    }

    fn id_parts(&self) -> Vec<IdPart> {
        let reading = self.table.reading;
        let amount_columns: Vec<usize> =
            AMOUNTS.iter().filter_map(|field| self.fields.get(field.name()).copied()).collect();
        let mut parts = Vec::new();
        for (name, &column) in reading.id_from.iter().zip(&self.id_from) {
            let is_amount = column.is_some_and(|column| amount_columns.contains(&column));
            parts.push(IdPart { place: place(reading, name, column), is_amount });
        }
        parts
    }

    fn unused_columns(&self) -> Vec<String> {
        let mut unused = Vec::new();
        for (column, name) in self.header.iter().enumerate() {
            if !self.is_assigned(column) && !self.id_from.contains(&Some(column)) {
                unused.push(if name.is_empty() { format!("#{}", column + 1) } else { name.clone() });
            }
        }
        unused
    }

    /// Returns whether a column holds a field or the direction.
    fn is_assigned(&self, column: usize) -> bool {
        self.direction == Some(column) || self.fields.values().any(|assigned| *assigned == column)
    }

    /// Returns whether an option uses the column that is named like `field`, so that the column isn't also that field.
    /// A column of `--id-from` can still be any field but the id.
    fn is_taken(&self, column: usize, field: &str) -> bool {
        self.is_assigned(column) || (field == "id" && self.id_from.contains(&Some(column)))
    }

    fn known_fields(&self) -> &'static [&'static str] {
        match self.table.record {
            Record::Transfer => TRANSFER_FIELDS,
            Record::Account => ACCOUNT_FIELDS,
        }
    }

    fn is_required(&self, field: &str) -> bool {
        match self.table.record {
            Record::Transfer => REQUIRED_TRANSFER_FIELDS.contains(&field),
            Record::Account => REQUIRED_ACCOUNT_FIELDS.contains(&field),
        }
    }

    fn is_present(&self, field: &str) -> bool {
        self.fields.contains_key(field) || self.table.reading.set.contains_key(field) || self.is_derived(field)
    }

    fn is_derived(&self, field: &str) -> bool {
        field == "id" && !self.table.reading.id_from.is_empty()
    }

    fn is_made_for_import(&self) -> bool {
        let reading = self.table.reading;
        reading.map.is_empty() && reading.set.is_empty() && reading.id_from.is_empty()
    }
}

/// Returns where the value called `name` is: in its column if it has one, and otherwise in `--set`.
fn place(reading: &CsvOptions, name: &str, column: Option<usize>) -> Place {
    match (column, reading.set.get(name)) {
        (Some(column), _) => Place::Column(column),
        (None, Some(value)) => Place::Value(value.clone()),
        (None, None) => Place::Absent,
    }
}

/// Returns the message for a header that lacks columns, with advice that fits the kind of table.
fn missing_columns(table: Table, missing: &[&str], header: &[String]) -> String {
    let missing = quoted_names(missing);
    let found = quoted_names(header);
    match (table.origin, table.record) {
        (Origin::Query, _) => format!("the query has no column {missing}, only {found}: rename a column with AS"),
        (Origin::File, Record::Account) => format!("missing column {missing}; the header has {found}"),
        (Origin::File, Record::Transfer) => format!(
            "missing column {missing}; the header has {found}. Use --map id=COLUMN to map a column, --set ledger=700 \
             to set a value for all rows, or --id-from COLUMN to derive ids. If the first line is not a header, use \
             --skip-lines N or --no-header. See `jangbu import --help` for how to import a bank statement"
        ),
    }
}

/// Returns whether a header is that of an export's transfers. Older exports don't have the columns of names.
fn is_exported_header(header: &[String]) -> bool {
    let columns = TransferRow::column_names();
    let without_names = &columns[..columns.len() - TransferRow::NAME_COLUMNS.len()];
    header == columns.as_slice() || header == without_names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_is_recognized_with_and_without_its_names() {
        let header = Vec::from_iter(TransferRow::column_names().into_iter().map(String::from));
        let author_index = header.iter().position(|name| name == "author").unwrap();
        assert!(is_exported_header(&header) && is_exported_header(&header[..=author_index]));
        assert!(!is_exported_header(&header[..author_index]));
    }
}
