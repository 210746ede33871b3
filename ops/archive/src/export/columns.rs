//! Columns of the exported tables: every field of a record, under its name.
//!
//! Not here: how a file format writes them (`table/csv.rs`, `table/parquet.rs`).

use std::borrow::Cow;

use jangbu_ledger::{
    Account, AccountFlags, AccountId, Amount, Invalid, Leg, LegRole, Name, SharedFields, StepKind, Text, Transfer,
    TransferFlags, TransferId,
};

use crate::text;

/// A row of a table.
pub trait Row: Clone + Send + Sync + 'static {
    const TABLE: &'static str;
    const COLUMNS: &'static [Column<Self>];
    /// The text columns follow the numeric `COLUMNS`.
    const TEXT_COLUMNS: &'static [TextColumn<Self>];

    fn column_names() -> Vec<&'static str> {
        let texts = Self::TEXT_COLUMNS.iter().map(|column| column.name);
        Self::COLUMNS.iter().map(|column| column.name).chain(texts).collect()
    }

    /// Returns whether the row's amount is written as a negative number. Its column returns the absolute value.
    fn has_negative_amount(&self) -> bool {
        false
    }
}

/// A row that an import reads back.
pub trait Record: Row + Default {
    /// Sets the record's text from the cells of its row. All other fields are set already.
    fn set_text(&mut self, numbers: &[u128], texts: &[String]) -> Result<(), Invalid>;

    /// Returns the record that has these numbers in the order of `COLUMNS`, and texts in that of `TEXT_COLUMNS`.
    fn from_cells(numbers: &[u128], texts: &[String]) -> Result<Self, Invalid> {
        let mut record = Self::default();
        // The flags are set first, because they decide which other fields a transfer can have.
        if let Some(place) = Self::COLUMNS.iter().position(|column| matches!(column.kind, Kind::Flags(_))) {
            (Self::COLUMNS[place].set)(&mut record, numbers[place])?;
        }
        for (column, number) in Self::COLUMNS.iter().zip(numbers) {
            (column.set)(&mut record, *number)?;
        }
        record.set_text(numbers, texts)?;
        Ok(record)
    }
}

/// A field of a record, as a number of up to 128 bits.
pub struct Column<R: 'static> {
    pub name: &'static str,
    pub kind: Kind,
    pub get: fn(&R) -> u128,
    /// Sets the field to a number of at most `kind.max()`. Fails if the field doesn't fit the record's flags.
    set: fn(&mut R, u128) -> Result<(), Invalid>,
}

impl<R> Column<R> {
    /// Defines a column that sets no field when it is read.
    pub(super) const fn derived(name: &'static str, kind: Kind, get: fn(&R) -> u128) -> Column<R> {
        Column { name, kind, get, set: |_, _| Ok(()) }
    }
}

/// A field of a record that is text.
pub struct TextColumn<R: 'static> {
    pub name: &'static str,
    pub get: fn(&R) -> Cow<'_, str>,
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
    /// A set of flags in 16 bits, which is written as their names.
    Flags(Names),
    /// A time in nanoseconds since 1970, which is written as a timestamp, rounded down to microseconds.
    Time,
    /// A number that is 1 for true and 0 for false.
    Boolean,
}

/// The conversions between the bits of flags and their names, joined by `|`.
#[derive(Clone, Copy, Debug)]
pub struct Names {
    pub to_text: fn(u128) -> String,
    pub from_text: fn(&str) -> Result<u128, String>,
}

impl Kind {
    pub fn max(self) -> u128 {
        match self {
            Kind::Id | Kind::Amount => u128::MAX,
            Kind::Number(bits) => (1 << bits) - 1,
            Kind::Flags(_) => u128::from(u16::MAX),
            Kind::Time => u128::from(u64::MAX),
            Kind::Boolean => 1,
        }
    }
}

/// The expiry of a pending transfer, which is an event but no transfer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expiry {
    pub pending_id: TransferId,
    /// The log time at which the pending transfer expired.
    pub timestamp: u64,
}

const ACCOUNT_FLAGS: Kind = Kind::Flags(Names {
    to_text: |bits| names(AccountFlags(bits as u16).names()),
    from_text: |text| text::account_flags(text).map(|flags| flags.0.into()),
});

const TRANSFER_FLAGS: Kind = Kind::Flags(Names {
    to_text: |bits| names(TransferFlags(bits as u16).names()),
    from_text: |text| text::transfer_flags(text).map(|flags| flags.0.into()),
});

fn names(names: impl Iterator<Item = &'static str>) -> String {
    names.collect::<Vec<_>>().join("|")
}

/// Defines the column of a record's field. The optional third argument is the newtype that wraps the field's number.
macro_rules! column {
    ($name:ident, $kind:expr, $type:ident) => {
        Column {
            name: stringify!($name),
            kind: $kind,
            get: |record| record.$name.0.into(),
            set: |record, number| {
                record.$name = $type(number as _);
                Ok(())
            },
        }
    };
    ($name:ident, $kind:expr) => {
        Column {
            name: stringify!($name),
            kind: $kind,
            get: |record| record.$name.into(),
            set: |record, number| {
                record.$name = number as _;
                Ok(())
            },
        }
    };
}

