//! `--verify` compares one snapshot of a copy with the cluster, and prints each difference.
//!
//! Each table is read in the order of its key, and merged with the rows that the cluster's events and accounts make.
//! The expected balances are the ledger's own, which each event carries, and are not sums of these rows.
//!
//! Memory holds one page of each table and the balances of each account, however many events there are.

use std::collections::{BTreeMap, VecDeque};

use jangbu_client::{AccountId, Balances, Client, Cursor, EVENTS_MAX};
use jangbu_program::{
    Failure,
    failure::Kind,
    postgres::{Role, Servers},
    program, progress,
};
use serde_json::json;

use super::{
    Options,
    books::{AccountCursor, Books, history_changed},
    database::{Database, State},
    declarations,
    rows::{self, ACCOUNTS, BALANCES, EVENT_TABLES, KeyType, POSTINGS, Row, Rows, Table, Value},
};
use crate::source::{ALL_LEDGERS, describe_ledger};

/// Begins the snapshot. It is idle while the cluster is read, and each of its cursors is read to the end.
const BEGIN_SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;
    SET LOCAL idle_in_transaction_session_timeout = 0;
    SET LOCAL cursor_tuple_fraction = 1";

/// The number of rows that are fetched from a table at a time.
const FETCH_ROWS: usize = 2_000;

pub(super) async fn run(client: Client, servers: &Servers, options: &Options) -> Result<(), Failure> {
    let (_, session) = servers.connect(Role::Any).await?;
    let database = Database::open(session, &options.schema).await?;
    database.run(BEGIN_SNAPSHOT).await?;
    let Some(state) = database.state().await? else {
        return Err(Failure::usage(format!("the schema {} doesn't contain a copy", options.schema))
            .advise("check the database and --schema; to create a copy, run the command without --verify"));
    };
    // The caller sets the scope, because whoever has deleted a ledger's rows can also change the stored scope.
    state.check_ledger(options.ledger.unwrap_or(ALL_LEDGERS))?;
    check_default_time_zone(&database).await?;
    let latest = client.latest_cursor().await?;

    let books = Books { client, ledger: state.ledger, retries: None };
    let mut verifier = Verifier {
        books,
        database: &database,
        balances: BTreeMap::new(),
        accounts_behind: 0,
        events_count: 0,
        differences_count: 0,
    };
    verifier.list_accounts(state.position.account).await?;
    verifier.compare_events(state.position.event).await?;
    verifier.compare_accounts().await?;
    verifier.compare_declarations().await?;
    verifier.conclude(&state, latest)
}

/// Checks the time zone in `settings`, which the operator sets with SQL.
async fn check_default_time_zone(database: &Database) -> Result<(), Failure> {
    let rows = database.run("SELECT time_zone FROM settings").await?;
    let zones: Vec<&str> = rows.iter().filter_map(|row| row[0].as_deref()).collect();
    match database.unusable_time_zones(&zones).await?.first() {
        Some(zone) => Err(Failure::usage(format!("settings: {}", declarations::unusable_zone(zone)))),
        None => Ok(()),
    }
}

struct Verifier<'a> {
    books: Books,
    database: &'a Database,
    /// The accounts that the copy must have, each with its balances after the events that were compared so far.
    balances: BTreeMap<AccountId, Balances>,
    /// The number of the cluster's accounts after the copy's last account.
    accounts_behind: usize,
    events_count: usize,
    differences_count: u64,
}

