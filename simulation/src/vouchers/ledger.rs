//! The voucher service's client of the ledger, whose calls are recorded for the auditor.

use std::{cell::RefCell, time::Duration};

use jangbu_client::{
    Account, AccountFilter, AccountId, AppliedAt, Client, ClientError, CreateAccountStatus, CreateTransferStatus,
    Created, Name, Page, PostedBalance, QueryFilter, Read, Step, StepResult, TransactionLookup, Transfer, TransferId,
};
use jangbu_vouchers::ledger::{Freshness, Ledger};
use tokio::time::sleep;

use super::POLL_INTERVAL;
use crate::{
    auditor::{
        records::{Answer, Call, Level, Op, Rows, TransactionId},
        text::name_number,
    },
    client_adapter::{
        account_in, accounts_in, answer_of_error, consistency_out, lookup_in, page_answer, posted_balances_in,
        query_filter_in, read_answer, steps_answer, steps_in, transfer_in, transfers_in, write_answer,
    },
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

/// Returns whether a client of the history is an instance of the service.
pub fn is_instance(client: u32) -> bool {
    client >= FIRST_CLIENT_NUMBER
}

/// Implements the service's `Ledger` with the shipped client, and records each call in the auditor's types.
pub(super) struct RecordingLedger {
    pub(super) recorder: Recorder,
    pub(super) client: Client,
    /// The client's number in the history.
    pub(super) number: u32,
    /// Whether the client may make several attempts for one call.
    pub(super) retries: bool,
    /// The random stream of the stalls, or `None` if the instance never stalls. A stall widens the window between a
    /// read and the write that depends on it.
    pub(super) stalls: Option<RefCell<Rng>>,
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
    /// Creates single transfers, as `jangbu import` does for opening balances. Blocks on a quorum.
    pub(super) async fn import(&self, transfers: &[Transfer]) -> Result<Vec<CreateTransferStatus>, ClientError> {
        let op = Op::CreateTransfers(transfers.iter().map(transfer_in).collect());
        let send = |client: Client| async move { client.create_transfers(transfers).await };
        let answer_of = |created: &Created<CreateTransferStatus>| write_answer(created.at, &created.results);
        let created = self.call(op, Freshness::Linearizable, send, answer_of).await?;
        Ok(created.results.iter().map(|result| result.status).collect())
    }

    /// Sends a call, possibly after a stall, and records it in the history. Blocks until the call has ended.
    ///
    /// `send` makes the call that `op` describes, and `answer_of` converts its result for the history.
    async fn call<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        op: Op,
        freshness: Freshness,
        send: impl FnOnce(Client) -> F,
        answer_of: impl FnOnce(&T) -> Answer,
    ) -> Result<T, ClientError> {
        if let Some(stall) = self.draw_stall() {
            sleep(stall).await;
        }
        // The load may be paused.
        while self.recorder.phase() == Phase::Load && !self.recorder.is_under_load() {
            sleep(POLL_INTERVAL).await;
        }

        let level = match freshness {
            Freshness::Linearizable => Level::Linearizable,
            Freshness::Stale => Level::Local,
        };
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

        // The client's future is boxed, because an operation of the service contains the futures of all its calls.
        let result = Box::pin(send(self.client.with_consistency(consistency_out(level)))).await;
        open.call.answer = match &result {
            Ok(value) => answer_of(value),
            Err(error) => answer_of_error(error.clone()),
        };
        result
    }

    /// Draws how long the instance stalls before its next call, if it does.
    fn draw_stall(&self) -> Option<Duration> {
        let mut rng = self.stalls.as_ref()?.borrow_mut();
        if !rng.percent(STALL_PERCENT) {
            return None;
        }
        Some(Duration::from_millis(rng.range(1, STALL_MS_MAX)))
    }
}

