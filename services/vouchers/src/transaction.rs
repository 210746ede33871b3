//! How the service names its transactions, and what it stores in their text.
//!
//! A transaction's id has the form `operation:number:tag`, such as `payment:100:b_6B4aVuIlwqHIJ`. The number is
//! usually the caller's id. The tag is an HMAC of the operation, the number and the accounts that own the id. So equal
//! ids of different callers never collide, and the audit can tell the service's transactions from forged ones.
//!
//! Invariants
//! * A derivation never changes: after a change, every retry would pay again.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use jangbu_client::{AccountId, Amount, Item, ItemAmount, Name, Source, Text, Transfer};
use serde::{Deserialize, Serialize};

use crate::{
    chart::{Chart, code},
    day::Day,
};

/// The length of a tag, which has 90 bits. With the longest operation and number, an id has 64 characters.
const TAG_LENGTH: usize = 15;

/// The operations, which are the first part of a transaction's id.
///
/// | operation | number | owners | steps |
/// |---|---|---|---|
/// | `PURCHASE` | caller's id | wallet, or buyer of paper | hold; capture if the bank pays, or else void |
/// | `REVERSAL` | purchase's | the same | hold, linked to the purchase's void; void once the bank has reversed |
/// | `PAYMENT` | caller's id | wallet, merchant | payment; or hold and capture; or a record, if it is withdrawn |
/// | `UNPAID` | payment's | wallet, merchant | record, which tells the merchant that the payment was withdrawn |
/// | `CANCEL` | payment's | wallet, merchant | payment, from the merchant's sales or debt |
/// | `REFUND` | purchase's | wallet | payment |
/// | `OWED` | purchase's | wallet | hold, linked to the refund; capture once the bank has paid |
/// | `EXPIRY` | random | wallet | payment |
/// | `CAMPAIGN` | caller's id | | record of a compensation's amount and recipients |
/// | `GIFT` | campaign's | wallet, or merchant | payment |
/// | `NOTE` | serial | | payment, linked to the capture of its sale; or void, if it is cancelled unsold |
/// | `NOTE_END` | serial | | payment, to a merchant or to the budget |
/// | `SETTLEMENT` | day | | hold of 0 when the day's run begins; capture when it is complete |
/// | `PAYOUT` | day | merchant | payment; or void, if nothing is paid |
/// | `ANSWER` | row's id | | payment, to the trust account or back to the merchant |
/// | `BUDGET` | digest of its name | | payment |
/// | `CLOCK` | random | | record, whose timestamp is the cluster's time |
pub mod operation {
    pub const PURCHASE: &str = "purchase";
    pub const REVERSAL: &str = "reversal";
    pub const PAYMENT: &str = "payment";
    pub const UNPAID: &str = "unpaid";
    pub const CANCEL: &str = "cancel";
    pub const REFUND: &str = "refund";
    pub const OWED: &str = "owed";
    pub const EXPIRY: &str = "expiry";
    pub const CAMPAIGN: &str = "campaign";
    pub const GIFT: &str = "gift";
    pub const NOTE: &str = "note";
    pub const NOTE_END: &str = "note-end";
    pub const SETTLEMENT: &str = "settle";
    pub const PAYOUT: &str = "payout";
    pub const ANSWER: &str = "answer";
    pub const BUDGET: &str = "budget";
    pub const CLOCK: &str = "clock";
}

impl Chart {
    /// Returns the id of a transaction. [`operation`] lists the number and the owners of each operation.
    pub fn id(&self, operation: &str, number: u128, owners: &[AccountId]) -> String {
        let mut bytes = number.to_be_bytes().to_vec();
        for owner in owners {
            bytes.extend(owner.0.to_be_bytes());
        }
        let tag = BASE64.encode(self.digest(operation, &bytes).to_be_bytes());
        format!("{operation}:{number}:{}", &tag[..TAG_LENGTH])
    }

    pub fn budget_id(&self, name: &str) -> String {
        self.id(operation::BUDGET, self.digest("budget name", name.as_bytes()), &[])
    }

    /// Returns the id under which the bank moves the money that a transaction takes from `account`, or brings to it.
    pub fn bank_id(&self, transaction_id: &str, account: AccountId) -> u128 {
        self.digest("bank", &[&account.0.to_be_bytes(), transaction_id.as_bytes()].concat())
    }

