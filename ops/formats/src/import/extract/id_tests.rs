//! Tests of the ids that a file's rows and keys get. The spelling ids in this file are stored in users' ledgers.

use super::*;

const HEADER: &str = "id,debit_account_id,credit_account_id,amount,ledger,code";

const UUID: &str = "550E8400-E29B-41D4-A716-446655440000";
const UUID_VALUE_ID: u128 = 0x550e8400e29b41d4a716446655440000;
const UUID_SPELLING_ID: u128 = 186532373900402843657916595767068760127;

const ROUNDED: &str = "1.23457E+17";
const ROUNDED_SPELLING_ID: u128 = 212256494384043556898317040514801017908;

/// Reads a file for a cluster that has both an account and a transfer with each id in `existing`.
fn read(file: &str, reading: &CsvOptions, existing: &[u128], new_ids: NewIds) -> Extract {
    let draft = Draft::read(file.as_bytes(), None::<&[u8]>, reading, Origin::File).unwrap();
    let mut found = draft.candidates();
    found.accounts.retain(|id| existing.contains(&id.0));
    found.transfers.retain(|id| existing.contains(&id.0));
    draft.finish(&found, new_ids, false).unwrap()
}

fn ids(extract: &Extract) -> Vec<u128> {
    assert_eq!(extract.problems, []);
    extract.rows().map(|row| row.unwrap().transfer.id.0).collect()
}

/// Returns the options for a statement with the amount in `Out`, and ids from these columns.
fn statement(id_from: &[&str]) -> CsvOptions {
    let set = [("debit_account_id", "1"), ("credit_account_id", "2"), ("ledger", "1"), ("code", "1")];
    CsvOptions {
        map: [("amount".into(), "Out".into())].into(),
        set: set.map(|(field, value)| (field.into(), value.into())).into(),
        id_from: id_from.iter().map(|name| name.to_string()).collect(),
        scale: Scale::All(2),
        ..CsvOptions::default()
    }
}

/// Reads one row whose id is derived from `cell`.
fn derived(cell: &str, date_order: &str, notation: Option<&str>) -> Extract {
    let reading = CsvOptions {
        date_order: date_order.parse().unwrap(),
        notation: notation.map(|example| example.parse().unwrap()),
        ..statement(&["Cell"])
    };
    read(&format!("Cell;Out\n{cell};5\n"), &reading, &[], NewIds::ByValue)
}

#[test]
fn a_derived_id_depends_on_values_and_not_on_their_spelling() {
    let mut different = HashSet::new();
    for (original, saved, date_order, notation) in [
        ("4.50", "4.5", "ymd", None),
        ("4.60", "4,6", "ymd", Some("1.234,56")),
        ("1000", "1,000.00", "ymd", Some("1,234.56")),
        ("5", "005.0", "ymd", None),
        ("-5", "5.00-", "ymd", None),
        ("-6", "(6.00)", "ymd", None),
        ("00123456789012345678901234567890", "123456789012345678901234567890", "ymd", None),
        ("2026-12-01", "12/1/2026", "mdy", None),
        ("2026-12-02", "12/02/26", "mdy", None),
        ("2026-12-03", "03.12.2026", "dmy", None),
        ("2026-12-01 14:15:00", "12/1/2026 2:15 PM", "mdy", None),
        ("550e8400-e29b-41d4-a716-446655440000", UUID, "ymd", None),
        ("caf\u{e9} noir", " cafe\u{301}\u{a0} noir ", "ymd", None),
    ] {
        let expected = ids(&derived(original, "ymd", None));
        assert_eq!(ids(&derived(saved, date_order, notation)), expected, "{saved}");
        assert!(different.insert(expected), "{original}");
    }
}

#[test]
fn a_value_that_does_not_determine_an_id_is_refused() {
    for (cell, reason) in [("12/1/2026", "--date-order"), ("1,000", "--amount-format"), (ROUNDED, "has rounded")] {
        assert!(derived(cell, "ymd", None).problems[0].reason.contains(reason), "{cell}");
    }
}

#[test]
fn a_derived_id_survives_reordered_columns_and_shows_its_day() {
    let first = read("Date,Text,Out\n1970-01-08,Rent,9\n", &statement(&["Date", "Text", "Out"]), &[], NewIds::ByValue);
    let second = read("OUT,TEXT,DATE\n9,Rent,1970-01-08\n", &statement(&["text", "out", "date"]), &[], NewIds::ByValue);
    assert_eq!(ids(&first), ids(&second));
    let derivation = Derivation::of(TransferId(ids(&first)[0])).unwrap();
    assert_eq!(derivation.day, Some(7));
    assert_eq!(derivation.with_day_and_month_swapped().unwrap().day, Some(212), "1 August");
}

#[test]
fn rows_with_swapped_values_or_other_seconds_have_different_ids() {
    let id = |row: &str| ids(&read(&format!("A,B,Out\n{row},5\n"), &statement(&["A", "B"]), &[], NewIds::ByValue));
    assert_ne!(id("1,2"), id("2,1"));
    assert_ne!(id("2026-12-01 10:00:16,x"), id("2026-12-01 10:00:45,x"));
}

