//! Converts the transaction file of the PKDD'99 Discovery Challenge (a Czech bank, 1993 to 1998) to CSV for `jangbu
//! import`.
//!
//! ```text
//!     berka trans.asc OUT        writes accounts.csv, transfers.csv, disagreements.csv, with-balances.csv
//!                                and migrate.toml
//!     jangbu import OUT/transfers.csv --format csv --accounts OUT/accounts.csv
//!     jangbu migrate assess OUT/migrate.toml        names the transfers of disagreements.csv
//! ```
//!
//! Each row becomes one transfer between the customer's account and an account of the bank, in haléř (1/100 koruna). A
//! customer's money is the bank's debt: `PRIJEM` credits the customer, `VYDAJ` and `VYBER` debit, and a balance is
//! credits less debits.
//!
//! | in the ledger | from the file |
//! |---|---|
//! | ledger | 203, the koruna's number in ISO 4217 |
//! | customer's account | id `account_id`, code 1, no limits (some are overdrawn) |
//! | the bank's accounts | id 1,000,000 + code: cash 10, cards 11, interest paid 30, penalty interest 31, fees 32; for each other bank one of code 20 |
//! | transfer | id `trans_id`; `user_data_128` the other bank's account, `user_data_64` the date, `user_data_32` the k_symbol |
//! | its code | 1 cash in, 2 cash out, 3 card, 4 from another bank, 5 to another bank, 6 interest, 7 penalty interest, 8 statement fee |
//!
//! The file records a balance with each row, but not the order of an account's rows within a day. A row *agrees* if the
//! balance before it plus its amount is its recorded balance. The converter searches the order in which most rows
//! agree, writes the transfers in that order, and names every row that still disagrees (the bank rounded interest). An
//! import refuses such rows, so only with-balances.csv has the customer's balance after each transfer. The import of
//! transfers.csv creates all rows, and exits with 3 if an account's last balance isn't the sum of its rows.

use std::{collections::BTreeMap, env, fmt::Write as _, fs, path::Path, process};

const COLUMNS: &str = "trans_id;account_id;date;type;operation;amount;balance;k_symbol;bank;account";
const MIGRATION: &str = "accounts_file = \"accounts.csv\"\ntransfers_file = \"with-balances.csv\"\n";
const LEDGER: u32 = 203;
const SYMBOLS: [&str; 8] = ["", "UROK", "SANKC. UROK", "SLUZBY", "POJISTNE", "SIPO", "UVER", "DUCHOD"];

/// The search takes 2^n * n^2 steps for a day of n rows. Real days have fewer than ten; a longer one is read first fit.
const DAY_ROWS_MAX: usize = 12;

#[derive(Clone, Debug, Default, PartialEq)]
struct Row {
    line: usize,
    transaction: u64,
    account: u64,
    /// YYYYMMDD.
    date: u32,
    /// Positive: a credit. In haléř, like the balance.
    change: i64,
    /// The account's balance after this row, as the file records it.
    balance: i64,
    code: u16,
    bank_account: u64,
    symbol: usize,
    other_account: u64,
}

/// A row whose recorded balance isn't `before` plus its change.
#[derive(Clone, Debug, PartialEq)]
struct Disagreement {
    row: Row,
    before: i64,
}

fn main() {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [file, out] = &arguments[..] else { fail("usage: berka FILE OUT") };
    let text = fs::read_to_string(file).unwrap_or_else(|error| fail(&format!("{file}: {error}")));
    let rows = parse(&text).unwrap_or_else(|errors| fail(&format!("{file}:\n{}", errors.join("\n"))));
    let first_fit = first_fit_disagreements(&rows);
    let (rows, mut disagreements) = in_order(rows);
    disagreements.sort_by_key(|disagreement| disagreement.row.line);
    let written = fs::create_dir_all(out)
        .and_then(|()| fs::write(Path::new(out).join("accounts.csv"), accounts_csv(&rows)))
        .and_then(|()| fs::write(Path::new(out).join("transfers.csv"), transfers_csv(&rows)))
        .and_then(|()| fs::write(Path::new(out).join("with-balances.csv"), with_balances_csv(&rows)))
        .and_then(|()| fs::write(Path::new(out).join("migrate.toml"), MIGRATION))
        .and_then(|()| fs::write(Path::new(out).join("disagreements.csv"), disagreements_csv(&disagreements)));
    written.unwrap_or_else(|error| fail(&format!("{out}: {error}")));
    eprintln!(
        "{} rows; {} don't match the preceding balance when each day is ordered optimally ({first_fit} with first-fit \
         ordering): {out}/disagreements.csv",
        rows.len(),
        disagreements.len()
    );
}

