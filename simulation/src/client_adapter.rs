//! Calls the cluster through the shipped client, with the auditor's types on the outside.
//!
//! Between the two stand the client's own types, so that the bytes on the network are exactly those of a real
//! application.
//!
//! A function whose name ends in `_out` converts from the auditor's type to the client's, and `_in` converts back.
//! Accounts and transfers are converted through their 128-byte records, whose layout is the contract of both sides.
//!
//! Not here: which requests are sent (`workload.rs`), and how answers are checked (`auditor.rs`).

pub mod names;
mod transactions;

use std::time::Duration;

use bytes::{Buf as _, BufMut as _};
use jangbu_client::{
    AppliedAt, ChangeEvents, Client, ClientError, Consistency, Page, PostedBalance, Read, TransferDetails,
};
use jangbu_ledger as product;
use jangbu_ledger::CreateResult;
use jangbu_proto::convert::CreateStatus;
pub use transactions::{labelled_step, linked_steps, lookup_in, step_out, step_result_in, steps_in};
use transactions::{leg_in, leg_out, name_out};

use crate::auditor::{
    records::{
        Account, Answer, Author, Balance, ChangeEvent, Details, EventsFilter, EventsPage, Level, Op, Outcome,
        QueryFilter, Rows, Text, Transfer,
    },
    text::{MEMO_BYTES_MAX, REFERENCE_BYTES_MAX, spell, text_number},
};

/// Makes a call and returns its response.
pub async fn call(client: &Client, op: &Op, level: Level) -> Answer {
    try_call(client, op, level).await.unwrap_or_else(answer_of_error)
}

/// Makes a call, and returns the library's error as it is.
pub async fn try_call(client: &Client, op: &Op, level: Level) -> Result<Answer, ClientError> {
    let client = client.with_consistency(consistency_out(level));
    let answer = match op {
        Op::CreateAccounts(events) => {
            let events: Vec<_> = events.iter().map(account_out).collect();
            let created = client.create_accounts(&events).await?;
            write_answer(created.at, &created.results)
        }
        Op::CreateTransfers(events) => {
            let events: Vec<_> = events.iter().map(transfer_out).collect();
            let created = client.create_transfers(&events).await?;
            write_answer(created.at, &created.results)
        }
        Op::CreateSteps(steps) => {
            let steps: Vec<_> = steps.iter().map(step_out).collect();
            let (at, results) = client.create_steps_with_position(&steps).await?;
            steps_answer(at, &results)
        }
        Op::GetTransaction(id) => {
            let read = client.get_transaction(id.ledger, &name_out(id.name), None).await?;
            read_answer(&read, Rows::Transaction(lookup_in(&read.value)))
        }
        Op::LookupAccounts(ids) => {
            let ids: Vec<_> = ids.iter().map(|&id| product::AccountId(id)).collect();
            let read = client.lookup_accounts(&ids).await?;
            read_answer(&read, accounts_in(&read.value))
        }
        Op::LookupTransfers(ids) => {
            let ids: Vec<_> = ids.iter().map(|&id| product::TransferId(id)).collect();
            let read = client.lookup_transfers(&ids).await?;
            read_answer(&read, transfers_in(&read.value))
        }
        Op::GetTransfer(id) => {
            let read = client.get_transfer(product::TransferId(*id)).await?;
            read_answer(&read, details_in(read.value.as_slice()))
        }
        Op::BalanceAt { account_id, at } => {
            let read = client.get_balance_at(product::AccountId(*account_id), *at).await?;
            read_answer(&read, posted_balances_in(read.value.as_slice()))
        }
        Op::AccountTransfers(filter) => {
            let read = client.get_account_transfers(filter).await?;
            page_answer(&read, transfers_in(&read.value.items))
        }
        Op::AccountBalances(filter) => {
            let read = client.get_account_balances(filter).await?;
            page_answer(&read, balances_in(&read.value.items))
        }
        Op::QueryAccounts(filter) => {
            let read = client.query_accounts(&query_filter_out(filter)).await?;
            read_answer(&read, accounts_in(&read.value))
        }
        Op::QueryTransfers(filter) => {
            let read = client.query_transfers(&query_filter_out(filter)).await?;
            page_answer(&read, transfers_in(&read.value.items))
        }
        Op::ChangeEvents(filter) => {
            let read = client.get_change_events(&events_filter_out(filter)).await?;
            read_answer(&read, events_in(&read.value))
        }
    };
    Ok(answer)
}

