//! Converts replies: results, records, balances and change events.
//!
//! The functions whose names end in `_reply` encode a reply at the node. Those that are named after a reply's contents
//! decode it at the client.

use jangbu_ledger::{
    Account, AccountBalance, Amount, Author, Balances, CreateAccountStatus, CreateResult, CreateTransferStatus, Cursor,
    EventKind, PendingState, Transfer, TransferId,
};

use super::{
    number::{u128_from_wire, u128_to_wire, uint128},
    record::{account_from_wire, account_to_wire, transfer_from_wire, transfer_to_wire},
};
use crate::{
    Malformed,
    batch::{EventResult, ReplyView},
    jangbu::v1,
};

/// Converts the status of an account's or a transfer's creation to its code and back.
pub trait CreateStatus: Copy + Send + Sync + 'static {
    fn code(self) -> u32;
    /// Returns `Unknown` for a code of a newer node.
    fn from_wire(code: u32) -> Self;
}

impl CreateStatus for CreateAccountStatus {
    fn code(self) -> u32 {
        CreateAccountStatus::code(self)
    }
    fn from_wire(code: u32) -> Self {
        Self::from_code(code).unwrap_or(Self::Unknown(code))
    }
}

impl CreateStatus for CreateTransferStatus {
    fn code(self) -> u32 {
        CreateTransferStatus::code(self)
    }
    fn from_wire(code: u32) -> Self {
        Self::from_code(code).unwrap_or(Self::Unknown(code))
    }
}

/// One change of balances, with both accounts as they were right after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeEvent {
    /// The events of all ledgers are numbered together, from 0.
    pub number: u64,
    /// The log time of the event, which is unique and increasing over all events.
    pub timestamp: u64,
    pub kind: EventKind,
    /// Whether the reader's next event belongs to the same linked chain, step, or expiry of a held transaction. Events
    /// of ledgers that the reader doesn't get are not counted. A consumer that must never show half a chain commits
    /// only after an event where this is false.
    pub continues: bool,
    /// The authenticated name that created the transfer. An expiry has none.
    pub author: Author,
    /// The transfer that the event recorded. An expiry has the pending transfer that expired.
    pub transfer: Transfer,
    pub debit_account: Account,
    pub credit_account: Account,
}

impl ChangeEvent {
    /// Returns the position behind this event.
    pub fn cursor(&self) -> Cursor {
        Cursor { number: self.number, timestamp: self.timestamp }
    }
}

/// A page of change events, oldest first.
///
/// A page ends between two linked chains, and exceeds the filter's `limit` if its first chain needs that. Only a chain
/// with more than 1 MiB of text is cut; the page's last event then has `continues`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeEvents {
    /// The page's events. The list may be empty before the end, if only events of other ledgers were examined.
    pub events: Vec<ChangeEvent>,
    /// The cursor of the last event that was examined. Each event up to that one was returned, or doesn't match.
    pub cursor: Cursor,
    /// Whether the replica has further events to examine.
    pub has_more: bool,
}

/// The most refunds that [`TransferDetails`] lists. The others are in the statements of the two accounts.
pub const REFUNDS_LISTED_MAX: usize = 100;

/// A transfer, and what became of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransferDetails {
    pub transfer: Transfer,
    /// The outcome, which only a pending transfer has.
    pub outcome: Option<PendingOutcome>,
    /// The sum of all refunds of the transfer.
    pub refunded: Amount,
    /// The transfer's latest refunds, newest first. At most [`REFUNDS_LISTED_MAX`] are listed.
    pub refunds: Vec<Transfer>,
}

/// The outcome of a pending transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingOutcome {
    pub state: PendingState,
    /// The post or void, if there is one. It is also absent if the debit account has too many transfers between the
    /// pending transfer and its post or void.
    pub by: Option<Transfer>,
}

/// A transfer that the rules refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The transfer as it was sent. Its timestamp is the time of the refusal.
    pub transfer: Transfer,
    pub status: CreateTransferStatus,
    /// The refusals of the transfer's linked chain that the caller may read, in order, including this refusal. The list
    /// is filled only if a single id was looked up.
    pub chain: Vec<Refusal>,
}

impl Refusal {
    /// Returns a refusal of which only the burnt id is left.
    pub fn of_burnt(id: TransferId) -> Refusal {
        let transfer = Transfer { id, ..Transfer::default() };
        Refusal { transfer, status: CreateTransferStatus::IdAlreadyFailed, chain: Vec::new() }
    }
}

/// Converts a result of the ledger for a packed reply.
pub fn event_result<S: CreateStatus>(result: &CreateResult<S>) -> EventResult {
    EventResult { status: result.status.code(), timestamp: result.timestamp }
}