impl Ledger for RecordingLedger {
    async fn create_accounts(&self, accounts: &[Account]) -> Result<Vec<CreateAccountStatus>, ClientError> {
        let op = Op::CreateAccounts(accounts.iter().map(account_in).collect());
        let send = |client: Client| async move { client.create_accounts(accounts).await };
        let answer_of = |created: &Created<CreateAccountStatus>| write_answer(created.at, &created.results);
        let created = self.call(op, Freshness::Linearizable, send, answer_of).await?;
        Ok(created.results.iter().map(|result| result.status).collect())
    }

    async fn create_steps(&self, steps: &[Step]) -> Result<Vec<StepResult>, ClientError> {
        let op = Op::CreateSteps(steps_in(steps));
        let send = |client: Client| async move { client.create_steps_with_position(steps).await };
        let answer_of = |(at, results): &(AppliedAt, Vec<StepResult>)| steps_answer(*at, results);
        let (_at, results) = self.call(op, Freshness::Linearizable, send, answer_of).await?;
        Ok(results)
    }

    async fn accounts(&self, ids: &[AccountId], freshness: Freshness) -> Result<Read<Vec<Account>>, ClientError> {
        let op = Op::LookupAccounts(ids.iter().map(|id| id.0).collect());
        let send = |client: Client| async move { client.lookup_accounts(ids).await };
        self.call(op, freshness, send, accounts_answer).await
    }

    async fn balance_at(
        &self,
        id: AccountId,
        at: u64,
        freshness: Freshness,
    ) -> Result<Option<PostedBalance>, ClientError> {
        let op = Op::BalanceAt { account_id: id.0, at };
        let send = |client: Client| async move { client.get_balance_at(id, at).await };
        let answer_of =
            |read: &Read<Option<PostedBalance>>| read_answer(read, posted_balances_in(read.value.as_slice()));
        Ok(self.call(op, freshness, send, answer_of).await?.value)
    }

    async fn query_accounts(&self, filter: &QueryFilter, freshness: Freshness) -> Result<Vec<Account>, ClientError> {
        let op = Op::QueryAccounts(query_filter_in(filter));
        let send = |client: Client| async move { client.query_accounts(filter).await };
        Ok(self.call(op, freshness, send, accounts_answer).await?.value)
    }

    async fn transaction(
        &self,
        ledger: u32,
        id: &Name,
        freshness: Freshness,
    ) -> Result<Read<TransactionLookup>, ClientError> {
        let op = Op::GetTransaction(TransactionId { ledger, name: name_number(id.as_str()) });
        let send = |client: Client| async move { client.get_transaction(ledger, id, None).await };
        let answer_of = |read: &Read<TransactionLookup>| read_answer(read, Rows::Transaction(lookup_in(&read.value)));
        self.call(op, freshness, send, answer_of).await
    }

    async fn transfers(&self, ids: &[TransferId]) -> Result<Vec<Transfer>, ClientError> {
        let op = Op::LookupTransfers(ids.iter().map(|id| id.0).collect());
        let send = |client: Client| async move { client.lookup_transfers(ids).await };
        let answer_of = |read: &Read<Vec<Transfer>>| read_answer(read, transfers_in(&read.value));
        Ok(self.call(op, Freshness::Linearizable, send, answer_of).await?.value)
    }

    async fn query_transfers(
        &self,
        filter: &QueryFilter,
        freshness: Freshness,
    ) -> Result<Read<Page<Transfer>>, ClientError> {
        let op = Op::QueryTransfers(query_filter_in(filter));
        let send = |client: Client| async move { client.query_transfers(filter).await };
        self.call(op, freshness, send, transfers_page_answer).await
    }

    async fn account_transfers(
        &self,
        filter: &AccountFilter,
        freshness: Freshness,
    ) -> Result<Read<Page<Transfer>>, ClientError> {
        let op = Op::AccountTransfers(*filter);
        let send = |client: Client| async move { client.get_account_transfers(filter).await };
        self.call(op, freshness, send, transfers_page_answer).await
    }
}

fn accounts_answer(read: &Read<Vec<Account>>) -> Answer {
    read_answer(read, accounts_in(&read.value))
}

fn transfers_page_answer(read: &Read<Page<Transfer>>) -> Answer {
    page_answer(read, transfers_in(&read.value.items))
}
