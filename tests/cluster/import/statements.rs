//! A file that is imported again, in any spelling, books no row twice, and a row that didn't happen isn't booked.

use super::{CONFLICT, HEADER, SUCCESS, UNHEALTHY, UNLIMITED, USAGE, import, loaded, one_node, problems, read, run};

const OUTGOING: &str = "--set debit_account_id=1 --set credit_account_id=2 --set ledger=1 --set code=1 --scale 2 \
    --map amount=Out --id-from Date --id-from Out";

const ORIGINAL: &str = "Date,Text,Out\n2020-12-01,Rent,900.00\n2020-12-02,Coffee,4.50\n";
const SAVED_AGAIN: &str = "Date,Text,Out\n2020-12-01,Rent,900\n2020-12-02,Coffee,4.5\n";
const NEXT_MONTH: &str = "Date,Text,Out\n2021-01-01,Rent,900.00\n2021-01-02,Coffee,4.50\n";

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_is_not_booked_again_after_a_spreadsheet_saved_it_or_with_other_columns() {
    for dates in ["", "--map timestamp=Date --time-zone UTC"] {
        let cluster = one_node().await;
        let options = format!("{OUTGOING} {dates} --id-from Text");
        assert_eq!(loaded(&import(SUCCESS, &cluster, UNLIMITED, ORIGINAL, &options)), (2, 0));
        assert_eq!(loaded(&import(SUCCESS, &cluster, UNLIMITED, SAVED_AGAIN, &options)), (0, 2));

        let without_text = format!("{OUTGOING} {dates} --reset-timestamps");
        let refused = import(CONFLICT, &cluster, UNLIMITED, ORIGINAL, &without_text);
        assert!(matches!(problems(&refused)[..], [(2, _), (3, reason)] if reason.starts_with("repeats")), "{refused}");
        assert_eq!(loaded(&import(SUCCESS, &cluster, UNLIMITED, NEXT_MONTH, &options)), (2, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_that_is_stored_under_its_spelling_ids_is_not_booked_again() {
    let cluster = one_node().await;
    let stored = format!(
        "{HEADER}\n339611407253316319801084063683247157044,1,2,90000,1,1\n\
         291553831213517065281449148644124373740,1,2,450,1,1\n"
    );
    import(SUCCESS, &cluster, UNLIMITED, &stored, "");

    let options = format!("{OUTGOING} --id-from Text");
    assert_eq!(loaded(&import(SUCCESS, &cluster, UNLIMITED, ORIGINAL, &options)), (0, 2));
    assert_eq!(loaded(&import(SUCCESS, &cluster, UNLIMITED, SAVED_AGAIN, &options)), (0, 2));
    let longer = format!("{SAVED_AGAIN}2020-12-02,Coffee,4.5\n");
    assert_eq!(loaded(&import(SUCCESS, &cluster, UNLIMITED, &longer, &options)), (1, 2));
    assert_eq!(loaded(&import(SUCCESS, &cluster, UNLIMITED, NEXT_MONTH, &options)), (2, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_whose_id_has_changed_is_refused() {
    let cluster = one_node().await;
    let accounts = "--set debit_account_id=1 --set credit_account_id=2 --set ledger=1 --set code=1 --map amount=Out";
    let dated = "--id-from Date --id-from Text";
    // Each case has its own amount, so that the cases have no twins in common.
    for (rows, options, rows_again, options_again) in [
        ("2020-03-01 10:00:16,a,1", dated, "2020-03-01 10:00,a,1", dated),
        ("2020-03-01,b,2", dated, "20200301,b,2", dated),
        ("2020-03-01,c,3", dated, "2020-03-01,c (booked),3\n2020-03-02,new,9", dated),
        ("2020-03-01,d,4", "--id-from Text", "2020-03-01,d,4", "--id-from Text --id-from Out"),
        (
            "03/01/2020,e,5\n03/03/2020,f,6",
            "--id-from Date --date-order dmy",
            "03/01/2020,e,5\n03/03/2020,f,6\n03/13/2020,g,7",
            "--id-from Date --date-order mdy",
        ),
    ] {
        let import_rows = |code: i32, rows: &str, options: &str| {
            import(code, &cluster, UNLIMITED, &format!("Date,Text,Out\n{rows}\n"), &format!("{accounts} {options}"))
        };
        import_rows(SUCCESS, rows, options);
        let refused = import_rows(CONFLICT, rows_again, options_again);
        assert!(matches!(problems(&refused)[..], [(2, reason), ..] if reason.starts_with("repeats")), "{refused}");
    }

    // These are payments of different days, whatever their UTC day is, and however their dates would read swapped.
    for date in ["2020-01-03", "2020-03-01T12:00:00+09:00", "2020-03-02T08:00:00+09:00"] {
        let file = format!("Date,Text,Out\n{date},Bus,8\n");
        assert_eq!(loaded(&import(SUCCESS, &cluster, UNLIMITED, &file, &format!("{accounts} {dated}"))), (1, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upper_case_uuid_is_not_paid_again_by_a_retry_and_a_rounded_id_is_refused() {
    let cluster = one_node().await;
    let uuid = "550E8400-E29B-41D4-A716-446655440000";
    let rows = format!("{HEADER}\n{uuid},1,2,500,1,1\n123456789012345678,1,2,7,1,1\n");
    import(SUCCESS, &cluster, UNLIMITED, &rows, "--text-ids");
    run(SUCCESS, &cluster, &format!("transfer create --id {uuid} --from 1 --to 2 --amount 500 --ledger 1 --code 1"));
    for options in ["", "--text-ids"] {
        import(USAGE, &cluster, UNLIMITED, &rows.replace("123456789012345678", "1.23456789012346E+017"), options);
    }
    assert_eq!(read(&cluster, "account show 2")[0]["balance"], "507");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reverted_row_is_refused_by_its_line_and_the_balance_proves_an_equal_payment_new() {
    let cluster = one_node().await;
    let options = "--set debit_account_id=2 --set credit_account_id=1 --set ledger=1 --set code=1 \
        --map signed_amount=Amount --map credit_balance_after=Balance --map timestamp=Date --time-zone UTC \
        --id-from Date --id-from Text";
    let statement = |code: i32, rows: &str| {
        import(code, &cluster, UNLIMITED, &format!("Date,Text,Amount,Balance\n{rows}"), options)
    };
    statement(SUCCESS, "2020-11-02,Salary,500,500\n2020-11-05,Tram,-20,480\n");
    for (rows, line) in [
        ("2020-11-05,Bus,-10,470\n2020-11-07,Hotel,-80,\n", 3),
        ("2020-11-05,Hotel,-80,\n2020-11-07,Bus,-10,470\n", 2),
        ("2020-11-05,Hotel,-80,480\n2020-11-07,Bus,-10,470\n", 2),
    ] {
        let refused = statement(UNHEALTHY, rows);
        assert!(matches!(problems(&refused)[..], [(found, _)] if found == line), "{refused}");
    }
    assert_eq!(loaded(&statement(SUCCESS, "2020-11-05,Bus,-20,460\n")), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn dates_are_imported_as_spreadsheets_write_them() {
    let cluster = one_node().await;
    for (id, date, options, timestamp) in [
        (1, "2026. 3. 4.", "--time-zone Asia/Seoul", "1772550000000000000"),
        (2, "3/4/2026 2:15 PM", "--date-order mdy --time-zone UTC", "1772633700000000000"),
    ] {
        import(SUCCESS, &cluster, UNLIMITED, &format!("{HEADER},timestamp\n{id},1,2,5,1,1,{date}\n"), options);
        assert_eq!(read(&cluster, &format!("transfer show {id}"))[0]["timestamp"], timestamp);
    }
}
