//! The voucher service's client of the ledger, whose calls are recorded for the auditor.

use std::{cell::RefCell, rc::Rc, time::Duration};

use jangbu_client::{Client, ClientError, Page, PostedBalance, Read, ReadAt};
use jangbu_ledger as product;
use jangbu_ledger::{CreateAccountStatus, CreateTransferStatus, TransferId};
use jangbu_vouchers::ledger::{Freshness, Ledger};
use tokio::time::sleep;

use crate::{
    auditor::{describe, records::*},
    client_adapter::{self, account_filter_in, account_in, account_out, transfer_in, transfer_out},
    random::Rng,
    recorder::{Phase, Recorder},
    time::now_ns,
};

/// How often an instance stalls before a call, and for how long: enough for another to complete an operation's chain
/// meanwhile.
const STALL_PERCENT: u64 = 25;
const STALL_MS_MAX: u64 = 40;

/// The number under which the calls of an instance are in the history.
pub(super) fn client_number(instance: u64) -> u32 {
    6_000 + instance as u32
}

pub(super) struct Recorded {
    pub(super) recorder: Recorder,
    pub(super) client: Client,
    pub(super) number: u32,
    pub(super) retries: bool,
    pub(super) texts: Rc<Texts>,
    /// Draws the stalls, which widen the window between a read and the write that rests on it. `None`: there are none.
    pub(super) stalls: Option<RefCell<Rng>>,
}

/// The texts of the service's transfers. The auditor knows text by number, so the ledger gets the reference with a
/// text's number.
#[derive(Default)]
pub(super) struct Texts(RefCell<Vec<product::Text>>);

impl Texts {
    fn encode(&self, transfer: &product::Transfer) -> Transfer {
        let mut texts = self.0.borrow_mut();
        if transfer.text != product::Text::NONE && !texts.contains(&transfer.text) {
            assert!(texts.len() < usize::from(Text::LONGEST), "the auditor has a number for each text");
            texts.push(transfer.text.clone());
        }
        let reference = texts.iter().position(|text| *text == transfer.text).map_or(0, |index| index as u8 + 1);
        Transfer { text: Text { reference, memo: 0 }, ..transfer_in(transfer) }
    }

    fn decode(&self, rows: Rows) -> Vec<product::Transfer> {
        let Rows::Transfers(transfers) = &rows else { panic!("transfers were asked for, not {rows:?}") };
        let texts = self.0.borrow();
        let decode = |row: &Transfer| {
            let text = usize::from(row.text.reference).checked_sub(1).and_then(|index| texts.get(index));
            product::Transfer { text: text.cloned().unwrap_or(product::Text::NONE), ..transfer_out(row) }
        };
        transfers.iter().map(decode).collect()
    }
}

/// Records a call when it has ended, or when the service has.
struct OpenCall<'a> {
    recorder: &'a Recorder,
    call: Call,
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        self.recorder.call(Call { answered_ns: now_ns(), ..self.call.clone() });
    }
}