impl Verifier<'_> {
    /// Finds the cluster's accounts up to the copy's last account, and counts the later ones.
    async fn list_accounts(&mut self, last: AccountCursor) -> Result<(), Failure> {
        // This read only checks that the cluster has the last account.
        self.books.accounts_after(last).await?;
        let mut cursor = AccountCursor::START;
        loop {
            let page = self.books.accounts_after(cursor).await?;
            for account in &page.accounts {
                if account.timestamp <= last.timestamp {
                    self.balances.insert(account.id, Balances::default());
                } else {
                    self.accounts_behind += 1;
                }
            }
            cursor = page.cursor;
            if !page.has_more {
                return Ok(());
            }
        }
    }

    /// Compares the tables of events and the view `postings` with the cluster's events up to `last`.
    async fn compare_events(&mut self, last: Cursor) -> Result<(), Failure> {
        if self.books.last_event_until(last).await? != last {
            return Err(history_changed(format!("event {last}")));
        }
        let mut comparisons = Vec::new();
        for table in EVENT_TABLES {
            comparisons.push(Comparison::open(self.database, table).await?);
        }
        let mut postings = Comparison::open(self.database, &POSTINGS).await?;

        let end = last.next_number();
        let bar = progress::bar("comparing events", end);
        let mut cursor = Cursor::START;
        let mut stream = self.books.follow(cursor);
        while cursor.next_number() < end {
            let mut page = self.books.events(&mut stream, cursor).await?;
            page.events.retain(|event| event.number < end);
            for (comparison, expected) in comparisons.iter_mut().zip(rows::of_events(&page.events)) {
                comparison.expect(expected.rows).await?;
            }
            postings.expect(rows::postings(&page.events)).await?;
            for account in page.events.iter().flat_map(|event| [&event.debit_account, &event.credit_account]) {
                let was_listed = self.balances.insert(account.id, account.balances()).is_some();
                if !was_listed {
                    self.report_account_beyond_position(account.id)?;
                }
            }
            self.events_count += page.events.len();
            cursor = page.cursor;
            bar.set_position(cursor.next_number());
        }
        bar.finish_and_clear();

        for comparison in comparisons {
            self.differences_count += comparison.finish().await?;
        }
        self.differences_count += postings.finish().await?;
        Ok(())
    }

    /// Reports a position that the publisher can't have written: it copies an account no later than its first event.
    fn report_account_beyond_position(&mut self, AccountId(id): AccountId) -> Result<(), Failure> {
        self.differences_count += 1;
        let details = json!({
            "table": "publisher_state",
            "key": {},
            "difference": "account_beyond_position",
            "account_id": id.to_string(),
        });
        program::print(
            &details,
            &format!("publisher_state: account {id} has a copied event, but is beyond the position"),
        )
    }

    /// Compares the table `accounts` and the view `balances`.
    async fn compare_accounts(&mut self) -> Result<(), Failure> {
        let mut ids: Vec<AccountId> = self.balances.keys().copied().collect();
        ids.sort_by_cached_key(|id| id.0.to_string());

        let bar = progress::bar("comparing accounts", ids.len() as u64);
        let mut accounts = Comparison::open(self.database, &ACCOUNTS).await?;
        let mut balances = Comparison::open(self.database, &BALANCES).await?;
        for ids in ids.chunks(EVENTS_MAX) {
            let found = self.books.client.lookup_accounts(ids).await?.value;
            accounts.expect(rows::of_accounts(&found).rows).await?;
            balances.expect(found.iter().map(|account| rows::balance(account, &self.balances[&account.id]))).await?;
            bar.inc(ids.len() as u64);
        }
        bar.finish_and_clear();
        self.differences_count += accounts.finish().await?;
        self.differences_count += balances.finish().await?;
        Ok(())
    }

    /// Compares the copy with the current declarations. The rows from a names file have nothing to be compared with.
    async fn compare_declarations(&mut self) -> Result<(), Failure> {
        let declared = self.books.declarations().await?;
        for Rows { table, rows } in declarations::rows_of(&declared) {
            let condition = if table.name == "ledgers" { "revision IS NOT NULL" } else { "true" };
            let mut comparison = Comparison::open_where(self.database, table, condition).await?;
            comparison.expect(rows).await?;
            self.differences_count += comparison.finish().await?;
        }
        Ok(())
    }

    /// Prints the summary, and fails if there was a difference. `latest` was the cluster's last event at the start.
    fn conclude(&self, state: &State, latest: Cursor) -> Result<(), Failure> {
        let Verifier { accounts_behind, events_count, differences_count, .. } = *self;
        let scope = describe_ledger(state.ledger);
        let accounts_count = self.balances.len();
        let cursor = state.position.event;
        let events_behind = latest.next_number().saturating_sub(cursor.next_number());
        let caught_up = match state.age {
            Some(age) => format!("was last caught up {} s ago", age.as_secs()),
            None => "has not caught up yet".to_owned(),
        };
        let summary = json!({
            "ledger": (state.ledger != ALL_LEDGERS).then_some(state.ledger),
            "cursor": cursor.to_string(),
            "events": events_count,
            "accounts": accounts_count,
            "differences": differences_count,
            "events_behind": events_behind,
            "accounts_behind": accounts_behind,
            "seconds_since_caught_up": state.age.map(|age| age.as_secs()),
        });
        let text = format!(
            "Compared {events_count} events up to {cursor}, and {accounts_count} accounts, of {scope}. \
             Differences: {differences_count}.\n\
             The copy is {events_behind} events and {accounts_behind} accounts behind the cluster, and {caught_up}."
        );
        program::print(&summary, &text)?;
        if differences_count == 0 {
            return Ok(());
        }
        Err(Failure::new(Kind::Unhealthy, "the copy differs from the cluster").advise(
            "find out what modified the copy; then correct these rows, or create a new copy with a different \
                 --schema",
        ))
    }
}

/// The value of one column of a key. It sorts as the query of a `Comparison` does.
#[derive(PartialEq, PartialOrd)]
enum KeyValue<'a> {
    Integer(Option<i64>),
    Text(Option<&'a str>),
}

