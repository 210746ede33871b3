use jangbu_ledger::Amount;

use super::*;

fn from_files(transfers: &str, accounts: Option<&str>, reading: &CsvOptions) -> Extract {
    Extract::read(transfers.as_bytes(), accounts.map(str::as_bytes), reading, Origin::File, false).unwrap()
}

fn transfers(extract: &Extract) -> Vec<Transfer> {
    extract.rows().map(|row| row.unwrap().transfer).collect()
}

fn ids(extract: &Extract) -> Vec<u128> {
    transfers(extract).iter().map(|transfer| transfer.id.0).collect()
}

fn debits(extract: &Extract) -> Vec<(u128, u128)> {
    transfers(extract).iter().map(|transfer| (transfer.debit_account_id.0, transfer.amount.0)).collect()
}

fn texts(problems: &[Problem]) -> Vec<String> {
    problems.iter().map(Problem::to_string).collect()
}

fn reasons(extract: &Extract) -> Vec<(u64, &str)> {
    extract.problems.iter().map(|row| (row.line, row.reason.as_str())).collect()
}

#[test]
fn a_map_finds_fields_under_other_names_and_ignores_the_rest() {
    let map = [("id", "nr"), ("amount", "betrag")].map(|(field, column)| (field.into(), column.into())).into();
    let extract = from_files(
        "nr,debit_account_id,credit_account_id,betrag,ledger,code,note\n1,10,20,5,1,1,hello\n",
        None,
        &CsvOptions { map, ..CsvOptions::default() },
    );
    assert_eq!(reasons(&extract), []);
    assert_eq!(extract.row(0).unwrap().transfer.amount, Amount(5));
}

#[test]
fn a_foreign_column_of_flags_is_refused_unless_it_is_mapped_or_set() {
    let read = |column: &str, map: &[(&str, &str)], set: &[(&str, &str)]| {
        let file = format!("{},{column}\n1,10,20,5,1,1,2\n", HEADER.trim_end());
        from_files(&file, None, &CsvOptions { map: of(map), set: of(set), ..CsvOptions::default() })
    };
    for field in ["flags", "timeout", "pending_id", "original_id"] {
        let refused = read(field, &[("id", "id")], &[]);
        let advice = format!("--map {field}={field}, or ignore it with --set {field}=");
        assert!(refused.problems[0].reason.ends_with(&advice), "{:?}", refused.problems);
    }
    assert_eq!(transfers(&read("Flags", &[("flags", "Flags")], &[]))[0].flags, TransferFlags::PENDING);
    assert_eq!(transfers(&read("Flags", &[], &[("flags", "")]))[0].flags, TransferFlags::default());
}

#[test]
fn each_row_that_cannot_be_loaded_is_named_with_its_reason() {
    for (row, reason) in [
        ("0,10,20,1,1,1", "id: must be between 1 and 2^128 - 2"),
        ("1,10,20,0.5,1,1", "amount: `0.5` has more than 0 decimal places"),
        ("1,10,20,-5,1,1", "amount: must not be negative; only `signed_amount` can be negative"),
        ("1,10,20,,1,1", "amount: missing in this row"),
        ("1,10,20,12,500,1,1", "7 cells, but 6 columns; a cell that contains the separator must be quoted: \"12,500\""),
        ("1,10,20,5,1,1,", "7 cells, but 6 columns; a cell that contains the separator must be quoted: \"12,500\""),
        ("1,10,20,5,0,1", "ledger: must not be zero"),
        ("1,10,20,5,1,65536", "code: 65536 is out of range"),
    ] {
        let extract = from_files(&format!("{HEADER}{row}\n"), None, &CsvOptions::default());
        assert_eq!(reasons(&extract), [(2, reason)]);
    }
}

#[test]
fn a_missing_or_a_misspelt_column_is_refused() {
    let missing = from_files("id,amount\n1,2\n", None, &CsvOptions::default());
    assert!(missing.problems[0].reason.contains("missing column `debit_account_id`"));
    let misspelt =
        from_files("id,debit_account_id,credit_account_id,amount,ledger,code,flag\n", None, &CsvOptions::default());
    assert!(misspelt.problems[0].reason.contains("column `flag` is unknown"));
}

const HEADER: &str = "id,debit_account_id,credit_account_id,amount,ledger,code\n";

