//! The chart of accounts: the ids, codes and fields of the vouchers' accounts and transfers in the ledger.
//!
//! ```text
//!                                     ┌──sale──► paper ──redemption─► merchant's paper ─┐
//! state ─budget─► subsidy ─discount─► trust ─purchase─► wallet ─payment─► merchant ─────┴─payout─► settling ─► bank
//! bank ◄─pay out─ payable ◄─────────refund────────────────┘ ▲               │ repayment
//!                                                           └───advance─── merchant's debt
//! ```
//!
//! Every id is an HMAC, under the service's secret, of the ledger, a purpose and what the id stands for.
//! `user_data_128` keeps what the id hides: in an account the number of its wallet or merchant, in a transfer the
//! caller's id of its operation.
//!
//! Terms
//! * The *trust account* stands for the scheme's money at the bank.
//! * A *note* is a voucher on paper. A merchant *redeems* it to get its amount.
//! * A *chain* is a series of linked transfers, of which all are made or none.
//! * A *claim* is a transfer of 0 whose id is derived from its operation. The ledger takes an id once, so a chain with
//!   a claim is made at most once.
//! * A *mark* is the transfer of 0 that numbers a change of a wallet (`rules.rs`).
//! * An id is *burnt* if the ledger has refused a transfer with it, and will never accept it.
//!
//! Invariants
//! * No caller chooses an id in the ledger, and no writer of another ledger can compute one.
//! * A caller's id is hashed together with its wallet. So equal ids of different actors never meet.
//! * An account's id begins with its kind. So a payment can only credit a merchant, without looking it up.
//! * A derivation never changes: after a change, every retry would pay again.

use jangbu_client::{Account, AccountFlags, AccountId, Amount, Transfer, TransferFlags, TransferId};

use crate::{day::Day, secret::Secret, serial::Serial};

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
        let kinds =
            [Kind::Wallet, Kind::Merchant, Kind::Own, Kind::SecretCheck, Kind::MerchantPaper, Kind::MerchantDebt];
        kinds.into_iter().find(|kind| *kind as u128 == account.0 >> DERIVED_BITS)
    }
}

/// Codes of transfers. A mark has the code of what it marks.
pub mod code {
    pub const PURCHASE: u16 = 1;
    /// The state's share of a purchase.
    pub const DISCOUNT: u16 = 2;
    pub const PAYMENT: u16 = 3;
    pub const REFUND: u16 = 4;
    /// The bank has paid a refund to a person. With the amount 0, it has reversed a purchase that was given up.
    pub const PAY_OUT: u16 = 5;
    /// A balance taken over from another operator.
    pub const OPENING: u16 = 6;
    pub const COMPENSATION: u16 = 7;
    /// A merchant gives a payment back.
    pub const RETURN: u16 = 8;
    pub const BUDGET: u16 = 9;
    /// A transfer that moves nothing: a guard, a reading of the cluster's clock, or a hold that is voided at once to
    /// make sure that a balance is still there.
    pub const CHECK: u16 = 10;
    /// A transfer of 0 that takes an id, so that its chain is made at most once.
    pub const CLAIM: u16 = 11;
    pub const CURSOR: u16 = 12;
    pub const PAPER_SALE: u16 = 13;
    /// A transfer of 0 that records that a note is sold.
    pub const NOTE: u16 = 14;
    pub const REDEMPTION: u16 = 15;
    pub const NOTE_CANCELLED: u16 = 16;
    pub const NOTE_EXPIRED: u16 = 17;
    /// A transfer of 0 that numbers a chain of payouts.
    pub const BATCH: u16 = 18;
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
    /// What is owed to people until the bank has paid it out.
    pub payable: AccountId,
    /// The debit account of all marks: transfers of 0 whose ids count the changes of a wallet (`rules.rs`).
    pub marks: AccountId,
    /// The debit account of all claims (`code::CLAIM`).
    pub claims: AccountId,
    /// The debit account of the transfers that record how far recovery has come (`recovery.rs`).
    pub cursor: AccountId,
    /// The money of the notes in circulation.
    pub paper: AccountId,
    /// Payouts to merchants that the bank hasn't answered.
    pub settling: AccountId,
    /// The debit account of the marks of settlement's batches (`service/settlement.rs`).
    pub batches: AccountId,
    /// An account that is never created. A transfer from it is refused, which burns the transfer's id.
    pub nonexistent: AccountId,
}

/// Accounts.
impl Chart {
    /// Derives the ids of the service's own accounts in a ledger.
    pub fn new(ledger: u32, secret: &Secret) -> Chart {
        let own = |number| account_id(secret, ledger, Kind::Own, number);
        Chart {
            secret: secret.clone(),
            ledger,
            nonexistent: own(0),
            trust: own(1),
            subsidy: own(2),
            payable: own(3),
            marks: own(4),
            claims: own(5),
            cursor: own(6),
            paper: own(7),
            settling: own(8),
            batches: own(9),
        }
    }

