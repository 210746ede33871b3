//! The service's interface to the ledger: a client of a cluster, or in tests the ledger's rules in memory.

use std::time::Duration;

use jangbu_client::{
    Account, AccountFilter, AccountId, Client, ClientError, Consistency, CreateAccountStatus, CreateTransferStatus,
    Page, PostedBalance, QueryFilter, Read, ReadAt, Transfer, TransferId,
};

/// The longest that a balance may be out of date; more than any outage that the cluster survives.
const BALANCE_AGE_MAX: Duration = Duration::from_secs(3_600);

/// The deadline of a stale read. It suffices to leave a silent node and connect to another, also under overload.
const INQUIRY_DEADLINE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    Linearizable,
    /// The newest state that can be had now, also without a quorum.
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

/// A ledger. A call blocks on a quorum unless it says otherwise.
pub trait Ledger {
    fn create_accounts(
        &self,
        accounts: &[Account],
    ) -> impl Future<Output = Result<Vec<CreateAccountStatus>, ClientError>>;

    fn create_transfers(
        &self,
        transfers: &[Transfer],
    ) -> impl Future<Output = Result<Vec<CreateTransferStatus>, ClientError>>;

    fn accounts(&self, ids: &[AccountId]) -> impl Future<Output = Result<Vec<Account>, ClientError>>;

    /// Looks up accounts in the newest state that is available. Needs no quorum.
    fn balances(&self, ids: &[AccountId]) -> impl Future<Output = Result<Read<Vec<Account>>, ClientError>>;

    /// Returns the posted sums of an account at a past time, or `None` if the account didn't exist then.
    fn balance_at(
        &self,
        id: AccountId,
        at: u64,
        freshness: Freshness,
    ) -> impl Future<Output = Result<Option<PostedBalance>, ClientError>>;

    fn query_accounts(&self, filter: &QueryFilter) -> impl Future<Output = Result<Read<Vec<Account>>, ClientError>>;

    /// Returns the first account of a ledger that was created with this code. Only the response `None` needs a quorum.
    fn oldest_account(&self, ledger: u32, code: u16) -> impl Future<Output = Result<Option<Account>, ClientError>>;

    fn transfers(&self, ids: &[TransferId]) -> impl Future<Output = Result<Read<Vec<Transfer>>, ClientError>>;

    /// Looks up transfers in the newest state that is available. Needs no quorum.
    fn stale_transfers(&self, ids: &[TransferId]) -> impl Future<Output = Result<Read<Vec<Transfer>>, ClientError>>;

    fn account_transfers(
        &self,
        filter: &AccountFilter,
    ) -> impl Future<Output = Result<Read<Page<Transfer>>, ClientError>>;

    /// Reads a page of an account's transfers from the newest state that is available. Needs no quorum.
    fn statement(&self, filter: &AccountFilter) -> impl Future<Output = Result<Read<Page<Transfer>>, ClientError>>;
}

impl Ledger for Client {
    async fn create_accounts(&self, accounts: &[Account]) -> Result<Vec<CreateAccountStatus>, ClientError> {
        let created = Client::create_accounts(self, accounts).await?;
        Ok(created.results.iter().map(|result| result.status).collect())
    }

    async fn create_transfers(&self, transfers: &[Transfer]) -> Result<Vec<CreateTransferStatus>, ClientError> {
        let created = Client::create_transfers(self, transfers).await?;
        Ok(created.results.iter().map(|result| result.status).collect())
    }

    async fn accounts(&self, ids: &[AccountId]) -> Result<Vec<Account>, ClientError> {
        Ok(self.lookup_accounts(ids).await?.value)
    }

    async fn balances(&self, ids: &[AccountId]) -> Result<Read<Vec<Account>>, ClientError> {
        inquire(self, |client| async move { client.lookup_accounts(ids).await }).await
    }

    async fn balance_at(
        &self,
        id: AccountId,
        at: u64,
        freshness: Freshness,
    ) -> Result<Option<PostedBalance>, ClientError> {
        let read = match freshness {
            Freshness::Linearizable => self.get_balance_at(id, at).await,
            Freshness::Stale => inquire(self, |client| async move { client.get_balance_at(id, at).await }).await,
        };
        Ok(read?.value)
    }

    async fn query_accounts(&self, filter: &QueryFilter) -> Result<Read<Vec<Account>>, ClientError> {
        Client::query_accounts(self, filter).await
    }

    async fn oldest_account(&self, ledger: u32, code: u16) -> Result<Option<Account>, ClientError> {
        let filter = QueryFilter { ledger, code, limit: 1, ..QueryFilter::default() };
        // Accounts are never deleted, so a stale replica that has such an account has the oldest.
        match self.with_consistency(Consistency::Local).query_accounts(&filter).await?.value.pop() {
            Some(oldest) => Ok(Some(oldest)),
            None => Ok(self.query_accounts(&filter).await?.value.pop()),
        }
    }

    async fn transfers(&self, ids: &[TransferId]) -> Result<Read<Vec<Transfer>>, ClientError> {
        self.lookup_transfers(ids).await
    }

    async fn stale_transfers(&self, ids: &[TransferId]) -> Result<Read<Vec<Transfer>>, ClientError> {
        inquire(self, |client| async move { client.lookup_transfers(ids).await }).await
    }

    async fn account_transfers(&self, filter: &AccountFilter) -> Result<Read<Page<Transfer>>, ClientError> {
        self.get_account_transfers(filter).await
    }

    async fn statement(&self, filter: &AccountFilter) -> Result<Read<Page<Transfer>>, ClientError> {
        inquire(self, |client| async move { client.get_account_transfers(filter).await }).await
    }
}

/// Reads without a quorum. A node that is behind what this service has seen is passed over, unless there is no other.
async fn inquire<T, F: Future<Output = Result<T, ClientError>>>(
    client: &Client,
    read: impl Fn(Client) -> F,
) -> F::Output {
    let inquirer = |consistency| client.with_consistency(consistency).with_deadline(INQUIRY_DEADLINE);
    match read(inquirer(Consistency::BoundedStaleness(BALANCE_AGE_MAX))).await {
        Err(ClientError::Unavailable { .. }) => {}
        result => return result,
    }
    read(inquirer(Consistency::Local)).await
}
