//! Computes the transfers (*legs*) that a payment, hold or capture must book, without changing any state.
//!
//! In each item of a step, the *sources* pay the account `to`, which then pays the *splits* (`transaction.rs`). The
//! items are planned in order, and each item gets these legs:
//!
//! 1. For a capture only: one leg for each pending transfer that the hold created for the item. This leg posts or voids
//!    the pending transfer.
//! 2. One leg from each source to `to`, unless that source pays nothing.
//! 3. One leg from `to` to each split, unless that split receives nothing.
//!
//! Invariants
//! * An account's balance is read only after checking that the account is in the step's ledger. Otherwise the result
//!   could reveal the balance of another tenant's account.
//! * Planning never panics, however large the amounts are. A leg that would overflow a balance is refused when it is
//!   booked.
//!
//! Not here: limits, freezes and closed accounts, which are checked when the legs are booked (`booking.rs`).

use alloc::vec::Vec;

use super::fault::Fault;
use super::legs::{BookedLeg, Effect, PlannedLeg, by_item};
use crate::rules::refuse_if;
use crate::{
    AccountId, AccountRecord, Action, Amount, Books, Item, ItemAmount, LegRole, Portion, Selection, SignedAmount, Step,
    StepStatus as Status,
};

pub(super) fn pay_or_hold(books: &Books, step: &Step) -> Result<Vec<PlannedLeg>, Fault> {
    let mut plan = Plan::new(books, step);
    for item in step.items() {
        plan.add_item(item, &[])?;
    }
    plan.finish()
}

/// Plans the capture of an open hold, whose legs are `hold`.
pub(super) fn capture(
    books: &Books,
    step: &Step,
    items: &Selection<Item>,
    hold: &[BookedLeg<'_>],
) -> Result<Vec<PlannedLeg>, Fault> {
    let Selection::Listed(items) = items else {
        return Ok(hold.iter().map(|held| PlannedLeg::capture(held, held.transfer.amount)).collect());
    };
    for held in hold {
        let is_named = items.iter().any(|item| item.name == held.leg.item);
        refuse_if!(!is_named, Fault::in_item(Status::ItemsDiffer, &held.leg.item, None));
    }

    let mut plan = Plan::new(books, step);
    for item in items {
        let held = by_item(hold).find(|legs| legs[0].leg.item == item.name);
        plan.add_item(item, held.unwrap_or_default())?;
    }
    plan.finish()
}

/// Returns the fault of an item whose sources can't give enough. It names the last source, if there is one.
fn sources_insufficient(item: &Item) -> Fault {
    let last_source = item.sources.last().map(|source| source.account_id);
    Fault::in_item(Status::SourcesInsufficient, &item.name, last_source)
}

/// The legs of a step that are planned so far.
struct Plan<'a> {
    books: &'a Books,
    step: &'a Step,
    legs: Vec<PlannedLeg>,
    /// Whether any item so far has an amount above zero.
    moves_money: bool,
    /// The first new item with the amount "all" whose sources had nothing to give.
    empty_item: Option<&'a Item>,
}

/// The account that an item's sources pay, and the code of their legs.
#[derive(Clone, Copy)]
struct Payee {
    to: AccountId,
    code: u16,
}

impl Payee {
    /// Returns the payee of an item that has the `held` legs. Returns `None` if a held item names another account or
    /// code than its hold, or if a new item lacks its account, its code or its sources.
    fn of(item: &Item, held: &[BookedLeg<'_>]) -> Option<Payee> {
        let Some(held) = held.first() else {
            return if item.sources.is_empty() { None } else { Some(Payee { to: item.to?, code: item.code? }) };
        };
        let payee = Payee { to: held.transfer.credit_account_id, code: held.transfer.code };
        let is_unchanged = item.to.is_none_or(|to| to == payee.to) && item.code.is_none_or(|code| code == payee.code);
        is_unchanged.then_some(payee)
    }
}

impl<'a> Plan<'a> {
    fn new(books: &'a Books, step: &'a Step) -> Plan<'a> {
        let legs = Vec::with_capacity(step.declared_legs_count());
        Plan { books, step, legs, moves_money: false, empty_item: None }
    }

    /// Returns the planned legs. An "all" item may find nothing, unless the whole step would then move nothing.
    fn finish(self) -> Result<Vec<PlannedLeg>, Fault> {
        match self.empty_item {
            Some(item) if !self.moves_money => Err(sources_insufficient(item)),
            _ => Ok(self.legs),
        }
    }

