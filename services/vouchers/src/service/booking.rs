//! Sends steps to the ledger, reads them back, and translates the ledger's refusals.
//!
//! The ledger stores each refusal under the step's attempt. That gives an operation two choices:
//! * [`Vouchers::book`] sends only attempt 1, so a refusal is final. A payment that was declined at the till must never
//!   be booked later.
//! * [`Vouchers::insist`] continues with the next attempt, so a refusal holds only for this call. A cancel that was
//!   refused during a freeze must succeed afterwards.

use jangbu_client::{
    AccountId, Name, QueryFilter, Read, Step, StepError, StepResult, StepStatus as Status, Transaction,
    TransactionLookup, Transfer, TransferFlags,
};

use super::{CONFLICTS_MAX, Execution, Failure, PAGE, Vouchers};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::Kind,
    ledger::{Freshness, Ledger},
    rules::{HOLDING_CAP, PURCHASE_LIMIT, Refusal, refusal},
    transaction::id_of,
};

/// The last attempt that a person or a merchant may use. The ledger allows 65,535, and the rest is reserved, so that no
/// caller can block the operator by having a step refused again and again.
const PUBLIC_ATTEMPT_MAX: u16 = 60_000;

const NO_WALLET: Refusal = refusal("no_such_wallet", "wallet not found");
const NO_MERCHANT: Refusal = refusal("no_such_merchant", "merchant not found");
const NO_MONEY: Refusal = refusal("insufficient_balance", "the wallet's balance is too low");
const BUDGET_USED_UP: Refusal = refusal("budget_used_up", "the subsidy budget is exhausted");
pub(super) const CLOSED: Refusal = refusal("account_closed", "the wallet or the merchant's account is closed");
pub(super) const FROZEN: Refusal = refusal("account_frozen", "the paying account is frozen");

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Books steps atomically, and returns the first step's result. Blocks on a quorum.
    pub(super) async fn book(&self, mut steps: Vec<Step>) -> Result<StepResult, Failure> {
        for step in steps.iter_mut().rev().skip(1) {
            step.linked = true;
        }
        let result = self.ledger.create_steps(&steps).await?.swap_remove(0);
        match StepError::of(steps[0].kind(), &result) {
            // The cluster has reached a quota, or is low on disk space. Nothing is stored, so a retry may succeed.
            Some(StepError::Client(error)) => Err(error.into()),
            _ => Ok(result),
        }
    }

    /// Books the steps that `plan` returns, regardless of earlier refusals. Blocks on a quorum.
    ///
    /// `plan` may read accounts, and add conditions that fail if those accounts have changed since. `conflicts` lists
    /// the causes of those refusals, after which `plan` is called again. A refusal in the result was decided during
    /// this call, and isn't a conflict. Fails with `Contended` if the conflicts don't end.
    pub(super) async fn insist<F>(
        &self,
        actor: Actor,
        conflicts: &[Status],
        plan: impl Fn() -> F,
    ) -> Result<StepResult, Failure>
    where
        F: Future<Output = Result<Vec<Step>, Failure>>,
    {
        let attempt_max = if actor == Actor::Operator { u16::MAX } else { PUBLIC_ATTEMPT_MAX };
        let mut attempt = 1;
        for _ in 0..CONFLICTS_MAX {
            let steps = plan().await?.into_iter().map(|step| Step { attempt, ..step }).collect();
            let result = self.book(steps).await?;
            let Some(refusal) = &result.refusal else { return Ok(result) };

            let may_be_outdated = attempt == 1 || result.status == Status::AttemptAlreadyRefused;
            let is_conflict = conflicts.contains(&refusal.cause);
            let may_succeed = (may_be_outdated || is_conflict) && !refusal.cause.is_final_state();
            match refusal.next_attempt() {
                Some(next) if may_succeed && next <= attempt_max => attempt = next,
                _ if is_conflict => break,
                _ => return Ok(result),
            }
        }
        Err(Failure::Contended)
    }

    /// Books steps that don't depend on a read, as [`insist`](Self::insist) does. Blocks on a quorum.
    pub(super) async fn insist_on(&self, actor: Actor, steps: Vec<Step>) -> Result<StepResult, Failure> {
        self.insist(actor, &[], || std::future::ready(Ok(steps.clone()))).await
    }

    /// Reads a transaction. The value is `None` unless it was paid, held or voided.
    pub(super) async fn read(&self, id: &str, freshness: Freshness) -> Result<Read<Option<Transaction>>, Failure> {
        let id = Name::new(id).expect("derived ids are valid");
        let Read { at, value } = self.ledger.transaction(self.chart.ledger, &id, freshness).await?;
        match value {
            TransactionLookup::Found(transaction) => Ok(Read { at, value: Some(transaction) }),
            TransactionLookup::Refused(_) | TransactionLookup::Absent => Ok(Read { at, value: None }),
        }
    }

    /// Reads a transaction's present state. Blocks on a quorum.
    pub(super) async fn find(&self, id: &str) -> Result<Option<Transaction>, Failure> {
        Ok(self.read(id, Freshness::Linearizable).await?.value)
    }

    /// Returns a filter for the transfers with a reference, oldest first.
    pub(super) fn by_reference(&self, reference: &str) -> QueryFilter {
        QueryFilter { reference: reference.into(), ledger: self.chart.ledger, limit: PAGE, ..QueryFilter::default() }
    }

    /// Reads a page of transfers, and advances `filter` to the next page. Returns `None` after the last page.
    pub(super) async fn next_page(
        &self,
        filter: &mut Option<QueryFilter>,
        freshness: Freshness,
    ) -> Result<Option<Read<Vec<Transfer>>>, Failure> {
        let Some(asked) = filter.take() else { return Ok(None) };
        let Read { at, value: mut page } = self.ledger.query_transfers(&asked, freshness).await?;
        *filter = page.next_query_filter(&asked);
        // A client that may only freeze accounts can give its control transfers any reference, code and memo.
        page.items.retain(|transfer| !transfer.flags.intersects(TransferFlags::CONTROL));
        Ok(Some(Read { at, value: page.items }))
    }

    /// Reads all transfers that match a filter. Blocks on a quorum.
    pub(super) async fn find_all(&self, filter: QueryFilter) -> Result<Vec<Transfer>, Failure> {
        let mut filter = Some(filter);
        let mut transfers = Vec::new();
        while let Some(page) = self.next_page(&mut filter, Freshness::Linearizable).await? {
            transfers.extend(page.value);
        }
        Ok(transfers)
    }
}