pub fn consistency_out(level: Level) -> Consistency {
    match level {
        Level::Linearizable => Consistency::Linearizable,
        Level::Bounded { max_ms } => Consistency::BoundedStaleness(Duration::from_millis(max_ms.into())),
        Level::Local => Consistency::Local,
    }
}

/// Returns the response that an error stands for: malformed, nothing was done, or outcome unknown.
pub fn answer_of_error(error: ClientError) -> Answer {
    match error {
        ClientError::InvalidRequest(malformed) => Answer::Malformed(malformed.to_string()),
        ClientError::Unavailable { reason, message } if reason == jangbu_proto::reason::SUSPENDED => {
            Answer::Unavailable(format!("{reason}: {message}"))
        }
        error if error.nothing_was_done() => Answer::Unavailable(error.to_string()),
        error => Answer::Unknown(error.to_string()),
    }
}

/// Returns the response to a write of accounts or transfers.
pub fn write_answer<S: CreateStatus>(at: AppliedAt, results: &[CreateResult<S>]) -> Answer {
    let AppliedAt { log_index, term, timestamp } = at;
    Answer::Written { log_index, term, timestamp, results: outcomes_in(results), steps: Vec::new() }
}

/// Returns the response to a write of steps.
pub fn steps_answer(at: AppliedAt, results: &[product::StepResult]) -> Answer {
    let AppliedAt { log_index, term, timestamp } = at;
    let steps = results.iter().map(step_result_in).collect();
    Answer::Written { log_index, term, timestamp, results: Vec::new(), steps }
}

pub fn outcomes_in<S: CreateStatus>(results: &[CreateResult<S>]) -> Vec<Outcome> {
    results.iter().map(|result| Outcome { status: result.status.code(), timestamp: result.timestamp }).collect()
}

/// Returns the response to a read, whose value has been converted to `rows`.
pub fn read_answer<T>(read: &Read<T>, rows: Rows) -> Answer {
    let at = &read.at;
    Answer::Read {
        log_index: at.log_index,
        timestamp: at.timestamp,
        staleness_ns: at.staleness_ns,
        rows,
        scanned_to: 0,
    }
}

/// Returns the response to the read of a page, which also says how far the node has scanned.
pub fn page_answer<T>(read: &Read<Page<T>>, rows: Rows) -> Answer {
    let at = &read.at;
    let scanned_to = read.value.scanned_to;
    Answer::Read { log_index: at.log_index, timestamp: at.timestamp, staleness_ns: at.staleness_ns, rows, scanned_to }
}

pub fn accounts_in(rows: &[product::Account]) -> Rows {
    Rows::Accounts(rows.iter().map(account_in).collect())
}

pub fn transfers_in(rows: &[product::Transfer]) -> Rows {
    Rows::Transfers(rows.iter().map(transfer_in).collect())
}

fn details_in(rows: &[TransferDetails]) -> Rows {
    let row_in = |row: &TransferDetails| Details {
        transfer: transfer_in(&row.transfer),
        refunded: row.refunded.0,
        refunds: row.refunds.iter().map(transfer_in).collect(),
    };
    Rows::Details(rows.iter().map(row_in).collect())
}

pub fn posted_balances_in(rows: &[PostedBalance]) -> Rows {
    let row_in = |row: &PostedBalance| Balance {
        debits_posted: row.debits_posted.0,
        credits_posted: row.credits_posted.0,
        ..Balance::default()
    };
    Rows::Balances(rows.iter().map(row_in).collect())
}