fn fail(message: &str) -> ! {
    eprintln!("error: {message}");
    process::exit(2)
}

/// All rows, or what is wrong with each that can't be read.
fn parse(text: &str) -> Result<Vec<Row>, Vec<String>> {
    let mut lines = text.lines().enumerate().map(|(index, line)| (index + 1, line.replace('"', "")));
    if lines.next().is_none_or(|(_, header)| header.trim() != COLUMNS) {
        return Err(vec![format!("line 1: the header must be {COLUMNS}")]);
    }
    let mut rows = Vec::new();
    let mut errors = Vec::new();
    let mut seen = BTreeMap::new();
    for (line, text) in lines.filter(|(_, text)| !text.trim().is_empty()) {
        match row(line, &text) {
            Ok(row) => match seen.insert(row.transaction, line) {
                Some(first) => {
                    errors.push(format!("line {line}: trans_id {} is already on line {first}", row.transaction))
                }
                None => rows.push(row),
            },
            Err(why) => errors.push(format!("line {line}: {why}")),
        }
    }
    if errors.is_empty() { Ok(rows) } else { Err(errors) }
}

fn row(line: usize, text: &str) -> Result<Row, String> {
    let fields: Vec<&str> = text.split(';').map(str::trim).collect();
    let [transaction, account, date, kind, operation, amount, balance, k_symbol, bank, other_account] = fields[..]
    else {
        return Err(format!("{} columns instead of 10", fields.len()));
    };
    let amount = money(amount).filter(|amount| *amount >= 0).ok_or_else(|| format!("amount: `{amount}`"))?;
    let is_credit = match kind {
        "PRIJEM" => true,
        "VYDAJ" | "VYBER" => false,
        _ => return Err(format!("type: `{kind}` is not one of PRIJEM, VYDAJ, VYBER")),
    };
    let symbol = SYMBOLS.iter().position(|symbol| *symbol == k_symbol);
    let (code, bank_account) = meaning(operation, k_symbol, is_credit, bank)?;
    Ok(Row {
        line,
        transaction: number("trans_id", transaction)?,
        account: number("account_id", account)?,
        date: calendar_date(date).ok_or_else(|| format!("date: `{date}` is not a date in the form YYMMDD"))?,
        change: if is_credit { amount } else { -amount },
        balance: money(balance).ok_or_else(|| format!("balance: `{balance}`"))?,
        code,
        bank_account,
        symbol: symbol.ok_or_else(|| format!("k_symbol: `{k_symbol}` is unknown"))?,
        other_account: if other_account.is_empty() { 0 } else { number("account", other_account)? },
    })
}

fn number(field: &str, text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| format!("{field}: `{text}` is not a number"))
}

/// Koruna with two decimals, in haléř.
fn money(text: &str) -> Option<i64> {
    let (koruna, decimals) = text.split_once('.')?;
    let is_plain = decimals.len() == 2 && decimals.bytes().all(|byte| byte.is_ascii_digit());
    if !is_plain {
        return None;
    }
    format!("{koruna}{decimals}").parse().ok()
}

/// YYMMDD of the nineties to YYYYMMDD.
fn calendar_date(text: &str) -> Option<u32> {
    if text.len() != 6 {
        return None;
    }
    let number: u32 = text.parse().ok()?;
    let year = 1900 + number / 10_000;
    let month = number / 100 % 100;
    let day = number % 100;
    let days = match month {
        2 => 28 + u32::from(year.is_multiple_of(4)),
        4 | 6 | 9 | 11 => 30,
        1..=12 => 31,
        _ => 0,
    };
    (1..=days).contains(&day).then_some(19_000_000 + number)
}