fn of(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(field, value)| (field.to_string(), value.to_string())).collect()
}

/// One account's view, as banks write it: no ids, no ledger, a column for each direction, newest first, a row
/// without cells.
const STATEMENT: &str = "거래일자;적요;출금액;입금액;잔액\n\
        2026-12-02;coffee;\"4,500\";0;\"8,000\"\n2026-12-01;salary;;\"12,500\";\"12,500\"\n;;;;\n";

fn statement_reading() -> CsvOptions {
    CsvOptions {
        map: of(&[("amount", "출금액"), ("reverse_amount", "입금액")]),
        set: of(&[("debit_account_id", "41"), ("credit_account_id", "9000"), ("ledger", "410"), ("code", "1")]),
        id_from: ["debit_account_id", "거래일자", "잔액"].map(String::from).to_vec(),
        notation: Some("1,234.56".parse().unwrap()),
        ..CsvOptions::default()
    }
}

#[test]
fn text_is_read_by_name_but_from_a_statement_only_by_a_map() {
    let text = |file: &str, reading: CsvOptions| from_files(file, None, &reading).row(0).unwrap().transfer.text;
    let file = HEADER.replace("code", "code,reference,memo") + "1,2,3,4,1,1,A-17,\"a, b\"\n";
    assert_eq!(text(&file, CsvOptions::default()), Text::new("A-17", "a, b").unwrap());
    let long = from_files(&file.replace("A-17", &"r".repeat(65)), None, &CsvOptions::default());
    assert_eq!(reasons(&long), [(2, "reference: must not be longer than 64 bytes of UTF-8, but has 65")]);
    let statement = STATEMENT.replace("적요", "Memo");
    let mut reading = statement_reading();
    assert_eq!(text(&statement, reading.clone()), Text::NONE);
    reading.map.insert("memo".into(), "Memo".into());
    assert_eq!(text(&statement, reading).memo(), "coffee");
}

#[test]
fn a_freeze_or_a_limit_that_would_be_lost_is_refused() {
    let refused =
        |transfers: &str, accounts| from_files(transfers, accounts, &CsvOptions::default()).problems.remove(0).reason;
    assert!(refused(HEADER, Some("id,ledger,code,flags\n1,1,1,frozen\n")).contains("`freezing`"));
    assert!(refused(HEADER, Some("id,ledger,code,limit\n1,1,1,5\n")).contains("`limit` is unknown"));
    let unset = HEADER.replace("code", "code,flags") + "1,2,3,0,1,1,setting_limit\n";
    assert!(refused(&unset, None).starts_with("limit: is not set"));
    let without_flag = HEADER.replace("code", "code,limit") + "1,2,3,0,1,1,5\n";
    assert!(refused(&without_flag, None).starts_with("limit: requires the `setting_limit` flag"));
}

#[test]
fn a_limit_has_the_scale_of_amounts_and_is_zero_in_other_rows() {
    let file = HEADER.replace("code", "code,flags,limit") + "1,2,3,0,1,1,setting_limit,2.50\n2,2,3,1,1,1,,0\n";
    let extract = from_files(&file, None, &CsvOptions { scale: Scale::All(2), ..CsvOptions::default() });
    assert_eq!(Vec::from_iter(transfers(&extract).iter().map(Transfer::limit)), [Some(Amount(250)), None]);
}

#[test]
fn a_closing_names_a_time_before_its_own_date() {
    let read = |closed_until: &str| {
        let header = HEADER.replace("code", "code,flags,timestamp,closed_until");
        let row = format!("1,2,3,0,1,1,closing_period,2020-02-01T00:00:00Z,{closed_until}\n");
        from_files(&(header + &row), None, &CsvOptions::default())
    };
    assert_eq!(transfers(&read("2020-01-01T00:00:00Z"))[0].closed_until(), Some(1_577_836_800_000_000_000));
    assert!(read("2020-02-01T00:00:00Z").problems[0].reason.ends_with("before the row's timestamp"));
    assert!(read("0").problems[0].reason.starts_with("closed_until: is not set"));
}

