//! Compares a row of a source with the ledger's record of the same id.
//!
//! Only what the source states is compared: not the fields that it has no column for, not timestamps, and not the flags
//! that say how a record was created rather than what it is.

use std::collections::BTreeSet;

use jangbu_formats::{
    export::columns::{Column, Kind, Row, TransferRow},
    import::extract::Extract,
};
use jangbu_ledger::{Account, AccountFlags, AccountId, Author, Transfer, TransferFlags, TransferId};
use jangbu_program::text;

/// A field whose values differ, in the source's notation.
pub struct Field {
    pub name: &'static str,
    pub source: String,
    pub ledger: String,
}

/// Returns the fields in which an account of the ledger differs from its row.
pub fn accounts(extract: &Extract, row: &Account, found: &Account) -> Vec<Field> {
    // A transfer may have frozen or closed the account since. `reconcile` checks a closing by the change events.
    let ignored = AccountFlags::LINKED.with(AccountFlags::IMPORTED).with(AccountFlags::FROZEN);
    let ignored = ignored.with(AccountFlags::CLOSED.without(row.flags));
    let plain = |account: &Account| Account { flags: account.flags.without(ignored), ..account.clone() };
    fields(extract, row.ledger, &plain(row), &plain(found), &extract.account_fields, &[])
}

/// Returns the fields in which a transfer of the ledger differs from its row.
pub fn transfers(extract: &Extract, row: &Transfer, found: &Transfer) -> Vec<Field> {
    let mut fields = other_fields(extract, &without_effective_time(row), &without_effective_time(found));
    fields.extend(effective_time(extract, row, found));
    fields
}

/// Returns the effective times of a row and its transfer, if the source has such a column and the times differ.
///
/// Times are compared to the microsecond, which is the precision of PostgreSQL. A row without an effective time agrees
/// with any transfer that counts at the time of its booking.
pub fn effective_time(extract: &Extract, row: &Transfer, found: &Transfer) -> Option<Field> {
    const MICROSECOND: u64 = 1_000;
    if !extract.transfer_fields.contains("effective_at") {
        return None;
    }
    let agrees = match (row.backdated_to(), found.text.leg()) {
        (Some(effective_at), _) => effective_at.abs_diff(found.effective_at()) < MICROSECOND,
        // A step is booked at the timestamp of its first leg.
        (None, Some(leg)) => leg.effective_at == found.timestamp.saturating_sub(leg.index.into()),
        (None, None) => found.backdated_to().is_none(),
    };
    if agrees {
        return None;
    }
    let source = row.backdated_to().map(text::timestamp_text).unwrap_or_default();
    Some(Field { name: "effective_at", source, ledger: text::timestamp_text(found.effective_at()) })
}

fn without_effective_time(transfer: &Transfer) -> Transfer {
    let mut plain = transfer.clone();
    if transfer.backdated_to().is_some() {
        plain.flags = plain.flags.without(TransferFlags::BACKDATED);
        plain.user_data_64 = 0;
    }
    plain
}

/// Returns the fields other than the effective time in which a transfer differs from its row.
fn other_fields(extract: &Extract, row: &Transfer, found: &Transfer) -> Vec<Field> {
    let balancing = TransferFlags::BALANCING_DEBIT.with(TransferFlags::BALANCING_CREDIT);
    let ignored = balancing.with(TransferFlags::LINKED).with(TransferFlags::IMPORTED);
    let plain = |transfer: &Transfer| {
        let mut plain = Transfer { flags: transfer.flags.without(ignored), ..transfer.clone() };
        // A source that can't name an original books a refund as a payment in the other direction.
        if transfer.original_id().is_some() && !extract.transfer_fields.contains("original_id") {
            plain.flags = plain.flags.without(TransferFlags::REFUND);
            plain.pending_id = TransferId::ZERO;
        }
        plain
    };

    // A row may leave its amount or user data for the ledger to fill in. The rule for repeated transfers allows for
    // that. A source has a leg as a plain transfer.
    let as_row = Transfer { flags: row.flags, text: found.text.without_leg(), ..found.clone() };
    let status = row.status_of_repetition(&as_row, || found);
    if status == jangbu_ledger::CreateTransferStatus::Exists && plain(row).flags == plain(found).flags {
        return Vec::new();
    }
    let cells = |transfer: &Transfer| TransferRow { transfer: plain(transfer), author: Author::NONE };
    fields(extract, row.ledger, &cells(row), &cells(found), &extract.transfer_fields, &["amount", "flags"])
}

/// Returns the fields that differ, among those that the source has columns for (`stated`) and those that are compared
/// even without a column (`implied`).
fn fields<R: Row>(
    extract: &Extract,
    ledger: u32,
    row: &R,
    found: &R,
    stated: &BTreeSet<&str>,
    implied: &[&str],
) -> Vec<Field> {
    let is_stated = |name: &str| {
        !matches!(name, "timestamp" | "effective_at" | "debits_pending")
            && (stated.contains(name) || implied.contains(&name))
    };
    let show = |column: &Column<R>, record: &R| match (column.kind, (column.get)(record)) {
        (Kind::Amount, amount) => money(i128::try_from(amount).ok(), extract.scale_of_ledger(ledger)),
        (Kind::Flags(to_text), flags) => to_text(flags),
        (_, id) if column.name.ends_with("account_id") => account_key(extract, AccountId(id)),
        (_, number) => number.to_string(),
    };

    let numbers = R::COLUMNS.iter().filter(|column| (column.get)(row) != (column.get)(found));
    let numbers =
        numbers.map(|column| Field { name: column.name, source: show(column, row), ledger: show(column, found) });
    let texts = R::TEXT_COLUMNS.iter().filter(|column| (column.get)(row) != (column.get)(found));
    let texts = texts.map(|column| Field {
        name: column.name,
        source: (column.get)(row).into(),
        ledger: (column.get)(found).into(),
    });
    numbers.chain(texts).filter(|field| is_stated(field.name)).collect()
}

/// Returns an account's id as the source writes it.
pub fn account_key(extract: &Extract, id: AccountId) -> String {
    extract.account_keys.get(&id).cloned().unwrap_or_else(|| id.to_string())
}

/// Formats an amount in the source's unit. `None` means an amount beyond 127 bits.
pub fn money(amount: Option<i128>, scale: u32) -> String {
    amount.map_or_else(|| "out of range".into(), |amount| text::decimal_text(amount, scale))
}

/// What was posted to an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sums {
    pub debits: u128,
    pub credits: u128,
}

impl Sums {
    pub fn of(account: &Account) -> Sums {
        Sums { debits: account.debits_posted.0, credits: account.credits_posted.0 }
    }

    /// Returns the credits less the debits, or `None` if that is beyond what a source can record.
    pub fn balance(self) -> Option<i128> {
        let size = i128::try_from(self.credits.abs_diff(self.debits)).ok()?;
        Some(if self.credits < self.debits { -size } else { size })
    }

    pub fn plus(self, other: Sums) -> Sums {
        Sums { debits: self.debits.saturating_add(other.debits), credits: self.credits.saturating_add(other.credits) }
    }

    /// Returns what a transfer that posts `amount` adds to each of its accounts.
    pub fn postings(transfer: &Transfer, amount: u128) -> [(AccountId, Sums); 2] {
        [
            (transfer.debit_account_id, Sums { debits: amount, credits: 0 }),
            (transfer.credit_account_id, Sums { debits: 0, credits: amount }),
        ]
    }
}
