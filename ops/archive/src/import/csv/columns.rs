//! Finds the fields of accounts or transfers among the columns of a header.

use std::collections::{BTreeMap, BTreeSet};

use super::{ACCOUNT_FIELDS, AMOUNTS, FIELDS, Origin, Reading, TRANSFER_FIELDS, Table};
use crate::import::problem::Record;

/// In a file that wasn't made for import, these are read only by `--map`. A bank's text may be personal data, which can't be erased
/// from the ledger, and a column called `Timestamp` or `Position` can mean anything.
const ONLY_BY_MAP: [&str; 8] =
    ["reference", "memo", "timestamp", "position", "journal", "limit", "debit_balance_after", "credit_balance_after"];

/// In such a file these are neither guessed nor ignored: a bank's `Flags` would make a payment a hold, and without the column a
/// hold would become a payment.
const NEVER_GUESSED: [&str; 4] = ["flags", "timeout", "pending_id", "original_id"];

/// Where the rows have a value.
pub(super) enum Place {
    Absent,
    Column(usize),
    /// The same in every row.
    Value(String),
}

/// Where a table has its fields.
pub(super) struct Columns {
    /// In the order of `FIELDS`.
    pub(super) places: Vec<Place>,
    /// In the order of `Reading::id_from`, each with whether it is the column of an amount.
    pub(super) id_from: Vec<(Place, bool)>,
    pub(super) direction: Option<usize>,
    pub(super) present: BTreeSet<&'static str>,
    pub(super) unused: Vec<String>,
    pub(super) count: usize,
}

impl Columns {
    pub(super) fn find(table: Table, header: &[String]) -> Result<Columns, String> {
        let Table { record, reading, .. } = table;
        let (known, required) = match record {
            Record::Transfer => (TRANSFER_FIELDS, &TRANSFER_FIELDS[..5]),
            Record::Account => (ACCOUNT_FIELDS, &ACCOUNT_FIELDS[..3]),
        };
        let (mut fields, mut id_from, mut missing) = (BTreeMap::new(), Vec::new(), Vec::new());
        for name in &reading.id_from {
            match column(header, name)? {
                None if !reading.set.contains_key(name) => missing.push(name.as_str()),
                column => id_from.push(column),
            }
        }
        for (field, name) in &reading.map {
            let field =
                known.iter().find(|known| *known == field).ok_or_else(|| format!("there is no field `{field}`"))?;
            match column(header, name)? {
                Some(column) => _ = fields.insert(*field, column),
                None => missing.push(name),
            }
        }
        let mut direction = None;
        if let Some((name, _)) = reading.reverse_if.first() {
            direction = column(header, name)?;
            missing.extend(direction.is_none().then_some(name.as_str()));
        }
        let is_derived = |field: &str| field == "id" && !reading.id_from.is_empty();
        let is_set = |field: &str| reading.set.contains_key(field);
        let is_made_for_import = reading.map.is_empty() && reading.set.is_empty() && reading.id_from.is_empty();
        for &field in known {
            if reading.map.contains_key(field) || is_set(field) || (!is_made_for_import && ONLY_BY_MAP.contains(&field))
            {
                continue;
            }
            // A column that an option names is not also the field of its name.
            let is_taken = |column: &usize| {
                fields.values().chain(&direction).any(|taken| taken == column)
                    || (field == "id" && id_from.contains(&Some(*column)))
            };
            match column(header, field)?.filter(|column| !is_taken(column)) {
                Some(_) if is_derived(field) => {
                    return Err("id is a column of the file: leave --id-from out, or rename the column".into());
                }
                Some(column) if !is_made_for_import && NEVER_GUESSED.contains(&field) => {
                    let name = &header[column];
                    return Err(format!(
                        "column `{name}` may or may not be a transfer's `{field}`: read it with --map {field}={name}, or \
                         ignore it with --set {field}="
                    ));
                }
                Some(column) => _ = fields.insert(field, column),
                None if required.contains(&field) && !is_derived(field) => missing.push(field),
                None => {}
            }
        }
        let is_present = |field: &&str| fields.contains_key(*field) || is_set(field) || is_derived(field);
        let present: BTreeSet<&'static str> = known.iter().copied().filter(is_present).collect();
        if record == Record::Transfer && !AMOUNTS.iter().any(|field| present.contains(field.name())) {
            missing.push("amount");
        }
        if !missing.is_empty() {
            return Err(missing_columns(table, &missing, header));
        }
        let has_both_directions =
            present.contains("signed_amount") || present.contains("reverse_amount") || direction.is_some();
        if present.contains("journal") && !has_both_directions {
            return Err(
                "`journal` needs `signed_amount`: the signed amounts of a journal's lines must add up to zero".into()
            );
        }
        let used: BTreeSet<usize> =
            fields.values().chain(id_from.iter().flatten()).chain(&direction).copied().collect();
        let unused: Vec<String> =
            (0..header.len()).filter(|column| !used.contains(column)).map(|column| header[column].clone()).collect();
        if let Some(misspelt) = unused.first().filter(|_| is_made_for_import) {
            return Err(format!("column `{misspelt}` is unknown; there are: {}", known.join(", ")));
        }
        let places = FIELDS.iter().map(|field| place(reading, field, fields.get(field).copied())).collect();
        let amounts: Vec<usize> = AMOUNTS.iter().filter_map(|field| fields.get(field.name()).copied()).collect();
        let part = |(name, column): (&String, Option<usize>)| {
            (place(reading, name, column), column.is_some_and(|column| amounts.contains(&column)))
        };
        let id_from = reading.id_from.iter().zip(id_from).map(part).collect();
        Ok(Columns { places, id_from, direction, present, unused, count: header.len() })
    }
}

fn place(reading: &Reading, name: &str, column: Option<usize>) -> Place {
    column.map(Place::Column).or_else(|| reading.set.get(name).cloned().map(Place::Value)).unwrap_or(Place::Absent)
}

fn missing_columns(table: Table, missing: &[&str], header: &[String]) -> String {
    let (missing, there) = (quoted(missing), quoted(header));
    match (table.origin, table.record) {
        (Origin::Query, _) => format!("the query has no column {missing}, only {there}: name a column with AS"),
        (Origin::File, Record::Account) => format!("there is no column {missing}; the header has {there}"),
        (Origin::File, Record::Transfer) => format!(
            "there is no column {missing}; the header has {there}. To name a column: --map id=COLUMN; a value for all rows: \
             --set ledger=700; the columns that make an id: --id-from COLUMN; if the first line is no header: --skip-lines N \
             or --no-header. `jangbu import --help` shows how to load a bank's statement"
        ),
    }
}

/// The column of this name, in capitals or not.
fn column(header: &[String], name: &str) -> Result<Option<usize>, String> {
    let name = name.trim().to_lowercase();
    let mut found = (0..header.len()).filter(|column| header[*column].to_lowercase() == name);
    match (found.next(), found.next()) {
        (Some(first), Some(second)) => {
            Err(format!("columns {} and {} are both called `{name}`: rename one", first + 1, second + 1))
        }
        (first, _) => Ok(first),
    }
}

fn quoted(names: &[impl AsRef<str>]) -> String {
    names.iter().map(|name| format!("`{}`", name.as_ref())).collect::<Vec<_>>().join(", ")
}
