//! The voucher service's client of the ledger, whose calls are recorded for the auditor.

use std::{cell::RefCell, rc::Rc, time::Duration};

use jangbu_client::{Client, ClientError, Page, PostedBalance, Read, ReadAt};
use jangbu_ledger as product;
use jangbu_ledger::{CreateAccountStatus, CreateTransferStatus, TransferId};
use jangbu_vouchers::ledger::{Freshness, Ledger};
use tokio::time::sleep;

use super::POLL_INTERVAL;
use crate::{
    auditor::{call_text::describe_answer, records::*},
    client_adapter::{self, account_filter_in, account_in, account_out, transfer_in, transfer_out},
    random::Rng,
    recorder::{Phase, Recorder},
    time::now_ns,
};

/// The share of the calls before which an instance stalls.
const STALL_PERCENT: u64 = 25;
/// The longest stall. It suffices for another instance to book an operation meanwhile.
const STALL_MS_MAX: u64 = 40;

/// The history numbers the instances' clients from here on, above all other clients: a crowd may have thousands of
/// instances.
const FIRST_CLIENT_NUMBER: u32 = 10_000;

/// Returns the client number that an instance's calls have in the history.
pub(super) fn client_number(instance: u64) -> u32 {
    FIRST_CLIENT_NUMBER + instance as u32
}

/// Implements the service's `Ledger` by translating each call to the auditor's types, and its response back.
pub(super) struct RecordingLedger {
    pub(super) recorder: Recorder,
    pub(super) client: Client,
    /// The client's number in the history.
    pub(super) number: u32,
    /// Whether the client may make several attempts for one call.
    pub(super) retries: bool,
    pub(super) texts: Rc<Texts>,
    /// The random stream of the stalls, or `None` if the instance never stalls. A stall widens the window between a
    /// read and the write that depends on it.
    pub(super) stalls: Option<RefCell<Rng>>,
}

/// The table of the texts of the service's transfers. The auditor knows a text only by a number, so the ledger gets a
/// placeholder: reference 1 for the first text of this table, and so on. Reference 0 means no text.
#[derive(Default)]
pub(super) struct Texts(RefCell<Vec<product::Text>>);

impl Texts {
    /// Converts a transfer of the service to the auditor's type, and replaces its text by the text's number.
    fn encode(&self, transfer: &product::Transfer) -> Transfer {
        let text = Text { reference: self.intern(&transfer.text), memo: 0 };
        Transfer { text, ..transfer_in(transfer) }
    }

    /// Converts the rows of a read to the service's type, and restores their texts.
    fn decode(&self, rows: Rows) -> Vec<product::Transfer> {
        let Rows::Transfers(transfers) = &rows else { panic!("transfers were asked for, not {rows:?}") };
        let decode = |row: &Transfer| product::Transfer { text: self.text_of(row.text.reference), ..transfer_out(row) };
        transfers.iter().map(decode).collect()
    }

    /// Returns the number of a text. A new text is added to the table.
    fn intern(&self, text: &product::Text) -> u8 {
        if *text == product::Text::NONE {
            return 0;
        }
        let mut texts = self.0.borrow_mut();
        if let Some(index) = texts.iter().position(|known| known == text) {
            return index as u8 + 1;
        }
        assert!(texts.len() < usize::from(Text::LONGEST), "the auditor has a number for each text");
        texts.push(text.clone());
        texts.len() as u8
    }

    fn text_of(&self, number: u8) -> product::Text {
        if number == 0 {
            return product::Text::NONE;
        }
        let texts = self.0.borrow();
        texts.get(usize::from(number) - 1).cloned().unwrap_or(product::Text::NONE)
    }
}

/// A guard that records a call when it is dropped, so that the history also has the open call of a crashed instance.
struct OpenCall<'a> {
    recorder: &'a Recorder,
    call: Call,
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        self.recorder.call(Call { answered_ns: now_ns(), ..self.call.clone() });
    }
}

impl RecordingLedger {
    /// Sends a call, possibly after a stall, and records it in the history. Blocks until the call has ended.
    async fn call(&self, op: Op, level: Level) -> Result<Answer, ClientError> {
        if let Some(stall) = self.draw_stall() {
            sleep(stall).await;
        }
        // The load may be paused.
        while self.recorder.phase() == Phase::Load && !self.recorder.is_under_load() {
            sleep(POLL_INTERVAL).await;
        }

        // The call keeps this outcome if the instance crashes before the response.
        let answer = Answer::Unknown("the service has ended".into());
        let call = Call {
            client: self.number,
            op,
            level,
            invoked_ns: now_ns(),
            answered_ns: 0,
            answer,
            retried: self.retries,
        };
        let mut open = OpenCall { recorder: &self.recorder, call };
        open.call.answer = client_adapter::call(&self.client, &open.call.op, level).await;

        match open.call.answer.clone() {
            answer @ (Answer::Written { .. } | Answer::Read { .. }) => Ok(answer),
            Answer::Unavailable(message) => Err(ClientError::Unavailable { reason: String::new(), message }),
            answer => Err(ClientError::OutcomeUnknown { ids: Vec::new(), message: describe_answer(&answer) }),
        }
    }

    /// Draws how long the instance stalls before its next call, if it does.
    fn draw_stall(&self) -> Option<Duration> {
        let mut rng = self.stalls.as_ref()?.borrow_mut();
        if !rng.percent(STALL_PERCENT) {
            return None;
        }
        Some(Duration::from_millis(rng.range(1, STALL_MS_MAX)))
    }