impl Recorded {
    async fn ask(&self, op: Op, level: Level) -> Result<Answer, ClientError> {
        if let Some(stall) = self.draw_stall() {
            sleep(stall).await;
        }
        // The load may be paused.
        while self.recorder.phase() == Phase::Load && !self.recorder.is_under_load() {
            sleep(Duration::from_millis(20)).await;
        }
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
            answer => Err(ClientError::OutcomeUnknown { ids: Vec::new(), message: describe(&answer) }),
        }
    }

    fn draw_stall(&self) -> Option<Duration> {
        let mut rng = self.stalls.as_ref()?.borrow_mut();
        rng.percent(STALL_PERCENT).then(|| Duration::from_millis(rng.range(1, STALL_MS_MAX)))
    }

    async fn write<S>(&self, op: Op, status: impl Fn(u32) -> Option<S>) -> Result<Vec<S>, ClientError> {
        let Answer::Written { results, .. } = self.ask(op, Level::Linearizable).await? else {
            panic!("a write is answered with its results");
        };
        Ok(results.iter().map(|result| status(result.status).expect("a status")).collect())
    }

    async fn read<T>(&self, op: Op, level: Level, rows: impl FnOnce(Rows, u64) -> T) -> Result<Read<T>, ClientError> {
        match self.ask(op, level).await? {
            Answer::Read { log_index, timestamp, staleness_ns, rows: found, scanned_to } => {
                Ok(Read { at: ReadAt { log_index, term: 0, timestamp, staleness_ns }, value: rows(found, scanned_to) })
            }
            answer => panic!("a read was answered with {answer:?}"),
        }
    }

    async fn look_up(&self, ids: &[TransferId], level: Level) -> Result<Read<Vec<product::Transfer>>, ClientError> {
        let op = Op::LookupTransfers(ids.iter().map(|id| id.0).collect());
        self.read(op, level, |rows, _| self.texts.decode(rows)).await
    }

    async fn page(
        &self,
        filter: &product::AccountFilter,
        level: Level,
    ) -> Result<Read<Page<product::Transfer>>, ClientError> {
        let page = |rows, scanned_to| Page { items: self.texts.decode(rows), scanned_to };
        self.read(Op::AccountTransfers(account_filter_in(filter)), level, page).await
    }
}

impl Ledger for Recorded {
    async fn create_accounts(&self, accounts: &[product::Account]) -> Result<Vec<CreateAccountStatus>, ClientError> {
        self.write(Op::CreateAccounts(accounts.iter().map(account_in).collect()), CreateAccountStatus::from_code).await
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
        Ok(self.read(op, Level::Linearizable, |rows, _| accounts(rows)).await?.value)
    }

    async fn balances(&self, ids: &[product::AccountId]) -> Result<Read<Vec<product::Account>>, ClientError> {
        let op = Op::LookupAccounts(ids.iter().map(|id| id.0).collect());
        self.read(op, Level::Local, |rows, _| accounts(rows)).await
    }

    async fn balance_at(
        &self,
        id: product::AccountId,
        at: u64,
        freshness: Freshness,
    ) -> Result<Option<PostedBalance>, ClientError> {
        let level = if freshness == Freshness::Stale { Level::Local } else { Level::Linearizable };
        Ok(self.read(Op::BalanceAt { account_id: id.0, at }, level, |rows, _| posted(rows)).await?.value)
    }

    async fn query_accounts(&self, filter: &product::QueryFilter) -> Result<Read<Vec<product::Account>>, ClientError> {
        let &product::QueryFilter { ledger, code, timestamp_min, limit, .. } = filter;
        let known = product::QueryFilter { ledger, code, timestamp_min, limit, ..Default::default() };
        assert_eq!(*filter, known, "the service filters by no other field");
        let op = Op::QueryAccounts(QueryFilter { ledger, code, timestamp_min, limit, ..QueryFilter::default() });
        self.read(op, Level::Linearizable, |rows, _| accounts(rows)).await
    }

    async fn oldest_account(&self, ledger: u32, code: u16) -> Result<Option<product::Account>, ClientError> {
        let op = Op::QueryAccounts(QueryFilter { ledger, code, limit: 1, ..QueryFilter::default() });
        Ok(self.read(op, Level::Linearizable, |rows, _| accounts(rows)).await?.value.pop())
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

fn accounts(rows: Rows) -> Vec<product::Account> {
    match rows {
        Rows::Accounts(rows) => rows.iter().map(account_out).collect(),
        rows => panic!("accounts were asked for, not {rows:?}"),
    }
}

fn posted(rows: Rows) -> Option<PostedBalance> {
    let Rows::Balances(balances) = &rows else { panic!("a balance was asked for, not {rows:?}") };
    balances.first().map(|row| PostedBalance {
        debits_posted: product::Amount(row.debits_posted),
        credits_posted: product::Amount(row.credits_posted),
    })
}
