//! An account's statement, with one line for each step of a transaction and for each single transfer.
//!
//! Invariants
//! * A line has the timestamp of its step's first leg, so a range of time contains a step either whole or not at all.
//! * A line's amount is the sum of its amounts by kind, and the difference between its balance and the previous line's.
//!
//! Not here: reading the transfers and paging (`node/src/service/statement.rs`).

use std::collections::BTreeMap;

use jangbu_ledger::{AccountId, Amount, Balances, Name, SignedAmount, StepKind, Transfer, TransferId};

/// The most lines in one page.
pub const LINES_MAX: u32 = 1_000;

/// A page of an account's statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Statement {
    /// The lines, newest first. A page may be short or empty even if more pages follow.
    pub lines: Vec<Line>,
    /// The value of `until` for the next page, or `None` on the last page.
    pub next_until: Option<u64>,
}

/// The effect of one step, or of one single transfer, on the posted balance of an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The timestamp of the step's first leg, or of the single transfer.
    pub timestamp: u64,
    /// The effective time for reporting.
    pub effective_at: u64,
    pub origin: Origin,
    pub reference: String,
    pub memo: String,
    /// The other account of the line's largest transfer.
    pub counterparty_id: AccountId,
    /// The counterparty's name. It is empty if the account has none.
    pub counterparty_name: String,
    /// Credits minus debits.
    pub amount: SignedAmount,
    /// The amount for each kind of transfer, in the order of booking. Kinds that net to zero are omitted.
    pub by_kind: Vec<KindAmount>,
    /// The account's posted credits minus its posted debits, immediately after the step or transfer.
    pub balance_after: SignedAmount,
}

/// The step or the single transfer that a line describes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The refund's id is empty for other steps.
    Step {
        transaction_id: Name,
        step: StepKind,
        refund_id: Name,
    },
    Transfer(TransferId),
}

/// The part of a line that has one kind of transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KindAmount {
    pub code: u16,
    /// The kind of transfer that the ledger declares for `code`. It is empty if there is none.
    pub kind: String,
    /// Credits minus debits.
    pub amount: SignedAmount,
}

/// A transfer that changed an account's posted balance, with the account's balances immediately after it.
pub type Posting = (Transfer, Balances);

/// Groups the postings of an account into lines without names. Both are ordered newest first.
///
/// A step has no line if each of its kinds nets to zero, as when an account only passes a refund on.
pub fn lines_of(account: AccountId, postings: &[Posting]) -> impl Iterator<Item = Line> {
    let steps = postings.chunk_by(|(one, _), (next, _)| line_timestamp(one) == line_timestamp(next));
    steps.map(move |step| line_of(account, step)).filter(|line| !line.by_kind.is_empty())
}

/// Returns the timestamp of a transfer's line. The legs of a step have consecutive timestamps.
fn line_timestamp(transfer: &Transfer) -> u64 {
    let index = transfer.text.leg().map_or(0, |leg| leg.index);
    transfer.timestamp - u64::from(index)
}

fn line_of(account: AccountId, postings: &[Posting]) -> Line {
    let (last, balances) = &postings[0];
    let origin = match last.text.leg() {
        Some(leg) => Origin::Step {
            transaction_id: leg.transaction_id.clone(),
            step: leg.step,
            refund_id: leg.refund_id.clone(),
        },
        None => Origin::Transfer(last.id),
    };

    let mut total = Sums::default();
    let mut sums_by_code: BTreeMap<u16, Sums> = BTreeMap::new();
    let mut codes = Vec::new();
    for (transfer, _) in postings.iter().rev() {
        total.add(account, transfer);
        sums_by_code.entry(transfer.code).or_default().add(account, transfer);
        if !codes.contains(&transfer.code) {
            codes.push(transfer.code);
        }
    }
    let kind_amount = |code: u16| KindAmount { code, kind: String::new(), amount: sums_by_code[&code].net() };
    let by_kind = codes.into_iter().map(kind_amount).filter(|part| !part.amount.magnitude().is_zero()).collect();

    let (largest, _) = postings.iter().max_by_key(|(transfer, _)| transfer.amount).expect("a line has a posting");
    let is_credit = largest.credit_account_id == account;
    Line {
        timestamp: line_timestamp(last),
        effective_at: last.effective_at(),
        origin,
        reference: last.text.reference().to_owned(),
        memo: last.text.memo().to_owned(),
        counterparty_id: if is_credit { largest.debit_account_id } else { largest.credit_account_id },
        counterparty_name: String::new(),
        amount: total.net(),
        by_kind,
        balance_after: SignedAmount::difference(balances.credits_posted, balances.debits_posted),
    }
}

/// The sums of some of an account's postings. They can't overflow, because the account's own totals contain them.
#[derive(Default)]
struct Sums {
    credits: Amount,
    debits: Amount,
}

impl Sums {
    fn add(&mut self, account: AccountId, transfer: &Transfer) {
        let sum = if transfer.credit_account_id == account { &mut self.credits } else { &mut self.debits };
        *sum = sum.saturating_add(transfer.amount);
    }

    fn net(&self) -> SignedAmount {
        SignedAmount::difference(self.credits, self.debits)
    }
}