    /// Sends a write, and returns the status of each event. `status` converts the code of a status.
    async fn write<S>(&self, op: Op, status: impl Fn(u32) -> Option<S>) -> Result<Vec<S>, ClientError> {
        let Answer::Written { results, .. } = self.call(op, Level::Linearizable).await? else {
            panic!("a write is answered with its results");
        };
        Ok(results.iter().map(|result| status(result.status).expect("a status")).collect())
    }

    /// Sends a read. `convert` makes the result from the response's rows and its `scanned_to`.
    async fn read<T>(
        &self,
        op: Op,
        level: Level,
        convert: impl FnOnce(Rows, u64) -> T,
    ) -> Result<Read<T>, ClientError> {
        match self.call(op, level).await? {
            Answer::Read { log_index, timestamp, staleness_ns, rows, scanned_to } => {
                let at = ReadAt { log_index, term: 0, timestamp, staleness_ns };
                Ok(Read { at, value: convert(rows, scanned_to) })
            }
            answer => panic!("a read was answered with {answer:?}"),
        }
    }

    async fn look_up(&self, ids: &[TransferId], level: Level) -> Result<Read<Vec<product::Transfer>>, ClientError> {
        let op = Op::LookupTransfers(ids.iter().map(|id| id.0).collect());
        self.read(op, level, |rows, _| self.texts.decode(rows)).await
    }

    /// Reads one page of an account's transfers.
    async fn page(
        &self,
        filter: &product::AccountFilter,
        level: Level,
    ) -> Result<Read<Page<product::Transfer>>, ClientError> {
        let page = |rows, scanned_to| Page { items: self.texts.decode(rows), scanned_to };
        self.read(Op::AccountTransfers(account_filter_in(filter)), level, page).await
    }
}

impl Ledger for RecordingLedger {
    async fn create_accounts(&self, accounts: &[product::Account]) -> Result<Vec<CreateAccountStatus>, ClientError> {
        let op = Op::CreateAccounts(accounts.iter().map(account_in).collect());
        self.write(op, CreateAccountStatus::from_code).await
    }

    async fn create_transfers(
        &self,
        transfers: &[product::Transfer],
    ) -> Result<Vec<CreateTransferStatus>, ClientError> {
        let op = Op::CreateTransfers(transfers.iter().map(|transfer| self.texts.encode(transfer)).collect());
        self.write(op, CreateTransferStatus::from_code).await
    }

    async fn accounts(&self, ids: &[product::AccountId]) -> Result<Vec<product::Account>, ClientError> {
        let op = Op::LookupAccounts(ids.iter().map(|id| id.0).collect());
        Ok(self.read(op, Level::Linearizable, |rows, _| decode_accounts(rows)).await?.value)
    }

    async fn balances(&self, ids: &[product::AccountId]) -> Result<Read<Vec<product::Account>>, ClientError> {
        let op = Op::LookupAccounts(ids.iter().map(|id| id.0).collect());
        self.read(op, Level::Local, |rows, _| decode_accounts(rows)).await
    }

    async fn balance_at(
        &self,
        id: product::AccountId,
        at: u64,
        freshness: Freshness,
    ) -> Result<Option<PostedBalance>, ClientError> {
        let level = if freshness == Freshness::Stale { Level::Local } else { Level::Linearizable };
        let op = Op::BalanceAt { account_id: id.0, at };
        Ok(self.read(op, level, |rows, _| decode_balance(rows)).await?.value)
    }

    async fn query_accounts(&self, filter: &product::QueryFilter) -> Result<Read<Vec<product::Account>>, ClientError> {
        let &product::QueryFilter { ledger, code, timestamp_min, limit, .. } = filter;
        let known = product::QueryFilter { ledger, code, timestamp_min, limit, ..Default::default() };
        assert_eq!(*filter, known, "the service filters by no other field");
        let op = Op::QueryAccounts(QueryFilter { ledger, code, timestamp_min, limit, ..QueryFilter::default() });
        self.read(op, Level::Linearizable, |rows, _| decode_accounts(rows)).await
    }

    async fn oldest_account(&self, ledger: u32, code: u16) -> Result<Option<product::Account>, ClientError> {
        let op = Op::QueryAccounts(QueryFilter { ledger, code, limit: 1, ..QueryFilter::default() });
        Ok(self.read(op, Level::Linearizable, |rows, _| decode_accounts(rows)).await?.value.pop())
    }

    async fn transfers(&self, ids: &[TransferId]) -> Result<Read<Vec<product::Transfer>>, ClientError> {
        self.look_up(ids, Level::Linearizable).await
    }

    async fn stale_transfers(&self, ids: &[TransferId]) -> Result<Read<Vec<product::Transfer>>, ClientError> {
        self.look_up(ids, Level::Local).await
    }

    async fn account_transfers(
        &self,
        filter: &product::AccountFilter,
    ) -> Result<Read<Page<product::Transfer>>, ClientError> {
        self.page(filter, Level::Linearizable).await
    }

    async fn statement(&self, filter: &product::AccountFilter) -> Result<Read<Page<product::Transfer>>, ClientError> {
        self.page(filter, Level::Local).await
    }
}

fn decode_accounts(rows: Rows) -> Vec<product::Account> {
    match rows {
        Rows::Accounts(rows) => rows.iter().map(account_out).collect(),
        rows => panic!("accounts were asked for, not {rows:?}"),
    }
}

fn decode_balance(rows: Rows) -> Option<PostedBalance> {
    let Rows::Balances(balances) = &rows else { panic!("a balance was asked for, not {rows:?}") };
    balances.first().map(|row| PostedBalance {
        debits_posted: product::Amount(row.debits_posted),
        credits_posted: product::Amount(row.credits_posted),
    })
}