#[test]
fn an_effective_time_needs_a_row_that_posts_money_and_is_not_after_its_date() {
    let read = |cells: &str| {
        let header = HEADER.replace("code", "code,timestamp,effective_at,flags,user_data_64");
        from_files(&format!("{header}1,2,3,5,1,1,2020-01-01T00:00:00Z,{cells}\n"), None, &CsvOptions::default())
    };
    assert_eq!(transfers(&read("2020-01-01T00:00:00Z,,"))[0].backdated_to(), Some(1_577_836_800_000_000_000));
    assert_eq!(transfers(&read(",,7"))[0].backdated_to(), None);
    for (cells, start_of_reason) in [
        ("2020-01-01T00:00:01Z,,", "effective_at: must be after"),
        ("1971-01-01T00:00:00Z,,", "effective_at: must be after"),
        ("2019-12-01T00:00:00Z,pending,", "effective_at: must be empty"),
        ("2019-12-01T00:00:00Z,,7", "user_data_64: must be 0"),
        (",backdated,", "effective_at: is not set"),
    ] {
        assert!(read(cells).problems[0].reason.starts_with(start_of_reason), "{cells}");
    }
}

#[test]
fn derived_ids_ignore_the_order_case_and_repetition_of_names() {
    let id = |names: &[&str]| {
        let id_from = names.iter().map(|name| name.to_string()).collect();
        let statement = STATEMENT.replace("거래일자", "Date").replace("잔액", "Rest");
        from_files(&statement, None, &CsvOptions { id_from, ..statement_reading() }).row(0).unwrap().transfer.id
    };
    let expected = id(&["debit_account_id", "Date", "Rest"]);
    assert_eq!(id(&["Rest", "Date", "debit_account_id"]), expected);
    assert_eq!(id(&["date", "Rest", "debit_account_id", "DATE"]), expected);
}

#[test]
fn a_stray_quote_hides_no_rows() {
    let read = |texts: [&str; 3], end: &str, multiline| {
        let rows = texts.iter().zip(1..).map(|(text, id)| format!("{id},10,20,5,1,{text}{end}"));
        let file: String = [HEADER.replace("code\n", "text") + end].into_iter().chain(rows).collect();
        let extract =
            from_files(&file, None, &CsvOptions { set: of(&[("code", "1")]), multiline, ..CsvOptions::default() });
        (extract.len(), extract.problems.first().map(|row| (row.line, row.reason.clone())).unwrap_or_default())
    };
    for end in ["\n", "\r\n", "\r"] {
        for (texts, multiline, why) in [
            (["pay", "\"pizza 12 inch", "fuel"], false, "is never closed"),
            (["pay", "\"pizza 12 inch", "fuel"], true, "is never closed"),
            (["pay", "\"pizza", "12\""], false, "or pass --multiline"),
            (["pay", "\"pizza", "\"big\" fee"], true, "text follows a closing quote"),
        ] {
            let (_, (line, reason)) = read(texts, end, multiline);
            assert!(line == 3 && reason.contains(why), "{texts:?} {end:?}: line {line}: {reason}");
        }
        assert_eq!(read(["\"two\nlines\"", "12\" pizza", "\"a \"\"b\"\"\""], end, true), (3, Default::default()));
    }
    let header = format!("{},\"text\n1,10,20,5,1,1,a\"\n2,10,20,5,1,1,b\n", HEADER.trim_end());
    let refused = from_files(&header, None, &CsvOptions { set: of(&[("timeout", "0")]), ..CsvOptions::default() });
    assert!(refused.problems[0].reason.contains("spans lines 1 to 2"), "{:?}", refused.problems);
}

#[test]
fn a_signed_amount_moves_in_both_directions() {
    let reading = CsvOptions {
        map: of(&[("signed_amount", "Amount")]),
        set: of(&[("debit_account_id", "9000"), ("credit_account_id", "41"), ("ledger", "1"), ("code", "1")]),
        scale: Scale::All(2),
        ..CsvOptions::default()
    };
    let extract = from_files("ID\tAmount\n1\t10.00\n2\t-2.50\n", None, &reading);
    assert_eq!(reasons(&extract), []);
    assert_eq!(debits(&extract), [(9000, 1_000), (41, 250)]);
}

