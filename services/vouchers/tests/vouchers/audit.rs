//! Alters, removes or adds single transfers in a correct history, and expects the audit to name the broken rule.

use jangbu_client::{AccountId, Amount, Leg, Name, StepKind, Text, Transfer, TransferFlags, TransferId};
use jangbu_vouchers::{
    actor::Actor,
    chart::{Kind, code},
    service::{Payment, Recipient},
    terms::{Budget, Day, Extension, Form, Terms},
    transaction::{Memo, id_of, operation},
};

use crate::world::{ANY, Faults, MORNING, Service, World, audit, note, signed, single_transfer};

const ANN: Actor = Actor::Person(7);
const UNKNOWN: &str = "never creates a transfer with this id";
const DAY_NS: u64 = 24 * 3_600 * 1_000_000_000;

/// The transfers that the service has made.
struct History {
    service: Service,
    transfers: Vec<Transfer>,
}

impl History {
    /// Makes each kind of transfer of paper and settlement.
    async fn of_shops() -> History {
        let world = World::new(0);
        let service = world.service().await;
        let settle = async |day: Day, is_rejected: bool| {
            world.wait_for(day);
            let file = service.settle(day, |_| {}).await.unwrap();
            service.book_answer(&world.pay_merchants(&file, is_rejected)).await.unwrap();
        };
        service.sell_notes(Actor::Operator, 1, 7, &[note(1), note(2)]).await.unwrap();
        service.sell_notes(Actor::Operator, 2, 7, &[note(3)]).await.unwrap();
        service.redeem(Actor::Merchant(1), 1, 1, &signed(note(1))).await.unwrap();
        service.cancel_note(note(2)).await.unwrap();
        service.purchase(ANN, 1, 7, 10_000, ANY).await.unwrap();
        service.pay(ANN, &by_code(1, 1_000)).await.unwrap();
        service.compensate(Actor::Operator, 1, &[Recipient::Merchant(2)], 500).await.unwrap();
        settle(Day(20250305), false).await;
        service.cancel_payment(Actor::Operator, by_code(1, 1_000).key()).await.unwrap();
        service.pay(ANN, &by_code(2, 2_000)).await.unwrap();
        settle(Day(20250307), true).await;
        world.wait_for(Day(20300302));
        service.expire_notes().await.unwrap();
        History::of(&world, service)
    }

    /// Makes each kind of transfer of a wallet, except for an opening balance.
    async fn of_wallet() -> History {
        let world = World::new(0);
        let service = world.service().await;
        service.purchase(ANN, 1, 7, 50_000, ANY).await.unwrap();
        service.pay(ANN, &by_code(1, 30_000)).await.unwrap();
        service.refund(ANN, 1, ANY).await.unwrap();

        service.purchase(ANN, 2, 7, 20_000, ANY).await.unwrap();
        let captured = Payment { is_by_card: true, ..by_code(2, 2_000) };
        service.pay(ANN, &captured).await.unwrap();
        service.capture(Actor::Merchant(1), captured.key()).await.unwrap();
        service.cancel_payment(Actor::Merchant(1), captured.key()).await.unwrap();

        world.set_faults(Faults { bank_refuses: true, ..Faults::default() });
        service.purchase(ANN, 3, 7, 10_000, ANY).await.unwrap_err();
        world.set_faults(Faults::default());
        service.compensate(Actor::Operator, 1, &[Recipient::Wallet(7)], 1_000).await.unwrap();

        // The card hold leaves a part of the second purchase to a later expiry.
        world.wait_for(Day(20300302));
        let voided = Payment { is_by_card: true, ..by_code(3, 5_000) };
        service.pay(ANN, &voided).await.unwrap();
        assert_eq!(service.expire_vouchers(|_| {}).await.unwrap().amount, 16_000);
        service.cancel_payment(Actor::Merchant(1), voided.key()).await.unwrap();
        assert_eq!(service.expire_vouchers(|_| {}).await.unwrap().amount, 5_000);
        History::of(&world, service)
    }

    fn of(world: &World, service: Service) -> History {
        world.clean_audit(&service);
        History { service, transfers: world.all_transfers() }
    }

