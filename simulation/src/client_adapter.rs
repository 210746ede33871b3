//! Calls the cluster through the shipped client, with the auditor's types on the outside.
//!
//! Between the two stand the client's own types, so that the bytes on the network are exactly those of a real
//! application.
//!
//! Not here: which requests are sent (`workload.rs`), and how answers are checked (`auditor.rs`).

mod transactions;

use std::time::Duration;

use jangbu_client::{
    AppliedAt, ChangeEvents, Client, ClientError, Consistency, Page, PostedBalance, Read, TransferDetails,
};
use jangbu_ledger as product;
use jangbu_ledger::CreateResult;
use jangbu_proto::convert::CreateStatus;
pub use transactions::{labelled_step, linked_steps, step_out, step_result_in};
use transactions::{leg_in, lookup_in, name_out};

use crate::auditor::{
    records::{
        Account, AccountFilter, Answer, Balance, ChangeEvent, Details, EventsFilter, EventsPage, Level, Op, Outcome,
        QueryFilter, Rows, Text, Transfer,
    },
    text::{MEMO_BYTES_MAX, REFERENCE_BYTES_MAX, spell},
};

/// Makes a call and returns its response.
pub async fn call(client: &Client, op: &Op, level: Level) -> Answer {
    try_call(client, op, level).await.unwrap_or_else(failed)
}

/// Makes a call, and returns the library's error as it is.
pub async fn try_call(client: &Client, op: &Op, level: Level) -> Result<Answer, ClientError> {
    let client = client.with_consistency(match level {
        Level::Linearizable => Consistency::Linearizable,
        Level::Bounded { max_ms } => Consistency::BoundedStaleness(Duration::from_millis(max_ms.into())),
        Level::Local => Consistency::Local,
    });
    match op {
        Op::CreateAccounts(events) => {
            let events: Vec<_> = events.iter().map(account_out).collect();
            client.create_accounts(&events).await.map(|created| written(created.at, &created.results))
        }
        Op::CreateTransfers(events) => {
            let events: Vec<_> = events.iter().map(transfer_out).collect();
            client.create_transfers(&events).await.map(|created| written(created.at, &created.results))
        }
        Op::CreateSteps(steps) => {
            let steps: Vec<_> = steps.iter().map(step_out).collect();
            let (at, results) = client.create_steps_with_position(&steps).await?;
            let AppliedAt { log_index, term, timestamp } = at;
            let steps = results.iter().map(step_result_in).collect();
            Ok(Answer::Written { log_index, term, timestamp, results: Vec::new(), steps })
        }
        Op::GetTransaction(id) => {
            let Read { at, value } = client.get_transaction(id.ledger, &name_out(id.name), None).await?;
            Ok(read(Read { at, value: vec![value] }, |found| Rows::Transaction(lookup_in(&found[0]))))
        }
        Op::LookupAccounts(ids) => {
            let ids: Vec<_> = ids.iter().map(|&id| product::AccountId(id)).collect();
            client.lookup_accounts(&ids).await.map(|answer| read(answer, accounts))
        }
        Op::LookupTransfers(ids) => {
            let ids: Vec<_> = ids.iter().map(|&id| product::TransferId(id)).collect();
            client.lookup_transfers(&ids).await.map(|answer| read(answer, transfers))
        }
        Op::GetTransfer(id) => client.get_transfer(product::TransferId(*id)).await.map(|answer| one(answer, details)),
        Op::BalanceAt { account_id, at } => {
            client.get_balance_at(product::AccountId(*account_id), *at).await.map(|answer| one(answer, posted))
        }
        Op::AccountTransfers(filter) => {
            client.get_account_transfers(&account_filter(filter)).await.map(|answer| page(answer, transfers))
        }
        Op::AccountBalances(filter) => {
            client.get_account_balances(&account_filter(filter)).await.map(|answer| page(answer, balances))
        }
        Op::QueryAccounts(filter) => {
            client.query_accounts(&query_filter(filter)).await.map(|answer| read(answer, accounts))
        }
        Op::QueryTransfers(filter) => {
            client.query_transfers(&query_filter(filter)).await.map(|answer| page(answer, transfers))
        }
        Op::ChangeEvents(filter) => client.get_change_events(&events_filter(filter)).await.map(events),
    }
}

/// The response that an error stands for.
pub fn failed(error: ClientError) -> Answer {
    match error {
        ClientError::InvalidRequest(malformed) => Answer::Malformed(malformed.to_string()),
        error if error.nothing_was_done() => Answer::Unavailable(error.to_string()),
        error => Answer::Unknown(error.to_string()),
    }
}

fn written<S: CreateStatus>(at: AppliedAt, results: &[CreateResult<S>]) -> Answer {
    let results = results.iter().map(|result| Outcome { status: result.status.code(), timestamp: result.timestamp });
    Answer::Written {
        log_index: at.log_index,
        term: at.term,
        timestamp: at.timestamp,
        results: results.collect(),
        steps: Vec::new(),
    }
}