fn balances_in(rows: &[product::AccountBalance]) -> Rows {
    let row_in = |row: &product::AccountBalance| Balance {
        debits_pending: row.balances.debits_pending.0,
        debits_posted: row.balances.debits_posted.0,
        credits_pending: row.balances.credits_pending.0,
        credits_posted: row.balances.credits_posted.0,
        timestamp: row.timestamp,
    };
    Rows::Balances(rows.iter().map(row_in).collect())
}

fn events_in(page: &ChangeEvents) -> Rows {
    Rows::Events(EventsPage {
        events: page.events.iter().map(event_in).collect(),
        cursor: (page.cursor.number, page.cursor.timestamp),
        has_more: page.has_more,
    })
}

pub fn event_in(event: &jangbu_client::ChangeEvent) -> ChangeEvent {
    ChangeEvent {
        number: event.number,
        timestamp: event.timestamp,
        kind: event.kind as u8,
        continues: event.continues,
        author: author_in(&event.author),
        transfer: transfer_in(&event.transfer),
        debit_account: account_in(&event.debit_account),
        credit_account: account_in(&event.credit_account),
    }
}

/// Finds the client with an author's name. Any other name gets a number that no client has.
fn author_in(author: &product::Author) -> Option<Author> {
    if author.is_none() {
        return None;
    }
    let number = author.as_str().strip_prefix('c').and_then(|digits| digits.parse().ok());
    Some(Author(number.unwrap_or(u32::MAX)))
}

pub fn account_out(account: &Account) -> product::Account {
    let mut bytes = [0u8; product::Account::BYTES];
    let mut writer = bytes.as_mut_slice();
    writer.put_u128_le(account.id);
    writer.put_u128_le(account.debits_pending);
    writer.put_u128_le(account.debits_posted);
    writer.put_u128_le(account.credits_pending);
    writer.put_u128_le(account.credits_posted);
    writer.put_u128_le(account.user_data_128);
    writer.put_u64_le(account.user_data_64);
    writer.put_u32_le(account.user_data_32);
    writer.put_u32_le(account.reserved);
    writer.put_u32_le(account.ledger);
    writer.put_u16_le(account.code);
    writer.put_u16_le(account.flags);
    writer.put_u64_le(account.timestamp);

    product::Account {
        limit: product::Amount(account.limit),
        text: text_out(account.text),
        ..product::Account::decode(&bytes)
    }
}

pub fn account_in(account: &product::Account) -> Account {
    let mut bytes = [0u8; product::Account::BYTES];
    account.encode(&mut bytes);

    let mut reader = bytes.as_slice();
    Account {
        id: reader.get_u128_le(),
        debits_pending: reader.get_u128_le(),
        debits_posted: reader.get_u128_le(),
        credits_pending: reader.get_u128_le(),
        credits_posted: reader.get_u128_le(),
        user_data_128: reader.get_u128_le(),
        user_data_64: reader.get_u64_le(),
        user_data_32: reader.get_u32_le(),
        reserved: reader.get_u32_le(),
        ledger: reader.get_u32_le(),
        code: reader.get_u16_le(),
        flags: reader.get_u16_le(),
        timestamp: reader.get_u64_le(),
        limit: account.limit.0,
        text: text_in(&account.text),
        author: author_in(&account.author),
    }
}

pub fn transfer_out(transfer: &Transfer) -> product::Transfer {
    let mut bytes = [0u8; product::Transfer::BYTES];
    let mut writer = bytes.as_mut_slice();
    writer.put_u128_le(transfer.id);
    writer.put_u128_le(transfer.debit_account_id);
    writer.put_u128_le(transfer.credit_account_id);
    writer.put_u128_le(transfer.amount);
    writer.put_u128_le(transfer.pending_id);
    writer.put_u128_le(transfer.user_data_128);
    writer.put_u64_le(transfer.user_data_64);
    writer.put_u32_le(transfer.user_data_32);
    writer.put_u32_le(transfer.timeout);
    writer.put_u32_le(transfer.ledger);
    writer.put_u16_le(transfer.code);
    writer.put_u16_le(transfer.flags);
    writer.put_u64_le(transfer.timestamp);

    product::Transfer { text: text_out(transfer.text), ..product::Transfer::decode(&bytes) }
}