    /// Returns the position of a transfer. `index` counts the transfers with that code.
    fn position(&self, code: u16, index: usize) -> usize {
        let mut positions = (0..self.transfers.len()).filter(|position| self.transfers[*position].code == code);
        positions.nth(index).expect("the history has such a transfer")
    }

    fn breaches(&self, transfers: &[Transfer]) -> Vec<String> {
        audit(&self.service, transfers, None).breaches
    }

    #[track_caller]
    fn expect_breach(&self, transfers: &[Transfer], breach: &str) {
        let breaches = self.breaches(transfers);
        assert!(breaches.iter().any(|it| it.contains(breach)), "{breach}: {breaches:#?}");
    }

    /// Expects a breach if one transfer is edited.
    #[track_caller]
    fn edited(&self, code: u16, index: usize, edit: impl FnOnce(&mut Transfer), breach: &str) {
        let mut transfers = self.transfers.clone();
        edit(&mut transfers[self.position(code, index)]);
        self.expect_breach(&transfers, breach);
    }

    /// Expects a breach if one transfer is missing.
    #[track_caller]
    fn removed(&self, code: u16, index: usize, breach: &str) {
        let mut transfers = self.transfers.clone();
        transfers.remove(self.position(code, index));
        self.expect_breach(&transfers, breach);
    }

    /// Expects a breach if one transfer occurs twice.
    #[track_caller]
    fn repeated(&self, code: u16, index: usize, breach: &str) {
        let mut transfers = self.transfers.clone();
        transfers.push(self.transfers[self.position(code, index)].clone());
        self.expect_breach(&transfers, breach);
    }

    /// Expects a breach if the history is audited under other terms.
    #[track_caller]
    fn under_terms(&mut self, edit: fn(&mut Terms), breach: &str) {
        let original = self.service.scheme.terms.clone();
        self.service.scheme.terms.iter_mut().for_each(edit);
        self.expect_breach(&self.transfers, breach);
        self.service.scheme.terms = original;
    }
}

fn by_code(id: u128, amount: u128) -> Payment {
    Payment { id, wallet: 7, merchant: 1, amount, is_by_card: false }
}

fn leg_of(transfer: &Transfer) -> Leg {
    transfer.text.leg().expect("the transfer is a leg").clone()
}

fn set_id(transfer: &mut Transfer, id: &str) {
    let leg = Leg { transaction_id: Name::new(id).unwrap(), ..leg_of(transfer) };
    transfer.text = transfer.text.with_leg(leg).unwrap();
}

fn set_step(transfer: &mut Transfer, step: StepKind, flags: TransferFlags) {
    transfer.text = transfer.text.with_leg(Leg { step, ..leg_of(transfer) }).unwrap();
    transfer.flags = flags;
}

fn set_reference(transfer: &mut Transfer, reference: &str) {
    transfer.text = Memo::of(transfer).text(reference).with_leg(leg_of(transfer)).unwrap();
}

