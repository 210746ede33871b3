//! Checks the form of transfers: their ids, steps, codes, accounts and references, and their order within a chain.
//!
//! Not here: amounts, which depend on the terms and on the history (`wallets.rs`, `shops.rs`).

use jangbu_client::{AccountId, StepKind, Transfer, TransferFlags};

use super::{Checked, Phase, is_sales_account, is_wallet, rule};
use crate::{
    chart::{Chart, Kind, code},
    transaction::{Memo, id_of, number_of, operation},
};

const UNKNOWN: &str = "the service never creates a transfer with this id, code and accounts";

/// Checks that the service makes such a transfer. `hold` is the valid hold that the transfer posts or voids, if any.
pub(super) fn check_form(chart: &Chart, transfer: &Transfer, hold: Option<&Transfer>) -> Checked {
    rule(Phase::of(transfer) != Phase::Refund, "a transfer was refunded outside the service")?;
    match transfer.text.leg().map(|leg| leg.step) {
        None => rule(is_opening_balance(chart, transfer) || is_closing(transfer), UNKNOWN)?,
        Some(StepKind::Pay | StepKind::Hold) => rule(is_derived(chart, transfer), UNKNOWN)?,
        Some(StepKind::Capture) => check_capture(transfer, hold.ok_or(UNKNOWN)?)?,
        Some(StepKind::Void) => check_void(hold.ok_or(UNKNOWN)?)?,
        Some(StepKind::Refund) => return Err(UNKNOWN),
    }
    rule(transfer.code != code::RECORD || transfer.amount.is_zero(), "a record transfer has a non-zero amount")?;
    check_reference(transfer)
}

/// Returns whether a leg of a payment or of a hold has the accounts of its code, and an id that the secret derives for
/// them. The id of a budget is checked against the terms instead.
fn is_derived(chart: &Chart, leg: &Transfer) -> bool {
    let from = leg.debit_account_id;
    let to = leg.credit_account_id;
    let moves = |source, target| from == source && to == target;
    let is = |kind, account| Kind::of(account) == Some(kind);
    let has_id = |operation: &str, owners: &[AccountId]| id_of(leg) == chart.id(operation, number_of(leg), owners);
    // A leg between the service's own accounts names its owner only in its memo.
    let customer = |kind| chart.account(kind, Memo::of(leg).customer).id;
    let has_buyers_id =
        |operation: &str| has_id(operation, &[customer(Kind::Wallet)]) || has_id(operation, &[customer(Kind::Buyer)]);
    let is_purchase = |kind| moves(chart.trust, customer(kind)) && has_id(operation::PURCHASE, &[to]);
    let merchant = Kind::Merchant.beside(from);
    let is_payout =
        || is_sales_account(from) && merchant == customer(Kind::Merchant) && has_id(operation::PAYOUT, &[merchant]);

    match (Phase::of(leg), leg.code) {
        (Phase::Pending, code::DISCOUNT) => moves(chart.subsidy, chart.trust) && has_buyers_id(operation::PURCHASE),
        (Phase::Pending, code::PURCHASE) => is_purchase(Kind::Wallet),
        (Phase::Pending, code::PAPER_SALE) => is_purchase(Kind::Buyer),
        (Phase::Pending, code::REVERSAL) => moves(chart.reversing, chart.trust) && has_buyers_id(operation::REVERSAL),

        (_, code::PAYMENT) => is_wallet(from) && is(Kind::Merchant, to) && has_id(operation::PAYMENT, &[from, to]),
        (Phase::Single, code::RETURN) => {
            let is_from_merchant = is(Kind::Merchant, from) || is(Kind::MerchantDebt, from);
            is_from_merchant && is_wallet(to) && has_id(operation::CANCEL, &[to, merchant])
        }

        (Phase::Single, code::REFUND) => is_wallet(from) && to == chart.payable && has_id(operation::REFUND, &[from]),
        (Phase::Single, code::DISCOUNT) => is_wallet(from) && to == chart.subsidy && has_id(operation::REFUND, &[from]),
        (Phase::Pending, code::PAY_OUT) => {
            moves(chart.payable, chart.trust) && has_id(operation::OWED, &[customer(Kind::Wallet)])
        }
        (Phase::Single, code::EXPIRY) => is_wallet(from) && to == chart.subsidy && has_id(operation::EXPIRY, &[from]),
        (Phase::Single, code::COMPENSATION) => {
            from == chart.subsidy && (is_wallet(to) || is(Kind::Merchant, to)) && has_id(operation::GIFT, &[to])
        }

        (Phase::Single, code::NOTE) => is(Kind::Buyer, from) && to == chart.paper && has_id(operation::NOTE, &[]),
        (Phase::Single, code::REDEMPTION) => {
            from == chart.paper && is(Kind::MerchantPaper, to) && has_id(operation::NOTE_END, &[])
        }
        (Phase::Single, code::NOTE_CANCELLED | code::NOTE_EXPIRED) => {
            moves(chart.paper, chart.subsidy) && has_id(operation::NOTE_END, &[])
        }

        (Phase::Pending, code::RECORD) => moves(chart.records, chart.subsidy) && has_id(operation::SETTLEMENT, &[]),
        (Phase::Single, code::PAYOUT) => to == chart.settling && is_payout(),
        (Phase::Single, code::REPAYMENT) => to == Kind::MerchantDebt.beside(from) && is_payout(),
        (Phase::Single, code::PAYOUT_PAID) => moves(chart.settling, chart.trust) && has_id(operation::ANSWER, &[]),
        (Phase::Single, code::PAYOUT_REJECTED) => {
            from == chart.settling && is(Kind::Merchant, to) && has_id(operation::ANSWER, &[])
        }

        (Phase::Single, code::BUDGET) => moves(chart.trust, chart.subsidy),
        // The record of a withdrawn payment doesn't name the owners of its id. No record moves money.
        (Phase::Single, code::RECORD) => moves(chart.records, chart.subsidy),
        _ => false,
    }
}

