use super::*;

const NAMED: Columns = Columns::Named { required: &["id", "memo"], optional: &["flags"], others: Others::Refused };
const SHOPS: Columns = Columns::Positional(&["id", "memo"]);

/// Returns each row as `LINE:ID:MEMO`, or the error.
fn rows(columns: Columns, bytes: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
    let mut rows = Vec::new();
    let result = read("file", bytes.as_ref(), columns, |row| {
        rows.push(format!("{}:{}:{}", row.line(), row.get("id"), row.get("memo")));
        Ok(())
    });
    result.map(|()| rows).map_err(|failure| failure.message)
}

#[track_caller]
fn assert_refused(columns: Columns, bytes: impl AsRef<[u8]>, expected: &str) {
    let message = rows(columns, bytes).unwrap_err();
    assert!(message.contains(expected), "{message}");
}

#[test]
fn a_file_as_spreadsheets_save_it_has_the_same_rows() {
    for text in [
        "id,memo\n1,Rent\n2,Tea",
        "\u{feff}id,memo\r\n1,Rent\r\n2,Tea\r\n\r\n",
        "\u{feff}\"id\",\"memo\"\r\"1\",\"Rent\" \r\"2\",\"Tea\"\r",
        "ID;Memo\n1;Rent\n2;Tea\n;\n",
        "memo\tid\nRent\t1\nTea\t2\n",
        "id | memo\n1 | Rent\n2 | Tea\n \n",
        "id,memo,,\n1,Rent,,\n2,Tea,,\n,,,\n",
    ] {
        assert_eq!(rows(NAMED, text).unwrap(), ["2:1:Rent", "3:2:Tea"], "{text:?}");
    }
}

#[test]
fn line_numbers_count_empty_lines_with_each_kind_of_line_break() {
    for line_break in ["\n", "\r\n", "\r"] {
        let text = ",\nid,memo\n\n1,a\n,\n\n2,b\n".replace('\n', line_break);
        assert_eq!(rows(NAMED, text).unwrap(), ["4:1:a", "7:2:b"], "{line_break:?}");
    }
}

#[test]
fn quotes_are_kept_or_the_row_is_refused() {
    let memo = |cell: &str| rows(NAMED, format!("memo,id\n{cell},1\n")).unwrap().concat();
    assert_eq!(memo(r#""Kim, Lee""#), "2:1:Kim, Lee");
    assert_eq!(memo(r#""""Best"" Bakery""#), r#"2:1:"Best" Bakery"#);
    assert_eq!(memo(r#"5" disk"#), r#"2:1:5" disk"#);

    assert_refused(NAMED, "id,memo\n1,\"Best\" Bakery\n", "line 2, text follows a closing quote");
    assert_refused(NAMED, "memo,id\n\"Best\" \"Bakery\",\",1\"\n", "line 2, text follows a closing quote");
    assert_refused(NAMED, "id,memo\n\"1\" , \"Rent\"\n", "line 2, a space precedes an opening quote");
    assert_refused(NAMED, "id,memo\n1,\"Best\n2,x\n", "line 2, a quoted cell is never closed");
    assert_refused(NAMED, "id,memo\n1,\"\n", "line 2, a quoted cell is never closed");
    assert_refused(NAMED, "id,memo\n1,\"a\n2,b\"\n", "line 2, a quoted cell spans lines 2 to 3");
}

#[test]
fn no_cell_or_column_is_dropped() {
    assert_refused(NAMED, "id,memo\n1,12,500\n", "line 2, 3 cells, but 2 columns");
    assert_refused(NAMED, "id,memo,\n1,12,500\n", "line 2, cell 3 belongs to none of the columns");
    assert_refused(NAMED, "id;memo;flag\n", "line 1: unknown column `flag`");
    assert_refused(NAMED, "id;text\n", "missing column `memo`; the header has `id`, `text`");
    assert_refused(NAMED, "id,memo,Memo\n", "columns 2 and 3 are both called `memo`");
    assert_refused(NAMED, "\n", "the file is empty");
}

#[test]
fn a_table_without_a_header_takes_its_separator_from_the_first_cell() {
    assert_eq!(rows(SHOPS, "201,Kim; Lee\n202\n\n").unwrap(), ["1:201:Kim; Lee", "2:202:"]);
    assert_eq!(rows(SHOPS, "\u{feff}201;Kim, Lee;\n").unwrap(), ["1:201:Kim, Lee"]);
    assert!(rows(SHOPS, "").unwrap().is_empty());
    assert_refused(SHOPS, "205,Fruit shop,010-1234-5678\n", "line 1, cell 3 belongs to none of the columns");
    assert_refused(SHOPS, "number,name\n1,a\n", "line 1: expected a row with `id`, `memo`, and no header");
}

#[test]
fn only_utf8_is_read() {
    assert_refused(NAMED, b"\xff\xfei\0d\0", "line 1 isn't valid UTF-8");
    assert_refused(NAMED, b"id,memo\n1,a\n2,\xb0\xa1\n", "line 3 isn't valid UTF-8");
}

#[test]
fn an_endless_row_is_refused_at_the_limit() {
    for start in ["", "id,memo\n1,\""] {
        let failure = read("file", start.as_bytes().chain(io::repeat(b'x')), NAMED, |_| Ok(())).unwrap_err();
        assert!(failure.message.contains("longer than 1 MiB"), "{failure}");
    }
    let longest = format!("id,memo\r\n1,{}\r\n2,b\r\n", "x".repeat(ROW_BYTES_MAX - 2));
    assert_eq!(rows(NAMED, longest).unwrap()[1], "3:2:b");
}

#[test]
fn rows_across_the_readers_buffers_are_whole() {
    let row = |id: u32| format!("{id},\"a \"\"{id}\"\", b\"\r\n");
    let text = String::from("id,memo\r\n") + &(0..120_000).map(row).collect::<String>();
    let expected = (0..120_000).map(|id| format!("{}:{id}:a \"{id}\", b", id + 2));
    assert!(rows(NAMED, text).unwrap().into_iter().eq(expected));
}

#[test]
fn skipped_lines_may_hold_anything() {
    let layout = Layout { skip_lines: 2, multiline: true, ..Layout::default() };
    let text: &[u8] = b"\"Statement\r\n\xb0\r\nid,memo\r\n1,\"a\r\nb\"\r\n2,c";
    let (mut table, header) = Table::open(text, layout, |header| Ok(header.to_vec())).unwrap();
    assert_eq!(header, ["id", "memo"]);
    for (line, memo) in [(4, "a\r\nb"), (6, "c")] {
        let row = table.next_row().unwrap().unwrap();
        assert_eq!((row.line(), row.get(1), row.defect()), (line, memo, None));
    }
    assert!(table.next_row().unwrap().is_none());
}
