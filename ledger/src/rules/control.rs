//! Creates a *control transfer*, which changes a setting instead of moving money. It freezes or unfreezes its debit
//! account, sets that account's overdraft limit, or closes its ledger's accounting period up to a past time.
//!
//! Invariants
//! * A control transfer never moves money, so a client that is restricted to control transfers can't change a balance.
//! * Control transfers also work on closed accounts. Otherwise, any client with write access could close an account to
//!   prevent it from being frozen, and later reopen it to spend the money.
//! * A freeze blocks only debits. An account with the flag `credits_must_not_exceed_debits` can't be frozen: money
//!   leaves such an account through credits, so a freeze wouldn't protect it.
//! * An overdraft limit can't be set below the amount by which the account is already overdrawn.
//! * A closed period can be extended, but never shortened.
//! * A period can be closed only up to a time before the control transfer's own timestamp. Later transfers have later
//!   timestamps, so they can't fall within the closed period unless they are backdated.

use super::event::EventTime;
use super::move_or_reserve::{Resolved, check_fields, find_accounts};
use super::{imported, refuse_if};
use crate::books::Decision;
use crate::{
    AccountFlags, AccountRecord, Amount, Books, CreateTransferStatus as Status, EventKind, Transfer, TransferFlags,
};

/// Checks a control transfer whose id is unused. If it is accepted, applies and records it.
pub(super) fn control(books: &mut Books, event: &Transfer, resolved: Resolved, time: EventTime) -> Result<(), Status> {
    check_fields(event)?;
    refuse_if!(!event.amount.is_zero(), Status::AmountMustBeZero);
    let (debit, credit) = find_accounts(books, event, resolved)?;

    let account = books.record_at(debit);
    let limit = event.limit();
    refuse_if!(limit.is_some() && !account.flags.intersects(AccountFlags::LIMITED), Status::AccountHasNoLimit);
    let spends_by_credits = account.flags.contains(AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS);
    refuse_if!(event.flags.contains(TransferFlags::FREEZING) && spends_by_credits, Status::AccountNotFreezable);
    if event.flags.contains(TransferFlags::IMPORTED) {
        imported::check_transfer(books, event, debit, credit, time.recorded)?;
    }

    let flags = flags_after(event, account.flags)?;
    if let Some(limit) = limit {
        check_drawn(account, limit)?;
        books.set_limit(debit, limit);
    }
    if let Some(closed_until) = event.closed_until() {
        refuse_if!(closed_until >= time.recorded, Status::ClosedUntilMustBePast);
        refuse_if!(closed_until <= books.closed_until(event.ledger).unwrap_or(0), Status::ClosedUntilMustAdvance);
        books.close_period(event.ledger, closed_until);
    }

    let transfer = &Transfer { timestamp: time.recorded, ..event.clone() };
    let kind = EventKind::SinglePhase;
    let id_hash = Some(resolved.id_hash);
    let decision = Decision { timestamp: time.log, kind, transfer, id_hash, pending: None, debit, credit };
    books.record(decision, |account| account.flags = flags, |_| {});
    Ok(())
}

/// Returns the debit account's flags after `event`. Refuses to freeze a frozen account, and to unfreeze any other.
fn flags_after(event: &Transfer, flags: AccountFlags) -> Result<AccountFlags, Status> {
    if event.flags.contains(TransferFlags::FREEZING) {
        refuse_if!(flags.contains(AccountFlags::FROZEN), Status::DebitAccountFrozen);
        return Ok(flags.with(AccountFlags::FROZEN));
    }
    if event.flags.contains(TransferFlags::UNFREEZING) {
        refuse_if!(!flags.contains(AccountFlags::FROZEN), Status::DebitAccountNotFrozen);
        return Ok(flags.without(AccountFlags::FROZEN));
    }
    Ok(flags)
}

/// Refuses a new overdraft limit that is less than what the account has already drawn.
fn check_drawn(account: &AccountRecord, limit: Amount) -> Result<(), Status> {
    let limits_debits = account.flags.contains(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS);
    refuse_if!(account.is_over(limit), if limits_debits { Status::ExceedsCredits } else { Status::ExceedsDebits });
    Ok(())
}