impl Row for Account {
    const TABLE: &'static str = "accounts";
    const COLUMNS: &'static [Column<Account>] = &[
        column!(id, Kind::Id, AccountId),
        column!(debits_pending, Kind::Amount, Amount),
        column!(debits_posted, Kind::Amount, Amount),
        column!(credits_pending, Kind::Amount, Amount),
        column!(credits_posted, Kind::Amount, Amount),
        column!(user_data_128, Kind::Id),
        column!(user_data_64, Kind::Number(64)),
        column!(user_data_32, Kind::Number(32)),
        column!(ledger, Kind::Number(32)),
        column!(code, Kind::Number(16)),
        column!(flags, ACCOUNT_FLAGS, AccountFlags),
        column!(timestamp, Kind::Number(64)),
        column!(limit, Kind::Amount, Amount),
    ];

    const TEXT_COLUMNS: &'static [TextColumn<Account>] = &[
        TextColumn { name: "reference", get: |row| row.text.reference().into() },
        TextColumn { name: "memo", get: |row| row.text.memo().into() },
    ];
}

impl Record for Account {
    fn set_text(&mut self, _: &[u128], texts: &[String]) -> Result<(), Invalid> {
        self.text = Text::new(&texts[0], &texts[1])?;
        Ok(())
    }
}

impl Row for Transfer {
    const TABLE: &'static str = "transfers";
    const COLUMNS: &'static [Column<Transfer>] = &[
        column!(id, Kind::Id, TransferId),
        column!(debit_account_id, Kind::Id, AccountId),
        column!(credit_account_id, Kind::Id, AccountId),
        column!(amount, Kind::Amount, Amount),
        Column {
            name: "pending_id",
            kind: Kind::Id,
            get: |row| row.shared_fields().pending_id.0,
            set: |row, id| row.set_shared_fields(SharedFields { pending_id: TransferId(id), ..row.shared_fields() }),
        },
        Column {
            name: "user_data_128",
            kind: Kind::Id,
            get: |row| row.shared_fields().user_data_128,
            set: |row, user_data_128| row.set_shared_fields(SharedFields { user_data_128, ..row.shared_fields() }),
        },
        Column {
            name: "user_data_64",
            kind: Kind::Number(64),
            get: |row| row.shared_fields().user_data_64.into(),
            set: |row, cell| row.set_shared_fields(SharedFields { user_data_64: cell as u64, ..row.shared_fields() }),
        },
        column!(user_data_32, Kind::Number(32)),
        column!(timeout, Kind::Number(32)),
        column!(ledger, Kind::Number(32)),
        column!(code, Kind::Number(16)),
        column!(flags, TRANSFER_FLAGS, TransferFlags),
        column!(timestamp, Kind::Number(64)),
        Column {
            name: "original_id",
            kind: Kind::Id,
            get: |row| row.shared_fields().original_id.0,
            set: |row, id| row.set_shared_fields(SharedFields { original_id: TransferId(id), ..row.shared_fields() }),
        },
        Column {
            name: "limit",
            // "Unlimited" is 2^128 - 1, which no Parquet decimal holds, and the transfer is in every later export.
            kind: Kind::Id,
            get: |row| row.limit().unwrap_or(Amount::ZERO).0,
            set: |row, cell| {
                let limit = limit_in_cell(cell, row.flags);
                row.set_shared_fields(SharedFields { limit, ..row.shared_fields() })
            },
        },
        Column {
            name: "closed_until",
            kind: Kind::Number(64),
            get: |row| row.closed_until().unwrap_or(0).into(),
            set: |row, cell| {
                let closed_until = if cell == 0 { None } else { Some(cell as u64) };
                row.set_shared_fields(SharedFields { closed_until, ..row.shared_fields() })
            },
        },
        // `set_text` builds the leg from all its cells at once.
        Column::derived("effective_at", Kind::Number(64), |row| row.effective_at().into()),
        Column::derived("leg_index", Kind::Number(8), |row| row.text.leg().map_or(0, |leg| leg.index.into())),
        Column::derived("leg_count", Kind::Number(8), |row| row.text.leg().map_or(0, |leg| leg.count.into())),
    ];

    const TEXT_COLUMNS: &'static [TextColumn<Transfer>] = &[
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
    ];
}

impl Record for Transfer {
    fn set_text(&mut self, numbers: &[u128], texts: &[String]) -> Result<(), Invalid> {
        self.text = Text::new(&texts[0], &texts[1])?;

        let leg_numbers = numbers.last_chunk().expect("a row has a cell for each column");
        let leg_texts = texts.last_chunk().expect("a row has a cell for each column");
        if let Some(leg) = leg_in_cells(leg_numbers, leg_texts, self.timestamp)? {
            self.text = self.text.with_leg(leg)?;
        }
        Ok(())
    }
}