    /// Returns the item of a *record*: a transaction that moves nothing, and only takes its id.
    pub(crate) fn record(&self) -> Item {
        item("record", 0, code::RECORD, self.records, self.subsidy)
    }
}

/// Returns the id of the transaction that has booked a transfer, or the empty string for a single transfer.
pub fn id_of(transfer: &Transfer) -> &str {
    transfer.text.leg().map_or("", |leg| leg.transaction_id.as_str())
}

/// Returns the number in the id of a transfer's transaction, or 0 if the id doesn't have the service's form.
pub fn number_of(transfer: &Transfer) -> u128 {
    id_of(transfer).split(':').nth(1).and_then(|number| number.parse().ok()).unwrap_or_default()
}

/// Returns an item that one account pays to another.
pub fn item(name: &str, amount: u128, code: u16, from: AccountId, to: AccountId) -> Item {
    Item {
        name: Name::new(name).expect("the service's items have valid names"),
        amount: ItemAmount::Exactly(Amount(amount)),
        code: Some(code),
        to: Some(to),
        sources: vec![Source::new(from)],
        splits: Vec::new(),
    }
}

/// The facts about a step that its legs don't show. They are stored as JSON in the step's memo, without the zeros.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memo {
    /// The number of the person or merchant for whom the bank moves the money.
    #[serde(skip_serializing_if = "is_zero")]
    pub customer: u128,
    /// The day whose terms apply to a purchase, a note or a compensation, such as 20250301.
    #[serde(skip_serializing_if = "is_zero")]
    pub day: u32,
    /// The state's share of a purchase.
    #[serde(skip_serializing_if = "is_zero")]
    pub subsidy: u128,
    /// The timestamp of the lot from which a refund or an expiry takes its money.
    #[serde(skip_serializing_if = "is_zero")]
    pub lot: u64,
    /// How much of a refunded purchase was spent.
    #[serde(skip_serializing_if = "is_zero")]
    pub used: u128,
    /// The caller's id of a redemption.
    #[serde(skip_serializing_if = "is_zero")]
    pub redemption: u128,
    /// The digest of a list that a retry must repeat: the serials of a sale, or the recipients of a compensation.
    #[serde(skip_serializing_if = "is_zero")]
    pub digest: u128,
    /// Whether the operator has cancelled a payment, and not its merchant.
    #[serde(skip_serializing_if = "is_zero")]
    pub by_operator: bool,
}

impl Memo {
    /// Reads a leg's memo. All fields are 0 if the service didn't write it.
    pub fn of(leg: &Transfer) -> Memo {
        serde_json::from_str(leg.text.memo()).unwrap_or_default()
    }

    pub fn day(&self) -> Day {
        Day(self.day)
    }

    /// Returns a step's text with this memo. The ledger indexes `reference`, which may be empty.
    pub fn text(&self, reference: &str) -> Text {
        let is_empty = *self == Memo::default();
        let memo = if is_empty { String::new() } else { serde_json::to_string(self).expect("numbers are valid JSON") };
        Text::new(reference, &memo).expect("no step has so many fields that its memo is too long")
    }
}

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret::Secret;

    /// The value was computed with Python's `hmac`.
    #[test]
    fn transaction_ids_never_change() {
        let chart = Chart::new(410, &Secret::new([7; 32]));
        let id = chart.id(operation::PAYMENT, 100, &[chart.wallet(7), chart.merchant(12)]);
        assert_eq!(id, "payment:100:b_6B4aVuIlwqHIJ");
    }

    #[test]
    fn the_longest_id_and_the_longest_memo_are_valid() {
        let chart = Chart::new(410, &Secret::new([7; 32]));
        let id = chart.id(operation::PURCHASE, u128::MAX, &[chart.wallet(7)]);
        assert!(Name::new(&id).is_ok(), "{id}");

        let most = u128::MAX;
        let sale = Memo { customer: most, day: u32::MAX, subsidy: most, digest: most, ..Memo::default() };
        assert_eq!(Memo::of(&Transfer { text: sale.text(&id), ..Transfer::default() }), sale);
    }
}
