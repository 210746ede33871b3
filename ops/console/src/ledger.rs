//! Ledger queries of the console: accounts, statements with running balances, holds, transfers and their outcomes.
//!
//! Invariants
//! * All parts of a response are of one state of the ledger, which `read_at` names. Only an import that arrives in
//!   between could show in a part of it.
//! * The lists of open holds and of notes are one page each, and say so if there may be older entries.
//!
//! Not here: which node is asked (`viewers.rs`), currencies and kinds (`declarations.rs`), lists and the trial
//! balance (`lists.rs`).

use std::collections::{BTreeMap, BTreeSet};

use jangbu_client::{Client, ClientError, PendingOutcome, ReadAt, Refusal, named::StatementQuery};
use jangbu_ledger::{
    Account, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, Balances, ChangeEventsFilter,
    CreateTransferStatus, Cursor, EventsStart, QueryFilter, QueryFilterFlags, Transfer, TransferFlags, TransferId,
};
use jangbu_proto::{
    json::{AccountView, ChangeEventView, LineView, TransferView, difference, pending_state_name},
    statement::{Line, Origin},
};
use serde::Serialize;

/// The number of transfers that a search reads at a time.
const PAGE: u32 = 1_000;

/// The number of timestamps before and after a transfer in which its chain is looked for.
const CHAIN_REACH: u64 = 200;

/// The most change events that one request reads. A browser asks once a second, so this limits the load that it causes.
const EVENTS_READ_MAX: u32 = 2_000;

/// The lag beyond which a reader of change events skips ahead to the newest event.
const BEHIND_NS_MAX: u64 = 10_000_000_000;

/// The state of the ledger that a response shows.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct ReadAtView {
    /// The log time of the state, in milliseconds since 1970.
    at_ms: u64,
    log_index: u64,
    /// An upper bound of the replica's staleness. It is absent if it is unknown, because there is no quorum.
    #[serde(skip_serializing_if = "Option::is_none")]
    staleness_ms: Option<u64>,
}

impl From<ReadAt> for ReadAtView {
    fn from(at: ReadAt) -> ReadAtView {
        let staleness_ms = match at.staleness_ns {
            u64::MAX => None,
            staleness_ns => Some(staleness_ns.div_ceil(1_000_000)),
        };
        ReadAtView { at_ms: at.timestamp / 1_000_000, log_index: at.log_index, staleness_ms }
    }
}

#[derive(Serialize)]
pub struct Found {
    id: String,
    account: Option<AccountView>,
    transfer: Option<TransferView>,
    /// The status with which that transfer was refused.
    refused: Option<&'static str>,
}

/// Looks up the account and the transfer with this id. If there is no such transfer, looks for a refused one.
pub async fn find(client: &Client, id: u128) -> Result<Found, ClientError> {
    let accounts = &[AccountId(id)];
    let transfers = &[TransferId(id)];
    let (accounts, transfers) = tokio::join!(client.lookup_accounts(accounts), client.lookup_transfers(transfers));
    let transfer = transfers?.value.pop();
    let refusal = match transfer {
        Some(_) => None,
        None => client.lookup_refusals(&[TransferId(id)]).await?.value.pop(),
    };
    Ok(Found {
        id: id.to_string(),
        account: accounts?.value.first().map(AccountView::from),
        transfer: transfer.as_ref().or(refusal.as_ref().map(|refusal| &refusal.transfer)).map(TransferView::from),
        refused: refusal.map(|refusal| refusal.status.name()),
    })
}

/// The part of an account's history that is wanted, newest first.
#[derive(Debug, Clone, Copy)]
pub struct Period {
    /// The start of the period, inclusive, in nanoseconds since 1970.
    pub since: u64,
    /// The end of the period, inclusive. With 0, the period ends now.
    pub until: u64,
}

#[derive(Serialize)]
pub struct Statement {
    account: AccountView,
    /// The transfer that froze the account, if it is frozen.
    #[serde(skip_serializing_if = "Option::is_none")]
    frozen_by: Option<TransferView>,
    /// One row for each step or single transfer that moved money, newest first.
    rows: Vec<StatementRow>,
    /// The balance after the newest row, or throughout the period if there is no row. It is absent if it isn't known.
    closing: Option<String>,
    /// The balance before the period, whichever page this is.
    opening: Option<String>,
    /// The period's `until` of the next, older page. It is absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_until: Option<String>,
    read_at: ReadAtView,
}

