//! Turns events and accounts into the rows of `schema.sql`. The writer inserts the rows of the tables. The
//! verifier expects those rows, and the rows of the views `postings` and `balances`.
//!
//! Invariants
//! * A value is written exactly as PostgreSQL prints it, so that rows can be compared as text.
//! * The rows of events are in the order of their table's key.

use bytes::Bytes;
use jangbu_client::{Account, AccountFlags, Balances, ChangeEvent, EventKind, TransferFlags};
use jangbu_program::{charts::name_of, posting::Posting, text::timestamp_text};

/// The text of a value, or `None` for NULL.
pub(super) type Value = Option<String>;

/// The values of a table's columns, in the order of `Table::columns`.
pub(super) type Row = Vec<Value>;

/// A table or a view.
pub(super) struct Table {
    pub(super) name: &'static str,
    /// The columns, as SQL lists them. Those of the key come first.
    pub(super) columns: &'static str,
    pub(super) key: &'static [KeyType],
}

#[derive(Clone, Copy)]
pub(super) enum KeyType {
    Integer,
    Text,
}

impl Table {
    pub(super) fn column_names(&self) -> impl Iterator<Item = &'static str> {
        self.columns.split(", ")
    }
}

/// Some rows of one table.
pub(super) struct Rows {
    pub(super) table: &'static Table,
    pub(super) rows: Vec<Row>,
}

impl Rows {
    pub(super) fn new(table: &'static Table, rows: impl IntoIterator<Item = Row>) -> Rows {
        Rows { table, rows: rows.into_iter().collect() }
    }

    pub(super) fn encode(self) -> EncodedRows {
        EncodedRows { table: self.table, text: Bytes::from(copy_text(&self.rows)) }
    }
}

/// Some rows of one table, in the text format of `COPY`.
pub(super) struct EncodedRows {
    pub(super) table: &'static Table,
    pub(super) text: Bytes,
}

/// The tables whose rows come from events.
pub(super) const EVENT_TABLES: [&Table; 2] = [&TRANSFERS, &EXPIRIES];

/// Returns the rows of events, for each of `EVENT_TABLES`.
pub(super) fn of_events(events: &[ChangeEvent]) -> [Rows; 2] {
    let [mut transfers, mut expiries] = EVENT_TABLES.map(|table| Rows::new(table, []));
    for event in events {
        match event.kind {
            EventKind::Expired => expiries.rows.push(expiry(event)),
            _ => transfers.rows.push(transfer(event)),
        }
    }
    [transfers, expiries]
}

const TRANSFERS: Table = Table {
    name: "transfers",
    columns: "event_number, id, kind, debit_account_id, credit_account_id, amount, ledger, code, flags, pending_id, \
        original_id, overdraft_limit, closed_until_ns, user_data_128, user_data_64, user_data_32, reference, memo, \
        booked_at, booked_at_ns, effective_at, effective_at_ns, expires_at, transaction_id, step, refund_id, item, \
        role, event_timestamp_ns, author",
    key: &[KeyType::Integer],
};

fn transfer(event: &ChangeEvent) -> Row {
    let transfer = &event.transfer;
    let shared = transfer.shared_fields();
    let leg = transfer.text.leg();
    vec![
        value(event.number),
        value(transfer.id),
        value(kind(event)),
        value(transfer.debit_account_id.0),
        value(transfer.credit_account_id.0),
        value(transfer.amount.0),
        value(transfer.ledger),
        value(transfer.code),
        array(transfer.flags.names()),
        optional(shared.pending_id),
        optional(shared.original_id),
        shared.limit.and_then(|limit| value(limit.0)),
        shared.closed_until.and_then(value),
        optional(shared.user_data_128),
        optional(shared.user_data_64),
        optional(transfer.user_data_32),
        optional(transfer.text.reference()),
        optional(transfer.text.memo()),
        time(transfer.timestamp),
        value(transfer.timestamp),
        time(transfer.effective_at()),
        value(transfer.effective_at()),
        transfer.expires_at().and_then(time),
        leg.and_then(|leg| value(leg.transaction_id.as_str())),
        leg.and_then(|leg| value(leg.step.name())),
        leg.and_then(|leg| optional(leg.refund_id.as_str())),
        leg.and_then(|leg| optional(leg.item.as_str())),
        leg.and_then(|leg| value(leg.role.name())),
        value(event.timestamp),
        value(event.author.as_str()),
    ]
}

fn kind(event: &ChangeEvent) -> &'static str {
    let flags = event.transfer.flags;
    match event.kind {
        EventKind::Pending | EventKind::Expired => "hold",
        EventKind::Posted => "post",
        EventKind::Voided => "void",
        EventKind::SinglePhase if flags.contains(TransferFlags::REFUND) => "refund",
        EventKind::SinglePhase if flags.intersects(TransferFlags::CONTROL) => "control",
        EventKind::SinglePhase => "transfer",
    }
}

const EXPIRIES: Table = Table {
    name: "expiries",
    columns: "event_number, pending_id, ledger, transaction_id, expired_at, expired_at_ns",
    key: &[KeyType::Integer],
};

fn expiry(event: &ChangeEvent) -> Row {
    let hold = &event.transfer;
    vec![
        value(event.number),
        value(hold.id),
        value(hold.ledger),
        hold.text.leg().and_then(|leg| value(leg.transaction_id.as_str())),
        time(event.timestamp),
        value(event.timestamp),
    ]
}

