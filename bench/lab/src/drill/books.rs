//! Compares what people were told about their payments, and shops about their notes, with what the ledger has.
//!
//! The service derives the ledger's ids with its secret. The id that a person chose is a part of the transaction's id,
//! and the id that a shop chose for a redemption is in the memo. The numbers of wallets and merchants are in their
//! accounts' `user_data_128`.

use std::collections::HashMap;

use jangbu_cli::ledger::events;
use jangbu_client::{ChangeEvent, Client, Transfer};
use jangbu_program::failure::Failure;
use serde::{Deserialize, Serialize};

use super::{
    people::Payment,
    shops::{Notes, Offer},
};

/// The code of a merchant's account.
const MERCHANT_CODE: u16 = 2;
/// The code of a transfer that pays a note.
const REDEMPTION_CODE: u16 = 15;

#[derive(Debug, Default, Serialize)]
pub struct Books {
    /// Payments that the service confirmed to people.
    pub confirmed: u64,
    /// Of these, how many the ledger doesn't have.
    pub lost: u64,
    /// Payments that moved money twice, or that nobody asked for.
    pub duplicated: u64,
    /// Payments with another wallet, merchant or amount than was asked for.
    pub altered: u64,
    /// Made, although the answer didn't reach the person in time. The next look at the balance shows them.
    pub made_without_answer: u64,
    pub notes: Notes,
}

impl Books {
    /// Reads all events of the ledger.
    pub async fn check(client: &Client, payments: &[Payment], offers: &[Offer]) -> Result<Books, Failure> {
        let mut comparison = Comparison::new(payments);
        let mut redemptions = Vec::new();
        let each_page = |events: &[ChangeEvent]| {
            for event in events {
                let ChangeEvent { transfer, credit_account, .. } = event;
                comparison.event(payment_id(transfer), event);
                if transfer.code == REDEMPTION_CODE {
                    redemptions.push([redemption_id(transfer), credit_account.user_data_128, transfer.amount.0]);
                }
            }
            Ok(())
        };
        events::read_all(client, each_page).await?;
        Ok(Books { notes: Notes::compare(offers, &redemptions), ..comparison.finish() })
    }
}

/// Returns the person's id from a leg of the transaction `payment:ID:TAG`, or `None` for any other transfer.
fn payment_id(transfer: &Transfer) -> Option<u128> {
    let transaction_id = transfer.text.leg()?.transaction_id.as_str();
    let (id, _tag) = transaction_id.strip_prefix("payment:")?.split_once(':')?;
    id.parse().ok()
}

/// Returns the shop's id of a redemption, or 0, which no shop chooses, if the memo doesn't have one.
fn redemption_id(transfer: &Transfer) -> u128 {
    #[derive(Deserialize)]
    struct Memo {
        redemption: u128,
    }
    serde_json::from_str::<Memo>(transfer.text.memo()).map_or(0, |memo| memo.redemption)
}

struct Comparison {
    /// With the number of times that each has moved money.
    payments: HashMap<u128, (Payment, u64)>,
    books: Books,
}

impl Comparison {
    fn new(payments: &[Payment]) -> Comparison {
        let payments = payments.iter().map(|payment| (payment.id, (*payment, 0))).collect();
        Comparison { payments, books: Books::default() }
    }

    fn event(&mut self, payment_id: Option<u128>, event: &ChangeEvent) {
        let transfer = &event.transfer;
        if event.credit_account.code != MERCHANT_CODE {
            return;
        }
        let Some((payment, times)) = payment_id.and_then(|id| self.payments.get_mut(&id)) else {
            self.books.duplicated += 1;
            return;
        };
        *times += 1;
        let asked = [payment.wallet, payment.merchant, payment.amount].map(u128::from);
        let made = [event.debit_account.user_data_128, event.credit_account.user_data_128, transfer.amount.0];
        self.books.altered += u64::from(asked != made);
    }

    fn finish(mut self) -> Books {
        for (payment, times) in self.payments.values() {
            self.books.confirmed += u64::from(payment.is_confirmed);
            self.books.lost += u64::from(payment.is_confirmed && *times == 0);
            self.books.made_without_answer += u64::from(!payment.is_confirmed && *times > 0);
            self.books.duplicated += times.saturating_sub(1);
        }
        self.books
    }
}

#[cfg(test)]
mod tests {
    use jangbu_client::EventKind;
    use jangbu_ledger::{Account, Amount};

    use super::*;

    fn event(payment: &Payment) -> ChangeEvent {
        let amount = Amount(payment.amount.into());
        let transfer = Transfer { amount, ..Transfer::default() };
        let account = |code, number: u64| Account { code, user_data_128: number.into(), ..Account::default() };
        let debit_account = account(1, payment.wallet);
        let credit_account = account(MERCHANT_CODE, payment.merchant);
        ChangeEvent {
            number: 0,
            timestamp: 1,
            kind: EventKind::SinglePhase,
            continues: false,
            author: Default::default(),
            transfer,
            debit_account,
            credit_account,
        }
    }

    #[test]
    fn a_payment_that_is_lost_duplicated_or_altered_is_found() {
        let payment = |id| Payment { id, wallet: 7, merchant: 1, amount: 500, is_confirmed: true };
        let unanswered = Payment { is_confirmed: false, ..payment(4) };
        let never_made = Payment { is_confirmed: false, ..payment(5) };
        let mut comparison = Comparison::new(&[payment(1), payment(2), payment(3), unanswered, never_made]);
        let altered = Payment { amount: 501, ..payment(3) };
        for made in [payment(2), payment(2), altered, unanswered, payment(99)] {
            comparison.event(Some(made.id), &event(&made));
        }
        let Books { confirmed, lost, duplicated, altered, made_without_answer, .. } = comparison.finish();
        assert_eq!((confirmed, lost, duplicated, altered, made_without_answer), (3, 1, 2, 1, 1));
    }
}
