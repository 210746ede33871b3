//! Columns of the exported tables: every field of a record, under its name.
//!
//! Not here: how a file format writes them (`table/csv.rs`, `table/parquet.rs`).

use std::{borrow::Cow, ops::Deref};

use jangbu_ledger::{Account, AccountFlags, Amount, Author, Leg, Text, Transfer, TransferFlags, TransferId};
use jangbu_program::charts::name_of;

use super::names::Names;

/// A row of a table.
pub trait Row: Clone + Send + Sync + 'static {
    const TABLE: &'static str;
    const COLUMNS: &'static [Column<Self>];
    /// The text columns follow the numeric `COLUMNS`.
    const TEXT_COLUMNS: &'static [TextColumn<Self>];
    /// The columns of names come last.
    const NAME_COLUMNS: &'static [NameColumn<Self>] = &[];

    fn column_names() -> Vec<&'static str> {
        let texts = Self::TEXT_COLUMNS.iter().map(|column| column.name);
        let names = Self::NAME_COLUMNS.iter().map(|column| column.name);
        Self::COLUMNS.iter().map(|column| column.name).chain(texts).chain(names).collect()
    }

    /// Returns whether the row's amount is written as a negative number. Its column returns the absolute value.
    fn has_negative_amount(&self) -> bool {
        false
    }
}

/// A field of a record, as a number of up to 128 bits.
pub struct Column<R: 'static> {
    pub name: &'static str,
    pub kind: Kind,
    pub get: fn(&R) -> u128,
}

impl<R> Column<R> {
    /// Defines a column whose number is computed from the row.
    pub(super) const fn derived(name: &'static str, kind: Kind, get: fn(&R) -> u128) -> Column<R> {
        Column { name, kind, get }
    }
}

/// A field of a record that is text.
pub struct TextColumn<R: 'static> {
    pub name: &'static str,
    pub get: fn(&R) -> Cow<'_, str>,
}

/// The name of a record's ledger, kind or account. It is written as text, and is empty if there is no such name.
pub struct NameColumn<R: 'static> {
    pub name: &'static str,
    pub get: for<'a> fn(&'a R, &'a Names) -> &'a str,
}

/// The type of a numeric column, which decides how each file format writes it.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// A value that may use all of its 128 bits, and isn't summed.
    Id,
    /// An amount of money, of 128 bits.
    Amount,
    /// An unsigned integer with this number of bits: 8, 16, 32 or 64.
    Number(u32),
    /// A set of flags in 16 bits, which is written as their names. The function joins the names by `|`.
    Flags(fn(u128) -> String),
    /// A time in nanoseconds since 1970, which is written as a timestamp, rounded down to microseconds.
    Time,
    /// A number that is 1 for true and 0 for false.
    Boolean,
}

/// The expiry of a pending transfer, which is an event but no transfer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expiry {
    pub pending_id: TransferId,
    /// The log time at which the pending transfer expired.
    pub timestamp: u64,
}

const ACCOUNT_FLAGS: Kind = Kind::Flags(|bits| names(AccountFlags(bits as u16).names()));

const TRANSFER_FLAGS: Kind = Kind::Flags(|bits| names(TransferFlags(bits as u16).names()));

fn names(names: impl Iterator<Item = &'static str>) -> String {
    names.collect::<Vec<_>>().join("|")
}

/// Defines the column of a record's field. The third argument `newtype` says that a newtype wraps the field's number.
macro_rules! column {
    ($name:ident, $kind:expr, newtype) => {
        Column { name: stringify!($name), kind: $kind, get: |record| record.$name.0.into() }
    };
    ($name:ident, $kind:expr) => {
        Column { name: stringify!($name), kind: $kind, get: |record| record.$name.into() }
    };
}

impl Row for Account {
    const TABLE: &'static str = "accounts";
    const COLUMNS: &'static [Column<Account>] = &[
        column!(id, Kind::Id, newtype),
        column!(debits_pending, Kind::Amount, newtype),
        column!(debits_posted, Kind::Amount, newtype),
        column!(credits_pending, Kind::Amount, newtype),
        column!(credits_posted, Kind::Amount, newtype),
        column!(user_data_128, Kind::Id),
        column!(user_data_64, Kind::Number(64)),
        column!(user_data_32, Kind::Number(32)),
        column!(ledger, Kind::Number(32)),
        column!(code, Kind::Number(16)),
        column!(flags, ACCOUNT_FLAGS, newtype),
        column!(timestamp, Kind::Number(64)),
        column!(limit, Kind::Amount, newtype),
    ];

    const TEXT_COLUMNS: &'static [TextColumn<Account>] = &[
        TextColumn { name: "reference", get: |row| row.text.reference().into() },
        TextColumn { name: "memo", get: |row| row.text.memo().into() },
        TextColumn { name: "author", get: |row| row.author.as_str().into() },
    ];

    const NAME_COLUMNS: &'static [NameColumn<Account>] = &[
        NameColumn { name: "ledger_name", get: |row, names| names.ledger(row.ledger) },
        NameColumn { name: "kind", get: |row, names| names.account_kind(row.ledger, row.code) },
        NameColumn { name: "name", get: |row, _| name_of(row).unwrap_or_default() },
    ];
}

