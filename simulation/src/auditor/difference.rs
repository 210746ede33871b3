//! Describes a wrong row by its id and its wrong fields, which have the same names as in the history file.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
};

use serde_json::Value;

use super::history::ToJson;
use crate::wording::counted;

/// Describes the first row that differs.
pub(super) fn describe_rows<T: PartialEq + Debug + ToJson>(actual: &[T], expected: &[T]) -> String {
    let rows = counted(actual.len(), "row");
    let count = actual.len().max(expected.len());
    let Some(index) = (0..count).find(|&index| actual.get(index) != expected.get(index)) else {
        return format!("{rows}, as expected");
    };
    let difference = describe_row(actual.get(index), expected.get(index));
    format!("{rows} returned, expected {}; row {index}: {difference}", expected.len())
}

/// Describes how a row differs from the expected row. `None` is a row that is missing.
pub(crate) fn describe_row<T: Debug + ToJson>(actual: Option<&T>, expected: Option<&T>) -> String {
    let actual_fields = fields_of(actual);
    let expected_fields = fields_of(expected);
    let name = name_of(&actual_fields);
    let expected_name = name_of(&expected_fields);
    if name != expected_name {
        return format!("found {name}, should be {expected_name}");
    }

    let paths = BTreeSet::from_iter(actual_fields.keys().chain(expected_fields.keys()));
    let mut differences = Vec::new();
    for path in paths {
        let value = actual_fields.get(path).map_or("0", String::as_str);
        let expected_value = expected_fields.get(path).map_or("0", String::as_str);
        if value != expected_value {
            differences.push(format!("{path} {value} instead of {expected_value}"));
        }
    }
    if differences.is_empty() {
        // The rows differ in a field that the history file doesn't have.
        return format!("found {actual:?}, should be {expected:?}");
    }
    format!("{name} has {}", differences.join(", "))
}

/// The values of a row by their paths, such as `transfer.amount`. Zeros are left out.
type Fields = BTreeMap<String, String>;

/// Returns what a message calls a row: its id, if it has one.
fn name_of(fields: &Fields) -> String {
    match fields.get("id").or(fields.get("transfer.id")) {
        Some(id) => format!("id {id}"),
        None if fields.is_empty() => "nothing".into(),
        None => "a record".into(),
    }
}

fn fields_of<T: ToJson>(row: Option<&T>) -> Fields {
    let mut fields = Fields::new();
    if let Some(row) = row {
        flatten("", &row.to_json(), &mut fields);
    }
    fields
}

/// Adds each scalar within `value` to `fields`. `path` leads from the row to `value`.
fn flatten(path: &str, value: &Value, fields: &mut Fields) {
    match value {
        Value::Null => {}
        Value::Object(members) => {
            for (name, member) in members {
                flatten(&format!("{path}.{name}"), member, fields);
            }
        }
        Value::Array(elements) => {
            for (index, element) in elements.iter().enumerate() {
                flatten(&format!("{path}[{index}]"), element, fields);
            }
        }
        scalar => {
            let path = path.trim_start_matches('.').to_owned();
            let unquoted = scalar.to_string().replace('"', "");
            fields.insert(path, unquoted);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auditor::records::Account;

    #[test]
    fn a_wrong_row_shows_its_id_and_only_its_wrong_fields() {
        let right = Account { id: 7, credits_posted: 9, ..Account::default() };
        let wrong = Account { debits_posted: 3, ..right };
        assert!(describe_rows(&[wrong], &[right]).ends_with("row 0: id 7 has debits_posted 3 instead of 0"));
        assert!(describe_rows(&[], &[right]).ends_with("row 0: found nothing, should be id 7"));
    }
}
