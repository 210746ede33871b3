//! The chart of accounts: the vouchers' accounts in the ledger, and the codes of the transfers between them.
//!
//! ```text
//!                                 ┌─► buyer ─► paper ──redemption──► merchant's paper ─┐
//! state ─budget─► subsidy ─► trust ─purchase─► wallet ──payment──► merchant ───────────┴─payout─► settling ─► bank
//! bank ◄─pay out─ payable ◄──────refund──────────┘ ▲                  │ repayment
//!                                                  └────advance──── merchant's debt
//! ```
//!
//! An account's id is an HMAC, under the service's secret, of the number of its person or merchant. The account keeps
//! that number in `user_data_128`.
//!
//! Invariants
//! * No caller chooses an id in the ledger, and no writer of another ledger can compute one.
//! * An account's id begins with its kind. So a payment can only credit a merchant, without looking it up.
//! * A derivation never changes: after a change, no wallet would be found.
//!
//! Not here: the ids of transactions (`transaction.rs`).

use jangbu_client::{Account, AccountFlags, AccountId, TransferId};

use crate::secret::Secret;

/// The bits of an account's id below its kind.
const DERIVED_BITS: u32 = 120;

/// The kinds of accounts; also their codes in the ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A person's vouchers. The platform chooses the number, as a keyed hash of the person, so that no personal data is
    /// in the ledger.
    Wallet = 1,
    /// A merchant's digital sales that aren't paid out yet. Its memo is the shop's name.
    Merchant = 2,
    /// The service's own accounts: the fields of `Chart`.
    Own = 3,
    /// An account without money. The id of the ledger's oldest such account is the check value of the secret.
    SecretCheck = 4,
    /// A merchant's redeemed notes that aren't paid out yet. Their payouts have a monthly cap.
    MerchantPaper = 5,
    /// A merchant's debt. The debits are the returns that were advanced for the merchant, and the credits are what
    /// settlements have deducted.
    MerchantDebt = 6,
    /// The account through which a person's purchases of paper pass, so that they have a monthly limit of their own.
    Buyer = 7,
}

impl Kind {
    pub const OF_MERCHANT: [Kind; 3] = [Kind::Merchant, Kind::MerchantPaper, Kind::MerchantDebt];

    /// Returns the account of this kind of the merchant that owns `account`. A merchant's ids differ only in their
    /// kind.
    pub fn beside(self, account: AccountId) -> AccountId {
        AccountId(((self as u128) << DERIVED_BITS) | (account.0 % (1 << DERIVED_BITS)))
    }

    /// Returns the kind that an account's id begins with.
    pub fn of(account: AccountId) -> Option<Kind> {
        let others = [Kind::Wallet, Kind::Own, Kind::SecretCheck, Kind::Buyer];
        others.into_iter().chain(Kind::OF_MERCHANT).find(|kind| *kind as u128 == account.0 >> DERIVED_BITS)
    }
}

/// The codes of transfers. The fraud rules (`services/fraud/rules.toml`) read some of them.
pub mod code {
    pub const PURCHASE: u16 = 1;
    /// The state's share of a purchase, or of a refund.
    pub const DISCOUNT: u16 = 2;
    pub const PAYMENT: u16 = 3;
    pub const REFUND: u16 = 4;
    /// The bank pays a refund to a person.
    pub const PAY_OUT: u16 = 5;
    /// A balance taken over from another operator.
    pub const OPENING: u16 = 6;
    pub const COMPENSATION: u16 = 7;
    /// A cancelled payment returns to its wallet.
    pub const RETURN: u16 = 8;
    pub const BUDGET: u16 = 9;
    /// A leg of 0, in a transaction that only records a fact.
    pub const RECORD: u16 = 10;
    /// The price of an abandoned purchase, which is held until the bank has reversed its withdrawal.
    pub const REVERSAL: u16 = 11;
    /// The rest of an expired digital voucher returns to the budget.
    pub const EXPIRY: u16 = 12;
    pub const PAPER_SALE: u16 = 13;
    /// A note enters circulation.
    pub const NOTE: u16 = 14;
    pub const REDEMPTION: u16 = 15;
    pub const NOTE_CANCELLED: u16 = 16;
    pub const NOTE_EXPIRED: u16 = 17;
    /// A payout of sales to a merchant. `PAY_OUT` is to a person.
    pub const PAYOUT: u16 = 19;
    pub const PAYOUT_PAID: u16 = 20;
    pub const PAYOUT_REJECTED: u16 = 21;
    /// A repayment of a merchant's debt from its sales.
    pub const REPAYMENT: u16 = 22;
    /// A transfer of 0 with which the operator closes a merchant's account, directly in the ledger.
    pub const CLOSING: u16 = 99;
}