/// The transfer's code, and the bank's account on its other side. The k_symbol decides first: the file lists statement
/// fees and penalty interest as cash withdrawals, but no cash was paid out.
fn meaning(operation: &str, k_symbol: &str, is_credit: bool, bank: &str) -> Result<(u16, u64), String> {
    let bank_account = |code: u64| 1_000_000 + code;
    let other_bank = || match bank.as_bytes() {
        [] => Ok(2_000_000),
        [a, b] if a.is_ascii_uppercase() && b.is_ascii_uppercase() => {
            Ok(2_000_000 + u64::from(*a) * 256 + u64::from(*b))
        }
        _ => Err(format!("bank: `{bank}` is not two letters")),
    };
    Ok(match (k_symbol, operation, is_credit) {
        ("UROK", _, true) => (6, bank_account(30)),
        ("SANKC. UROK", _, false) => (7, bank_account(31)),
        ("SLUZBY", _, false) => (8, bank_account(32)),
        (_, "VKLAD", true) => (1, bank_account(10)),
        (_, "VYBER", false) => (2, bank_account(10)),
        (_, "VYBER KARTOU", false) => (3, bank_account(11)),
        (_, "PREVOD Z UCTU", true) => (4, other_bank()?),
        (_, "PREVOD NA UCET", false) => (5, other_bank()?),
        _ => {
            let kind = if is_credit { "credit" } else { "debit" };
            return Err(format!(
                "unsupported combination: a {kind} with operation `{operation}` and k_symbol `{k_symbol}`"
            ));
        }
    })
}

fn by_account(rows: Vec<Row>) -> impl Iterator<Item = Vec<Row>> {
    let mut accounts: BTreeMap<u64, Vec<Row>> = BTreeMap::new();
    for row in rows {
        accounts.entry(row.account).or_default().push(row);
    }
    accounts.into_values().map(|mut rows| {
        rows.sort_by_key(|row| row.date); // stable: within a day the file's order stays
        rows
    })
}

/// Sorts the rows by day, and within a day so that most rows agree. Also returns the rows that still disagree.
fn in_order(rows: Vec<Row>) -> (Vec<Row>, Vec<Disagreement>) {
    let mut ordered = Vec::new();
    let mut disagreements = Vec::new();
    for rows in by_account(rows) {
        let mut before = 0;
        for row in best_order(&rows).into_iter().map(|index| rows[index].clone()) {
            if before + row.change != row.balance {
                disagreements.push(Disagreement { row: row.clone(), before });
            }
            before = row.balance;
            ordered.push(row);
        }
    }
    ordered.sort_by_key(|row| row.date); // stable: an account's order within its day stays
    (ordered, disagreements)
}

/// One order of a day's rows, by its last row: how many rows agree up to here, and which row of the day before came
/// before.
struct DayEnd {
    order: Vec<usize>,
    agreeing: usize,
    previous: usize,
}

/// The order of one account's rows in which most agree, as indexes. No row leaves its day; among equally good orders
/// the one nearest to the file's is taken.
///
/// The last row of a day decides how well the next one can begin, so the best order is kept for every possible last
/// row, and the path is traced back from the end.
fn best_order(rows: &[Row]) -> Vec<usize> {
    let days: Vec<&[Row]> = rows.chunk_by(|a, b| a.date == b.date).collect();
    let mut ends: Vec<Vec<DayEnd>> = Vec::new();
    let mut entries = vec![(0, 0)];
    for day in &days {
        let day_ends = if day.len() > DAY_ROWS_MAX { first_fit(&entries, day) } else { search(&entries, day) };
        let entry = |end: &DayEnd| (day[*end.order.last().expect("a day has rows")].balance, end.agreeing);
        entries = day_ends.iter().map(entry).collect();
        ends.push(day_ends);
    }
    let mut last = (0..entries.len()).max_by_key(|index| entries[*index].1).unwrap_or(0);
    let mut order = Vec::new();
    let mut first = rows.len();
    for (day, ends) in days.iter().zip(&ends).rev() {
        first -= day.len();
        order.extend(ends[last].order.iter().rev().map(|index| first + index));
        last = ends[last].previous;
    }
    order.reverse();
    order
}