    /// Returns the service's own accounts, except `nonexistent`.
    pub(crate) fn own_accounts(&self) -> impl Iterator<Item = Account> {
        (1..=9).map(move |number| self.account(Kind::Own, number))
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
            Kind::MerchantDebt => AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS,
            _ => AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS,
        };
        Account { id, user_data_128: number, ledger: self.ledger, code: kind as u16, flags, ..Account::default() }
    }
}

/// Ids of transfers. `id` is always the caller's id of an operation.
impl Chart {
    pub fn purchase_id(&self, wallet: AccountId, id: u128) -> TransferId {
        self.derive("purchase", wallet.0, id)
    }

    pub fn payment_id(&self, wallet: AccountId, id: u128) -> TransferId {
        self.derive("payment", wallet.0, id)
    }

    /// Returns the id of a payment's claim. It is the only id of the payment that the merchant can burn.
    pub fn claim_id(&self, payment: TransferId, merchant: AccountId) -> TransferId {
        self.derive("claim", payment.0, merchant.0)
    }

    pub fn return_id(&self, payment: TransferId) -> TransferId {
        self.derive("return", payment.0, 0)
    }

    pub fn post_id(&self, pending: TransferId) -> TransferId {
        self.derive("post", pending.0, 0)
    }

    pub fn void_id(&self, pending: TransferId) -> TransferId {
        self.derive("void", pending.0, 0)
    }

    /// Returns the id of the state's share of a purchase or a refund.
    pub fn discount_id(&self, of: TransferId) -> TransferId {
        self.derive("discount", of.0, 0)
    }

    pub fn refund_id(&self, purchase: TransferId) -> TransferId {
        self.derive("refund", purchase.0, 0)
    }

    pub fn pay_out_id(&self, of: TransferId) -> TransferId {
        self.derive("pay out", of.0, 0)
    }

    /// Returns the id of the claim that fixes the amount and the wallets of a compensation.
    pub fn campaign_id(&self, id: u128) -> TransferId {
        self.derive("campaign", 0, id)
    }

    pub fn compensation_id(&self, wallet: AccountId, id: u128) -> TransferId {
        self.derive("compensation", wallet.0, id)
    }

    pub fn mark_id(&self, wallet: AccountId, number: u32) -> TransferId {
        self.derive("mark", wallet.0, number.into())
    }

    /// Returns the id under which a wallet's balance is imported from another operator.
    pub fn opening_id(&self, wallet: AccountId) -> TransferId {
        self.derive("opening", wallet.0, 0)
    }

    pub fn issue_id(&self, serial: Serial) -> TransferId {
        self.derive("note", serial.0, 0)
    }

    pub fn note_end_id(&self, serial: Serial) -> TransferId {
        self.derive("note end", serial.0, 0)
    }

    pub fn batch_id(&self, number: u128) -> TransferId {
        self.derive("batch", number, 0)
    }

    pub fn payout_id(&self, account: AccountId, day: Day) -> TransferId {
        self.derive("payout", account.0, day.0.into())
    }

    pub fn repayment_id(&self, account: AccountId, day: Day) -> TransferId {
        self.derive("repayment", account.0, day.0.into())
    }

    /// Returns the id of the transfer that books the bank's answer to a payout.
    pub fn answer_id(&self, payout: TransferId) -> TransferId {
        self.derive("answer", payout.0, 0)
    }

    pub fn budget_id(&self, name: &str) -> TransferId {
        TransferId(self.digest("budget", name.as_bytes()))
    }

    /// Returns an id that is new whenever `nonce` is.
    pub(crate) fn attempt_id(&self, nonce: u128) -> TransferId {
        self.derive("attempt", nonce, 0)
    }

    pub(crate) fn digest(&self, purpose: &str, bytes: &[u8]) -> u128 {
        digest(&self.secret, self.ledger, purpose, bytes)
    }

    fn derive(&self, purpose: &str, first: u128, second: u128) -> TransferId {
        TransferId(self.digest(purpose, [first.to_be_bytes(), second.to_be_bytes()].as_flattened()))
    }
}

/// Transfers. The same functions give what is created, and what must be found under its id later.
impl Chart {
    pub fn transfer(&self, id: TransferId, from: AccountId, to: AccountId, amount: u128, code: u16) -> Transfer {
        Transfer {
            id,
            debit_account_id: from,
            credit_account_id: to,
            amount: Amount(amount),
            ledger: self.ledger,
            code,
            ..Transfer::default()
        }
    }

    pub(crate) fn purchase(&self, wallet: AccountId, id: u128, amount: u128) -> Transfer {
        let purchase = self.transfer(self.purchase_id(wallet, id), self.trust, wallet, amount, code::PURCHASE);
        Transfer { user_data_128: id, ..purchase }
    }