#[derive(Serialize)]
struct StatementRow {
    #[serde(flatten)]
    line: LineView,
    /// The line's single transfer, whose flags say whether it is a refund. It is absent for a step.
    #[serde(skip_serializing_if = "Option::is_none")]
    transfer: Option<TransferView>,
}

/// Posted debits and credits of an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Posted {
    debits: u128,
    credits: u128,
}

impl Posted {
    fn of(balances: Balances) -> Posted {
        Posted { debits: balances.debits_posted.0, credits: balances.credits_posted.0 }
    }

    fn balance(self) -> String {
        difference(self.credits, self.debits)
    }

    /// Returns the account's sums before a transfer, given that `self` holds the sums after it.
    fn before(self, account: AccountId, transfer: &Transfer) -> Posted {
        match transfer.amount.0 {
            _ if !moves_money(transfer) => self,
            amount if transfer.debit_account_id == account => {
                Posted { debits: self.debits.saturating_sub(amount), ..self }
            }
            amount => Posted { credits: self.credits.saturating_sub(amount), ..self },
        }
    }
}

/// Returns whether a transfer can change posted balances. A hold and a void can't.
fn moves_money(transfer: &Transfer) -> bool {
    !transfer.flags.intersects(TransferFlags::PENDING.with(TransferFlags::VOID_PENDING_TRANSFER))
}

/// Returns up to `limit` of the newest lines of an account's statement, or `None` if there is no such account.
pub async fn statement(
    client: &Client,
    id: AccountId,
    period: Period,
    limit: u32,
) -> Result<Option<Statement>, ClientError> {
    let found = client.lookup_accounts(&[id]).await?;
    let Some(account) = found.value.first() else { return Ok(None) };
    let now = found.at.timestamp;
    let until = if period.until == 0 { now } else { period.until.min(now) };
    let page = if period.since <= until {
        client.ledger(account.ledger).statement(id, StatementQuery { since: period.since, until, limit }).await?
    } else {
        None
    };
    let page = page.unwrap_or_default();
    let closing = match page.lines.first() {
        Some(line) => Some(line.balance_after.to_string()),
        None => balances_at(client, id, until).await?.map(|balances| Posted::of(balances).balance()),
    };
    let opening = match period.since.saturating_sub(1).min(until) {
        0 => Some(Balances::default()),
        before => balances_at(client, id, before).await?,
    };
    let frozen_by = freeze(client, account, now).await?;
    let rows = statement_rows(client, &page.lines).await?;
    Ok(Some(Statement {
        account: account.into(),
        frozen_by: frozen_by.as_ref().map(TransferView::from),
        rows,
        closing,
        opening: opening.map(|balances| Posted::of(balances).balance()),
        next_until: page.next_until.map(|until| until.to_string()),
        read_at: found.at.into(),
    }))
}

/// Returns a row for each line, and looks up the single transfers among them.
async fn statement_rows(client: &Client, lines: &[Line]) -> Result<Vec<StatementRow>, ClientError> {
    let ids: Vec<TransferId> = lines.iter().filter_map(single_transfer_id).collect();
    let transfers = if ids.is_empty() { Vec::new() } else { client.lookup_transfers(&ids).await?.value };
    let by_id: BTreeMap<TransferId, &Transfer> = transfers.iter().map(|transfer| (transfer.id, transfer)).collect();
    let row = |line: &Line| {
        let transfer = single_transfer_id(line).and_then(|id| by_id.get(&id).copied());
        StatementRow { line: LineView::from(line), transfer: transfer.map(TransferView::from) }
    };
    Ok(lines.iter().map(row).collect())
}

fn single_transfer_id(line: &Line) -> Option<TransferId> {
    match line.origin {
        Origin::Transfer(id) => Some(id),
        Origin::Step { .. } => None,
    }
}

/// Returns the transfer that froze an account, or `None` if it isn't frozen or the node's scan ended too early.
async fn freeze(client: &Client, account: &Account, now: u64) -> Result<Option<Transfer>, ClientError> {
    if !account.flags.contains(AccountFlags::FROZEN) {
        return Ok(None);
    }
    let flags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::CONTROL).with(AccountFilterFlags::REVERSED);
    let filter =
        AccountFilter { account_id: account.id, timestamp_max: now, limit: PAGE, flags, ..AccountFilter::default() };
    let controls = client.get_account_transfers(&filter).await?.value.items;
    Ok(controls.into_iter().find(|transfer| transfer.flags.contains(TransferFlags::FREEZING)))
}

