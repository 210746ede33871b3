//! Helpers for the accounts, transfers and ids that import, migration and reconciliation all handle.

use std::{collections::BTreeSet, io, ops::Range};

use jangbu_formats::import::extract::{Extract, TransferRow, text_id};
use jangbu_ledger::{Account, AccountFlags, AccountId, Amount, Balances, Transfer, TransferFlags};
use jangbu_program::text;

/// Returns the ledgers of an extract's accounts and transfers.
pub fn ledgers(extract: &Extract) -> BTreeSet<u32> {
    let of_transfers = extract.control_totals().ledgers.into_iter().map(|total| total.ledger);
    extract.accounts.iter().map(|row| row.account.ledger).chain(of_transfers).collect()
}

/// Returns the accounts that a transfer closes.
pub fn closed_by(transfer: &Transfer) -> impl Iterator<Item = AccountId> {
    let debit = transfer.flags.contains(TransferFlags::CLOSING_DEBIT).then_some(transfer.debit_account_id);
    let credit = transfer.flags.contains(TransferFlags::CLOSING_CREDIT).then_some(transfer.credit_account_id);
    debit.into_iter().chain(credit)
}

/// Returns an account without what transfers have changed: its balances, its limit, a freeze, and the flag `closed` if
/// it is among `closed_later`.
pub fn as_created(account: &Account, closed_later: &BTreeSet<AccountId>) -> Account {
    let mut flags = account.flags.without(AccountFlags::FROZEN);
    if closed_later.contains(&account.id) {
        flags = flags.without(AccountFlags::CLOSED);
    }
    let mut created = Account { flags, limit: Amount::ZERO, ..account.clone() };
    created.set_balances(Balances::default());
    created
}

/// Returns the rows of transfers that have these indexes. Blocks on the disk.
pub fn read_rows(extract: &Extract, indexes: Range<usize>) -> io::Result<Vec<TransferRow>> {
    indexes.map(|index| extract.row(index)).collect()
}

/// Parses an id, or `text:KEY` for the id that an import with text ids gave to a key.
pub fn parse_id(text: &str) -> Result<u128, String> {
    match text.strip_prefix("text:") {
        Some(key) => Ok(text_id(key)),
        None => text::id(text).map_err(|why| format!("{why}, or text:KEY for an imported text id")),
    }
}
