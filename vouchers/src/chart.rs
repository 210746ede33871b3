//! The chart of accounts: how the accounts and transfers of the vouchers are numbered in the ledger.
//!
//! ```text
//! state ─budget─► SUBSIDY ─discount─► TRUST ─purchase─► wallet ─payment─► merchant
//! bank ◄─pay out─ PAYABLE ◄─────────refund────────────────┘
//! ```
//!
//! Invariants
//! * An account's id contains its kind. So a payment can only credit a merchant, without looking it up.
//! * A computed id has one meaning: what it was computed from is part of it.

use jangbu_client::{Account, AccountFlags, AccountId, Amount, Transfer, TransferFlags, TransferId};
use sha2::{Digest, Sha256};

/// Below it are the numbers of people and merchants; above it is the kind of the account.
pub const NUMBER_MAX: u128 = 1 << 120;

/// The kinds of accounts; also their codes in the ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// What a person holds. The number is the platform's: a keyed hash of the person, so that no personal data is in the ledger.
    Wallet = 1,
    Merchant = 2,
    /// The service's own accounts, below.
    Own = 3,
}

impl Kind {
    pub const fn account(self, number: u128) -> AccountId {
        AccountId(self as u128 * NUMBER_MAX + number)
    }
}

/// The money in the trust account at the bank. All other accounts together are what it is owed to.
pub const TRUST: AccountId = Kind::Own.account(1);
/// What is left of the public money for discounts and compensations.
pub const SUBSIDY: AccountId = Kind::Own.account(2);
/// What is owed to people until the bank has paid it out.
pub const PAYABLE: AccountId = Kind::Own.account(3);
/// Gives the marks: transfers of nothing whose ids count the changes of a wallet (`rules.rs`).
pub const MARKS: AccountId = Kind::Own.account(4);
/// How far recovery has come (`recovery.rs`).
pub const CURSOR: AccountId = Kind::Own.account(5);
/// Never created. A transfer from it is refused, and its id can't be used any more.
pub const NONEXISTENT: AccountId = Kind::Own.account(6);

/// Codes of transfers. A mark has the code of what it marks.
pub mod code {
    pub const PURCHASE: u16 = 1;
    /// The state's share of a purchase.
    pub const DISCOUNT: u16 = 2;
    pub const PAYMENT: u16 = 3;
    pub const REFUND: u16 = 4;
    pub const PAY_OUT: u16 = 5;
    /// A balance taken over from another operator.
    pub const OPENING: u16 = 6;
    pub const COMPENSATION: u16 = 7;
    /// A merchant gives a payment back.
    pub const RETURN: u16 = 8;
    pub const BUDGET: u16 = 9;
    /// Held and released at once, to make sure that a balance is still there.
    pub const CHECK: u16 = 10;
    /// Takes no money; its id says that something was done.
    pub const ONCE: u16 = 11;
    pub const CURSOR: u16 = 12;
}

/// The id that `purpose` and `of` always give.
pub fn computed_id(purpose: &str, of: u128, number: u64) -> TransferId {
    let mut hash = Sha256::new();
    for part in [purpose.as_bytes(), &[0], &of.to_be_bytes(), &number.to_be_bytes()] {
        hash.update(part);
    }
    let bytes = hash.finalize();
    TransferId(u128::from_be_bytes(std::array::from_fn(|index| bytes[index])))
}

/// A new account of the scheme.
pub fn account(ledger: u32, id: AccountId) -> Account {
    let kind = (id.0 / NUMBER_MAX) as u16;
    let flags = match id {
        // Money comes into the ledger here, and marks take none.
        TRUST | MARKS | CURSOR => AccountFlags::NONE,
        // Merchants are settled by their balance at a moment of the past.
        _ if kind == Kind::Merchant as u16 => AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.with(AccountFlags::HISTORY),
        _ => AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS,
    };
    Account { id, ledger, code: kind, flags, ..Account::default() }
}

pub fn transfer(ledger: u32, id: TransferId, from: AccountId, to: AccountId, amount: u128, code: u16) -> Transfer {
    let (debit_account_id, credit_account_id, amount) = (from, to, Amount(amount));
    Transfer { id, debit_account_id, credit_account_id, amount, ledger, code, ..Transfer::default() }
}

/// Posts all of a pending transfer.
pub fn post(id: TransferId, pending_id: TransferId) -> Transfer {
    Transfer { id, pending_id, amount: Amount::MAX, flags: TransferFlags::POST_PENDING_TRANSFER, ..Transfer::default() }
}

/// Releases a pending transfer.
pub fn void(id: TransferId, pending_id: TransferId) -> Transfer {
    Transfer { id, pending_id, flags: TransferFlags::VOID_PENDING_TRANSFER, ..Transfer::default() }
}

/// Links transfers so that all of them are made or none.
pub fn chain<const N: usize>(mut transfers: [Transfer; N]) -> Vec<Transfer> {
    for transfer in &mut transfers[..N - 1] {
        transfer.flags = transfer.flags.with(TransferFlags::LINKED);
    }
    transfers.into()
}