/// Returns an account's balances after its last transfer up to a time, or `None` if the node's scan ended too early.
async fn balances_at(client: &Client, id: AccountId, time: u64) -> Result<Option<Balances>, ClientError> {
    let filter = AccountFilter { limit: 1, ..newest_transfers(id, time) };
    let page = client.get_account_statement(&filter).await?.value;
    if let Some((_, balances)) = page.items.first() {
        return Ok(Some(*balances));
    }
    let is_complete = page.next_account_filter(&filter).is_none();
    Ok(is_complete.then(Balances::default))
}

/// Returns the filter for one page of an account's transfers up to a time, newest first. The time 0 means now.
fn newest_transfers(account_id: AccountId, until: u64) -> AccountFilter {
    let flags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS).with(AccountFilterFlags::REVERSED);
    AccountFilter { account_id, timestamp_max: until, limit: PAGE, flags, ..AccountFilter::default() }
}

/// The transfers of 0 in a period, such as freezes and the notes of declines. A statement has no line for them.
#[derive(Default, Serialize)]
pub struct Notes {
    /// The transfers that were found, newest first.
    transfers: Vec<TransferView>,
    /// Whether the period has older transfers, which the search didn't reach.
    may_have_older: bool,
}

/// Returns the notes among an account's newest transfers in a period, or `None` if there is no such account.
pub async fn notes(client: &Client, id: AccountId, period: Period) -> Result<Option<Notes>, ClientError> {
    if client.lookup_accounts(&[id]).await?.value.is_empty() {
        return Ok(None);
    }
    if period.until != 0 && period.since > period.until {
        return Ok(Some(Notes::default()));
    }
    let filter = AccountFilter { timestamp_min: period.since, ..newest_transfers(id, period.until) };
    let page = client.get_account_transfers(&filter).await?.value;
    let notes = page.items.iter().filter(|transfer| transfer.amount.is_zero() && moves_money(transfer));
    Ok(Some(Notes {
        transfers: notes.map(TransferView::from).collect(),
        may_have_older: page.next_account_filter(&filter).is_some(),
    }))
}

#[derive(Serialize)]
pub struct Holds {
    /// The open holds that were found, newest first.
    holds: Vec<Hold>,
    /// Whether the account may have older open holds, which the search didn't reach.
    may_have_older: bool,
}

#[derive(Serialize)]
struct Hold {
    transfer: TransferView,
    /// The time at which the hold expires, in nanoseconds since 1970. It is absent if the hold never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<String>,
}

/// Returns the newest open holds of an account, or `None` if there is no such account.
pub async fn holds(client: &Client, id: AccountId) -> Result<Option<Holds>, ClientError> {
    if client.lookup_accounts(&[id]).await?.value.is_empty() {
        return Ok(None);
    }
    let sides = AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS);
    let flags = sides.with(AccountFilterFlags::OPEN).with(AccountFilterFlags::REVERSED);
    let filter = AccountFilter { account_id: id, limit: PAGE, flags, ..AccountFilter::default() };
    let page = client.get_account_transfers(&filter).await?.value;
    let hold = |transfer: &Transfer| Hold {
        transfer: transfer.into(),
        expires_at: transfer.expires_at().map(|expires_at| expires_at.to_string()),
    };
    Ok(Some(Holds {
        holds: page.items.iter().map(hold).collect(),
        may_have_older: page.next_account_filter(&filter).is_some(),
    }))
}

#[derive(Serialize)]
pub struct TransferDetails {
    transfer: TransferView,
    /// The authenticated name that created the transfer.
    author: Option<String>,
    /// The outcome of this transfer, if it is a hold.
    #[serde(skip_serializing_if = "Option::is_none")]
    hold: Option<Fate>,
    /// The hold that this transfer posts or voids.
    #[serde(skip_serializing_if = "Option::is_none")]
    resolves: Option<TransferView>,
    /// The transfer of which this one is a refund.
    #[serde(skip_serializing_if = "Option::is_none")]
    original: Option<TransferView>,
    /// The sum of all refunds of this transfer, or of the one that posted it.
    refunded: String,
    /// The most recent refunds, newest first.
    refunds: Vec<TransferView>,
    /// The linked chain that includes this transfer. It is empty if the transfer isn't in a chain.
    chain: Vec<TransferView>,
    /// The debit account and the credit account.
    sides: Vec<Side>,
    read_at: ReadAtView,
}

