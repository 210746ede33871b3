//! The audit's model of notes and of payouts to merchants. It follows each credit to its payout day, where the service
//! reads balances as of a cut-off.
//!
//! Terms
//! * A *note* is a voucher on paper. A merchant *redeems* it to get its amount.
//! * A merchant has three accounts. The *digital account* holds payments from wallets, and the *paper account* redeemed
//!   paper vouchers, until they are paid out. The *debt* is what was advanced for payments that the merchant gave back.
//! * A payout day's *cut-off* is the first day whose sales are paid out later.

use std::collections::BTreeMap;

use jangbu_client::{AccountId, Transfer};

use super::{Checked, DECISION_MAX_NS, Phase, is_sales_account, rule};
use crate::{
    chart::{Chart, Kind, code},
    note::Serial,
    terms::{Day, Form, Scheme},
    transaction::{Memo, id_of, number_of},
};

#[derive(Default)]
pub(super) struct Shops {
    /// The amount of paper that was bought, by buyer and month.
    bought: BTreeMap<(AccountId, u32), u128>,
    /// The part of the last sale for which no note is issued yet. The issues follow their sale.
    unissued: u128,
    /// The notes that are sold and haven't ended, by serial.
    notes: BTreeMap<u128, SoldNote>,
    accounts: BTreeMap<AccountId, SalesAccount>,
    /// The payouts that the bank hasn't answered, by their id at the bank.
    payouts: BTreeMap<u128, OpenPayout>,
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
    /// Applies a transfer to the model, and checks the rules of paper and of settlement.
    pub(super) fn apply(&mut self, chart: &Chart, scheme: &Scheme, transfer: &Transfer) -> Checked {
        let from = transfer.debit_account_id;
        let to = transfer.credit_account_id;
        let amount = transfer.amount.0;
        let phase = Phase::of(transfer);
        // A compensation and a rejected payout are due like a sale.
        if is_sales_account(to) && phase.is_posted() {
            let payout_day = scheme.payout_day(Day::at(transfer.timestamp));
            *self.accounts.entry(to).or_default().due.entry(payout_day).or_default() += amount;
        }

        match (phase, transfer.code) {
            (Phase::Post, code::PAPER_SALE) => self.sell(transfer, scheme),
            (Phase::Single, code::NOTE) => self.issue(transfer),
            (Phase::Single, code::REDEMPTION | code::NOTE_CANCELLED | code::NOTE_EXPIRED) => {
                self.end_note(transfer, scheme)
            }
            (Phase::Single, code::PAYOUT | code::REPAYMENT) if amount > 0 => {
                if transfer.code == code::PAYOUT {
                    let payout = OpenPayout { merchant: Kind::Merchant.beside(from), amount };
                    self.payouts.insert(chart.bank_id(id_of(transfer), from), payout);
                }
                self.accounts.entry(from).or_default().take(transfer, scheme)
            }
            (Phase::Single, code::PAYOUT_PAID | code::PAYOUT_REJECTED) => {
                let payout =
                    self.payouts.remove(&number_of(transfer)).ok_or("the bank's response has no matching payout")?;
                rule(
                    amount == payout.amount && [payout.merchant, chart.trust].contains(&to),
                    "the bank's response doesn't match its payout",
                )
            }
            _ => Ok(()),
        }
    }

    /// Applies the capture of a sale of paper, and checks the buyer's monthly limit and the discount.
    fn sell(&mut self, capture: &Transfer, scheme: &Scheme) -> Checked {
        let memo = Memo::of(capture);
        let amount = capture.amount.0;
        let unissued = std::mem::replace(&mut self.unissued, amount);
        let terms = scheme.on(memo.day());
        let bought = self.bought.entry((capture.credit_account_id, memo.day().month())).or_default();
        *bought += amount;
        rule(unissued == 0, "the previous sale is missing notes")?;
        rule(*bought <= terms.paper_purchase_limit.into(), "the monthly limit for paper was exceeded")?;
        rule(memo.subsidy == terms.paper_subsidy(amount), "the discount doesn't match the terms")
    }

    /// Puts a note into circulation, and checks that the last sale has paid for it.
    fn issue(&mut self, issue: &Transfer) -> Checked {
        let serial = Serial(number_of(issue));
        let amount = serial.amount();
        self.unissued = self.unissued.checked_sub(amount).ok_or("a note was issued without being paid for")?;
        self.notes.insert(serial.0, SoldNote { amount, sold: Memo::of(issue).day() });
        rule(issue.amount.0 == amount, "the amount doesn't match the note's face value")
    }

    /// Applies a note's redemption, cancellation or expiry, and checks its amount and its day.
    fn end_note(&mut self, end: &Transfer, scheme: &Scheme) -> Checked {
        let SoldNote { amount, sold } =
            self.notes.remove(&number_of(end)).ok_or("money was moved for an unsold note")?;
        rule(end.amount.0 == amount, "the amount doesn't match the note's face value")?;
        // Clocks differ, so near midnight either day counts.
        let days = [end.timestamp.saturating_sub(DECISION_MAX_NS), end.timestamp + DECISION_MAX_NS].map(Day::at);
        let is_valid = days.map(|day| day <= scheme.valid_until(Form::Paper, sold, day));
        match end.code {
            code::REDEMPTION => rule(is_valid.contains(&true), "an expired note was redeemed"),
            code::NOTE_EXPIRED => rule(is_valid.contains(&false), "a note was marked as expired while still valid"),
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
        let day = Day(number_of(transfer) as u32);
        let today = Day::at(transfer.timestamp);
        // A run that is finished in the next month counts there.
        *self.taken.entry(today.month()).or_default() += transfer.amount.0;
        let cap = scheme.on(day).paper_payout_cap.max(scheme.on(today).paper_payout_cap);
        let is_paper = Kind::of(transfer.debit_account_id) == Some(Kind::MerchantPaper);
        rule(!is_paper || self.taken[&today.month()] <= cap.into(), "the monthly cap for paper was exceeded")?;

        // Digital sales repay a debt before they are due.
        let may_be_early = !is_paper && transfer.code == code::REPAYMENT;
        let due: u128 = self.due.range(..=day).map(|(_, amount)| amount).sum();
        let is_covered = may_be_early || self.taken.values().sum::<u128>() <= due;
        rule(day <= today && is_covered, "a sale was paid out before its payout day")
    }
}
