//! The audit's model of notes and of payouts to merchants. It follows each credit to its payout day, where the service
//! reads balances as of a cut-off.
//!
//! Terms
//! * A *note* is a voucher on paper. A merchant *redeems* it to get its amount.
//! * A merchant has three accounts. The *digital account* holds payments from wallets, and the *paper account* redeemed
//!   paper vouchers, until they are paid out. The *debt* is what was advanced for payments that the merchant gave back.
//! * A payout day's *cut-off* is the first day whose sales are paid out later.

use std::collections::BTreeMap;

use jangbu_client::{AccountId, Transfer, TransferFlags, TransferId};

use super::{Checked, DECISION_MAX_NS, Phase, rule};
use crate::{
    chart::{Chart, Kind, code},
    note::Serial,
    terms::{Day, Form, Scheme},
};

#[derive(Default)]
pub(super) struct Shops {
    /// The wallet of each sale of paper that is open.
    buyers: BTreeMap<TransferId, AccountId>,
    /// The amount of paper that was bought, by wallet and month.
    bought: BTreeMap<(AccountId, u32), u128>,
    /// The part of the last sale for which no note is issued yet. The issues follow their sale.
    unissued: u128,
    /// The notes that are sold and haven't ended, by the id that each note's end will have.
    notes: BTreeMap<TransferId, SoldNote>,
    accounts: BTreeMap<AccountId, SalesAccount>,
    /// The payouts that the bank hasn't answered, by the id that each answer will have.
    payouts: BTreeMap<TransferId, OpenPayout>,
}

struct SoldNote {
    amount: u128,
    sold: Day,
}

struct OpenPayout {
    /// The account to which the money returns if the bank rejects it.
    merchant: AccountId,
    amount: u128,
}

/// One of a merchant's accounts of sales.
#[derive(Default)]
struct SalesAccount {
    /// Credits by their payout day.
    due: BTreeMap<Day, u128>,
    /// What payouts and repayments have taken, by month.
    taken: BTreeMap<u32, u128>,
}

impl Shops {
    /// Returns whether a transfer is one that the service makes for paper or settlement.
    pub(super) fn is_in_chart(chart: &Chart, transfer: &Transfer) -> bool {
        let id = transfer.id;
        let from = transfer.debit_account_id;
        let to = transfer.credit_account_id;
        let day = Day(transfer.user_data_32);
        let is_zero = transfer.amount.is_zero();
        let is_issue = || is_zero && id == chart.issue_id(Serial(transfer.user_data_128));

        match (Phase::of(transfer), transfer.code) {
            (Phase::Pending, code::PAPER_SALE) => from == chart.trust && to == chart.paper,
            (Phase::Post, code::PAPER_SALE) => id == chart.post_id(transfer.pending_id),
            (Phase::Single, code::NOTE) => from == chart.paper && is_issue(),
            (Phase::Single, code::NOTE_CANCELLED) if is_zero => from == chart.paper && is_issue(),
            (Phase::Single, code::NOTE_CANCELLED | code::NOTE_EXPIRED) => from == chart.paper && to == chart.subsidy,
            (Phase::Single, code::REDEMPTION) => from == chart.paper && Kind::of(to) == Some(Kind::MerchantPaper),
            (Phase::Single, code::BATCH) => is_zero && id == chart.batch_id(transfer.user_data_128),
            (Phase::Single, code::PAYOUT) => {
                let is_its_own = Kind::Merchant.beside(from) == chart.merchant(transfer.user_data_128);
                is_sales_account(from) && is_its_own && to == chart.settling && id == chart.payout_id(from, day)
            }
            (Phase::Single, code::REPAYMENT) => {
                to == Kind::MerchantDebt.beside(from) && id == chart.repayment_id(from, day)
            }
            (Phase::Single, code::PAYOUT_PAID) => from == chart.settling && to == chart.trust,
            (Phase::Single, code::PAYOUT_REJECTED) => from == chart.settling,
            _ => false,
        }
    }

    /// Applies a transfer to the model, and checks the rules of paper and of settlement.
    pub(super) fn apply(&mut self, chart: &Chart, scheme: &Scheme, transfer: &Transfer) -> Checked {
        let from = transfer.debit_account_id;
        let to = transfer.credit_account_id;
        let amount = transfer.amount.0;
        let phase = Phase::of(transfer);
        let day = Day(transfer.user_data_32);
        if is_sales_account(to) && matches!(phase, Phase::Single | Phase::Post) {
            let payout_day = scheme.payout_day(Day::at(transfer.timestamp));
            *self.accounts.entry(to).or_default().due.entry(payout_day).or_default() += amount;
        }

        match (phase, transfer.code) {
            // This is the mark of a sale, the only one of its transfers that credits the buyer's wallet.
            (Phase::Single, code::PAPER_SALE) => {
                self.buyers.insert(chart.paper_sale(to, transfer.user_data_128, 0).id, to);
                Ok(())
            }
            (Phase::Post, code::PAPER_SALE) => self.sell(transfer, scheme),
            (Phase::Single, code::NOTE) => {
                let serial = Serial(transfer.user_data_128);
                self.unissued =
                    self.unissued.checked_sub(serial.amount()).ok_or("a note is issued that wasn't paid for")?;
                self.notes.insert(chart.note_end_id(serial), SoldNote { amount: serial.amount(), sold: day });
                Ok(())
            }
            (Phase::Single, code::REDEMPTION | code::NOTE_CANCELLED | code::NOTE_EXPIRED) if amount > 0 => {
                self.end_note(transfer, scheme)
            }
            (Phase::Single, code::PAYOUT | code::REPAYMENT) if amount > 0 => {
                if transfer.code == code::PAYOUT {
                    let payout = OpenPayout { merchant: Kind::Merchant.beside(from), amount };
                    self.payouts.insert(chart.answer_id(transfer.id), payout);
                }
                self.accounts.entry(from).or_default().take(transfer, scheme)
            }
            (Phase::Single, code::PAYOUT_PAID | code::PAYOUT_REJECTED) => {
                let payout = self.payouts.remove(&transfer.id).ok_or("the bank's answer has no payout")?;
                rule(
                    amount == payout.amount && [payout.merchant, chart.trust].contains(&to),
                    "the bank's answer differs from its payout",
                )
            }
            _ => Ok(()),
        }
    }