/// A row of the table of transfers. It dereferences to its transfer, which has all other columns.
#[derive(Clone, Debug)]
pub struct TransferRow {
    pub transfer: Transfer,
    pub author: Author,
}

impl Deref for TransferRow {
    type Target = Transfer;

    fn deref(&self) -> &Transfer {
        &self.transfer
    }
}

impl Row for TransferRow {
    const TABLE: &'static str = "transfers";
    const COLUMNS: &'static [Column<TransferRow>] = &[
        column!(id, Kind::Id, newtype),
        column!(debit_account_id, Kind::Id, newtype),
        column!(credit_account_id, Kind::Id, newtype),
        column!(amount, Kind::Amount, newtype),
        Column::derived("pending_id", Kind::Id, |row| row.shared_fields().pending_id.0),
        Column::derived("user_data_128", Kind::Id, |row| row.shared_fields().user_data_128),
        Column::derived("user_data_64", Kind::Number(64), |row| row.shared_fields().user_data_64.into()),
        column!(user_data_32, Kind::Number(32)),
        column!(timeout, Kind::Number(32)),
        column!(ledger, Kind::Number(32)),
        column!(code, Kind::Number(16)),
        column!(flags, TRANSFER_FLAGS, newtype),
        column!(timestamp, Kind::Number(64)),
        Column::derived("original_id", Kind::Id, |row| row.shared_fields().original_id.0),
        // "Unlimited" is 2^128 - 1, which no Parquet decimal holds, and the transfer is in every later export.
        Column::derived("limit", Kind::Id, |row| row.limit().unwrap_or(Amount::ZERO).0),
        Column::derived("closed_until", Kind::Number(64), |row| row.closed_until().unwrap_or(0).into()),
        Column::derived("effective_at", Kind::Number(64), |row| row.effective_at().into()),
        Column::derived("leg_index", Kind::Number(8), |row| row.text.leg().map_or(0, |leg| leg.index.into())),
        Column::derived("leg_count", Kind::Number(8), |row| row.text.leg().map_or(0, |leg| leg.count.into())),
    ];

    const TEXT_COLUMNS: &'static [TextColumn<TransferRow>] = &[
        TextColumn { name: "reference", get: |row| row.text.reference().into() },
        TextColumn { name: "memo", get: |row| row.text.memo().into() },
        TextColumn { name: "transaction_id", get: |row| leg_text(&row.text, |leg| leg.transaction_id.as_str()) },
        TextColumn { name: "step", get: |row| leg_text(&row.text, |leg| leg.step.name()) },
        TextColumn { name: "refund_id", get: |row| leg_text(&row.text, |leg| leg.refund_id.as_str()) },
        TextColumn { name: "item", get: |row| leg_text(&row.text, |leg| leg.item.as_str()) },
        TextColumn { name: "role", get: |row| leg_text(&row.text, |leg| leg.role.name()) },
        TextColumn {
            name: "fingerprint",
            get: |row| match row.text.leg().and_then(|leg| leg.fingerprint) {
                Some(fingerprint) => fingerprint.to_string().into(),
                None => "".into(),
            },
        },
        TextColumn { name: "author", get: |row| row.author.as_str().into() },
    ];

    const NAME_COLUMNS: &'static [NameColumn<TransferRow>] = &[
        NameColumn { name: "ledger_name", get: |row, names| names.ledger(row.ledger) },
        NameColumn { name: "kind", get: |row, names| names.transfer_kind(row.ledger, row.code) },
        NameColumn { name: "debit_account_name", get: |row, names| names.account(row.debit_account_id) },
        NameColumn { name: "credit_account_name", get: |row, names| names.account(row.credit_account_id) },
    ];
}

/// Returns a field of a leg, or empty text if the transfer is not a leg.
pub(super) fn leg_text(text: &Text, field: fn(&Leg) -> &str) -> Cow<'_, str> {
    text.leg().map_or("", field).into()
}

/// Returns the limit that a number in the column `limit` stands for. A transfer that sets no limit has 0 there.
pub(crate) fn limit_in_cell(cell: u128, flags: TransferFlags) -> Option<Amount> {
    if cell == 0 && !flags.contains(TransferFlags::SETTING_LIMIT) { None } else { Some(Amount(cell)) }
}

impl Row for Expiry {
    const TABLE: &'static str = "expiries";
    const COLUMNS: &'static [Column<Expiry>] =
        &[column!(pending_id, Kind::Id, newtype), column!(timestamp, Kind::Number(64))];
    const TEXT_COLUMNS: &'static [TextColumn<Expiry>] = &[];
}