#[test]
fn ambiguous_columns_are_refused() {
    let reading = |map, set| CsvOptions { map, set, ..CsvOptions::default() };
    let twice = "id,debit_account_id,credit_account_id,금액,금액 ,ledger,code\n1,2,3,4,5,1,1\n";
    let refused = from_files(twice, None, &reading(of(&[("amount", "금액")]), of(&[])));
    assert_eq!(reasons(&refused), [(1, "columns 4 and 5 are both called `금액`: rename one")]);
    let capitals = from_files(&HEADER.replace("code", "code,Amount"), None, &CsvOptions::default());
    assert!(capitals.problems[0].reason.contains("columns 4 and 7 are both called `amount`"));
    let derived = from_files(HEADER, None, &CsvOptions { id_from: vec!["amount".into()], ..CsvOptions::default() });
    assert!(derived.problems[0].reason.contains("the file already has an id column"));
}

#[test]
fn an_account_has_one_row_and_one_key() {
    let accounts = |ids: [&str; 2]| format!("id,ledger,code\n{},1,1\n{},1,1\n", ids[0], ids[1]);
    let uuid = "00000000-0000-0000-0000-00000000000f";
    for ids in [["7", "7"], ["15", uuid]] {
        let refused = from_files(HEADER, Some(&accounts(ids)), &CsvOptions::default());
        assert_eq!((refused.problems.len(), refused.problems[0].line), (1, 3), "{ids:?}");
    }
    let across =
        from_files(&format!("{HEADER}1,{uuid},2,5,1,1\n"), Some(&accounts(["15", "2"])), &CsvOptions::default());
    assert!(reasons(&across)[0].1.contains("and `15` are the same number"));
}

#[test]
fn a_key_that_is_accepted_without_text_ids_has_the_same_id_with_it() {
    let uuid = "6f9619ff-8b86-d011-b42d-00c04fc964ff";
    let mut accepted = Vec::new();
    for key in ["7", uuid, "007", "+7", "1_23", "0x1f", "0", &uuid.to_uppercase(), &uuid.replace('-', "")] {
        let [without, with] = [false, true].map(|text_ids| {
            let reading = CsvOptions { text_ids, ..CsvOptions::default() };
            transfers(&from_files(&format!("{HEADER}{key},{key},2,5,1,1\n"), None, &reading))
        });
        assert!(with.len() == 1 && (without.is_empty() || without == with), "{key}");
        accepted.push(without.len());
    }
    assert_eq!(accepted, [1, 1, 0, 0, 0, 0, 0, 1, 0]);
    let without_original = HEADER.replace("code", "code,pending_id") + "1,2,3,4,1,1,0\n";
    let extract = from_files(&without_original, None, &CsvOptions { text_ids: true, ..CsvOptions::default() });
    assert_eq!(transfers(&extract)[0].pending_id, TransferId::ZERO);
}

#[test]
fn an_incomplete_file_or_header_is_reported() {
    let refused = |transfers: &str| from_files(transfers, None, &CsvOptions::default()).problems.remove(0).reason;
    assert_eq!(refused(""), "the file is empty");
    assert_eq!(refused(HEADER), "no row follows the header");
    assert_eq!(refused(&format!("{HEADER},,,,,\n,,\n")), "no row follows the header");
    let linked = HEADER.replace("code", "code,flags") + "1,2,3,4,1,1,linked\n";
    assert_eq!(refused(&linked), "flags: `linked` is set on the last row");
    let statement = refused(STATEMENT);
    assert!(
        statement.contains("`id`, `debit_account_id`") && statement.contains("has `거래일자`, `적요`"),
        "{statement}"
    );
}

#[test]
fn the_separator_is_the_one_that_gives_the_columns() {
    for separator in [",", ";", "\t", "|"] {
        let file = format!("\u{feff}{HEADER}1,10,20,5,1,1\n").replace(',', separator);
        let extract = from_files(&file, None, &CsvOptions::default());
        assert_eq!((reasons(&extract), extract.len()), (vec![], 1), "{separator}");
    }
}