fn edit_memo(transfer: &mut Transfer, edit: fn(&mut Memo)) {
    let mut memo = Memo::of(transfer);
    edit(&mut memo);
    transfer.text = memo.text(transfer.text.reference()).with_leg(leg_of(transfer)).unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_audit_reports_each_breach_of_the_rules_for_purchases() {
    let mut history = History::of_wallet().await;
    // A purchase is a hold and a capture. The third purchase is a hold and a void.
    history.edited(code::PURCHASE, 0, |it| edit_memo(it, |memo| memo.customer = 8), UNKNOWN);
    history.edited(code::DISCOUNT, 0, |it| it.amount = Amount(5_001), "doesn't match the subsidy of its purchase");
    history.removed(code::DISCOUNT, 0, "doesn't match the subsidy of its purchase");
    history.removed(code::PURCHASE, 0, "isn't part of a chain");
    history.edited(code::PURCHASE, 1, |it| it.amount = Amount(49_999), "differs from the held amount");
    history.edited(code::DISCOUNT, 1, |it| it.flags = TransferFlags::VOID_PENDING_TRANSFER, "the held amount");
    history.edited(code::PURCHASE, 1, |it| edit_memo(it, |memo| memo.subsidy = 0), "memo differs");
    history.edited(code::PURCHASE, 1, |it| set_reference(it, ""), "missing the wallet's reference");
    // A capture can add legs that weren't held, and needs no secret for that.
    history.edited(code::PURCHASE, 1, |it| it.pending_id = TransferId(0), UNKNOWN);

    history.removed(code::REVERSAL, 0, "has no reversal");
    history.edited(code::REVERSAL, 0, |it| it.amount = Amount(8_999), "has no reversal of its price");
    let capture = |it: &mut Transfer| set_step(it, StepKind::Capture, TransferFlags::POST_PENDING_TRANSFER);
    history.edited(code::REVERSAL, 1, capture, "the hold for a reversal was captured");

    history.under_terms(|terms| terms.discount_percent = 11, "the discount doesn't match the terms");
    history.under_terms(|terms| terms.purchase_minimum = 10_001, "below the minimum");
    history.under_terms(|terms| terms.purchase_limit = 79_999, "the monthly limit was exceeded");
    history.under_terms(|terms| terms.holding_cap = 49_999, "the holding cap was exceeded");
}

#[tokio::test(start_paused = true)]
async fn the_audit_reports_each_breach_of_the_rules_for_payments_and_compensations() {
    let history = History::of_wallet().await;
    let chart = &history.service.chart;
    let wallet = chart.wallet(7);
    // The first payment is by code. The second is a hold and a capture, and is cancelled.
    history.edited(code::PAYMENT, 0, |it| it.credit_account_id = chart.merchant(2), UNKNOWN);
    history.edited(code::PAYMENT, 0, |it| it.amount = Amount(50_001), "the wallet spent more than it received");
    history.edited(code::PAYMENT, 0, |it| it.flags = TransferFlags::REFUND, "refunded outside the service");
    history.edited(code::PAYMENT, 2, |it| set_reference(it, &wallet.to_string()), "change any lot");

    history.edited(code::RETURN, 0, |it| it.amount = Amount(1_999), "differs from the payment amount");
    history.edited(code::RETURN, 0, |it| it.debit_account_id = chart.merchant(2), UNKNOWN);
    history.removed(code::PAYMENT, 2, "returned more than the wallet paid");
    history.repeated(code::RETURN, 0, "credited twice");

    history.edited(code::COMPENSATION, 0, |it| it.credit_account_id = chart.wallet(8), UNKNOWN);
    history.edited(code::COMPENSATION, 0, |it| it.amount = Amount(1_980_001), "the holding cap was exceeded");
    history.edited(code::COMPENSATION, 0, |it| set_reference(it, ""), "missing the wallet's reference");
    history.repeated(code::COMPENSATION, 0, "credited twice");
    history.edited(code::RECORD, 0, |it| it.amount = Amount(1), "a record transfer has a non-zero amount");
}

#[tokio::test(start_paused = true)]
async fn the_audit_reports_each_breach_of_the_rules_for_refunds() {
    let mut history = History::of_wallet().await;
    history.under_terms(|terms| terms.refund_used_percent = 61, "the terms don't allow the refund");
    history.edited(code::REFUND, 0, |it| edit_memo(it, |memo| memo.lot += 1), "the refunded purchase doesn't exist");
    history.edited(code::REFUND, 0, |it| edit_memo(it, |memo| memo.used = 0), "misstates the amount used");
    history.edited(code::REFUND, 0, |it| it.amount = Amount(18_001), "the customer's share");
    history.edited(code::REFUND, 0, |it| set_reference(it, ""), "missing the wallet's reference");
    history.repeated(code::REFUND, 0, "the refunded purchase doesn't exist");
    // The two discounts before the refund's are those of its purchase.
    history.edited(code::DISCOUNT, 2, |it| it.amount = Amount(1_999), "don't add up to the remainder");
    history.removed(code::DISCOUNT, 2, "the government's share");

    history.removed(code::PAY_OUT, 0, "is missing the hold");
    history.edited(code::PAY_OUT, 0, |it| it.amount = Amount(18_001), "has no matching refund");
    history.edited(code::PAY_OUT, 0, |it| edit_memo(it, |memo| memo.customer = 8), UNKNOWN);
    let void = |it: &mut Transfer| set_step(it, StepKind::Void, TransferFlags::VOID_PENDING_TRANSFER);
    history.edited(code::PAY_OUT, 1, void, "the hold for an owed refund was voided");
}

#[tokio::test(start_paused = true)]
async fn the_audit_reports_each_breach_of_the_rules_for_expiries() {
    let mut history = History::of_wallet().await;
    let trust = history.service.chart.trust;
    history.edited(code::EXPIRY, 0, |it| it.credit_account_id = trust, UNKNOWN);
    history.edited(code::EXPIRY, 0, |it| it.timestamp -= DAY_NS, "a voucher was marked as expired while still valid");
    history.edited(code::EXPIRY, 0, |it| edit_memo(it, |memo| memo.lot = 1), "the expired lot doesn't exist");
    history.edited(code::EXPIRY, 0, |it| set_reference(it, ""), "missing the wallet's reference");
    history.edited(code::EXPIRY, 2, |it| it.amount = Amount(5_001), "expired amount exceeds");

    // An extension counts from the day on which it comes into force.
    let extension = |from| Extension { from, days: 1, vouchers: Form::Digital, bought_from: None, bought_until: None };
    history.service.scheme.extensions = vec![extension(Day(20300303))];
    assert_eq!(history.breaches(&history.transfers), [""; 0]);
    history.service.scheme.extensions = vec![extension(Day(20300302))];
    history.expect_breach(&history.transfers, "a voucher was marked as expired while still valid");
}

#[tokio::test(start_paused = true)]
async fn the_audit_reports_each_breach_of_the_rules_for_paper() {
    let mut history = History::of_shops().await;
    history.under_terms(|terms| terms.paper_discount_percent = 6, "the discount doesn't match the terms");
    history.under_terms(|terms| terms.paper_purchase_limit = 29_999, "the monthly limit for paper");

    // A sale is a hold and a capture.
    history.edited(code::PAPER_SALE, 0, |it| it.debit_account_id = AccountId(1), UNKNOWN);
    history.edited(code::PAPER_SALE, 1, |it| set_reference(it, ""), "missing the wallet's reference");
    history.repeated(code::NOTE, 0, "a note was issued without being paid for");
    history.removed(code::NOTE, 1, "the previous sale is missing notes");
    history.edited(code::NOTE, 2, |it| it.amount = Amount(20_000), "the amount doesn't match the note's face value");
    history.edited(code::NOTE, 2, |it| it.amount = Amount(20_000), "the notes add up to");

    let unsold = history.service.chart.id(operation::NOTE_END, note(9).0, &[]);
    history.edited(code::REDEMPTION, 0, |it| set_id(it, &unsold), "for an unsold note");
    history.edited(code::REDEMPTION, 0, |it| it.credit_account_id = AccountId(1), UNKNOWN);
    history.edited(
        code::REDEMPTION,
        0,
        |it| it.amount = Amount(9_000),
        "the amount doesn't match the note's face value",
    );
    history.edited(code::REDEMPTION, 0, |it| it.timestamp += 6 * 365 * DAY_NS, "an expired note was redeemed");
    history.edited(code::NOTE_CANCELLED, 0, |it| it.credit_account_id = AccountId(1), UNKNOWN);
    history.edited(
        code::NOTE_EXPIRED,
        0,
        |it| it.timestamp -= DAY_NS,
        "a note was marked as expired while still valid",
    );
}

#[tokio::test(start_paused = true)]
async fn the_audit_reports_each_breach_of_the_rules_for_payouts() {
    let history = History::of_shops().await;
    let chart = &history.service.chart;
    // The first payout is of digital sales, the second of paper.
    history.edited(code::PAYOUT, 0, |it| edit_memo(it, |memo| memo.customer = 2), UNKNOWN);
    history.edited(code::PAYOUT, 0, |it| it.timestamp = MORNING, "before its payout day");
    history.edited(code::PAYOUT, 0, |it| it.amount = Amount(1_001), "before its payout day");
    history.edited(code::PAYOUT, 1, |it| it.amount = Amount(50_000_001), "the monthly cap for paper");
    // A merchant's compensation is due like a sale.
    history.edited(code::COMPENSATION, 0, |it| it.timestamp += 3 * DAY_NS, "before its payout day");
    history.edited(code::REPAYMENT, 0, |it| it.credit_account_id = AccountId(1), UNKNOWN);

    history.repeated(code::PAYOUT_PAID, 0, "the bank's response has no matching payout");
    history.edited(code::PAYOUT_PAID, 0, |it| it.amount = Amount(999), "doesn't match its payout");
    history.edited(code::PAYOUT_REJECTED, 0, |it| it.credit_account_id = chart.merchant(2), "doesn't match its payout");
}

#[tokio::test(start_paused = true)]
async fn the_audit_reports_each_leg_whose_id_the_secret_does_not_derive() {
    for history in [History::of_shops().await, History::of_wallet().await] {
        for (position, honest) in history.transfers.iter().enumerate() {
            // Captures and voids pass by their holds, budgets by the terms, and records because they move nothing.
            let step = leg_of(honest).step;
            let is_exempt = step == StepKind::Pay && matches!(honest.code, code::BUDGET | code::RECORD);
            if is_exempt || !matches!(step, StepKind::Pay | StepKind::Hold) {
                continue;
            }
            let (operation_and_number, _) = id_of(honest).rsplit_once(':').unwrap();
            let mut transfers = history.transfers[..=position].to_vec();
            set_id(&mut transfers[position], &format!("{operation_and_number}:forged"));
            history.expect_breach(&transfers, UNKNOWN);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_audit_reports_money_that_is_moved_or_held_without_the_secret() {
    let history = History::of_shops().await;
    let chart = &history.service.chart;
    // Each code between any two accounts, whose ids a writer can read.
    let mut accounts = vec![chart.trust, chart.subsidy, chart.payable, chart.paper, chart.settling];
    accounts.extend([chart.reversing, chart.records, chart.wallet(7), chart.account(Kind::Buyer, 7).id]);
    accounts.extend(Kind::OF_MERCHANT.map(|kind| kind.beside(chart.merchant(1))));
    let leg = Leg { transaction_id: Name::new("payment:1:forged").unwrap(), ..leg_of(&history.transfers[0]) };
    let text_of = |step| Text::NONE.with_leg(Leg { step, ..leg.clone() }).unwrap();
    let forms = [
        (TransferFlags::NONE, Text::NONE),
        (TransferFlags::PENDING, Text::NONE),
        (TransferFlags::NONE, text_of(StepKind::Pay)),
        (TransferFlags::PENDING, text_of(StepKind::Hold)),
        (TransferFlags::NONE, text_of(StepKind::Capture)),
    ];
    let reasons = [UNKNOWN, "a budget with this id", "a record transfer has a non-zero amount"];

    for (from, to) in accounts.iter().flat_map(|from| accounts.iter().map(move |to| (*from, *to))) {
        for code in code::PURCHASE..=code::REPAYMENT {
            for (flags, text) in forms.clone() {
                let forged = [Transfer { flags, text, ..single_transfer(chart, TransferId(1), from, to, 1, code) }];
                let breaches = history.breaches(&forged);
                let is_reported = breaches.iter().any(|it| reasons.iter().any(|reason| it.contains(reason)));
                assert!(is_reported, "{forged:?}: {breaches:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_opening_balance_needs_its_derived_id_and_the_wallets_reference() {
    let world = World::new(0);
    let service = world.service().await;
    let mut history = History::of(&world, service);
    let chart = &history.service.chart;
    let wallet = chart.wallet(7);
    let opening = single_transfer(chart, chart.opening_id(wallet, 5), chart.trust, wallet, 1_000, code::OPENING);
    let text = Text::new(&wallet.to_string(), "").unwrap();
    history.transfers.push(Transfer { user_data_128: 5, text, ..opening });

    assert_eq!(history.breaches(&history.transfers), [""; 0]);
    history.edited(code::OPENING, 0, |it| it.user_data_128 = 6, UNKNOWN);
    history.edited(code::OPENING, 0, |it| it.text = Text::NONE, "missing the wallet's reference");
    history.edited(code::OPENING, 0, |it| it.amount = Amount(2_000_001), "the holding cap was exceeded");
}

#[tokio::test(start_paused = true)]
async fn a_purchase_without_a_discount_is_not_a_breach() {
    let world = World::new(0);
    let mut service = world.service().await;
    for terms in &mut service.scheme.terms {
        terms.discount_percent = 0;
    }
    // The ledger books the capture of the discount, which is 0, as a void.
    service.purchase(ANN, 1, 7, 10_000, ANY).await.unwrap();
    assert_eq!(world.clean_audit(&service).owed_to_people, 10_000);
}

#[tokio::test(start_paused = true)]
async fn the_audit_reports_a_return_that_overdraws_a_merchant() {
    let history = History::of_shops().await;
    // As under an overdraft limit: the sale is paid out, and its return debits the sales instead of the debt.
    let mut transfers = history.transfers.clone();
    transfers[history.position(code::RETURN, 0)].debit_account_id = history.service.chart.merchant(1);
    transfers.retain(|it| it.code != code::REPAYMENT);
    let breaches = history.breaches(&transfers);
    assert!(breaches.len() == 1 && breaches[0].contains("account is overdrawn"), "{breaches:?}");
}

#[tokio::test(start_paused = true)]
async fn a_budget_is_paid_in_with_the_amount_of_the_terms() {
    let world = World::new(0);
    let mut service = world.service().await;
    service.scheme.budgets.push(Budget { name: "2026".into(), amount: 1_000 });
    world.clean_audit(&service);
    service.set_up(&[]).await.unwrap();
    world.clean_audit(&service);
    service.scheme.budgets[1].amount = 999;
    let breaches = world.audit(&service, true).breaches;
    assert!(breaches.len() == 1 && breaches[0].contains("a budget with this id and amount"), "{breaches:?}");
}

#[tokio::test(start_paused = true)]
async fn the_audit_reports_a_merchants_cancel_that_only_the_operator_may_make() {
    let world = World::new(0);
    let service = world.service().await;
    service.purchase(ANN, 1, 7, 100_000, ANY).await.unwrap();
    service.pay(ANN, &by_code(1, 60_000)).await.unwrap();
    service.refund(ANN, 1, ANY).await.unwrap();
    service.cancel_payment(Actor::Operator, by_code(1, 60_000).key()).await.unwrap();

    service.pay(ANN, &by_code(2, 60_000)).await.unwrap();
    service.compensate(Actor::Operator, 1, &[Recipient::Wallet(7)], 2_000_000).await.unwrap();
    service.cancel_payment(Actor::Operator, by_code(2, 60_000).key()).await.unwrap();

    let history = History::of(&world, service);
    let by_merchant = |it: &mut Transfer| edit_memo(it, |memo| memo.by_operator = false);
    history.edited(code::RETURN, 0, by_merchant, "counted towards a refund");
    history.edited(code::RETURN, 1, by_merchant, "the holding cap was exceeded");
}

#[tokio::test(start_paused = true)]
async fn many_breaches_of_one_rule_do_not_hide_the_breach_of_another() {
    let History { service, mut transfers } = History::of_wallet().await;
    let chart = &service.chart;
    let payment = transfers.iter().find(|it| it.code == code::PAYMENT).unwrap().clone();
    let freeze = Transfer {
        flags: TransferFlags::FREEZING,
        debit_account_id: chart.merchant(1),
        credit_account_id: chart.trust,
        amount: Amount::ZERO,
        text: Text::new(&chart.wallet(7).to_string(), "").unwrap(),
        ..payment.clone()
    };
    transfers.extend(std::iter::repeat_n(freeze, 200));
    transfers.push(Transfer { text: Text::NONE, ..payment });

    let breaches = audit(&service, &transfers, None).breaches;
    assert!(breaches.iter().any(|it| it.contains(UNKNOWN)), "{breaches:#?}");
    assert!(breaches.iter().any(|it| it.ends_with("as its reference: 180 more transfers")), "{breaches:#?}");
}