/// Returns whether this call or an earlier call has booked a step. Fails if the step isn't booked.
pub(super) fn require_booked(result: &StepResult) -> Result<Execution, Failure> {
    match result.status {
        Status::Created => Ok(Execution::Now),
        _ if result.booked => Ok(Execution::Before),
        _ => Err(failure_of(result)),
    }
}

/// Like [`require_booked`], but also checks that the step has paid `amount` to `to`. It is for steps whose body may
/// differ between calls, and which must ask for their legs.
pub(super) fn require_paid(result: &StepResult, to: AccountId, amount: u128) -> Result<(), Failure> {
    require_booked(result)?;
    match &result.legs[..] {
        [leg] if leg.credit_account_id == to && leg.amount.0 == amount => Ok(()),
        legs => Err(Failure::Unexpected(format!(
            "{} doesn't match the operation that its id was derived from",
            id_of(&legs[0])
        ))),
    }
}

/// Translates the result of a step that isn't booked into the scheme's terms.
pub(super) fn failure_of(result: &StepResult) -> Failure {
    let Some(refusal) = &result.refusal else {
        return Failure::Unexpected(format!("a step returned {}", result.status));
    };
    match (refusal.cause, refusal.account_id.and_then(Kind::of)) {
        (Status::AboveMaxBalance, _) => HOLDING_CAP.into(),
        (Status::AboveMaxCredits, _) => PURCHASE_LIMIT.into(),
        (Status::ExceedsCredits, Some(Kind::Wallet)) => NO_MONEY.into(),
        (Status::ExceedsCredits, Some(Kind::Own)) => BUDGET_USED_UP.into(),
        (Status::AccountNotFound, Some(Kind::Wallet)) => NO_WALLET.into(),
        (Status::AccountNotFound, Some(Kind::Merchant | Kind::MerchantPaper)) => NO_MERCHANT.into(),
        // The caller can do nothing about a freeze of the service's own accounts, and must not give up because of it.
        (Status::DebitAccountFrozen, kind) if kind != Some(Kind::Own) => FROZEN.into(),
        (Status::DebitAccountAlreadyClosed | Status::CreditAccountAlreadyClosed, _) => CLOSED.into(),
        (Status::Skipped, _) => REFUSED_BEFORE,
        (cause, _) => {
            let account = refusal.account_id.map_or(String::new(), |account| format!(" for account {account}"));
            Failure::Unexpected(format!("a step returned {cause}{account}"))
        }
    }
}

/// The failure of a payment or purchase whose id was refused with another body.
pub(super) const REFUSED_BEFORE: Failure = Failure::Conflict("id_already_failed");

/// Returns the first leg of a transaction's payment or hold. A transaction that was only voided has none.
pub(super) fn first_leg(transaction: &Transaction) -> Option<&Transfer> {
    transaction.steps.first()?.legs.first()
}