#[test]
fn transfers_and_accounts_are_read_by_the_names_of_their_columns() {
    let extract = from_files(
        "code,ledger,amount,credit_account_id,debit_account_id,id,flags,pending_id,user_data_128,user_data_64,user_data_32,\
         timeout,timestamp,position\n9,1,2.50,20,10,31,pending,3,4,5,6,7,1970-01-01 00:00:08Z,x\n",
        Some("id,ledger,code,flags,balance\n10,1,3,history,-2.50\n20,1,3,,\n"),
        &CsvOptions { scale: Scale::All(2), ..CsvOptions::default() },
    );
    assert_eq!(reasons(&extract), []);
    let accounts: Vec<_> = extract.accounts.iter().map(|row| (row.account.flags, row.balance)).collect();
    assert_eq!(accounts, [(AccountFlags::HISTORY, Some(-250)), (AccountFlags::default(), None)]);
    assert_eq!(extract.account_fields, BTreeSet::from(["id", "ledger", "code", "flags", "balance"]));
    let expected = Transfer {
        id: TransferId(31),
        debit_account_id: AccountId(10),
        credit_account_id: AccountId(20),
        amount: Amount(250),
        pending_id: TransferId(3),
        user_data_128: 4,
        user_data_64: 5,
        user_data_32: 6,
        timeout: 7,
        ledger: 1,
        code: 9,
        flags: TransferFlags::PENDING,
        ..Transfer::default()
    };
    let row = extract.row(0).unwrap();
    assert_eq!((row.line, row.key.as_str(), row.date, &row.transfer), (2, "31", 8_000_000_000, &expected));
    assert_eq!((posted(&expected), &extract.originals), (0, &HashSet::from([TransferId(3)])));
}

#[test]
fn control_totals_neither_wrap_nor_saturate() {
    let rows = [1, 2, 3].map(|id| format!("{id},10,20,{},7,1\n", i128::MAX)).concat();
    let totals = from_files(&format!("{HEADER}{rows}4,10,20,5,8,1\n"), None, &CsvOptions::default()).control_totals();
    let ledgers: Vec<_> =
        totals.ledgers.into_iter().map(|total| (total.ledger, total.transfers, total.amount)).collect();
    assert_eq!(ledgers, [(7, 3, format!("1 x 2^128 + {}", i128::MAX - 2)), (8, 1, "5".to_string())]);
    assert_eq!(totals.rows, 4);
}

#[test]
fn of_two_rows_with_one_id_the_later_is_invalid_and_left_out() {
    let rows = "9,10,20,1,1,1\n3,10,20,2,1,1\n9,10,20,3,1,1\n0,10,20,4,1,1\n5,10,20,5,1,1\n";
    let extract =
        from_files(&format!("{HEADER}{rows}"), Some("id,ledger,code\n7,1,1\n7,1,1\n"), &CsvOptions::default());
    assert_eq!(
        texts(&extract.problems),
        [
            "accounts, line 3: id 7 is already used on line 2",
            "line 4: id 9 is already used on line 2",
            "line 5: id: must be between 1 and 2^128 - 2"
        ]
    );
    assert_eq!(debits(&extract), [(10, 1), (10, 2), (10, 5)]);
    assert_eq!([9, 3, 5, 4].map(|id| extract.find(TransferId(id))), [Some(0), Some(1), Some(2), None]);
    assert_eq!(extract.control_totals().ledgers[0].amount, "8");
}

#[test]
fn a_bank_statement_is_loaded_from_the_view_of_its_account() {
    let read = |statement: &str| from_files(statement, None, &statement_reading());
    let extract = read(STATEMENT);
    assert_eq!(reasons(&extract), []);
    assert_eq!(extract.unused_columns, ["적요"]);
    assert_eq!(debits(&extract), [(41, 4_500), (9000, 12_500)]);
    assert_eq!(ids(&extract)[0], 0x6a62557d513552bac402fa8af17e66e5, "derived ids never change");

    let longer = read(&STATEMENT.replace("잔액\n", "잔액\n2026-12-03;rent;100;;\"7,900\"\n"));
    assert_eq!(ids(&longer)[1..], ids(&extract), "a row keeps its id in the next statement");
    let totals = read(&STATEMENT.replace(";;;;", "total;;\"4,500\";;"));
    assert_eq!(reasons(&totals), [(4, "`잔액` is empty, but --id-from requires a value")]);
    let both = read(&STATEMENT.replace(";0;", ";1;"));
    assert_eq!(reasons(&both), [(2, "amount: this row has more than one amount")]);
    let negative = read(&STATEMENT.replace("4,500", "-4,500"));
    assert!(negative.problems[0].reason.contains("--map signed_amount=OUT --map amount=IN"));
}