    /// Returns the transfer of a sale of notes. It names the buyer's wallet only in its id.
    pub(crate) fn paper_sale(&self, wallet: AccountId, id: u128, amount: u128) -> Transfer {
        let sale =
            self.transfer(self.derive("paper sale", wallet.0, id), self.trust, self.paper, amount, code::PAPER_SALE);
        Transfer { user_data_128: id, ..sale }
    }

    /// Returns the transfer that records that a note was sold on a day.
    pub(crate) fn issue(&self, serial: Serial, day: Day) -> Transfer {
        let issue = self.transfer(self.issue_id(serial), self.paper, self.marks, 0, code::NOTE);
        Transfer { user_data_128: serial.0, user_data_32: day.0, ..issue }
    }

    /// Returns the transfer that moves a note's money out of the paper account. All ways to end a note share its id.
    pub(crate) fn note_end(&self, serial: Serial, to: AccountId, code: u16) -> Transfer {
        self.transfer(self.note_end_id(serial), self.paper, to, serial.amount(), code)
    }

    /// Returns the transfer of the state's share of a purchase. The amount is the purchase's `user_data_64`.
    pub(crate) fn discount(&self, purchase: &Transfer) -> Transfer {
        Transfer {
            id: self.discount_id(purchase.id),
            debit_account_id: self.subsidy,
            credit_account_id: self.trust,
            amount: Amount(purchase.user_data_64.into()),
            code: code::DISCOUNT,
            ..purchase.clone()
        }
    }

    pub(crate) fn refund(&self, wallet: AccountId, id: u128, amount: u128) -> Transfer {
        let refund_id = self.refund_id(self.purchase_id(wallet, id));
        Transfer { user_data_128: id, ..self.transfer(refund_id, wallet, self.payable, amount, code::REFUND) }
    }

    /// Returns the transfer that records what the bank has paid out for a refund. For a purchase that was given up, the
    /// amount is 0.
    pub(crate) fn pay_out(&self, of: &Transfer, amount: u128) -> Transfer {
        let pay_out = self.transfer(self.pay_out_id(of.id), self.payable, self.trust, amount, code::PAY_OUT);
        Transfer { user_data_128: of.user_data_128, ..pay_out }
    }

    pub(crate) fn payment(&self, wallet: AccountId, merchant: AccountId, id: u128, amount: u128) -> Transfer {
        let payment = self.transfer(self.payment_id(wallet, id), wallet, merchant, amount, code::PAYMENT);
        Transfer { user_data_128: id, ..payment }
    }

    pub(crate) fn claim(&self, id: TransferId, user_data_128: u128) -> Transfer {
        Transfer { user_data_128, ..self.transfer(id, self.claims, self.marks, 0, code::CLAIM) }
    }

    /// Returns the post of a whole pending transfer. It names ledger, accounts and code, so the ledger checks them.
    pub(crate) fn post(&self, pending: &Transfer) -> Transfer {
        resolution(self.post_id(pending.id), pending, TransferFlags::POST_PENDING_TRANSFER)
    }

    /// Returns the void of a pending transfer. It names ledger, accounts and code, so the ledger checks them.
    pub(crate) fn void(&self, pending: &Transfer) -> Transfer {
        resolution(self.void_id(pending.id), pending, TransferFlags::VOID_PENDING_TRANSFER)
    }
}

/// Returns whether a transfer is a control transfer or a refund of the ledger's own kind. The service makes neither:
/// their codes, user data and `pending_id` mean nothing here.
pub(crate) fn is_foreign(transfer: &Transfer) -> bool {
    transfer.flags.intersects(TransferFlags::CONTROL.with(TransferFlags::REFUND))
}

/// Links transfers so that all of them are made or none.
pub(crate) fn chain(transfers: impl Into<Vec<Transfer>>) -> Vec<Transfer> {
    let mut transfers = transfers.into();
    for transfer in transfers.iter_mut().rev().skip(1) {
        transfer.flags = transfer.flags.with(TransferFlags::LINKED);
    }
    transfers
}

fn resolution(id: TransferId, pending: &Transfer, flags: TransferFlags) -> Transfer {
    Transfer { id, pending_id: pending.id, flags, timeout: 0, timestamp: 0, ..pending.clone() }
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

    /// The values were computed with Python's `hmac`.
    #[test]
    fn derived_ids_never_change() {
        let chart = Chart::new(410, &Secret::new([7; 32]));
        assert_eq!(chart.wallet(7), AccountId(0x01b7ead2446830e39a63285a5b25bc7e));
        assert_eq!(chart.payment_id(chart.wallet(7), 100), TransferId(0x583e1bdbb6eba6e2e4245689969f6936));
    }
}