fn one<T>(Read { at, value }: Read<Option<T>>, rows: impl Fn(&[T]) -> Rows) -> Answer {
    read(Read { at, value: Vec::from_iter(value) }, rows)
}

fn read<T>(Read { at, value }: Read<Vec<T>>, rows: impl Fn(&[T]) -> Rows) -> Answer {
    page(Read { at, value: Page { items: value, scanned_to: 0 } }, rows)
}

fn page<T>(answer: Read<Page<T>>, rows: impl Fn(&[T]) -> Rows) -> Answer {
    Answer::Read {
        log_index: answer.at.log_index,
        timestamp: answer.at.timestamp,
        staleness_ns: answer.at.staleness_ns,
        rows: rows(&answer.value.items),
        scanned_to: answer.value.scanned_to,
    }
}

fn accounts(rows: &[product::Account]) -> Rows {
    Rows::Accounts(rows.iter().map(account_in).collect())
}

fn transfers(rows: &[product::Transfer]) -> Rows {
    Rows::Transfers(rows.iter().map(transfer_in).collect())
}

fn details(rows: &[TransferDetails]) -> Rows {
    let row = |row: &TransferDetails| Details {
        transfer: transfer_in(&row.transfer),
        refunded: row.refunded.0,
        refunds: row.refunds.iter().map(transfer_in).collect(),
    };
    Rows::Details(rows.iter().map(row).collect())
}

fn posted(rows: &[PostedBalance]) -> Rows {
    let row = |row: &PostedBalance| Balance {
        debits_posted: row.debits_posted.0,
        credits_posted: row.credits_posted.0,
        ..Balance::default()
    };
    Rows::Balances(rows.iter().map(row).collect())
}

fn balances(rows: &[product::AccountBalance]) -> Rows {
    let row = |row: &product::AccountBalance| Balance {
        debits_pending: row.balances.debits_pending.0,
        debits_posted: row.balances.debits_posted.0,
        credits_pending: row.balances.credits_pending.0,
        credits_posted: row.balances.credits_posted.0,
        timestamp: row.timestamp,
    };
    Rows::Balances(rows.iter().map(row).collect())
}

fn events(Read { at, value }: Read<ChangeEvents>) -> Answer {
    let (cursor, has_more) = ((value.cursor.number, value.cursor.timestamp), value.has_more);
    read(Read { at, value: value.events }, |rows| {
        Rows::Events(EventsPage { events: rows.iter().map(event_in).collect(), cursor, has_more })
    })
}

pub fn event_in(event: &jangbu_client::ChangeEvent) -> ChangeEvent {
    ChangeEvent {
        number: event.number,
        timestamp: event.timestamp,
        kind: event.kind as u8,
        continues: event.continues,
        transfer: transfer_in(&event.transfer),
        debit_account: account_in(&event.debit_account),
        credit_account: account_in(&event.credit_account),
    }
}

/// Both sides agree on the 128-byte record by contract, so conversions go through it.
pub fn account_out(account: &Account) -> product::Account {
    let mut bytes = [0; 128];
    let mut out = Out(&mut bytes, 0);
    for number in [
        account.id,
        account.debits_pending,
        account.debits_posted,
        account.credits_pending,
        account.credits_posted,
        account.user_data_128,
    ] {
        out.put(&number.to_le_bytes());
    }
    out.put(&account.user_data_64.to_le_bytes());
    out.put(&account.user_data_32.to_le_bytes());
    out.put(&account.reserved.to_le_bytes());
    out.put(&account.ledger.to_le_bytes());
    out.put(&account.code.to_le_bytes());
    out.put(&account.flags.to_le_bytes());
    out.put(&account.timestamp.to_le_bytes());
    product::Account {
        limit: product::Amount(account.limit),
        text: text_out(account.text),
        ..product::Account::decode(&bytes)
    }
}

pub fn account_in(account: &product::Account) -> Account {
    let mut bytes = [0; 128];
    account.encode(&mut bytes);
    let mut from = In(&bytes, 0);
    Account {
        id: u128::from_le_bytes(from.take()),
        debits_pending: u128::from_le_bytes(from.take()),
        debits_posted: u128::from_le_bytes(from.take()),
        credits_pending: u128::from_le_bytes(from.take()),
        credits_posted: u128::from_le_bytes(from.take()),
        user_data_128: u128::from_le_bytes(from.take()),
        user_data_64: u64::from_le_bytes(from.take()),
        user_data_32: u32::from_le_bytes(from.take()),
        reserved: u32::from_le_bytes(from.take()),
        ledger: u32::from_le_bytes(from.take()),
        code: u16::from_le_bytes(from.take()),
        flags: u16::from_le_bytes(from.take()),
        timestamp: u64::from_le_bytes(from.take()),
        limit: account.limit.0,
        text: text_in(&account.text),
    }
}