/// A statement of account 41, the credit account of a positive amount, with ids from its first column.
fn reading_of(map: &[(&str, &str)]) -> CsvOptions {
    CsvOptions {
        map: of(map),
        set: of(&[("debit_account_id", "9000"), ("credit_account_id", "41"), ("ledger", "1"), ("code", "1")]),
        id_from: vec![map[0].1.to_string()],
        time_zone: Some("UTC".parse().unwrap()),
        ..CsvOptions::default()
    }
}

#[test]
fn equal_rows_are_all_loaded_and_keep_their_ids_in_a_longer_statement() {
    let reading = CsvOptions { newest_first: true, ..reading_of(&[("signed_amount", "Fare")]) };
    let read = |rows: &str| from_files(&format!("Text,Fare\n{rows}"), None, &reading);
    let one = read("a,-3\n");
    let two = read("b,-3\na,-3\n");
    let three = read("c,-3\nb,-3\na,-3\n");
    assert_eq!(reasons(&three), []);
    assert_eq!(ids(&three)[..1], ids(&one));
    assert_eq!(ids(&three)[..2], ids(&two));
    for (index, line) in [(0, 4), (1, 3), (2, 2)] {
        let row = three.row(index).unwrap();
        assert_eq!((three.find(row.transfer.id), row.line, row.key), (Some(index), line, row.transfer.id.to_string()));
    }
}

#[test]
fn a_wrong_balance_is_named_and_the_check_continues_from_it() {
    let reading = CsvOptions {
        scale: Scale::All(2),
        ..reading_of(&[("credit_balance_after", "Rest"), ("signed_amount", "Amount")])
    };
    let reading = CsvOptions { id_from: vec!["Amount".into()], ..reading };
    let read = |rows: &str, is_whole_history| {
        let file = format!("Amount,Rest\n{rows}");
        Extract::read(file.as_bytes(), None::<&[u8]>, &reading, Origin::File, is_whole_history).unwrap()
    };
    let rows = "-20,80\n5,\n-10,75\n-1,73.50\n2,75.50\n";
    let extract = read(rows, false);
    let key = extract.row(3).unwrap().key;
    let wrong =
        format!("line 5, transfer {key}: the balance of account 41 is recorded as 73.50, but the rows add up to 74.00");
    assert_eq!(texts(&extract.unbalanced), [wrong]);
    assert_eq!(extract.closing_balances, BTreeMap::from([(AccountId(41), 7_550)]));
    assert_eq!(read(rows, true).unbalanced.iter().map(|problem| problem.line).collect::<Vec<_>>(), [2, 5]);
}

#[test]
fn a_row_that_no_balance_covers_is_named_by_its_own_line() {
    let reading = reading_of(&[("signed_amount", "Amount"), ("credit_balance_after", "Rest")]);
    for (rows, wrong_rows) in [
        ("500,500 -20,480 -80,", vec![2]),
        ("500,500 -80, -20,480", vec![1]),
        ("-80, 500,500 -20,480", vec![0]),
        ("500,500 -20,480 -80,480", vec![2]),
        ("500,500 -80,500 -20,480", vec![1]),
        ("-80,0 500,500 -20,480", vec![0]),
        ("500, -20,", vec![0, 1]),
        ("500,500 -5, 5, -20,480", vec![1, 2]),
        // These statements have only the balance at the end of each day.
        ("500, -20,480 -5, -6, -7,462", vec![]),
        ("500,500 -20, -1,479 -5, 5, -7,472", vec![]),
        ("500, -20,480 -5, -6, -7,468", vec![3]),
        ("500, -20,480 -5, -6, -7,473", vec![2, 3]),
    ] {
        for newest_first in [false, true] {
            let mut lines: Vec<&str> = rows.split(' ').collect();
            if newest_first {
                lines.reverse();
            }
            let file = format!("Amount,Rest\n{}\n", lines.join("\n"));
            let extract = from_files(&file, None, &CsvOptions { newest_first, ..reading.clone() });

            // The ledger has nothing but these rows.
            let checked = extract.check_balances_ending_at(|id| extract.balance_changes.get(&id).copied()).unwrap();
            let named: BTreeSet<u64> = checked.problems.iter().map(|problem| problem.line).collect();
            let expected: BTreeSet<u64> = wrong_rows.iter().map(|index| extract.row(*index).unwrap().line).collect();
            assert_eq!(named, expected, "{file}");
        }
    }
}