    /// Applies the post of a sale of paper, and checks the buyer's monthly limit and the discount.
    fn sell(&mut self, post: &Transfer, scheme: &Scheme) -> Checked {
        let day = Day(post.user_data_32);
        let amount = post.amount.0;
        let unissued = std::mem::replace(&mut self.unissued, amount);
        let wallet = self.buyers.remove(&post.pending_id).ok_or("the sale of paper has no buyer")?;
        let terms = scheme.on(day);
        let bought = self.bought.entry((wallet, day.month())).or_default();
        *bought += amount;
        rule(unissued == 0, "the sale before this one lacks notes")?;
        rule(*bought <= terms.paper_purchase_limit.into(), "the monthly limit for paper is exceeded")?;
        rule(u128::from(post.user_data_64) == terms.paper_subsidy(amount), "the discount isn't that of the terms")
    }

    /// Applies a note's redemption, cancellation or expiry, and checks its amount and its day.
    fn end_note(&mut self, end: &Transfer, scheme: &Scheme) -> Checked {
        let SoldNote { amount, sold } =
            self.notes.remove(&end.id).ok_or("the money of a note that isn't sold is moved")?;
        rule(end.amount.0 == amount, "the amount isn't that of the note")?;
        // Clocks differ, so near midnight either day counts.
        let days = [end.timestamp.saturating_sub(DECISION_MAX_NS), end.timestamp + DECISION_MAX_NS].map(Day::at);
        let is_valid = days.map(|day| day <= scheme.valid_until(Form::Paper, sold, day));
        match end.code {
            code::REDEMPTION => rule(is_valid.contains(&true), "an expired note is redeemed"),
            code::NOTE_EXPIRED => rule(is_valid.contains(&false), "a valid note is expired"),
            _ => Ok(()),
        }
    }

    /// Returns the sum of the notes that are sold and haven't ended.
    pub(super) fn in_circulation(&self) -> u128 {
        self.notes.values().map(|note| note.amount).sum()
    }
}

impl SalesAccount {
    /// Applies a payout or a repayment. Checks the monthly cap for paper, and that the money was due.
    fn take(&mut self, transfer: &Transfer, scheme: &Scheme) -> Checked {
        let day = Day(transfer.user_data_32);
        let today = Day::at(transfer.timestamp);
        // A run that is finished in the next month counts there.
        *self.taken.entry(today.month()).or_default() += transfer.amount.0;
        let cap = scheme.on(day).paper_payout_cap.max(scheme.on(today).paper_payout_cap);
        let is_paper = Kind::of(transfer.debit_account_id) == Some(Kind::MerchantPaper);
        rule(!is_paper || self.taken[&today.month()] <= cap.into(), "the monthly cap for paper is exceeded")?;

        // Digital sales repay a debt before they are due.
        let may_be_early = !is_paper && transfer.code == code::REPAYMENT;
        let due: u128 = self.due.range(..=day).map(|(_, amount)| amount).sum();
        let is_covered = may_be_early || self.taken.values().sum::<u128>() <= due;
        rule(day <= today && is_covered, "a sale is paid out before its payout day")
    }
}

/// Returns whether a transfer of 0 between a merchant's accounts closes its sales or its paper account, or is the void
/// that reopens it.
pub(super) fn is_closing(transfer: &Transfer) -> bool {
    let from = transfer.debit_account_id;
    let to = transfer.credit_account_id;
    let flags = transfer.flags;
    let accounts = Kind::OF_MERCHANT.map(|kind| kind.beside(from));
    let closes_from = flags.contains(TransferFlags::CLOSING_DEBIT);
    let closes_to = flags.contains(TransferFlags::CLOSING_CREDIT);
    let has_effect = match (closes_from, closes_to) {
        (true, true) => is_sales_account(from) && is_sales_account(to),
        (true, false) => is_sales_account(from),
        (false, true) => is_sales_account(to),
        // A void has the accounts, amount and code of its pending transfer, which was checked.
        (false, false) => Phase::of(transfer) == Phase::Void,
    };
    transfer.amount.is_zero() && accounts.contains(&from) && accounts.contains(&to) && has_effect
}

pub(super) fn is_sales_account(account: AccountId) -> bool {
    matches!(Kind::of(account), Some(Kind::Merchant | Kind::MerchantPaper))
}
