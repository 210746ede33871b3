//! Compares refunds with a model, when some are paid for by a third account, some by the seller, and some by everyone
//! who was paid. Refunds that race are applied in some order, so the test draws arbitrary orders.

use jangbu_ledger::{
    Account, AccountId, Action, Amount, Books, HashKey, Item, ItemAmount, LEGS_MAX, Name, Portion, RefundItem,
    Selection, Source, Split, Step, StepStatus,
};
use proptest::{prelude::*, test_runner::RngSeed};

const PROMO: usize = 0;
const WALLET: usize = 1;
const SELLER: usize = 2;
const FEES: usize = 3;
const TAX: usize = 4;
const GOODWILL: usize = 5;
const ACCOUNTS_COUNT: usize = 6;

fn id(account: usize) -> AccountId {
    AccountId(account as u128 + 1)
}

#[derive(Debug, Clone, Copy)]
struct Order {
    promo: i128,
    cash: i128,
    fee: i128,
    tax: i128,
}

/// Predicts the balances by refunding one unit at a time.
struct Model {
    order: Order,
    refunded: i128,
    balances: [i128; ACCOUNTS_COUNT],
}

impl Model {
    fn paid(order: Order) -> Model {
        let Order { promo, cash, fee, tax } = order;
        Model { order, refunded: 0, balances: [-promo, -cash, promo + cash - fee - tax, fee, tax, 0] }
    }

    /// Returns the account that would give back the next unit if no refund had `paid_by`.
    fn owner_of_next_unit(&self) -> usize {
        let Order { promo, cash, fee, tax } = self.order;
        let total = promo + cash;
        let of_fee = |refunded: i128| refunded * fee / total;
        let of_tax = |refunded: i128| ((refunded - of_fee(refunded)) * tax).checked_div(total - fee).unwrap_or(0);
        if of_fee(self.refunded + 1) > of_fee(self.refunded) {
            FEES
        } else if of_tax(self.refunded + 1) > of_tax(self.refunded) {
            TAX
        } else {
            SELLER
        }
    }

    fn refund(&mut self, amount: i128, paid_by: Option<usize>) -> StepStatus {
        if self.refunded + amount > self.order.promo + self.order.cash {
            return StepStatus::ExceedsRefundableAmount;
        }
        for _ in 0..amount {
            let payer = paid_by.unwrap_or(self.owner_of_next_unit());
            let recipient = if self.refunded < self.order.cash { WALLET } else { PROMO };
            self.balances[payer] -= 1;
            self.balances[recipient] += 1;
            self.refunded += 1;
        }
        StepStatus::Created
    }
}

fn books_with(order: Order) -> Books {
    let account = |account| Account { id: id(account), ledger: 1, code: 1, ..Account::default() };
    let mut books = Books::new(HashKey::new([1; 16]));
    books.create_accounts(100, &Vec::from_iter((0..ACCOUNTS_COUNT).map(account)), &mut Vec::new());

    let amount = |amount: i128| Amount(amount as u128);
    let split = |account, part| Split { account_id: id(account), code: 2, portion: Portion::Amount(amount(part)) };
    let item = Item {
        name: Name::EMPTY,
        amount: ItemAmount::Exactly(amount(order.promo + order.cash)),
        code: Some(1),
        to: Some(id(SELLER)),
        sources: vec![Source { max: Some(amount(order.promo)), ..Source::new(id(PROMO)) }, Source::new(id(WALLET))],
        splits: vec![split(FEES, order.fee), split(TAX, order.tax)],
    };
    assert_eq!(book(&mut books, Action::Pay { items: vec![item] }, None), StepStatus::Created);
    books
}

fn book(books: &mut Books, action: Action, paid_by: Option<usize>) -> StepStatus {
    let step = Step { paid_by: paid_by.map(id), ..Step::new(1, Name::new("order").unwrap(), action) };
    let mut outcomes = Vec::new();
    books.create_steps(books.head().last_timestamp + LEGS_MAX as u64, &[step], &mut outcomes);
    outcomes[0].status
}

fn order() -> impl Strategy<Value = Order> {
    (0..60i128, 1..200i128, 0..=100i128, 0..=100i128).prop_map(|(promo, cash, fee_percent, tax_percent)| {
        let fee = (promo + cash) * fee_percent / 100;
        Order { promo, cash, fee, tax: (promo + cash - fee) * tax_percent / 100 }
    })
}

fn refunds() -> impl Strategy<Value = Vec<(i128, Option<usize>)>> {
    let paid_by = prop::sample::select(vec![None, None, Some(GOODWILL), Some(SELLER), Some(FEES)]);
    prop::collection::vec((1..50i128, paid_by), 1..16)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(4), ..ProptestConfig::default() })]

    #[test]
    fn refunds_in_any_order_move_what_the_model_predicts(order in order(), refunds in refunds()) {
        let mut books = books_with(order);
        let mut model = Model::paid(order);
        for (number, (amount, paid_by)) in refunds.into_iter().enumerate() {
            let item = RefundItem { name: Name::EMPTY, amount: ItemAmount::Exactly(Amount(amount as u128)) };
            let refund_id = Name::new(&number.to_string()).unwrap();
            let refund = Action::Refund { refund_id, items: Selection::Listed(vec![item]) };
            prop_assert_eq!(book(&mut books, refund, paid_by), model.refund(amount, paid_by));

            let balance = |account: Account| account.credits_posted.0 as i128 - account.debits_posted.0 as i128;
            prop_assert_eq!(Vec::from_iter(books.accounts().map(balance)), model.balances);
        }
    }
}