/// The service's own accounts, and the secret from which all other ids are derived.
#[derive(Clone)]
pub struct Chart {
    secret: Secret,
    pub ledger: u32,
    /// The money in the trust account at the bank. All other accounts together are what it is owed to.
    pub trust: AccountId,
    /// What is left of the public money for discounts and compensations.
    pub subsidy: AccountId,
    /// The refunds that are owed to people until the bank has paid them.
    pub payable: AccountId,
    /// The money of the notes in circulation.
    pub paper: AccountId,
    /// Payouts to merchants that the bank hasn't answered.
    pub settling: AccountId,
    /// The source of the holds with `code::REVERSAL`. They are always voided, so its balance is 0.
    pub reversing: AccountId,
    /// The source of the legs with `code::RECORD`.
    pub records: AccountId,
}

impl Chart {
    /// Derives the ids of the service's own accounts in a ledger.
    pub fn new(ledger: u32, secret: &Secret) -> Chart {
        let own = |number| account_id(secret, ledger, Kind::Own, number);
        Chart {
            secret: secret.clone(),
            ledger,
            trust: own(1),
            subsidy: own(2),
            payable: own(3),
            paper: own(4),
            settling: own(5),
            reversing: own(6),
            records: own(7),
        }
    }

    pub(crate) fn own_accounts(&self) -> impl Iterator<Item = Account> {
        (1..=7).map(move |number| self.account(Kind::Own, number))
    }

    pub fn wallet(&self, number: u128) -> AccountId {
        account_id(&self.secret, self.ledger, Kind::Wallet, number)
    }

    pub fn merchant(&self, number: u128) -> AccountId {
        account_id(&self.secret, self.ledger, Kind::Merchant, number)
    }

    /// Returns an account with the fields that the service creates it with.
    pub fn account(&self, kind: Kind, number: u128) -> Account {
        let id = if Kind::OF_MERCHANT.contains(&kind) {
            kind.beside(self.merchant(number))
        } else {
            account_id(&self.secret, self.ledger, kind, number)
        };
        let flags = match kind {
            // Money comes into the ledger here.
            _ if id == self.trust => AccountFlags::NONE,
            // An account with this flag can always be debited, and can't be frozen.
            _ if id == self.reversing || id == self.records => AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS,
            Kind::MerchantDebt => AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS,
            _ => AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS,
        };
        Account { id, user_data_128: number, ledger: self.ledger, code: kind as u16, flags, ..Account::default() }
    }

    /// Returns the id of the transfer that imports a lot of another operator (`opening.rs`). The lot 0 is a wallet's
    /// whole balance, in import files that are written by hand.
    pub fn opening_id(&self, wallet: AccountId, lot: u128) -> TransferId {
        TransferId(self.digest("opening", [wallet.0.to_be_bytes(), lot.to_be_bytes()].as_flattened()))
    }

    pub(crate) fn digest(&self, purpose: &str, bytes: &[u8]) -> u128 {
        digest(&self.secret, self.ledger, purpose, bytes)
    }
}

fn account_id(secret: &Secret, ledger: u32, kind: Kind, number: u128) -> AccountId {
    let derived =
        digest(secret, ledger, "account", [(kind as u128).to_be_bytes(), number.to_be_bytes()].as_flattened());
    AccountId(((kind as u128) << DERIVED_BITS) | (derived >> (u128::BITS - DERIVED_BITS)))
}

/// Returns the HMAC of a ledger, a purpose and bytes. No purpose contains a zero byte, so no two inputs have the same
/// encoding.
fn digest(secret: &Secret, ledger: u32, purpose: &str, bytes: &[u8]) -> u128 {
    secret.derive(&[&ledger.to_be_bytes(), purpose.as_bytes(), &[0], bytes])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The value was computed with Python's `hmac`.
    #[test]
    fn account_ids_never_change() {
        let chart = Chart::new(410, &Secret::new([7; 32]));
        assert_eq!(chart.wallet(7), AccountId(0x01b7ead2446830e39a63285a5b25bc7e));
    }
}
