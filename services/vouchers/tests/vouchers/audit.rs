//! Alters or adds single transfers in a correct history, and expects the audit to name the rule that each breaks.

use jangbu_client::{AccountId, Amount, Transfer, TransferFlags, TransferId};
use jangbu_vouchers::{
    actor::Actor,
    chart::code,
    service::Payment,
    terms::{Budget, Day},
};

use crate::world::{MORNING, Service, World, audit, note, signed};

/// Makes each kind of transfer of paper and settlement.
async fn history() -> (World, Service) {
    let world = World::new(0);
    let service = world.service().await;
    let ann = Actor::Person(7);
    let payment = |id| Payment { id, wallet: 7, merchant: 1, amount: 1_000 * id, is_by_card: false };
    let settle = async |day: Day, is_rejected: bool| {
        world.wait_for(day);
        let file = service.settle(day, |_| {}).await.unwrap();
        service.book_answer(&world.pay_merchants(&file, is_rejected)).await.unwrap();
    };
    service.sell_notes(Actor::Operator, 1, 7, &[note(1), note(2)]).await.unwrap();
    service.sell_notes(Actor::Operator, 2, 7, &[note(3)]).await.unwrap();
    service.redeem(Actor::Merchant(1), 1, 1, &signed(note(1))).await.unwrap();
    service.cancel_note(note(2)).await.unwrap();
    service.purchase(ann, 1, 7, 10_000).await.unwrap();
    service.pay(ann, &payment(1)).await.unwrap();
    settle(Day(20250305), false).await;
    service.cancel_payment(Actor::Operator, payment(1).key()).await.unwrap();
    service.pay(ann, &payment(2)).await.unwrap();
    settle(Day(20250307), true).await;
    world.wait_for(Day(20300302));
    service.expire_notes().await.unwrap();
    (world, service)
}

#[tokio::test(start_paused = true)]
async fn the_audit_reports_each_breach_of_the_rules_for_paper_and_payouts() {
    const UNKNOWN: &str = "makes no transfer with this id";
    const YEAR_NS: u64 = 365 * 24 * 3_600 * 1_000_000_000;
    let (world, service) = history().await;
    world.clean_audit(&service);
    // `index`: among the transfers with that code.
    let reports = |code: u16, index: usize, edit: fn(&mut Transfer), breach: &str| {
        let mut transfers = world.all_transfers();
        edit(transfers.iter_mut().filter(|it| it.code == code).nth(index).expect("the history has it"));
        let breaches = audit(&service, &transfers, None).breaches;
        assert!(breaches.iter().any(|it| it.contains(breach)), "code {code}, {breach}: {breaches:#?}");
    };
    // A sale is a pending transfer, a mark and a post.
    reports(code::PAPER_SALE, 0, |it| it.debit_account_id = AccountId(1), UNKNOWN);
    reports(code::PAPER_SALE, 1, |it| it.user_data_128 = 9, "has no buyer");
    reports(code::PAPER_SALE, 2, |it| it.user_data_64 += 1, "the discount isn't that of the terms");
    reports(code::PAPER_SALE, 2, |it| it.amount = Amount(10_000), "a note is issued that wasn't paid for");
    reports(code::PAPER_SALE, 2, |it| it.amount = Amount(30_000), "the sale before this one lacks notes");
    reports(code::PAPER_SALE, 5, |it| it.amount = Amount(20_000), "the notes add up to");
    reports(code::PAPER_SALE, 5, |it| it.amount = Amount(480_001), "the monthly limit for paper");
    reports(code::NOTE, 0, |it| it.user_data_128 += 9, UNKNOWN);
    reports(code::REDEMPTION, 0, |it| it.credit_account_id = AccountId(1), UNKNOWN);
    reports(code::REDEMPTION, 0, |it| it.id = TransferId(1), "a note that isn't sold");
    reports(code::REDEMPTION, 0, |it| it.amount = Amount(9_000), "the amount isn't that of the note");
    reports(code::REDEMPTION, 0, |it| it.timestamp += 6 * YEAR_NS, "an expired note is redeemed");
    reports(code::NOTE_CANCELLED, 0, |it| it.credit_account_id = AccountId(1), UNKNOWN);
    reports(code::NOTE_EXPIRED, 0, |it| it.timestamp -= YEAR_NS, "a valid note is expired");
    reports(code::BATCH, 0, |it| it.user_data_128 = 9, UNKNOWN);
    // The first payout is of digital sales, the second of paper.
    reports(code::PAYOUT, 0, |it| it.user_data_128 = 2, UNKNOWN);
    reports(code::PAYOUT, 0, |it| it.timestamp = MORNING, "before its payout day");
    reports(code::PAYOUT, 0, |it| it.amount = Amount(1_001), "before its payout day");
    reports(code::PAYOUT, 1, |it| it.amount = Amount(50_000_001), "the monthly cap for paper");
    reports(code::REPAYMENT, 0, |it| it.credit_account_id = AccountId(1), UNKNOWN);
    reports(code::PAYOUT_PAID, 0, |it| it.id = TransferId(1), "the bank's answer has no payout");
    reports(code::PAYOUT_PAID, 0, |it| it.amount = Amount(999), "differs from its payout");
    reports(code::PAYOUT_REJECTED, 0, |it| it.credit_account_id = AccountId(1), "differs from its payout");
}

