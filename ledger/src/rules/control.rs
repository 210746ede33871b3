//! Creates a control transfer, which freezes or unfreezes its debit account, or sets that account's overdraft limit.
//!
//! Invariants
//! * It moves no money: a client that may send only control transfers can change no balance.
//! * Its accounts may be closed. Any writer can close an account and reopen it, and must not escape a freeze that way.
//! * A freeze stops debits. So an account that spends by being credited can't be frozen: it would only look safe.
//! * A limit is never set below what is drawn, so no account exceeds its limit.

use super::create_transfer::{Named, check_fields, find_accounts};
use super::event::EventTime;
use super::{imported, refuse_if};
use crate::books::Decision;
use crate::{
    AccountFlags, AccountRecord, Amount, Books, CreateTransferStatus as Status, EventKind, Transfer, TransferFlags,
};

pub(super) fn control(books: &mut Books, event: &Transfer, named: Named, time: EventTime) -> Result<(), Status> {
    check_fields(event)?;
    refuse_if!(!event.amount.is_zero(), Status::AmountMustBeZero);
    let (debit, credit) = find_accounts(books, event, named)?;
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
    let transfer = &Transfer { timestamp: time.recorded, ..event.clone() };
    let (kind, id_hash) = (EventKind::SinglePhase, Some(named.id_hash));
    let decision = Decision { timestamp: time.log, kind, transfer, id_hash, pending: None, debit, credit };
    books.record(decision, |account| account.flags = flags, |_| {});
    Ok(())
}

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

fn check_drawn(account: &AccountRecord, limit: Amount) -> Result<(), Status> {
    let limits_debits = account.flags.contains(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS);
    refuse_if!(account.is_over(limit), if limits_debits { Status::ExceedsCredits } else { Status::ExceedsDebits });
    Ok(())
}