/// Returns a field of a leg, or empty text if the transfer is no leg.
pub(super) fn leg_text(text: &Text, field: fn(&Leg) -> &str) -> Cow<'_, str> {
    text.leg().map_or("", field).into()
}

/// Returns the leg that the cells of a transfer with this timestamp describe, or `None` for a plain transfer.
fn leg_in_cells(numbers: &[u128; 3], texts: &[String; 6], timestamp: u64) -> Result<Option<Leg>, Invalid> {
    let [effective_at, index, count] = *numbers;
    let [transaction_id, step, refund_id, item, role, fingerprint] = texts;
    if index == 0 && count == 0 && texts.iter().all(String::is_empty) {
        if effective_at != u128::from(timestamp) {
            return Err(Invalid {
                field: "effective_at",
                reason: "must be the timestamp in a transfer that is no leg",
            });
        }
        return Ok(None);
    }

    let name = |field, cell: &str| Name::new(cell).map_err(|reason| Invalid { field, reason });
    let no_step = Invalid { field: "step", reason: "must be pay, hold, capture, void or refund in a leg" };
    let no_role = Invalid { field: "role", reason: "must be source or split in a leg" };
    let fingerprint = match fingerprint.as_str() {
        "" => None,
        digits => Some(digits.parse().map_err(|reason| Invalid { field: "fingerprint", reason })?),
    };
    Ok(Some(Leg {
        transaction_id: name("transaction_id", transaction_id)?,
        step: StepKind::named(step).ok_or(no_step)?,
        refund_id: name("refund_id", refund_id)?,
        item: name("item", item)?,
        role: LegRole::named(role).ok_or(no_role)?,
        index: index as u8,
        count: count as u8,
        effective_at: effective_at as u64,
        fingerprint,
    }))
}

/// Returns the limit that a number in the column `limit` stands for. A transfer that sets no limit has 0 there.
pub(crate) fn limit_in_cell(cell: u128, flags: TransferFlags) -> Option<Amount> {
    if cell == 0 && !flags.contains(TransferFlags::SETTING_LIMIT) { None } else { Some(Amount(cell)) }
}

impl Row for Expiry {
    const TABLE: &'static str = "expiries";
    const COLUMNS: &'static [Column<Expiry>] =
        &[column!(pending_id, Kind::Id, TransferId), column!(timestamp, Kind::Number(64))];
    const TEXT_COLUMNS: &'static [TextColumn<Expiry>] = &[];
}

impl Record for Expiry {
    fn set_text(&mut self, _: &[u128], _: &[String]) -> Result<(), Invalid> {
        Ok(())
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// A record with the number of each column, except for the fields that its flags rule out.
    pub fn record_of<R: Record>(number: impl Fn(u128, Kind) -> u128) -> R {
        let mut record = R::default();
        for (place, column) in R::COLUMNS.iter().enumerate() {
            let _ = (column.set)(&mut record, number(place as u128, column.kind));
        }
        record
    }

    /// A record in which every field has a value of its own, by its columns.
    pub fn filled<R: Record>(seed: u128) -> R {
        let mut record: R = record_of(|place, kind| match kind {
            // At most 38 digits, for Parquet.
            Kind::Amount => (seed + place) * 0x0123_4567_89ab_cdef_0123_4567,
            Kind::Flags(_) => (seed + 1) & 0b11_1111,
            kind => (u128::MAX / (seed + place + 2)) & kind.max(),
        });
        let memo = ["", " 사과; \"3\", =1 ", "'"][seed as usize % 3];
        let numbers = Vec::from_iter(R::COLUMNS.iter().map(|column| (column.get)(&record)));
        let mut texts = vec![format!("-{seed}"), memo.to_owned()];
        texts.resize(R::TEXT_COLUMNS.len(), String::new());
        record.set_text(&numbers, &texts).unwrap();
        record
    }

    /// A record filled through its columns has no zero field but reserved ones.
    #[test]
    fn every_field_is_a_column() {
        fn covered<R: Record + std::fmt::Debug>(fields_count: usize) {
            let text = format!("{:?}", filled::<R>(1));
            let empty = text.split([',', '{', '}']).filter(|field| field.ends_with(": 0") || field.ends_with("(0)"));
            let empty: Vec<&str> = empty.map(str::trim).filter(|field| !field.starts_with("reserved")).collect();
            assert!(empty.is_empty(), "{}: {empty:?} in {text}", R::TABLE);
            assert_eq!(R::COLUMNS.len(), fields_count);
        }
        covered::<Account>(13);
        covered::<Transfer>(19);
        covered::<Expiry>(2);
    }

    #[test]
    fn flags_are_written_by_name_and_read_back() {
        let Kind::Flags(names) = ACCOUNT_FLAGS else { panic!("they are flags") };
        let text = (names.to_text)(0b10_1000);
        assert_eq!(text, "history|closed");
        assert_eq!((names.from_text)(&text), Ok(0b10_1000));
        assert_eq!(((names.to_text)(0), (names.from_text)("")), (String::new(), Ok(0)));
    }
}