#[derive(Serialize)]
pub struct RefusalDetails {
    /// The transfer as it was sent. With `id_already_failed`, only its id is known.
    transfer: TransferView,
    refused: &'static str,
    /// Whether the id is burnt; otherwise a corrected request may still use it.
    is_final: bool,
    /// The debit account and the credit account at the time of the refusal.
    sides: Vec<Side>,
    /// The transfers that were refused together, this one among them, as far as the viewer may see them.
    chain: Vec<RefusedTransfer>,
    read_at: ReadAtView,
}

#[derive(Serialize)]
struct RefusedTransfer {
    #[serde(flatten)]
    transfer: TransferView,
    refused: &'static str,
}

pub async fn refusal(client: &Client, id: TransferId) -> Result<Option<RefusalDetails>, ClientError> {
    let found = client.lookup_refusals(&[id]).await?;
    let Some(Refusal { transfer, status, chain }) = found.value.first() else { return Ok(None) };
    let sides = sides(client, transfer, Booking::Refused).await?;
    let refused = |leg: &Refusal| RefusedTransfer { transfer: (&leg.transfer).into(), refused: leg.status.name() };
    Ok(Some(RefusalDetails {
        transfer: transfer.into(),
        refused: status.name(),
        is_final: status.is_transient() || *status == CreateTransferStatus::IdAlreadyFailed,
        sides,
        chain: chain.iter().map(refused).collect(),
        read_at: found.at.into(),
    }))
}

/// The outcome of a hold.
#[derive(Serialize)]
struct Fate {
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    by: Option<TransferView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<String>,
}

/// An account right before and right after a transfer, as far as that is known.
#[derive(Default, Serialize)]
struct Side {
    /// The account's code, which says on which side its balance is positive.
    code: u16,
    balance_before: Option<String>,
    balance_after: Option<String>,
    held_before: Option<String>,
    held_after: Option<String>,
}

/// Returns a transfer with its related transfers and its accounts' balances, or `None` if it doesn't exist.
pub async fn transfer(client: &Client, id: TransferId) -> Result<Option<TransferDetails>, ClientError> {
    let found = client.get_transfer(id).await?;
    let Some(details) = &found.value else { return Ok(None) };
    let transfer = &details.transfer;
    let named = match transfer.named_id() {
        TransferId::ZERO => None,
        named_id => client.lookup_transfers(&[named_id]).await?.value.pop(),
    };
    let (resolves, original) = match transfer.flags.contains(TransferFlags::REFUND) {
        true => (None, named),
        false => (named, None),
    };
    // A refund names the post, not the hold, but people look for it at both.
    let post = match &details.outcome {
        Some(PendingOutcome { by: Some(by), .. }) if by.is_refundable() => client.get_transfer(by.id).await?.value,
        _ => None,
    };
    let payment = post.as_ref().unwrap_or(details);
    let chain = chain(client, transfer).await?;
    let sides = sides(client, transfer, Booking::Created { resolves: resolves.as_ref() }).await?;
    let author = author(client, id).await?;
    Ok(Some(TransferDetails {
        author,
        hold: details.outcome.as_ref().map(|outcome| Fate {
            state: pending_state_name(outcome.state),
            by: outcome.by.as_ref().map(TransferView::from),
            expires_at: transfer.expires_at().map(|expires_at| expires_at.to_string()),
        }),
        chain: chain.iter().map(TransferView::from).collect(),
        sides,
        resolves: resolves.as_ref().map(TransferView::from),
        original: original.as_ref().map(TransferView::from),
        refunded: payment.refunded.to_string(),
        refunds: payment.refunds.iter().map(TransferView::from).collect(),
        transfer: transfer.into(),
        read_at: found.at.into(),
    }))
}

/// Returns the author of a transfer, which only its change event has.
async fn author(client: &Client, id: TransferId) -> Result<Option<String>, ClientError> {
    let filter = ChangeEventsFilter { start: EventsStart::Transfer(id), limit: 1, ..ChangeEventsFilter::default() };
    let page = client.get_change_events(&filter).await?.value;
    Ok(page.events.first().map(|event| event.author.as_str().to_owned()))
}

