//! The service's interface to the ledger: a client of a cluster, or in tests the ledger's rules in memory.

use std::time::Duration;

use jangbu_client::{
    Account, AccountFilter, AccountId, Client, ClientError, Consistency, CreateAccountStatus, CreateTransferStatus,
    Page, QueryFilter, Read, Transfer, TransferId,
};

/// The longest that a balance may be out of date; more than any outage that the cluster survives.
const BALANCE_AGE_MAX: Duration = Duration::from_secs(3_600);

/// Enough to leave a silent node and to connect to another, also under overload.
const INQUIRY_DEADLINE: Duration = Duration::from_secs(2);

/// A ledger. All but `balances`, `statement` and `oldest_account` block on a quorum.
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

    /// The newest state of accounts that can be had now, also without a quorum.
    fn balances(&self, ids: &[AccountId]) -> impl Future<Output = Result<Read<Vec<Account>>, ClientError>>;

    /// The first account of a ledger that was created with this code. Only the response `None` needs a quorum.
    fn oldest_account(&self, ledger: u32, code: u16) -> impl Future<Output = Result<Option<Account>, ClientError>>;

    fn transfers(&self, ids: &[TransferId]) -> impl Future<Output = Result<Read<Vec<Transfer>>, ClientError>>;

    fn account_transfers(
        &self,
        filter: &AccountFilter,
    ) -> impl Future<Output = Result<Read<Page<Transfer>>, ClientError>>;

    /// The same, from the newest state that can be had now, also without a quorum.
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
        // A node that is behind what this service has seen is passed over, unless there is no other.
        match inquirer(self, Consistency::BoundedStaleness(BALANCE_AGE_MAX)).lookup_accounts(ids).await {
            Err(ClientError::Unavailable { .. }) => inquirer(self, Consistency::Local).lookup_accounts(ids).await,
            answer => answer,
        }
    }

    async fn oldest_account(&self, ledger: u32, code: u16) -> Result<Option<Account>, ClientError> {
        let filter = QueryFilter { ledger, code, limit: 1, ..QueryFilter::default() };
        // What is the oldest account on any replica is that for ever.
        match self.with_consistency(Consistency::Local).query_accounts(&filter).await?.value.pop() {
            Some(oldest) => Ok(Some(oldest)),
            None => Ok(self.query_accounts(&filter).await?.value.pop()),
        }
    }

    async fn transfers(&self, ids: &[TransferId]) -> Result<Read<Vec<Transfer>>, ClientError> {
        self.lookup_transfers(ids).await
    }

    async fn account_transfers(&self, filter: &AccountFilter) -> Result<Read<Page<Transfer>>, ClientError> {
        self.get_account_transfers(filter).await
    }

    async fn statement(&self, filter: &AccountFilter) -> Result<Read<Page<Transfer>>, ClientError> {
        match inquirer(self, Consistency::BoundedStaleness(BALANCE_AGE_MAX)).get_account_transfers(filter).await {
            Err(ClientError::Unavailable { .. }) => {
                inquirer(self, Consistency::Local).get_account_transfers(filter).await
            }
            answer => answer,
        }
    }
}

fn inquirer(client: &Client, consistency: Consistency) -> Client {
    client.with_consistency(consistency).with_deadline(INQUIRY_DEADLINE)
}