#[test]
fn a_row_keeps_a_spelling_id_that_the_cluster_has() {
    let spelling_ids = [
        339611407253316319801084063683247157044,
        291553831213517065281449148644124373740,
        116701585311876719572988817554347629020,
    ];
    let file = "Date,Text,Out\n2020-12-01,Rent,900.00\n2020-12-02,Coffee,4.50\n2020-12-02,Coffee,4.50\n";
    let reading = statement(&["Date", "Text", "Out"]);
    let chosen = |existing: &[u128], new_ids| ids(&read(file, &reading, existing, new_ids));
    let value_ids = chosen(&[], NewIds::ByValue);
    assert_eq!(chosen(&spelling_ids, NewIds::ByValue), spelling_ids);
    assert_eq!(chosen(&spelling_ids[..2], NewIds::ByValue), [spelling_ids[0], spelling_ids[1], value_ids[2]]);
    assert_eq!(chosen(&[], NewIds::BySpelling), spelling_ids);
    assert_eq!(chosen(&value_ids, NewIds::BySpelling), value_ids);

    let saved_again = "Date,Text,Out\n12/1/2020,Rent,900\n12/2/2020,Coffee,4.5\n12/2/2020,Coffee,4.5\n";
    let reading = CsvOptions { date_order: "mdy".parse().unwrap(), ..reading };
    let found = ids(&read(saved_again, &reading, &spelling_ids[..2], NewIds::ByValue));
    assert_eq!(found, [spelling_ids[0], spelling_ids[1], value_ids[2]]);
}

#[test]
fn a_row_finds_the_spelling_id_of_its_common_other_spellings() {
    let reading = CsvOptions {
        date_order: "mdy".parse().unwrap(),
        notation: Some("1,234.56".parse().unwrap()),
        ..statement(&["Date", "Nr", "Out", "Rest"])
    };
    let id = |row: &str, existing: &[u128], new_ids| {
        ids(&read(&format!("Date;Nr;Out;Rest\n{row}\n"), &reading, existing, new_ids))
    };
    for (earlier, later) in [
        ("03/01/2026;1;900.00;100.00", "3/1/2026;1;900;100"),
        ("2026-03-01;1000;1,200.50;-1,234,567.00", "2026-03-01;1000;1200.5;-1234567"),
        ("2026-03-01;1;900;0.5", "2026-03-01;1;900.00;0.50"),
    ] {
        let stored = id(earlier, &[], NewIds::BySpelling);
        assert_eq!(id(later, &stored, NewIds::ByValue), stored, "{later}");
    }
}

#[test]
fn a_uuid_is_read_in_either_case_unless_the_cluster_has_its_spelling_id() {
    let file = format!("{HEADER},flags,pending_id\n{UUID},{UUID},2,5,1,1,post_pending_transfer,{UUID}\n");
    for text_ids in [false, true] {
        for (existing, expected) in [(1, UUID_VALUE_ID), (UUID_SPELLING_ID, UUID_SPELLING_ID)] {
            let extract = read(&file, &CsvOptions { text_ids, ..CsvOptions::default() }, &[existing], NewIds::ByValue);
            let transfer = extract.row(0).unwrap().transfer;
            assert_eq!([transfer.id.0, transfer.debit_account_id.0, transfer.pending_id.0], [expected; 3]);
            assert_eq!(extract.account_keys[&AccountId(expected)], UUID);
        }
    }
    assert_eq!(text_id(UUID), UUID_SPELLING_ID);
    let with_text_ids = CsvOptions { text_ids: true, ..CsvOptions::default() };
    let lower_case = read(&file.to_lowercase(), &with_text_ids, &[UUID_SPELLING_ID], NewIds::ByValue);
    assert_eq!(ids(&lower_case), [UUID_SPELLING_ID]);

    let both_cases = format!("{HEADER}\n{UUID},1,2,5,1,1\n{},1,2,5,1,1\n", UUID.to_lowercase());
    let extract = read(&both_cases, &CsvOptions::default(), &[], NewIds::ByValue);
    assert!(extract.problems[0].reason.ends_with("is already used on line 2"));
}

#[test]
fn a_rounded_number_is_refused_unless_the_cluster_has_its_spelling_id() {
    let with_text_ids = CsvOptions { text_ids: true, ..CsvOptions::default() };
    for reading in [&CsvOptions::default(), &with_text_ids] {
        for keys in ["1.23456789012346E+017,1,2", "1,1.23457E+17,2", "1,1,\"1,23457E+17\"", "1E+17,1,2"] {
            let extract = read(&format!("{HEADER}\n{keys},5,1,1\n"), reading, &[], NewIds::ByValue);
            assert!(extract.is_empty() && extract.problems[0].reason.ends_with("use the original file"), "{keys}");
        }
    }
    let file = format!("{HEADER}\n{ROUNDED},1,2,5,1,1\n");
    assert_eq!(ids(&read(&file, &with_text_ids, &[ROUNDED_SPELLING_ID], NewIds::ByValue)), [ROUNDED_SPELLING_ID]);
}

#[test]
fn text_ids_are_advised_only_for_a_key_that_cannot_be_a_reformatted_id() {
    for (key, is_advised) in [("pay-1", true), ("007", false), ("7.00", false), ("\"1,234\"", false), ("0x1f", false)] {
        let extract = read(&format!("{HEADER}\n{key},1,2,5,1,1\n"), &CsvOptions::default(), &[], NewIds::ByValue);
        assert_eq!(extract.problems[0].reason.contains("--text-ids"), is_advised, "{key}");
    }
}