#[test]
fn a_quote_that_would_change_a_memo_is_refused() {
    for (memo, reason) in [("\"Best\" Bakery", "text follows a closing quote"), (" \"Rent\"", "a space precedes")] {
        let file = format!("{},memo\n1,1,2,5,700,1,{memo}\n", HEADER.trim_end());
        let extract = from_files(&file, None, &CsvOptions::default());
        assert!(matches!(reasons(&extract)[..], [(2, found)] if found.starts_with(reason)), "{memo}");
    }
}

#[test]
fn a_trailing_separator_is_accepted_unless_a_value_follows_it() {
    let file = format!("{},\n1,1,2,5,700,1,\n2,1,2,5,700,1,9\n", HEADER.trim_end());
    for reading in [CsvOptions::default(), CsvOptions { map: of(&[("id", "id")]), ..CsvOptions::default() }] {
        let extract = from_files(&file, None, &reading);
        assert_eq!((ids(&extract), extract.unused_columns.len()), (vec![1], 0));
        assert!(matches!(reasons(&extract)[..], [(3, reason)] if reason.starts_with("column 7 has a value")));
    }
}

#[test]
fn a_direction_column_has_only_the_named_values() {
    let value = |value: &str| vec![("Side".to_string(), value.to_string())];
    let reading =
        CsvOptions { reverse_if: value("S"), forward_if: value("H"), ..reading_of(&[("signed_amount", "Sum")]) };
    let file = "Sum;Side\n5;S\n6;H\n7;\n-8;S\n";
    let extract = from_files(file, None, &reading);
    assert_eq!(debits(&extract), [(41, 5), (9000, 6)]);
    assert_eq!(
        reasons(&extract),
        [
            (4, "the direction `` must be listed in exactly one of --reverse-if and --forward-if"),
            (5, "amount: already specifies a direction: omit --reverse-if and --forward-if")
        ]
    );
    let half = CsvOptions { forward_if: Vec::new(), ..reading };
    assert!(Extract::read(file.as_bytes(), None::<&[u8]>, &half, Origin::File, false).is_err());
}

#[test]
fn a_statement_with_a_title_and_currency_signs_and_no_header_is_read() {
    let reading = CsvOptions {
        no_header: true,
        separator: Some(b';'),
        skip_lines: 2,
        currency: Some("£".into()),
        notation: Some("1234,56".parse().unwrap()),
        scale: Scale::All(2),
        date_order: "dmy".parse().unwrap(),
        ..reading_of(&[("timestamp", "1"), ("signed_amount", "2")])
    };
    let file = "\"Account 41\n\n02.01.1970;-£1,50\n03.01.1970;£-2\n04.01.1970;3 £\n05.01.1970;$4\n";
    let extract = from_files(file, None, &reading);
    assert_eq!(debits(&extract), [(41, 150), (41, 200), (9000, 300)]);
    assert_eq!((extract.row(0).unwrap().line, extract.date(0)), (3, 86_400_000_000_000));
    assert_eq!(extract.problems.iter().map(|problem| problem.line).collect::<Vec<_>>(), [6]);
}

#[test]
fn a_memo_does_not_choose_the_separator() {
    let mut reading = CsvOptions { no_header: true, ..reading_of(&[("amount", "2")]) };
    assert!(reading.check().is_err());
    reading.separator = Some(b',');
    assert_eq!(debits(&from_files("TX1,5,\"x;1000000;y\"\n", None, &reading)), [(9000, 5)]);
}

#[test]
fn a_banks_column_with_the_name_of_a_field_is_unused() {
    let extract = from_files("Sum,Code,Timestamp\n5,POS,noon\n", None, &reading_of(&[("amount", "Sum")]));
    assert_eq!((reasons(&extract), transfers(&extract)[0].code), (vec![], 1));
    assert_eq!(extract.unused_columns, ["Code", "Timestamp"]);
}

#[test]
fn lines_are_counted_with_each_line_ending() {
    let file = HEADER.replace("code", "text") + "1,2,3,4,1,\"a\nb\"\n\n0,2,3,4,1,c\n5,2,3,4,1,d";
    for end in ["\n", "\r\n", "\r"] {
        let reading = CsvOptions { set: of(&[("code", "1")]), multiline: true, ..CsvOptions::default() };
        let extract = from_files(&file.replace('\n', end), None, &reading);
        let lines: Vec<u64> = extract.rows().map(|row| row.unwrap().line).collect();
        assert_eq!((lines, extract.problems[0].line), (vec![2, 6], 5), "{end:?}");
    }
}