pub fn create_accounts_reply(applied_at: v1::AppliedAt, reply: &ReplyView) -> v1::CreateAccountsReply {
    v1::CreateAccountsReply { applied_at: Some(applied_at), results: results_to_wire(reply) }
}

pub fn create_transfers_reply(applied_at: v1::AppliedAt, reply: &ReplyView) -> v1::CreateTransfersReply {
    v1::CreateTransfersReply { applied_at: Some(applied_at), results: results_to_wire(reply) }
}

/// Encodes the reply to a request of one transfer. An amount of 0 is sent, so that it differs from an unknown amount.
pub fn create_transfer_reply(
    applied_at: v1::AppliedAt,
    reply: &ReplyView,
    amount: Option<Amount>,
) -> v1::CreateTransferReply {
    v1::CreateTransferReply {
        applied_at: Some(applied_at),
        result: results_to_wire(reply).pop(),
        amount: amount.map(|amount| uint128(amount.0)),
    }
}

fn results_to_wire(reply: &ReplyView) -> Vec<v1::Result> {
    reply.results().map(|result| v1::Result { timestamp: result.timestamp, status: result.status }).collect()
}

/// Returns the log position at which the request of this reply was applied.
pub fn applied_at(log_index: u64, term: u64, reply: &ReplyView) -> v1::AppliedAt {
    v1::AppliedAt { log_index, term, timestamp: reply.timestamp }
}

/// Encodes a packed stream's reply.
pub fn applied(applied_at: v1::AppliedAt, reply: &ReplyView) -> v1::Applied {
    v1::Applied {
        applied_at: Some(applied_at),
        events_count: reply.events_count,
        exceptions: reply.exceptions_bytes().clone(),
    }
}

pub fn lookup_accounts_reply(read_at: v1::ReadAt, accounts: &[Account]) -> v1::LookupAccountsReply {
    v1::LookupAccountsReply { read_at: Some(read_at), accounts: accounts.iter().map(account_to_wire).collect() }
}

pub fn query_accounts_reply(read_at: v1::ReadAt, accounts: &[Account]) -> v1::QueryAccountsReply {
    v1::QueryAccountsReply { read_at: Some(read_at), accounts: accounts.iter().map(account_to_wire).collect() }
}

pub fn lookup_transfers_reply(read_at: v1::ReadAt, transfers: &[Transfer]) -> v1::LookupTransfersReply {
    v1::LookupTransfersReply { read_at: Some(read_at), transfers: transfers.iter().map(transfer_to_wire).collect() }
}

pub fn query_transfers_reply(read_at: v1::ReadAt, transfers: &[Transfer], scanned_to: u64) -> v1::QueryTransfersReply {
    let transfers = transfers.iter().map(transfer_to_wire).collect();
    v1::QueryTransfersReply { read_at: Some(read_at), transfers, scanned_to }
}

/// Encodes a page of the transfers of an account that exists.
pub fn account_transfers_reply(
    read_at: v1::ReadAt,
    transfers: &[Transfer],
    scanned_to: u64,
) -> v1::GetAccountTransfersReply {
    let transfers = transfers.iter().map(transfer_to_wire).collect();
    v1::GetAccountTransfersReply { read_at: Some(read_at), transfers, scanned_to, account_found: true }
}

/// Encodes a page of the statement of an account that exists.
pub fn statement_reply(read_at: v1::ReadAt, lines: &[(Transfer, Balances)], scanned_to: u64) -> v1::GetStatementReply {
    let to_wire = |(transfer, balances): &(Transfer, Balances)| {
        let balance = AccountBalance { balances: *balances, timestamp: transfer.timestamp };
        v1::StatementLine { transfer: Some(transfer_to_wire(transfer)), balance_after: Some(balance_to_wire(&balance)) }
    };
    let lines = lines.iter().map(to_wire).collect();
    v1::GetStatementReply { read_at: Some(read_at), lines, scanned_to, account_found: true }
}

pub fn statement(reply: &v1::GetStatementReply) -> Result<Vec<(Transfer, Balances)>, Malformed> {
    read_list("lines", &reply.lines, |line| {
        let transfer = read_part("transfer", &line.transfer, transfer_from_wire)?;
        let after = read_part("balance_after", &line.balance_after, |wire| Ok(read_balance(wire)))?;
        Ok((transfer, after.balances))
    })
}