/// Converts a transfer that the ledger has stored, which may be a leg.
pub fn stored_transfer_out(transfer: &Transfer) -> product::Transfer {
    let mut stored = transfer_out(transfer);
    if let Some(leg) = &transfer.leg {
        stored.text = stored.text.with_leg(leg_out(leg)).expect("a stored leg is valid");
    }
    stored
}

pub fn transfer_in(transfer: &product::Transfer) -> Transfer {
    let mut bytes = [0u8; product::Transfer::BYTES];
    transfer.encode(&mut bytes);

    let mut reader = bytes.as_slice();
    Transfer {
        id: reader.get_u128_le(),
        debit_account_id: reader.get_u128_le(),
        credit_account_id: reader.get_u128_le(),
        amount: reader.get_u128_le(),
        pending_id: reader.get_u128_le(),
        user_data_128: reader.get_u128_le(),
        user_data_64: reader.get_u64_le(),
        user_data_32: reader.get_u32_le(),
        timeout: reader.get_u32_le(),
        ledger: reader.get_u32_le(),
        code: reader.get_u16_le(),
        flags: reader.get_u16_le(),
        timestamp: reader.get_u64_le(),
        text: text_in(&transfer.text),
        leg: transfer.text.leg().map(|leg| leg_in(transfer.ledger, leg)),
    }
}

/// Spells a reference and a memo, which the auditor knows only by their numbers.
fn text_out(text: Text) -> product::Text {
    let reference = spell(text.reference, REFERENCE_BYTES_MAX);
    let memo = spell(text.memo, MEMO_BYTES_MAX);
    product::Text::new(&reference, &memo).expect("the text is valid")
}

fn text_in(text: &product::Text) -> Text {
    let reference = text_number(text.reference(), REFERENCE_BYTES_MAX);
    let memo = text_number(text.memo(), MEMO_BYTES_MAX);
    Text { reference, memo }
}

fn query_filter_out(filter: &QueryFilter) -> product::QueryFilter {
    product::QueryFilter {
        reference: spell(filter.reference, REFERENCE_BYTES_MAX),
        user_data_128: filter.user_data_128,
        user_data_64: filter.user_data_64,
        user_data_32: filter.user_data_32,
        ledger: filter.ledger,
        code: filter.code,
        timestamp_min: filter.timestamp_min,
        timestamp_max: filter.timestamp_max,
        limit: filter.limit,
        flags: if filter.reversed { product::QueryFilterFlags::REVERSED } else { product::QueryFilterFlags(0) },
    }
}

pub fn query_filter_in(filter: &product::QueryFilter) -> QueryFilter {
    QueryFilter {
        reference: text_number(&filter.reference, REFERENCE_BYTES_MAX),
        user_data_128: filter.user_data_128,
        user_data_64: filter.user_data_64,
        user_data_32: filter.user_data_32,
        ledger: filter.ledger,
        code: filter.code,
        timestamp_min: filter.timestamp_min,
        timestamp_max: filter.timestamp_max,
        limit: filter.limit,
        reversed: filter.flags.contains(product::QueryFilterFlags::REVERSED),
    }
}

fn events_filter_out(filter: &EventsFilter) -> product::ChangeEventsFilter {
    product::ChangeEventsFilter {
        start: product::EventsStart::Number(filter.number_min),
        timestamp_min: filter.timestamp_min,
        timestamp_max: filter.timestamp_max,
        limit: filter.limit,
        ..product::ChangeEventsFilter::default()
    }
}
