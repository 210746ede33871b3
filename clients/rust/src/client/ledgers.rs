//! The calls that list declarations, that read and open named accounts, and that read a ledger's lists.

use std::sync::Arc;

use jangbu_ledger::{Account, AccountId, CreateAccountStatus};
use jangbu_proto::{
    Malformed, convert,
    jangbu::v1::{self, Declaration},
    reason,
    statement::Statement,
};
use tonic::{Code, Status};

use super::{check_admitted, stub};
use crate::{
    Client, ClientError, Read, RetryTimer,
    attempts::{Kind, TimeLimit},
    endpoints::Endpoint,
    named::{AccountsPage, Opened},
    retry::Reply,
};

impl Client {
    /// Returns the declarations of the ledgers that the client can access, in the order of their numbers. The list is
    /// empty if the node's version has no declarations.
    pub async fn ledgers(&self) -> Result<Vec<Declaration>, ClientError> {
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let request = self.request(limit, v1::ListLedgersRequest { read });
            async move { stub(&node).list_ledgers(request).await.map_err(mark_older_node) }
        };
        match self.read("ListLedgers", send, |reply| (reply.read_at, Ok(reply.ledgers))).await {
            Ok(read) => Ok(read.value),
            Err(ClientError::NotAllowed { reason, .. }) if reason == reason::WRONG_VERSION => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn get_named_account(&self, account: &v1::NamedAccount) -> Result<Account, ClientError> {
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let request = self.request(limit, v1::GetNamedAccountRequest { account: Some(account.clone()), read });
            async move { stub(&node).get_named_account(request).await }
        };
        let decode = |reply: v1::GetNamedAccountReply| match &reply.account {
            Some(account) => (reply.read_at, convert::account_from_wire(account)),
            None => (reply.read_at, Err(Malformed::new("account", "is missing"))),
        };
        Ok(self.read("GetNamedAccount", send, decode).await?.value)
    }

    pub(crate) async fn get_step_statement(
        &self,
        message: &v1::GetStepStatementRequest,
    ) -> Result<Option<Statement>, ClientError> {
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let request = self.request(limit, v1::GetStepStatementRequest { read, ..message.clone() });
            async move { stub(&node).get_step_statement(request).await.map_err(mark_older_node) }
        };
        let decode = |reply: v1::GetStepStatementReply| (reply.read_at, convert::step_statement(&reply));
        Ok(self.read("GetStepStatement", send, decode).await?.value)
    }

    pub(crate) async fn list_accounts(
        &self,
        message: &v1::ListAccountsRequest,
    ) -> Result<Read<AccountsPage>, ClientError> {
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let request = self.request(limit, v1::ListAccountsRequest { read, ..message.clone() });
            async move { stub(&node).list_accounts(request).await.map_err(mark_older_node) }
        };
        let decode = |reply: v1::ListAccountsReply| {
            let next_since = (reply.next_since != 0).then_some(reply.next_since);
            let page = convert::accounts(&reply.accounts).map(|accounts| AccountsPage { accounts, next_since });
            (reply.read_at, page)
        };
        self.read("ListAccounts", send, decode).await
    }

    pub(crate) async fn open_named_account(&self, account: &v1::NamedAccount) -> Result<Opened, ClientError> {
        let mut timer = RetryTimer::start(self.retry_timeout);
        loop {
            match self.open_named_account_now(account, &timer).await {
                Ok(opened) => return Ok(opened),
                Err(error) => timer.wait_or_give_up(error).await?,
            }
        }
    }

    /// Opens an account with one request, and its retries within the deadline.
    async fn open_named_account_now(
        &self,
        account: &v1::NamedAccount,
        timer: &RetryTimer,
    ) -> Result<Opened, ClientError> {
        let send = |node: Arc<Endpoint>, limit: TimeLimit| {
            let request = self.request(limit, v1::OpenNamedAccountRequest { account: Some(account.clone()) });
            async move { stub(&node).open_named_account(request).await }
        };
        let Reply { value: reply, in_doubt } = self.write("OpenNamedAccount", Kind::Write, Vec::new, send).await?;
        let created = self.finish_write::<CreateAccountStatus>(reply.applied_at, reply.result.as_slice(), 1)?;
        let created = check_admitted(Vec::new, Reply { value: created, in_doubt }, timer)?;
        Ok(Opened { id: AccountId(convert::u128_from_wire(&reply.account_id)), status: created.results[0].status })
    }
}

/// Gives the response of a node that doesn't have the call a reason, by which it can be told from other errors.
fn mark_older_node(status: Status) -> Status {
    match status.code() {
        Code::Unimplemented => reason::status(Code::Unimplemented, reason::WRONG_VERSION, "the node is too old"),
        _ => status,
    }
}