/// Held and Karp's search: the best order of each set of rows for each last one. `entries`: balances to begin with, and
/// how many rows agree up to there.
fn search(entries: &[(i64, usize)], day: &[Row]) -> Vec<DayEnd> {
    let n = day.len();
    let agrees = |row: usize, before: i64| usize::from(before + day[row].change == day[row].balance);
    // (agreeing rows, the row before the last one; or the entry, where the set has one row)
    let mut best = vec![(0, 0); (1 << n) * n];
    for set in 1usize..1 << n {
        for last in (0..n).filter(|last| set & 1 << last != 0) {
            let rest = set & !(1 << last);
            best[set * n + last] = if rest == 0 {
                let from = entries.iter().enumerate();
                from.map(|(index, (balance, count))| (count + agrees(last, *balance), index)).max()
            } else {
                let from = (0..n).filter(|before| rest & 1 << before != 0);
                from.map(|before| (best[rest * n + before].0 + agrees(last, day[before].balance), before)).max()
            }
            .expect("there is a row or an entry before");
        }
    }
    let trace = |last: usize| {
        let mut set = (1usize << n) - 1;
        let mut row = last;
        let mut order = Vec::new();
        while set != 0 {
            order.push(row);
            let previous = best[set * n + row].1;
            set &= !(1 << row);
            row = previous;
        }
        order.reverse();
        DayEnd { order, agreeing: best[((1 << n) - 1) * n + last].0, previous: row }
    };
    (0..n).map(trace).collect()
}

/// Takes, again and again, the first remaining row that agrees, or the first remaining one if none does. Quick, but it
/// can miss an order in which more rows agree.
fn first_fit(entries: &[(i64, usize)], day: &[Row]) -> Vec<DayEnd> {
    let previous = (0..entries.len()).max_by_key(|index| entries[*index].1).expect("there is an entry");
    let (mut before, mut agreeing) = entries[previous];
    let mut rest: Vec<usize> = (0..day.len()).collect();
    let mut order = Vec::new();
    while !rest.is_empty() {
        let found = rest.iter().position(|index| before + day[*index].change == day[*index].balance);
        agreeing += usize::from(found.is_some());
        let row = rest.remove(found.unwrap_or(0));
        before = day[row].balance;
        order.push(row);
    }
    vec![DayEnd { order, agreeing, previous }]
}

/// How many rows disagree for a reader who goes through each day first fit: the number that others arrive at.
fn first_fit_disagreements(rows: &[Row]) -> usize {
    let of_account = |rows: Vec<Row>| {
        let last = rows.chunk_by(|a, b| a.date == b.date).fold((0, 0), |entry, day| {
            let end = first_fit(&[entry], day).remove(0);
            (day[end.order[day.len() - 1]].balance, end.agreeing)
        });
        rows.len() - last.1
    };
    by_account(rows.to_vec()).map(of_account).sum()
}

fn accounts_csv(rows: &[Row]) -> String {
    // The last balance of each customer, to be compared after the import.
    let customers: BTreeMap<u64, i64> = rows.iter().map(|row| (row.account, row.balance)).collect();
    let bank: BTreeMap<u64, u64> = rows
        .iter()
        .map(|row| (row.bank_account, row.bank_account.checked_sub(1_000_000).filter(|code| *code < 100).unwrap_or(20)))
        .collect();
    let mut csv = "id,ledger,code,balance\n".to_string();
    bank.iter().for_each(|(id, code)| line(&mut csv, format_args!("{id},{LEDGER},{code},")));
    customers.iter().for_each(|(id, balance)| line(&mut csv, format_args!("{id},{LEDGER},1,{balance}")));
    csv
}

fn transfers_csv(rows: &[Row]) -> String {
    let mut csv = "id,debit_account_id,credit_account_id,amount,ledger,code,user_data_128,user_data_64,user_data_32\n"
        .to_string();
    for Row { transaction, account, date, change, code, bank_account, symbol, other_account, .. } in rows {
        let (debit, credit) = if *change >= 0 { (bank_account, account) } else { (account, bank_account) };
        let amount = change.unsigned_abs();
        line(
            &mut csv,
            format_args!("{transaction},{debit},{credit},{amount},{LEDGER},{code},{other_account},{date},{symbol}"),
        );
    }
    csv
}

fn with_balances_csv(rows: &[Row]) -> String {
    let cells = |row: &Row| if row.change >= 0 { format!(",{}", row.balance) } else { format!("{},", row.balance) };
    let balances = ["debit_balance_after,credit_balance_after".to_string()].into_iter().chain(rows.iter().map(cells));
    transfers_csv(rows).lines().zip(balances).map(|(transfer, balances)| format!("{transfer},{balances}\n")).collect()
}