pub(super) const POSTINGS: Table = Table {
    name: "postings",
    columns: "event_number, account_id, amount, ledger, code, booked_at, booked_at_ns, effective_at, effective_at_ns, \
        transfer_id, counter_account_id, is_refund, reference, memo, transaction_id, step, item, role",
    key: &[KeyType::Integer, KeyType::Text],
};

/// Returns the rows that the view `postings` must have for these events.
pub(super) fn postings(events: &[ChangeEvent]) -> Vec<Row> {
    let mut rows = Vec::new();
    for event in events {
        if let Some(mut sides) = Posting::of(event.number, &event.transfer) {
            sides.sort_by_key(|side| side.account_id.0.to_string());
            rows.extend(sides.iter().map(posting));
        }
    }
    rows
}

fn posting(posting: &Posting<'_>) -> Row {
    vec![
        value(posting.event_number),
        value(posting.account_id.0),
        value(posting.amount),
        value(posting.ledger),
        value(posting.code),
        time(posting.booked_at),
        value(posting.booked_at),
        time(posting.effective_at),
        value(posting.effective_at),
        value(posting.transfer_id),
        value(posting.counter_account_id.0),
        boolean(posting.is_refund),
        optional(posting.reference),
        optional(posting.memo),
        posting.leg.and_then(|leg| value(leg.transaction_id.as_str())),
        posting.leg.and_then(|leg| value(leg.step.name())),
        posting.leg.and_then(|leg| optional(leg.item.as_str())),
        posting.leg.and_then(|leg| value(leg.role.name())),
    ]
}

pub(super) const ACCOUNTS: Table = Table {
    name: "accounts",
    columns: "id, ledger, code, reference, memo, user_data_128, user_data_64, user_data_32, flags, created_at, \
        created_at_ns, author",
    key: &[KeyType::Text],
};

pub(super) fn of_accounts(accounts: &[Account]) -> Rows {
    Rows::new(&ACCOUNTS, accounts.iter().map(account))
}

fn account(account: &Account) -> Row {
    let permanent_flags = account.flags.without(AccountFlags::CLOSED).without(AccountFlags::FROZEN);
    vec![
        value(account.id.0),
        value(account.ledger),
        value(account.code),
        optional(account.text.reference()),
        optional(account.text.memo()),
        optional(account.user_data_128),
        optional(account.user_data_64),
        optional(account.user_data_32),
        array(permanent_flags.names()),
        time(account.timestamp),
        value(account.timestamp),
        value(account.author.as_str()),
    ]
}

pub(super) const BALANCES: Table = Table {
    name: "balances",
    columns: "account_id, debits_posted, credits_posted, debits_pending, credits_pending, balance, unique_name",
    key: &[KeyType::Text],
};

pub(super) fn balance(account: &Account, balances: &Balances) -> Row {
    let debits = balances.debits_posted.0;
    let credits = balances.credits_posted.0;
    let sign = if credits < debits { "-" } else { "" };
    vec![
        value(account.id.0),
        value(debits),
        value(credits),
        value(balances.debits_pending.0),
        value(balances.credits_pending.0),
        Some(format!("{sign}{}", credits.abs_diff(debits))),
        name_of(account).and_then(value),
    ]
}

pub(super) fn value(value: impl ToString) -> Value {
    Some(value.to_string())
}

/// Returns NULL for zero and for the empty string, which stand for an absent field in the ledger.
pub(super) fn optional<T: Default + PartialEq + ToString>(field: T) -> Value {
    if field == T::default() { None } else { value(field) }
}

pub(super) fn boolean(is_true: bool) -> Value {
    value(if is_true { "t" } else { "f" })
}

/// Returns an array of words that need no quotes.
fn array(words: impl Iterator<Item = &'static str>) -> Value {
    let words: Vec<&str> = words.collect();
    Some(format!("{{{}}}", words.join(",")))
}

/// Returns a `timestamptz`. It is rounded down to microseconds, because rounding up could move it into the next day.
fn time(nanoseconds: u64) -> Value {
    match nanoseconds - nanoseconds % 1_000 {
        0 => value("1970-01-01 00:00:00+00"),
        rounded => Some(timestamp_text(rounded).replace('T', " ").replace('Z', "+00")),
    }
}

/// Encodes rows in the text format of `COPY`.
fn copy_text(rows: &[Row]) -> Vec<u8> {
    let mut text = Vec::new();
    for row in rows {
        for (index, value) in row.iter().enumerate() {
            if index > 0 {
                text.push(b'\t');
            }
            match value {
                Some(value) => push_escaped(&mut text, value),
                None => text.extend(br"\N"),
            }
        }
        text.push(b'\n');
    }
    text
}

fn push_escaped(text: &mut Vec<u8>, value: &str) {
    for byte in value.bytes() {
        match byte {
            b'\\' => text.extend(br"\\"),
            b'\t' => text.extend(br"\t"),
            b'\n' => text.extend(br"\n"),
            b'\r' => text.extend(br"\r"),
            _ => text.push(byte),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_rounded_down_and_written_as_postgresql_prints_it() {
        assert_eq!(time(999), value("1970-01-01 00:00:00+00"));
        assert_eq!(time(1_500_000_000), value("1970-01-01 00:00:01.5+00"));
        assert_eq!(time(86_399_999_999_999), value("1970-01-01 23:59:59.999999+00"));
        assert_eq!(time(u64::MAX), value("2554-07-21 23:34:33.709551+00"));
    }

    #[test]
    fn no_text_is_taken_for_null_or_a_separator() {
        let row = vec![value(r"\N"), None, value("a\tb\r\n")];
        assert_eq!(copy_text(&[row]), b"\\\\N\t\\N\ta\\tb\\r\\n\n");
    }
}
