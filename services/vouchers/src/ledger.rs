//! The service's interface to the ledger: a client of a cluster, or in tests the ledger's rules in memory.

use std::time::Duration;

use jangbu_client::{
    Account, AccountFilter, AccountId, Client, ClientError, Consistency, CreateAccountStatus, Name, Page,
    PostedBalance, QueryFilter, Read, ReadAt, Step, StepResult, TransactionLookup, Transfer, TransferId,
};

/// The longest that a balance may be out of date; more than any outage that the cluster survives.
const BALANCE_AGE_MAX: Duration = Duration::from_secs(3_600);

/// The deadline of a stale read. It suffices to leave a silent node and connect to another, also under overload.
const INQUIRY_DEADLINE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// The read sees every write that completed before it. It blocks on a quorum.
    Linearizable,
    /// The read sees the newest state that is available now, even without a quorum.
    Stale,
}

/// The result of a stale read, with an upper bound of its age.
pub struct StaleRead<T> {
    pub age_ms: u64,
    pub value: T,
}

impl<T> StaleRead<T> {
    pub(crate) fn of(at: &ReadAt, value: T) -> StaleRead<T> {
        StaleRead { age_ms: at.staleness_ns.div_ceil(1_000_000), value }
    }
}

/// The calls of [`Client`] that the service uses. A call without a [`Freshness`] blocks on a quorum.
pub trait Ledger {
    fn create_accounts(
        &self,
        accounts: &[Account],
    ) -> impl Future<Output = Result<Vec<CreateAccountStatus>, ClientError>>;

    fn create_steps(&self, steps: &[Step]) -> impl Future<Output = Result<Vec<StepResult>, ClientError>>;

    fn accounts(
        &self,
        ids: &[AccountId],
        freshness: Freshness,
    ) -> impl Future<Output = Result<Read<Vec<Account>>, ClientError>>;

    /// Returns the posted sums of an account at a past time, or `None` if the account didn't exist then.
    fn balance_at(
        &self,
        id: AccountId,
        at: u64,
        freshness: Freshness,
    ) -> impl Future<Output = Result<Option<PostedBalance>, ClientError>>;

    fn query_accounts(
        &self,
        filter: &QueryFilter,
        freshness: Freshness,
    ) -> impl Future<Output = Result<Vec<Account>, ClientError>>;

    /// Reads a transaction with its first page of steps. No transaction of the service has a second page.
    fn transaction(
        &self,
        ledger: u32,
        id: &Name,
        freshness: Freshness,
    ) -> impl Future<Output = Result<Read<TransactionLookup>, ClientError>>;

    /// Looks up single transfers. Only imported lots are single transfers.
    fn transfers(&self, ids: &[TransferId]) -> impl Future<Output = Result<Vec<Transfer>, ClientError>>;

    fn query_transfers(
        &self,
        filter: &QueryFilter,
        freshness: Freshness,
    ) -> impl Future<Output = Result<Read<Page<Transfer>>, ClientError>>;

    fn account_transfers(
        &self,
        filter: &AccountFilter,
        freshness: Freshness,
    ) -> impl Future<Output = Result<Read<Page<Transfer>>, ClientError>>;
}

impl Ledger for Client {
    async fn create_accounts(&self, accounts: &[Account]) -> Result<Vec<CreateAccountStatus>, ClientError> {
        let created = Client::create_accounts(self, accounts).await?;
        Ok(created.results.iter().map(|result| result.status).collect())
    }

    async fn create_steps(&self, steps: &[Step]) -> Result<Vec<StepResult>, ClientError> {
        Client::create_steps(self, steps).await
    }

    async fn accounts(&self, ids: &[AccountId], freshness: Freshness) -> Result<Read<Vec<Account>>, ClientError> {
        read(self, freshness, |client| async move { client.lookup_accounts(ids).await }).await
    }

    async fn balance_at(
        &self,
        id: AccountId,
        at: u64,
        freshness: Freshness,
    ) -> Result<Option<PostedBalance>, ClientError> {
        Ok(read(self, freshness, |client| async move { client.get_balance_at(id, at).await }).await?.value)
    }

    async fn query_accounts(&self, filter: &QueryFilter, freshness: Freshness) -> Result<Vec<Account>, ClientError> {
        Ok(read(self, freshness, |client| async move { client.query_accounts(filter).await }).await?.value)
    }

    async fn transaction(
        &self,
        ledger: u32,
        id: &Name,
        freshness: Freshness,
    ) -> Result<Read<TransactionLookup>, ClientError> {
        read(self, freshness, |client| async move { client.get_transaction(ledger, id, None).await }).await
    }

    async fn transfers(&self, ids: &[TransferId]) -> Result<Vec<Transfer>, ClientError> {
        Ok(self.lookup_transfers(ids).await?.value)
    }

    async fn query_transfers(
        &self,
        filter: &QueryFilter,
        freshness: Freshness,
    ) -> Result<Read<Page<Transfer>>, ClientError> {
        read(self, freshness, |client| async move { client.query_transfers(filter).await }).await
    }

    async fn account_transfers(
        &self,
        filter: &AccountFilter,
        freshness: Freshness,
    ) -> Result<Read<Page<Transfer>>, ClientError> {
        read(self, freshness, |client| async move { client.get_account_transfers(filter).await }).await
    }
}

/// Makes a read with the given freshness. A stale read skips nodes that are behind what this client has already seen,
/// unless no other node is available.
async fn read<T, F: Future<Output = Result<T, ClientError>>>(
    client: &Client,
    freshness: Freshness,
    call: impl Fn(Client) -> F,
) -> F::Output {
    if freshness == Freshness::Linearizable {
        return call(client.clone()).await;
    }
    let inquirer = |consistency| client.with_consistency(consistency).with_deadline(INQUIRY_DEADLINE);
    match call(inquirer(Consistency::BoundedStaleness(BALANCE_AGE_MAX))).await {
        Err(ClientError::Unavailable { .. }) => call(inquirer(Consistency::Local)).await,
        result => result,
    }
}