fn disagreements_csv(disagreements: &[Disagreement]) -> String {
    let koruna = |amount: i64| {
        let sign = if amount < 0 { "-" } else { "" };
        format!("{sign}{}.{:02}", amount.unsigned_abs() / 100, amount.unsigned_abs() % 100)
    };
    let mut csv = "line,transfer,account,date,before,change,expected,recorded,difference\n".to_string();
    for Disagreement { row, before } in disagreements {
        let expected = before + row.change;
        let [before, change, sum, recorded, difference] =
            [*before, row.change, expected, row.balance, row.balance - expected].map(koruna);
        line(
            &mut csv,
            format_args!(
                "{},{},{},{},{before},{change},{sum},{recorded},{difference}",
                row.line, row.transaction, row.account, row.date
            ),
        );
    }
    csv
}

fn line(csv: &mut String, line: std::fmt::Arguments<'_>) {
    writeln!(csv, "{line}").expect("writing to a String can't fail");
}

#[cfg(test)]
mod tests {
    use jangbu_formats::import::{
        csv::CsvOptions,
        extract::{Extract, Origin},
    };

    use super::*;

    /// An account: opened with cash, paid from elsewhere, fee and interest at the month's end, in the wrong order.
    const MONTH: &str = "\
        11;7;930101;\"PRIJEM\";\"VKLAD\";1000.00;1000.00;\"\";;\n\
        12;7;930112;\"PRIJEM\";\"PREVOD Z UCTU\";500.50;1500.50;\"DUCHOD\";\"AB\";\"4711\"\n\
        14;7;930131;\"VYDAJ\";\"VYBER\";14.60;1490.00;\"SLUZBY\";;\n\
        13;7;930131;\"PRIJEM\";\"\";4.10;1504.60;\"UROK\";;\n\
        15;7;930202;\"VYBER\";\"VYBER\";2000.00;-510.00;\" \";;\n";

    fn parsed(rows: &str) -> Result<Vec<Row>, Vec<String>> {
        parse(&format!("{COLUMNS}\n{rows}"))
    }

    #[test]
    fn rows_become_transfers_between_customer_and_bank_in_the_order_that_agrees() {
        let (rows, disagreements) = in_order(parsed(MONTH).unwrap());
        assert_eq!(disagreements, []);
        let transfers = transfers_csv(&rows);
        let lines: Vec<&str> = transfers.lines().skip(1).collect();
        assert_eq!(lines[1], "12,2016706,7,50050,203,4,4711,19930112,7");
        assert_eq!(lines[2], "13,1000030,7,410,203,6,0,19930131,1", "interest came before the fee");
        assert_eq!(lines[3], "14,7,1000032,1460,203,8,0,19930131,3", "a fee, though the file calls it a withdrawal");
        assert!(accounts_csv(&rows).ends_with("\n7,203,1,-51000\n"), "overdrawn");
    }

    #[test]
    fn a_rounded_balance_is_named_and_the_amount_still_counts() {
        let rows = "1;7;930101;PRIJEM;VKLAD;100.00;100.00;;;\n\
                    2;7;930131;PRIJEM;;0.40;100.50;UROK;;\n\
                    3;7;930201;PRIJEM;VKLAD;1.00;101.50;;;\n";
        let (rows, disagreements) = in_order(parsed(rows).unwrap());
        assert_eq!(rows.len(), 3);
        let named = disagreements_csv(&disagreements);
        assert!(named.ends_with("difference\n3,2,7,19930131,100.00,0.40,100.40,100.50,0.10\n"), "{named}");
    }

    #[test]
    fn the_importer_names_the_rows_that_disagree_only_in_the_file_with_balances() {
        let (rows, disagreements) = in_order(parsed(&MONTH.replace("1490.00", "1490.10")).unwrap());
        let unbalanced = |csv: String| -> Vec<String> {
            let extract =
                Extract::read(csv.as_bytes(), None::<&[u8]>, &CsvOptions::default(), Origin::File, true).unwrap();
            assert_eq!(extract.problems, []);
            extract.unbalanced.into_iter().map(|problem| problem.key).collect()
        };
        assert_eq!(disagreements.iter().map(|it| it.row.transaction).collect::<Vec<_>>(), [14, 15]);
        assert_eq!(unbalanced(with_balances_csv(&rows)), ["14", "15"]);
        assert!(unbalanced(transfers_csv(&rows)).is_empty());
    }

