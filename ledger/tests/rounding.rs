//! Tests how proportional splits and refunds are rounded, both against the published test vectors and exhaustively for
//! small payments.

use jangbu_ledger::{
    Account, AccountFlags, AccountId, Action, Amount, Books, HashKey, Item, ItemAmount, LEGS_MAX, Name, Portion,
    RefundItem, Selection, Source, Split, Step, StepStatus,
};
use proptest::prelude::*;

const PAYER: AccountId = AccountId(1);
const CLEARING: AccountId = AccountId(2);
const FIRST_SPLIT: u128 = 3;

/// Books with one payment. Its clearing account and its splits can't be overdrawn, so a wrong share is refused.
struct Payment {
    books: Books,
}

impl Payment {
    fn new(amount: u128, splits: &[u128]) -> Payment {
        let account = |id| {
            let flags = if id == PAYER { AccountFlags::NONE } else { AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS };
            Account { id, ledger: 1, code: 1, flags, ..Account::default() }
        };
        let accounts: Vec<_> = (1..FIRST_SPLIT + splits.len() as u128).map(AccountId).map(account).collect();
        let mut books = Books::new(HashKey::new([1; 16]));
        books.create_accounts(100, &accounts, &mut Vec::new());

        let split = |(id, part): (u128, &u128)| Split {
            account_id: AccountId(id),
            code: 1,
            portion: Portion::Amount(Amount(*part)),
        };
        let item = Item {
            name: Name::EMPTY,
            amount: ItemAmount::Exactly(Amount(amount)),
            code: Some(1),
            to: Some(CLEARING),
            sources: vec![Source::new(PAYER)],
            splits: (FIRST_SPLIT..).zip(splits).map(split).collect(),
        };
        let mut payment = Payment { books };
        payment.book(Action::Pay { items: vec![item] });
        payment
    }

    /// Refunds an amount, and returns what each split has returned in all refunds so far.
    fn refund(&mut self, amount: u128) -> Vec<u128> {
        let refund_id = Name::new(&self.books.head().last_timestamp.to_string()).unwrap();
        let item = RefundItem { name: Name::EMPTY, amount: ItemAmount::Exactly(Amount(amount)) };
        self.book(Action::Refund { refund_id, items: Selection::Listed(vec![item]) });
        let splits = self.books.accounts().filter(|account| account.id.0 >= FIRST_SPLIT);
        splits.map(|account| account.debits_posted.0).collect()
    }

    fn book(&mut self, action: Action) {
        let step = Step::new(1, Name::new("order").unwrap(), action);
        let mut outcomes = Vec::new();
        self.books.create_steps(self.books.head().last_timestamp + LEGS_MAX as u64, &[step], &mut outcomes);
        assert_eq!(outcomes[0].status, StepStatus::Created);
    }
}

#[test]
fn the_published_vectors_hold() {
    let number = |word: &str| word.parse::<u128>().unwrap();
    let numbers = |word: &str| word.split(',').map(number).collect::<Vec<_>>();
    for line in include_str!("vectors/rounding.txt").lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [] | ["#", ..] => {}
            ["share", amount, numerator, denominator, "=", share] => {
                let found = Amount(number(amount)).fraction(number(numerator), number(denominator));
                assert_eq!(found.0, number(share), "{line}");
            }
            ["refund", amount, splits, refunded, "=", returned] => {
                let found = Payment::new(number(amount), &numbers(splits)).refund(number(refunded));
                assert_eq!(found, numbers(returned), "{line}");
            }
            _ => panic!("this is not a vector: {line}"),
        }
    }
}

#[test]
fn refunds_of_single_units_return_what_one_refund_of_their_sum_does() {
    const AMOUNT: u128 = 12;
    for first in 0..=AMOUNT {
        for second in 0..=AMOUNT - first {
            for third in 0..=AMOUNT - first - second {
                let splits = [first, second, third];
                let mut payment = Payment::new(AMOUNT, &splits);
                for sum in 1..AMOUNT {
                    assert_eq!(payment.refund(1), Payment::new(AMOUNT, &splits).refund(sum), "{sum} of {splits:?}");
                }
                assert_eq!(payment.refund(1), splits);
            }
        }
    }
}

proptest! {
    #[test]
    fn a_fraction_is_the_largest_amount_that_does_not_exceed_the_exact_one(amount: u128, one: u128, other in 1..=u128::MAX) {
        let numerator = one.min(other);
        let denominator = one.max(other);
        let wide = |factor: u128, other_factor: u128, summand: u128| {
            let (low, high) = factor.carrying_mul(other_factor, summand);
            (high, low)
        };
        let Amount(quotient) = Amount(amount).fraction(numerator, denominator);
        prop_assert!(wide(quotient, denominator, 0) <= wide(amount, numerator, 0));
        prop_assert!(wide(amount, numerator, 0) < wide(quotient, denominator, denominator));
    }
}