pub fn transfer_out(transfer: &Transfer) -> product::Transfer {
    let mut bytes = [0; 128];
    let mut out = Out(&mut bytes, 0);
    for number in [
        transfer.id,
        transfer.debit_account_id,
        transfer.credit_account_id,
        transfer.amount,
        transfer.pending_id,
        transfer.user_data_128,
    ] {
        out.put(&number.to_le_bytes());
    }
    out.put(&transfer.user_data_64.to_le_bytes());
    out.put(&transfer.user_data_32.to_le_bytes());
    out.put(&transfer.timeout.to_le_bytes());
    out.put(&transfer.ledger.to_le_bytes());
    out.put(&transfer.code.to_le_bytes());
    out.put(&transfer.flags.to_le_bytes());
    out.put(&transfer.timestamp.to_le_bytes());
    product::Transfer { text: text_out(transfer.text), ..product::Transfer::decode(&bytes) }
}

pub fn transfer_in(transfer: &product::Transfer) -> Transfer {
    let mut bytes = [0; 128];
    transfer.encode(&mut bytes);
    let mut from = In(&bytes, 0);
    Transfer {
        id: u128::from_le_bytes(from.take()),
        debit_account_id: u128::from_le_bytes(from.take()),
        credit_account_id: u128::from_le_bytes(from.take()),
        amount: u128::from_le_bytes(from.take()),
        pending_id: u128::from_le_bytes(from.take()),
        user_data_128: u128::from_le_bytes(from.take()),
        user_data_64: u64::from_le_bytes(from.take()),
        user_data_32: u32::from_le_bytes(from.take()),
        timeout: u32::from_le_bytes(from.take()),
        ledger: u32::from_le_bytes(from.take()),
        code: u16::from_le_bytes(from.take()),
        flags: u16::from_le_bytes(from.take()),
        timestamp: u64::from_le_bytes(from.take()),
        text: text_in(&transfer.text),
        leg: transfer.text.leg().map(|leg| leg_in(transfer.ledger, leg)),
    }
}

fn text_out(text: Text) -> product::Text {
    let (reference, memo) = (spell(text.reference, REFERENCE_BYTES_MAX), spell(text.memo, MEMO_BYTES_MAX));
    product::Text::new(&reference, &memo).expect("the text is valid")
}

/// Text that no client has sent gets a number that none uses.
fn text_in(text: &product::Text) -> Text {
    let number = |spelt: &str, bytes_max: usize| {
        (0..=Text::LONGEST).find(|number| spell(*number, bytes_max) == spelt).unwrap_or(u8::MAX)
    };
    Text { reference: number(text.reference(), REFERENCE_BYTES_MAX), memo: number(text.memo(), MEMO_BYTES_MAX) }
}

struct Out<'a>(&'a mut [u8; 128], usize);

impl Out<'_> {
    fn put(&mut self, bytes: &[u8]) {
        self.0[self.1..self.1 + bytes.len()].copy_from_slice(bytes);
        self.1 += bytes.len();
    }
}

struct In<'a>(&'a [u8; 128], usize);

impl In<'_> {
    fn take<const N: usize>(&mut self) -> [u8; N] {
        self.1 += N;
        self.0[self.1 - N..self.1].try_into().expect("a slice of N bytes")
    }
}

fn account_filter(filter: &AccountFilter) -> product::AccountFilter {
    let bit = |on: bool, bit: u32| if on { 1 << bit } else { 0 };
    product::AccountFilter {
        account_id: product::AccountId(filter.account_id),
        user_data_128: filter.user_data_128,
        user_data_64: filter.user_data_64,
        user_data_32: filter.user_data_32,
        code: filter.code,
        timestamp_min: filter.timestamp_min,
        timestamp_max: filter.timestamp_max,
        limit: filter.limit,
        flags: product::AccountFilterFlags(
            bit(filter.debits, 0) | bit(filter.credits, 1) | bit(filter.reversed, 2) | bit(filter.control, 3),
        ),
    }
}

pub fn account_filter_in(filter: &product::AccountFilter) -> AccountFilter {
    let is_set = |flag| filter.flags.contains(flag);
    AccountFilter {
        account_id: filter.account_id.0,
        user_data_128: filter.user_data_128,
        user_data_64: filter.user_data_64,
        user_data_32: filter.user_data_32,
        code: filter.code,
        timestamp_min: filter.timestamp_min,
        timestamp_max: filter.timestamp_max,
        limit: filter.limit,
        debits: is_set(product::AccountFilterFlags::DEBITS),
        credits: is_set(product::AccountFilterFlags::CREDITS),
        control: is_set(product::AccountFilterFlags::CONTROL),
        reversed: is_set(product::AccountFilterFlags::REVERSED),
    }
}

fn query_filter(filter: &QueryFilter) -> product::QueryFilter {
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
        flags: product::QueryFilterFlags(u32::from(filter.reversed)),
    }
}

fn events_filter(filter: &EventsFilter) -> product::ChangeEventsFilter {
    product::ChangeEventsFilter {
        start: product::EventsStart::Number(filter.number_min),
        timestamp_min: filter.timestamp_min,
        timestamp_max: filter.timestamp_max,
        limit: filter.limit,
        ..product::ChangeEventsFilter::default()
    }
}