/// Encodes a transfer and what became of it, or that there is no such transfer.
pub fn transfer_details_reply(read_at: v1::ReadAt, found: Option<TransferDetails>) -> v1::GetTransferReply {
    let Some(TransferDetails { transfer, outcome, refunded, refunds }) = found else {
        return v1::GetTransferReply { read_at: Some(read_at), ..Default::default() };
    };
    let outcome = outcome.map(|PendingOutcome { state, by }| v1::PendingOutcome {
        state: state.code().into(),
        by: by.as_ref().map(transfer_to_wire),
    });
    v1::GetTransferReply {
        read_at: Some(read_at),
        transfer: Some(transfer_to_wire(&transfer)),
        outcome,
        refunded: if transfer.is_refundable() { Some(uint128(refunded.0)) } else { None },
        refunds: refunds.iter().map(transfer_to_wire).collect(),
    }
}

pub fn transfer_details(reply: &v1::GetTransferReply) -> Result<Option<TransferDetails>, Malformed> {
    if reply.transfer.is_none() {
        return Ok(None);
    }
    Ok(Some(TransferDetails {
        transfer: read_part("transfer", &reply.transfer, transfer_from_wire)?,
        outcome: reply.outcome.as_ref().map(read_outcome).transpose()?,
        refunded: Amount(u128_from_wire(&reply.refunded)),
        refunds: read_list("refunds", &reply.refunds, transfer_from_wire)?,
    }))
}

fn read_outcome(wire: &v1::PendingOutcome) -> Result<PendingOutcome, Malformed> {
    let state = u8::try_from(wire.state).ok().and_then(PendingState::from_code);
    let state = state.ok_or_else(|| Malformed::new("outcome.state", format!("unknown state {}", wire.state)))?;
    Ok(PendingOutcome { state, by: wire.by.as_ref().map(transfer_from_wire).transpose()? })
}

pub fn refusals_reply(read_at: v1::ReadAt, refusals: &[Refusal]) -> v1::LookupRefusalsReply {
    v1::LookupRefusalsReply { read_at: Some(read_at), refusals: refusals.iter().map(refusal_to_wire).collect() }
}

fn refusal_to_wire(refusal: &Refusal) -> v1::Refusal {
    v1::Refusal {
        transfer: Some(transfer_to_wire(&refusal.transfer)),
        status: refusal.status.code(),
        chain: refusal.chain.iter().map(refusal_to_wire).collect(),
    }
}

pub fn refusals(wire: &[v1::Refusal]) -> Result<Vec<Refusal>, Malformed> {
    read_list("refusals", wire, |refusal| {
        let transfer = read_part("transfer", &refusal.transfer, transfer_from_wire)?;
        let status = CreateTransferStatus::from_wire(refusal.status);
        Ok(Refusal { transfer, status, chain: refusals(&refusal.chain)? })
    })
}

/// Encodes a page of the balances of an account that exists.
pub fn balances_reply(
    read_at: v1::ReadAt,
    balances: &[AccountBalance],
    scanned_to: u64,
) -> v1::GetAccountBalancesReply {
    let balances = balances.iter().map(balance_to_wire).collect();
    v1::GetAccountBalancesReply { read_at: Some(read_at), balances, scanned_to, account_found: true }
}

/// The posted sums of an account as of a time. Pending sums aren't known: an account's history doesn't record expiries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PostedBalance {
    pub debits_posted: Amount,
    pub credits_posted: Amount,
}

pub fn balance_at_reply(read_at: v1::ReadAt, balance: Option<PostedBalance>) -> v1::GetBalanceAtReply {
    let balance = balance.map(|balance| v1::PostedBalance {
        debits_posted: u128_to_wire(balance.debits_posted.0),
        credits_posted: u128_to_wire(balance.credits_posted.0),
    });
    v1::GetBalanceAtReply { read_at: Some(read_at), balance }
}

fn balance_to_wire(balance: &AccountBalance) -> v1::AccountBalance {
    v1::AccountBalance {
        debits_pending: u128_to_wire(balance.balances.debits_pending.0),
        debits_posted: u128_to_wire(balance.balances.debits_posted.0),
        credits_pending: u128_to_wire(balance.balances.credits_pending.0),
        credits_posted: u128_to_wire(balance.balances.credits_posted.0),
        timestamp: balance.timestamp,
    }
}

pub fn change_events_reply(read_at: v1::ReadAt, page: &ChangeEvents) -> v1::GetChangeEventsReply {
    let events = page.events.iter().map(change_event_to_wire).collect();
    v1::GetChangeEventsReply {
        read_at: Some(read_at),
        events,
        cursor: Some(page.cursor.into()),
        has_more: page.has_more,
    }
}

fn change_event_to_wire(event: &ChangeEvent) -> v1::ChangeEvent {
    v1::ChangeEvent {
        number: event.number,
        timestamp: event.timestamp,
        r#type: event.kind.code().into(),
        continues: event.continues,
        author: event.author.as_str().to_owned(),
        transfer: Some(transfer_to_wire(&event.transfer)),
        debit_account: Some(account_to_wire(&event.debit_account)),
        credit_account: Some(account_to_wire(&event.credit_account)),
    }
}