fn key<'a>(table: &Table, row: &'a Row) -> impl Iterator<Item = KeyValue<'a>> {
    table.key.iter().zip(row).map(|(key_type, value)| match key_type {
        KeyType::Integer => KeyValue::Integer(value.as_deref().and_then(|text| text.parse().ok())),
        KeyType::Text => KeyValue::Text(value.as_deref()),
    })
}

/// The merge of one table with the rows that are expected in it.
struct Comparison<'a> {
    database: &'a Database,
    table: &'static Table,
    /// The rows that were fetched, and are not yet compared.
    fetched: VecDeque<Row>,
    has_more: bool,
    differences_count: u64,
}

impl<'a> Comparison<'a> {
    async fn open(database: &'a Database, table: &'static Table) -> Result<Comparison<'a>, Failure> {
        Comparison::open_where(database, table, "true").await
    }

    /// Begins to compare only the rows that meet an SQL condition.
    async fn open_where(
        database: &'a Database,
        table: &'static Table,
        condition: &str,
    ) -> Result<Comparison<'a>, Failure> {
        let Table { name, columns, key } = table;
        let key_columns: Vec<&str> = table.column_names().take(key.len()).collect();
        let query = format!("SELECT {columns} FROM {name} WHERE {condition} ORDER BY {}", key_columns.join(", "));
        database.run(&format!("DECLARE {name} NO SCROLL CURSOR FOR {query}")).await?;
        Ok(Comparison { database, table, fetched: VecDeque::new(), has_more: true, differences_count: 0 })
    }

    /// Compares the next expected rows, which are in the order of the key. A second row with one key is an extra row.
    async fn expect(&mut self, rows: impl IntoIterator<Item = Row>) -> Result<(), Failure> {
        let table = self.table;
        for expected in rows {
            while let Some(extra) = self.next_if(|row| key(table, row).lt(key(table, &expected))).await? {
                self.report_row("extra", &extra)?;
            }
            match self.next_if(|row| key(table, row).eq(key(table, &expected))).await? {
                Some(found) if found == expected => {}
                Some(found) => self.report_columns(&found, &expected)?,
                None => self.report_row("missing", &expected)?,
            }
        }
        Ok(())
    }

    /// Reports all remaining rows as extra, and returns the number of differences in the table.
    async fn finish(mut self) -> Result<u64, Failure> {
        while let Some(extra) = self.next_if(|_| true).await? {
            self.report_row("extra", &extra)?;
        }
        Ok(self.differences_count)
    }

    /// Takes the table's next row, if it meets a condition.
    async fn next_if(&mut self, condition: impl FnOnce(&Row) -> bool) -> Result<Option<Row>, Failure> {
        if self.fetched.is_empty() && self.has_more {
            self.fetched = self.database.run(&format!("FETCH {FETCH_ROWS} FROM {}", self.table.name)).await?.into();
            self.has_more = self.fetched.len() == FETCH_ROWS;
        }
        Ok(if self.fetched.front().is_some_and(condition) { self.fetched.pop_front() } else { None })
    }

    fn report_row(&mut self, difference: &str, row: &Row) -> Result<(), Failure> {
        let values: BTreeMap<&str, &Value> = self.table.column_names().zip(row).collect();
        self.report(row, json!({"difference": difference, "row": values}), &format!("{difference} row"))
    }

    fn report_columns(&mut self, found_row: &Row, expected_row: &Row) -> Result<(), Failure> {
        let values = found_row.iter().zip(expected_row);
        for (column, (found, expected)) in self.table.column_names().zip(values) {
            if found != expected {
                let details = json!({"difference": "altered", "column": column, "found": found, "expected": expected});
                let text = format!("{column} is {}, expected {}", show(found), show(expected));
                self.report(expected_row, details, &text)?;
            }
        }
        Ok(())
    }

    /// Prints one difference, with the table and the key of its row.
    fn report(&mut self, row: &Row, mut details: serde_json::Value, text: &str) -> Result<(), Failure> {
        self.differences_count += 1;
        let mut place = self.table.name.to_owned();
        details["table"] = json!(self.table.name);
        details["key"] = json!({});
        for (column, value) in self.table.column_names().zip(row).take(self.table.key.len()) {
            place += &format!(" {column}={}", show(value));
            details["key"][column] = json!(value);
        }
        program::print(&details, &format!("{place}: {text}"))
    }
}

/// Formats a value for a line of the report. Whatever isn't a number is quoted and escaped.
fn show(value: &Value) -> String {
    match value {
        None => "NULL".to_owned(),
        Some(number) if number.trim_start_matches('-').parse::<u128>().is_ok() => number.clone(),
        Some(text) => format!("{text:?}"),
    }
}