/// Returns the linked chain that includes a transfer, or an empty list if the transfer isn't in a chain.
async fn chain(client: &Client, transfer: &Transfer) -> Result<Vec<Transfer>, ClientError> {
    let query = async |ledger| {
        let timestamp_min = transfer.timestamp.saturating_sub(CHAIN_REACH);
        let timestamp_max = transfer.timestamp + CHAIN_REACH;
        let limit = 2 * CHAIN_REACH as u32 + 1;
        let flags = QueryFilterFlags::NONE;
        let filter = QueryFilter { ledger, timestamp_min, timestamp_max, limit, flags, ..QueryFilter::default() };
        client.query_transfers(&filter).await
    };
    let near = match query(0).await {
        // A tenant may not query all ledgers (0), so it sees only the chain's part in this transfer's ledger.
        Err(ClientError::NotAllowed { .. }) => query(transfer.ledger).await,
        other => other,
    };
    Ok(chain_of(&near?.value.items, transfer.id))
}

/// Returns the chain among `transfers` that includes `id`, or an empty list. The transfers of a chain have consecutive
/// timestamps, and each but the last has the flag `linked`.
fn chain_of(transfers: &[Transfer], id: TransferId) -> Vec<Transfer> {
    let is_linked = |one: &Transfer, next: &Transfer| {
        one.flags.contains(TransferFlags::LINKED) && one.timestamp + 1 == next.timestamp
    };
    let chain = transfers.chunk_by(is_linked).find(|chain| chain.iter().any(|transfer| transfer.id == id));
    chain.filter(|chain| chain.len() > 1).map(<[Transfer]>::to_vec).unwrap_or_default()
}

/// Whether a transfer was created.
#[derive(Clone, Copy)]
enum Booking<'a> {
    /// `resolves` is the hold that the transfer posts or voids.
    Created {
        resolves: Option<&'a Transfer>,
    },
    Refused,
}

/// Returns the balances of the debit and the credit account before and after a transfer.
async fn sides(client: &Client, transfer: &Transfer, booking: Booking<'_>) -> Result<Vec<Side>, ClientError> {
    let side = |id: AccountId, code: u16, balances: Balances| {
        let posted = Posted::of(balances);
        let held = if id == transfer.debit_account_id { balances.debits_pending.0 } else { balances.credits_pending.0 };
        let held_before = match booking {
            Booking::Created { resolves: Some(hold) } => held.saturating_add(hold.amount.0),
            _ if transfer.flags.contains(TransferFlags::PENDING) => held.saturating_sub(transfer.amount.0),
            _ => held,
        };
        Side {
            code,
            balance_before: Some(posted.before(id, transfer).balance()),
            balance_after: Some(posted.balance()),
            held_before: Some(held_before.to_string()),
            held_after: Some(held.to_string()),
        }
    };
    let ids = [transfer.debit_account_id, transfer.credit_account_id];
    let accounts = client.lookup_accounts(&ids).await?.value;
    let mut sides = Vec::new();
    for id in ids {
        // A refused transfer may name an account that didn't exist.
        let account = accounts.iter().find(|account| account.id == id && account.timestamp < transfer.timestamp);
        let Some(account) = account else {
            sides.push(Side::default());
            continue;
        };
        let balances = match booking {
            Booking::Created { .. } => balances_at(client, id, transfer.timestamp).await?,
            Booking::Refused => balances_at_refusal(client, id, transfer.timestamp).await?,
        };
        match balances {
            Some(balances) => sides.push(side(id, account.code, balances)),
            None => sides.push(Side::default()),
        }
    }
    Ok(sides)
}

/// Returns an account's balances at the time of a refusal, or `None` if the node's scan ended too early.
///
/// An expiry is not a transfer, so the balances after the last transfer may include holds that expired before the
/// refusal. Those are taken out, as far as they are among the account's newest transfers.
async fn balances_at_refusal(client: &Client, id: AccountId, time: u64) -> Result<Option<Balances>, ClientError> {
    let Some(mut balances) = balances_at(client, id, time).await? else { return Ok(None) };
    let transfers = client.get_account_transfers(&newest_transfers(id, time)).await?.value.items;
    let last_timestamp = transfers.first().map_or(0, |last| last.timestamp);
    let resolved_ids: BTreeSet<TransferId> = transfers.iter().map(Transfer::named_id).collect();
    for transfer in &transfers {
        let has_expired = transfer.expires_at().is_some_and(|at| last_timestamp < at && at <= time);
        if !has_expired || resolved_ids.contains(&transfer.id) {
            continue;
        }
        if transfer.debit_account_id == id {
            balances.debits_pending = balances.debits_pending.saturating_sub(transfer.amount);
        } else {
            balances.credits_pending = balances.credits_pending.saturating_sub(transfer.amount);
        }
    }
    Ok(Some(balances))
}