#[test]
fn an_unclosed_quote_ends_the_reading_of_an_endless_source() {
    let start = format!("{HEADER}1,2,3,4,1,1\n2,\"");
    let source = io::Read::chain(start.as_bytes(), io::repeat(b'\n'));
    let extract = Extract::read(source, None::<&[u8]>, &CsvOptions::default(), Origin::File, false).unwrap();
    assert_eq!((extract.len(), extract.problems.len(), extract.problems[0].line), (1, 1, 3));
    assert!(extract.problems[0].reason.contains("longer than 1 MiB"));
}

#[test]
fn another_encoding_is_refused_with_its_line() {
    let failure =
        |file: &[u8]| Extract::read(file, None::<&[u8]>, &CsvOptions::default(), Origin::File, false).err().unwrap();
    let korean = failure(&[HEADER.as_bytes(), b"1,2,3,4,1,1\n\xb0\xa1\n".as_slice()].concat());
    assert_eq!(korean.message, "failed to read the transfers: line 3 isn't valid UTF-8");
    assert!(failure(b"\xff\xfei\0d\0").advice.unwrap().contains("iconv -f utf-16"));
}

#[test]
fn ids_that_differ_as_text_are_refused_or_stay_different() {
    let keys = ["1_23", "12_3", "+5", "007", "0", "123", "00000000-0000-0000-0000-00000000000f"];
    let accounts = format!("id,ledger,code\n{}", keys.map(|key| format!("{key},1,1\n")).concat());
    let numbers = from_files(HEADER, Some(&accounts), &CsvOptions::default());
    assert!(numbers.problems[..3].iter().all(|problem| problem.reason.contains("is not an id")));

    let reading = CsvOptions { text_ids: true, ..CsvOptions::default() };
    let extract = from_files(&format!("{HEADER}pay-1,1_23,12_3,5,1,1\n"), Some(&accounts), &reading);
    assert_eq!(reasons(&extract), []);
    let ids: Vec<u128> = extract.accounts.iter().map(|row| row.account.id.0).collect();
    assert_eq!((ids[0], ids[5], ids[6]), (0xce7d5b13aaa0c65fe5835ea0857316d0, 123, 15));
    assert_eq!(extract.account_keys[&transfers(&extract)[0].credit_account_id], "12_3");
    let as_uuid_and_number = from_files(&format!("{HEADER}1,15,123,5,1,1\n"), Some(&accounts), &reading);
    assert!(as_uuid_and_number.problems[0].reason.contains("are the same number"));
}

#[test]
fn the_rows_of_a_query_are_named_by_their_keys() {
    let reading = CsvOptions { scale: Scale::All(3), ..CsvOptions::default() };
    let read = |csv: &str| Extract::read(csv.as_bytes(), None::<&[u8]>, &reading, Origin::Query, true).unwrap();
    assert_eq!(reasons(&read(HEADER)), []);
    assert_eq!(texts(&read(&format!("{HEADER},2,3,1,1,1\n")).problems), ["transfers: id: is NULL"]);
    assert_eq!(read(&format!("{HEADER},2,3,1,1,1\n")).header_problem, None);
    assert!(read("id\n").header_problem.is_some());
    assert!(texts(&read("id\n").problems)[0].starts_with("transfers: the query has no column `debit_account_id`"));
    let rows = "1,2,3,1.000,1,1,1,2026-12-24 10:00:00+00\n1,2,3,1.0000,1,1,2,2026-12-24 10:00:00+00\n\
                2,2,3,1,1,1,,2026-12-24 10:00:00+00\n3,2,3,1,1,1,4,\n4,2,3,1,1,1,5,2026-12-24\n,,,,,,,\n";
    let extract = read(&(HEADER.replace("code", "code,position,timestamp") + rows));
    assert_eq!(debits(&extract), [(2, 1_000)]);
    assert_eq!(
        texts(&extract.problems),
        [
            "transfer 2: position: missing in this row",
            "transfer 3: timestamp: missing in this row",
            "transfer 4: timestamp: `2026-12-24` has no UTC offset: add AT TIME ZONE 'ZONE' to the column",
            "transfers: amount: missing in this row",
            "transfer 1: an earlier row has this id"
        ]
    );
}
