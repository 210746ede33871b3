//! Columns of the exported tables: every field of a record, under its name.
//!
//! Not here: how a file format writes them (`table/csv.rs`, `table/parquet.rs`).

use jangbu_ledger::{
    Account, AccountFlags, AccountId, Amount, Invalid, SharedFields, Text, Transfer, TransferFlags, TransferId,
};

use crate::text;

/// A row of a table.
pub trait Record: Clone + Default + Send + Sync + 'static {
    const TABLE: &'static str;
    const COLUMNS: &'static [Column<Self>];
    /// The names of the text columns, which follow the numeric `COLUMNS`.
    const TEXT_COLUMNS: &'static [&'static str] = &["reference", "memo"];

    /// Returns the record's texts, in the order of `TEXT_COLUMNS`.
    fn texts(&self) -> [&str; 2];
    fn set_text(&mut self, text: Text);

    /// Returns the record, without text, that has these numbers in the order of `COLUMNS`.
    fn from_numbers(numbers: &[u128]) -> Result<Self, Invalid> {
        let mut record = Self::default();
        // The flags are set first, because they decide which other fields a transfer can have.
        if let Some(place) = Self::COLUMNS.iter().position(|column| matches!(column.kind, Kind::Flags(_))) {
            (Self::COLUMNS[place].set)(&mut record, numbers[place])?;
        }
        for (column, number) in Self::COLUMNS.iter().zip(numbers) {
            (column.set)(&mut record, *number)?;
        }
        Ok(record)
    }

    fn column_names() -> Vec<&'static str> {
        Self::COLUMNS.iter().map(|column| column.name).chain(Self::TEXT_COLUMNS.iter().copied()).collect()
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

/// The type of a numeric column, which decides how each file format writes it.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// A value that may use all of its 128 bits, and isn't summed.
    Id,
    /// An amount of money, of 128 bits.
    Amount,
    /// An unsigned integer with this number of bits: 16, 32 or 64.
    Number(u32),
    /// A set of flags in 16 bits, which is written as their names.
    Flags(Names),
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

impl Record for Account {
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

    fn texts(&self) -> [&str; 2] {
        [self.text.reference(), self.text.memo()]
    }

    fn set_text(&mut self, text: Text) {
        self.text = text;
    }
}

impl Record for Transfer {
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
        column!(user_data_64, Kind::Number(64)),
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
    ];

    fn texts(&self) -> [&str; 2] {
        [self.text.reference(), self.text.memo()]
    }

    fn set_text(&mut self, text: Text) {
        self.text = text;
    }
}

/// Returns the limit that a number in the column `limit` stands for. A transfer that sets no limit has 0 there.
pub(crate) fn limit_in_cell(cell: u128, flags: TransferFlags) -> Option<Amount> {
    if cell == 0 && !flags.contains(TransferFlags::SETTING_LIMIT) { None } else { Some(Amount(cell)) }
}

impl Record for Expiry {
    const TABLE: &'static str = "expiries";
    const COLUMNS: &'static [Column<Expiry>] =
        &[column!(pending_id, Kind::Id, TransferId), column!(timestamp, Kind::Number(64))];
    const TEXT_COLUMNS: &'static [&'static str] = &[];

    fn texts(&self) -> [&str; 2] {
        ["", ""]
    }

    fn set_text(&mut self, _: Text) {}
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
        record.set_text(Text::new(&format!("-{seed}"), memo).unwrap());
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
        covered::<Transfer>(15);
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