/// A filter for change events. A field that is zero does not filter.
#[derive(Debug, Default, Clone, Copy)]
pub struct EventFilter {
    pub account_id: AccountId,
    pub ledger: u32,
    pub code: u16,
    pub amount_min: u128,
}

impl EventFilter {
    fn matches(&self, transfer: &Transfer) -> bool {
        let EventFilter { account_id, ledger, code, amount_min } = *self;
        let accounts = [transfer.debit_account_id, transfer.credit_account_id];
        (account_id == AccountId::ZERO || accounts.contains(&account_id))
            && (ledger == 0 || transfer.ledger == ledger)
            && (code == 0 || transfer.code == code)
            && transfer.amount.0 >= amount_min
    }
}

#[derive(Serialize)]
pub struct Events {
    /// The matching change events, oldest first.
    events: Vec<ChangeEventView>,
    /// The cursor at which the next call continues.
    cursor: String,
    /// Whether events were left out, because more happen than are read.
    skipped: bool,
    read_at: ReadAtView,
}

/// Returns the matching change events after a cursor, or among the latest few if there is no cursor. A reader that has
/// fallen far behind gets the newest cursor, and so skips the events in between.
pub async fn events(client: &Client, cursor: Option<Cursor>, wanted: EventFilter) -> Result<Events, ClientError> {
    let mut filter =
        ChangeEventsFilter { limit: EVENTS_READ_MAX, ..ChangeEventsFilter::after(cursor.unwrap_or_default()) };
    if cursor.is_none() {
        const LATEST_COUNT: u64 = 20;
        let end = client.latest_cursor().await?.next_number();
        filter.start = EventsStart::Number(end.saturating_sub(LATEST_COUNT));
    }
    let read = client.get_change_events(&filter).await?;
    let events = read.value.events;
    let mut cursor = read.value.cursor;
    let skipped = read.value.has_more && cursor.timestamp + BEHIND_NS_MAX < read.at.timestamp;
    if skipped {
        cursor = client.latest_cursor().await?;
    }
    Ok(Events {
        events: events.iter().filter(|event| wanted.matches(&event.transfer)).map(Into::into).collect(),
        cursor: cursor.to_string(),
        skipped,
        read_at: read.at.into(),
    })
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::Amount;

    use super::*;

    const SHOP: AccountId = AccountId(7);

    fn transfer(id: u128, amount: u128, flags: TransferFlags) -> Transfer {
        Transfer {
            id: TransferId(id),
            debit_account_id: AccountId(1),
            credit_account_id: SHOP,
            amount: Amount(amount),
            timestamp: id as u64,
            flags,
            ..Transfer::default()
        }
    }

    #[test]
    fn undoing_a_transfer_gives_the_balance_before_it() {
        let after = Posted { debits: 5, credits: 100 };
        let before = |flags| after.before(SHOP, &transfer(1, 30, flags)).balance();
        assert_eq!(before(TransferFlags::NONE), "65");
        assert_eq!(before(TransferFlags::POST_PENDING_TRANSFER), "65");
        assert_eq!(before(TransferFlags::PENDING), "95", "a hold moves nothing yet");
        assert_eq!(before(TransferFlags::VOID_PENDING_TRANSFER), "95");
        let spent = Posted { debits: 30, credits: 0 };
        assert_eq!(spent.before(AccountId(1), &transfer(1, 30, TransferFlags::NONE)).balance(), "0");
    }

    #[test]
    fn a_chain_ends_at_the_first_without_the_flag() {
        let linked = TransferFlags::LINKED;
        let transfers = [(1, linked), (2, TransferFlags::NONE), (3, linked), (4, linked), (5, TransferFlags::NONE)];
        let transfers = transfers.map(|(id, flags)| transfer(id, 1, flags));
        let ids = |id| chain_of(&transfers, TransferId(id)).iter().map(|transfer| transfer.id.0).collect::<Vec<_>>();
        assert_eq!(ids(2), [1, 2]);
        assert_eq!(ids(4), [3, 4, 5]);
        assert!(chain_of(&transfers[1..2], TransferId(2)).is_empty(), "one by itself is not a chain");
    }
}