#[tokio::test(start_paused = true)]
async fn the_audit_reports_money_that_is_moved_or_held_without_the_secret() {
    let (world, service) = history().await;
    let chart = &service.chart;
    let wallet = service.chart.wallet(7);
    let merchant = service.chart.merchant(1);
    // Each code between any two accounts, whose ids a writer can read.
    let accounts =
        [chart.trust, chart.subsidy, chart.payable, chart.paper, chart.settling, chart.marks, wallet, merchant];
    let honest = world.all_transfers();
    let id = TransferId(1);
    for (from, to) in accounts.into_iter().flat_map(|from| accounts.map(|to| (from, to))) {
        for code in code::PURCHASE..=code::REPAYMENT {
            for flags in [TransferFlags::NONE, TransferFlags::PENDING] {
                let forged = Transfer { flags, timestamp: world.now(), ..chart.transfer(id, from, to, 1, code) };
                let transfers: Vec<Transfer> = honest.iter().cloned().chain([forged]).collect();
                let breaches = audit(&service, &transfers, None).breaches;
                assert!(breaches.iter().any(|it| it.contains("transfer 1 at")), "{:?}", transfers.last());
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_audit_reports_a_return_that_overdraws_a_merchant() {
    let (world, service) = history().await;
    // As under an overdraft limit: the sale is paid out, and its return debits the sales instead of the debt.
    let mut transfers = world.all_transfers();
    transfers.iter_mut().find(|it| it.code == code::RETURN && !it.amount.is_zero()).unwrap().debit_account_id =
        service.chart.merchant(1);
    transfers.retain(|it| it.code != code::REPAYMENT);
    let breaches = audit(&service, &transfers, None).breaches;
    assert!(breaches.len() == 1 && breaches[0].contains("account is overdrawn"), "{breaches:?}");
}

#[tokio::test(start_paused = true)]
async fn a_budget_is_paid_in_with_the_amount_of_the_terms() {
    let (world, mut service) = history().await;
    service.scheme.budgets.push(Budget { name: "2026".into(), amount: 1_000 });
    world.clean_audit(&service);
    service.set_up(&[]).await.unwrap();
    world.clean_audit(&service);
    service.scheme.budgets[1].amount = 999;
    let breaches = world.audit(&service, true).breaches;
    assert!(breaches.len() == 1 && breaches[0].contains("no budget with this id and amount"), "{breaches:?}");
}