/// Decodes the results of a typed reply to a request of `events_count` events.
pub fn results<S: CreateStatus>(wire: &[v1::Result], events_count: usize) -> Result<Vec<CreateResult<S>>, Malformed> {
    if wire.len() != events_count {
        return Err(Malformed::new("results", format!("has {} results for {events_count} events", wire.len())));
    }
    Ok(wire
        .iter()
        .map(|result| CreateResult { status: S::from_wire(result.status), timestamp: result.timestamp })
        .collect())
}

/// Decodes the results of a packed reply.
pub fn results_of<S: CreateStatus>(reply: &ReplyView) -> Vec<CreateResult<S>> {
    reply
        .results()
        .map(|result| CreateResult { status: S::from_wire(result.status), timestamp: result.timestamp })
        .collect()
}

/// Decodes a packed stream's reply to a request of `events_count` events.
pub fn view_of_applied(applied: &v1::Applied, events_count: usize) -> Result<(v1::AppliedAt, ReplyView), Malformed> {
    let applied_at = applied.applied_at.ok_or_else(|| Malformed::new("applied.applied_at", "is missing"))?;
    if applied.events_count as usize != events_count {
        let reason = format!("{} differs from the request's {events_count}", applied.events_count);
        return Err(Malformed::new("applied.events_count", reason));
    }
    let reply = ReplyView::new(applied_at.timestamp, applied.events_count, applied.exceptions.clone())
        .map_err(|malformed| malformed.within("applied"))?;
    Ok((applied_at, reply))
}

pub fn accounts(wire: &[v1::Account]) -> Result<Vec<Account>, Malformed> {
    read_list("accounts", wire, account_from_wire)
}

pub fn transfers(wire: &[v1::Transfer]) -> Result<Vec<Transfer>, Malformed> {
    read_list("transfers", wire, transfer_from_wire)
}

pub fn balances(wire: &[v1::AccountBalance]) -> Vec<AccountBalance> {
    wire.iter().map(read_balance).collect()
}

pub fn balance_at(reply: &v1::GetBalanceAtReply) -> Option<PostedBalance> {
    reply.balance.as_ref().map(|wire| PostedBalance {
        debits_posted: Amount(u128_from_wire(&wire.debits_posted)),
        credits_posted: Amount(u128_from_wire(&wire.credits_posted)),
    })
}

pub fn change_events(reply: &v1::GetChangeEventsReply) -> Result<ChangeEvents, Malformed> {
    let cursor = reply.cursor.ok_or_else(|| Malformed::new("cursor", "is missing"))?.into();
    Ok(ChangeEvents {
        events: read_list("events", &reply.events, read_change_event)?,
        cursor,
        has_more: reply.has_more,
    })
}

/// Decodes each element of a list. An error's path begins with the list's name and the element's index.
pub(crate) fn read_list<W, T>(
    list: &str,
    wire: &[W],
    mut read: impl FnMut(&W) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let read = |(index, item)| read(item).map_err(|malformed| malformed.within(&format!("{list}[{index}]")));
    wire.iter().enumerate().map(read).collect()
}

fn read_balance(wire: &v1::AccountBalance) -> AccountBalance {
    AccountBalance {
        balances: Balances {
            debits_pending: Amount(u128_from_wire(&wire.debits_pending)),
            debits_posted: Amount(u128_from_wire(&wire.debits_posted)),
            credits_pending: Amount(u128_from_wire(&wire.credits_pending)),
            credits_posted: Amount(u128_from_wire(&wire.credits_posted)),
        },
        timestamp: wire.timestamp,
    }
}

fn read_change_event(wire: &v1::ChangeEvent) -> Result<ChangeEvent, Malformed> {
    let kind = u8::try_from(wire.r#type)
        .ok()
        .and_then(EventKind::from_code)
        .ok_or_else(|| Malformed::new("type", format!("unknown type {}", wire.r#type)))?;
    Ok(ChangeEvent {
        number: wire.number,
        timestamp: wire.timestamp,
        kind,
        continues: wire.continues,
        author: Author::new(&wire.author)?,
        transfer: read_part("transfer", &wire.transfer, transfer_from_wire)?,
        debit_account: read_part("debit_account", &wire.debit_account, account_from_wire)?,
        credit_account: read_part("credit_account", &wire.credit_account, account_from_wire)?,
    })
}

/// Decodes a nested message that must be present. An error's path begins with `field`.
fn read_part<W, T>(field: &str, wire: &Option<W>, read: impl Fn(&W) -> Result<T, Malformed>) -> Result<T, Malformed> {
    let wire = wire.as_ref().ok_or_else(|| Malformed::new(field, "is missing"))?;
    read(wire).map_err(|malformed| malformed.within(field))
}