    /// Adds all legs of an item. `held` are the legs that the hold has for the item, and is empty for a new item.
    fn add_item(&mut self, item: &'a Item, held: &[BookedLeg<'_>]) -> Result<(), Fault> {
        let payee = Payee::of(item, held).ok_or_else(|| Fault::in_item(Status::ItemsDiffer, &item.name, None))?;

        for (index, source) in item.sources.iter().enumerate() {
            if let Err(fault) = self.account(item, source.account_id) {
                let is_optional = self.books.has_names() && item.is_source_optional(index);
                refuse_if!(!is_optional, fault);
            }
        }
        let splits = item.splits.iter().map(|split| split.account_id);
        for id in [payee.to].into_iter().chain(splits) {
            self.account(item, id)?;
        }

        let amount = self.collect(item, held, payee)?;
        self.distribute(item, amount, payee)
    }

    /// Returns an account that `item` names. An account of another ledger is refused as if it didn't exist.
    fn account(&self, item: &Item, id: AccountId) -> Result<&'a AccountRecord, Fault> {
        match self.books.slot(id).map(|slot| self.books.record_at(slot)) {
            Some(account) if account.ledger == self.step.ledger => Ok(account),
            _ => Err(Fault::in_item(Status::AccountNotFound, &item.name, Some(id))),
        }
    }

    /// Adds the legs that bring an item's money to its payee: first from the `held` legs, and then from the sources.
    /// Returns the item's amount.
    fn collect(&mut self, item: &'a Item, held: &[BookedLeg<'_>], payee: Payee) -> Result<Amount, Fault> {
        let wanted = match item.amount {
            ItemAmount::Exactly(amount) => amount,
            ItemAmount::All => Amount::MAX,
        };
        let mut missing = wanted;

        for held in held {
            let posted = missing.min(held.transfer.amount);
            self.legs.push(PlannedLeg::capture(held, posted));
            missing = missing.saturating_sub(posted);
        }
        let mut last_emptied = None;
        for source in &item.sources {
            let mut given = missing.min(source.max.unwrap_or(Amount::MAX));
            if source.up_to_balance {
                // Only an optional source can be missing here. It must not become `last_emptied`, because a refusal
                // reads that account's balance.
                let Ok(account) = self.account(item, source.account_id) else { continue };
                let available = self.available_balance(account).positive_part();
                if available < given {
                    given = available;
                    last_emptied = Some(account);
                }
            }
            if !given.is_zero() {
                self.add_source_leg(item, source.account_id, payee, given);
            }
            missing = missing.saturating_sub(given);
        }

        let is_all = item.amount == ItemAmount::All;
        if !is_all && !missing.is_zero() {
            return Err(match last_emptied {
                Some(account) => self.lack_of_funds(item, account, missing),
                None => sources_insufficient(item),
            });
        }
        let collected = wanted.saturating_sub(missing);
        self.moves_money |= !collected.is_zero();

        // Only legs record an item, so a new item of zero gets a leg of zero.
        let has_no_leg = held.is_empty() && collected.is_zero();
        if has_no_leg && let Some(last_source) = item.sources.last() {
            self.add_source_leg(item, last_source.account_id, payee, Amount::ZERO);
        }
        if has_no_leg && is_all {
            self.empty_item.get_or_insert(item);
        }
        Ok(collected)
    }

    /// Returns the fault of an item that is `missing` an amount, although it has emptied `account`. The fault shows the
    /// balance that the account would have if it gave that amount too.
    fn lack_of_funds(&self, item: &Item, account: &AccountRecord, missing: Amount) -> Fault {
        let overdrawn = self.available_balance(account).negative_part();
        let after = SignedAmount::new(true, overdrawn.saturating_add(missing));
        Fault::in_item(Status::SourcesInsufficient, &item.name, Some(account.id)).with_limit(Amount::ZERO.into(), after)
    }

    fn add_source_leg(&mut self, item: &Item, source: AccountId, payee: Payee, amount: Amount) {
        let effect = match self.step.action {
            Action::Hold { timeout, .. } => Effect::Reserve { timeout },
            _ => Effect::Move,
        };
        self.legs.push(PlannedLeg {
            item: item.name.clone(),
            role: LegRole::Source,
            effect,
            debit: source,
            credit: payee.to,
            amount,
            code: payee.code,
        });
    }

    /// Adds the legs by which the payee passes parts of an item's `amount` on to the item's splits.
    fn distribute(&mut self, item: &Item, amount: Amount, payee: Payee) -> Result<(), Fault> {
        let mut rest = amount;
        for split in &item.splits {
            let part = match split.portion {
                Portion::Amount(part) => part,
                Portion::Share { numerator, denominator } => amount.fraction(numerator.into(), denominator.into()),
                Portion::Rest => rest,
            };
            let exceeds = || Fault::in_item(Status::SplitsExceedAmount, &item.name, Some(split.account_id));
            rest = rest.checked_sub(part).ok_or_else(exceeds)?;

            if !part.is_zero() {
                self.legs.push(PlannedLeg {
                    item: item.name.clone(),
                    role: LegRole::Split,
                    effect: Effect::Move,
                    debit: payee.to,
                    credit: split.account_id,
                    amount: part,
                    code: split.code,
                });
            }
        }
        Ok(())
    }

    /// Returns what an account will have available after the legs that are planned so far: its posted credits less its
    /// posted and pending debits. An overdraft limit adds nothing.
    fn available_balance(&self, account: &AccountRecord) -> SignedAmount {
        let mut credits = account.credits_posted;
        let mut debits = account.debits_posted.saturating_add(account.debits_pending);
        for leg in &self.legs {
            if leg.debit == account.id {
                debits = match leg.effect {
                    Effect::Move | Effect::Reserve { .. } | Effect::Refund { .. } => debits.saturating_add(leg.amount),
                    Effect::Post { held, .. } => debits.saturating_sub(held).saturating_add(leg.amount),
                    Effect::Void { .. } => debits.saturating_sub(leg.amount),
                };
            }
            let posts = !matches!(leg.effect, Effect::Reserve { .. } | Effect::Void { .. });
            if leg.credit == account.id && posts {
                credits = credits.saturating_add(leg.amount);
            }
        }
        SignedAmount::difference(credits, debits)
    }
}