/// Checks that a capture takes exactly what was held. Its id is that of its hold, which any reader can see.
fn check_capture(capture: &Transfer, hold: &Transfer) -> Checked {
    rule(hold.code != code::REVERSAL, "the hold for a reversal was captured")?;
    // The ledger books the capture of 0 as a void, which has the amount of the hold.
    let captured = if Phase::of(capture) == Phase::Post { capture.amount.0 } else { 0 };
    rule(captured == hold.amount.0, "the captured amount differs from the held amount")?;
    let is_purchase = matches!(hold.code, code::PURCHASE | code::PAPER_SALE);
    rule(
        !is_purchase || Memo::of(capture) == Memo::of(hold),
        "the capture's memo differs from the memo of its purchase",
    )
}

fn check_void(hold: &Transfer) -> Checked {
    rule(hold.code != code::PAY_OUT, "the hold for an owed refund was voided")?;
    rule(hold.code != code::RECORD, "the hold for a settlement was voided")
}

/// Checks that a transfer has its person's account as its reference exactly if it makes a lot or takes from one. The
/// service finds the lots, and a month's purchases, by that reference.
fn check_reference(transfer: &Transfer) -> Checked {
    let is_personal = |account: &AccountId| matches!(Kind::of(*account), Some(Kind::Wallet | Kind::Buyer));
    let accounts = [transfer.debit_account_id, transfer.credit_account_id];
    let Some(account) = accounts.into_iter().find(is_personal) else { return Ok(()) };

    let has_reference = transfer.text.reference() == account.to_string();
    match (Phase::of(transfer), transfer.code) {
        (Phase::Post, code::PURCHASE | code::PAPER_SALE)
        | (Phase::Single, code::OPENING | code::COMPENSATION | code::REFUND | code::DISCOUNT | code::EXPIRY) => {
            rule(has_reference, "a transfer that changes a lot is missing the wallet's reference")
        }
        _ => rule(!has_reference, "a transfer that doesn't change any lot has the wallet's reference"),
    }
}

/// Checks that a valid leg is followed by the leg that the service books atomically with it.
pub(super) fn check_chain(chart: &Chart, leg: &Transfer, next: &Transfer) -> Checked {
    let is_next = |operation: &str, owner: AccountId, code: u16| {
        next.code == code && id_of(next) == chart.id(operation, number_of(leg), &[owner])
    };
    match (Phase::of(leg), leg.code) {
        (Phase::Pending, code::DISCOUNT) => {
            let is_purchase = matches!(next.code, code::PURCHASE | code::PAPER_SALE);
            rule(is_purchase && id_of(next) == id_of(leg), "the hold isn't part of a chain that the service creates")
        }
        (Phase::Void, code::PURCHASE | code::PAPER_SALE) => {
            let price = leg.amount.0.saturating_sub(Memo::of(next).subsidy);
            let is_reversed = is_next(operation::REVERSAL, leg.credit_account_id, code::REVERSAL);
            rule(is_reversed && next.amount.0 == price, "a voided purchase has no reversal of its price")
        }
        (Phase::Single, code::REFUND) => rule(
            is_next(operation::REFUND, leg.debit_account_id, code::DISCOUNT),
            "a refund is missing the government's share",
        ),
        (Phase::Single, code::DISCOUNT) => {
            let is_owed = is_next(operation::OWED, leg.debit_account_id, code::PAY_OUT);
            rule(is_owed && Phase::of(next) == Phase::Pending, "a refund is missing the hold for the amount owed")
        }
        _ => Ok(()),
    }
}

fn is_opening_balance(chart: &Chart, transfer: &Transfer) -> bool {
    let wallet = transfer.credit_account_id;
    (Phase::of(transfer), transfer.code) == (Phase::Single, code::OPENING)
        && transfer.debit_account_id == chart.trust
        && is_wallet(wallet)
        && [0, transfer.user_data_128].into_iter().any(|lot| transfer.id == chart.opening_id(wallet, lot))
}

/// Returns whether a transfer of 0 between a merchant's accounts closes its sales or its paper account, or is the void
/// that reopens it.
fn is_closing(transfer: &Transfer) -> bool {
    let from = transfer.debit_account_id;
    let to = transfer.credit_account_id;
    let closes_from = transfer.flags.contains(TransferFlags::CLOSING_DEBIT);
    let closes_to = transfer.flags.contains(TransferFlags::CLOSING_CREDIT);
    let has_effect = match (closes_from, closes_to) {
        (true, true) => is_sales_account(from) && is_sales_account(to),
        (true, false) => is_sales_account(from),
        (false, true) => is_sales_account(to),
        // A void has the accounts, amount and code of its pending transfer, which was checked.
        (false, false) => Phase::of(transfer) == Phase::Void,
    };
    let accounts = Kind::OF_MERCHANT.map(|kind| kind.beside(from));
    let is_within_merchant = accounts.contains(&from) && accounts.contains(&to);
    transfer.code == code::CLOSING && transfer.amount.is_zero() && is_within_merchant && has_effect
}