    #[test]
    fn each_invalid_row_is_reported_with_its_reason() {
        for (row, reason) in [
            ("1;7;930101;PRIJEM;VKLAD;1.005;1.00;;;", "amount: `1.005`"),
            ("1;7;930101;PRIJEM;VKLAD;-1.00;1.00;;;", "amount: `-1.00`"),
            ("1;7;930231;PRIJEM;VKLAD;1.00;1.00;;;", "date: `930231` is not a date in the form YYMMDD"),
            ("1;7;930101;DAR;VKLAD;1.00;1.00;;;", "type: `DAR` is not one of PRIJEM, VYDAJ, VYBER"),
            (
                "1;7;930101;VYDAJ;VKLAD;1.00;1.00;;;",
                "unsupported combination: a debit with operation `VKLAD` and k_symbol ``",
            ),
            ("1;7;930101;PRIJEM;VKLAD;1.00;1.00;HRA;;", "k_symbol: `HRA` is unknown"),
            ("1;7;930101;PRIJEM;PREVOD Z UCTU;1.00;1.00;;ABC;", "bank: `ABC` is not two letters"),
            ("x;7;930101;PRIJEM;VKLAD;1.00;1.00;;;", "trans_id: `x` is not a number"),
            ("1;7;930101", "3 columns instead of 10"),
        ] {
            assert_eq!(parsed(row), Err(vec![format!("line 2: {reason}")]));
        }
        let twice = "1;7;930101;PRIJEM;VKLAD;1.00;1.00;;;\n".repeat(2);
        assert_eq!(parsed(&twice), Err(vec!["line 3: trans_id 1 is already on line 2".into()]));
        assert!(parse("id,amount\n1,2\n").is_err());
    }

    fn agreeing(rows: &[Row], order: impl IntoIterator<Item = usize>) -> usize {
        let mut before = 0;
        let agrees = |index: usize| {
            let agrees = before + rows[index].change == rows[index].balance;
            before = rows[index].balance;
            usize::from(agrees)
        };
        order.into_iter().map(agrees).sum()
    }

    /// Against every permutation of every day, over many small random accounts.
    #[test]
    fn in_no_other_order_do_more_rows_agree() {
        let mut seed = 42u64;
        let mut random = move |n: u64| {
            seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            (seed >> 33) % n
        };
        for _ in 0..500 {
            let mut rows = Vec::new();
            for date in 0..3 {
                for _ in 0..1 + random(4) {
                    let change = random(5) as i64 - 2;
                    let balance = random(4) as i64;
                    rows.push(Row { date, change, balance, ..Row::default() });
                }
            }
            let found = best_order(&rows);
            assert!(found.windows(2).all(|pair| rows[pair[0]].date <= rows[pair[1]].date), "no row leaves its day");
            assert_eq!(agreeing(&rows, found), most_by_trying_all(0, &rows), "{rows:?}");
        }
    }

    fn most_by_trying_all(before: i64, rows: &[Row]) -> usize {
        let Some(first) = rows.first() else { return 0 };
        let begin_with = |index: usize| {
            let mut rest = rows.to_vec();
            let row = rest.remove(index);
            usize::from(before + row.change == row.balance) + most_by_trying_all(row.balance, &rest)
        };
        (0..rows.len()).filter(|index| rows[*index].date == first.date).map(begin_with).max().unwrap_or(0)
    }

    #[test]
    fn equally_good_orders_keep_to_the_file_and_a_day_that_is_too_long_is_read_first_fit() {
        let rows = |balances: &mut dyn Iterator<Item = i64>| -> Vec<Row> {
            balances.map(|balance| Row { change: 1, balance, ..Row::default() }).collect()
        };
        assert_eq!(best_order(&rows(&mut [500, 600, 700].into_iter())), [0, 1, 2]);
        assert_eq!(best_order(&rows(&mut (1..=20).rev())), (0..20).rev().collect::<Vec<_>>());
        assert_eq!(best_order(&[]), [0; 0]);
    }

    #[test]
    fn first_fit_can_name_rows_that_agree_in_another_order() {
        let row = |change, balance| Row { change, balance, ..Row::default() };
        let rows = [row(100, 100), row(-10, 90), row(20, 120), row(-20, 100)];
        assert_eq!((first_fit_disagreements(&rows), agreeing(&rows, best_order(&rows))), (1, 4));
    }
}
