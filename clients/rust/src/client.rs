//! A client of a cluster: the operations of the ledger, with retries.

mod batching;
mod event_stream;
mod histories;
mod ledgers;
mod pages;
mod step_queues;
mod steps;
mod streamed;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use jangbu_ledger::{
    Account, AccountBalance, AccountFilter, AccountId, Balances, ChangeEventsFilter, CreateAccountStatus, CreateResult,
    CreateTransferStatus, Cursor, QueryFilter, TIMESTAMP_MAX, Transfer, TransferFlags, TransferId,
};
use jangbu_proto::{
    CLIENT_REPLY_BYTES_MAX, Malformed,
    convert::{self, ChangeEvents, Consistency, CreateStatus, PostedBalance, TransferDetails},
    jangbu::v1::{self, AppliedAt, ReadAt, ledger_client::LedgerClient},
    reason,
};
use jangbu_transport::{Channel, Http2Settings, TcpTransport, TokenSource, Transport};
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status, service::interceptor::InterceptedService};

use crate::{
    ClientError, ClusterId, IdGenerator, Page, RetryTimer, SessionToken,
    attempts::{Kind, TimeLimit},
    cluster_pin::ClusterPin,
    endpoints::{Endpoint, Endpoints},
    environment::{Clock, Entropy, system_clock, system_entropy},
    error::EARLIER_ATTEMPT,
    headers::Headers,
    observer::{AttemptHook, Observer},
    read_endpoints::ReadEndpoints,
    retry::{Reply, Retrier, RetryPolicy},
};
use batching::Batcher;
pub use event_stream::{EventStream, has_gaps};
pub use pages::Pages;
use step_queues::StepQueues;
pub(crate) use steps::OutgoingStep;

/// The client's settings, including its transport, clock and source of randomness.
#[derive(Clone)]
pub struct ClientConfig {
    /// The time limit for a call, including all its attempts. The default is 5 seconds.
    ///
    /// A batched write that is still unsent after half of this time fails with [`ClientError::Overloaded`]. Captures,
    /// voids, posts and reads wait for all of it.
    pub deadline: Duration,
    /// The maximum number of attempts per call. The default is 4.
    ///
    /// * Attempts that didn't reach a node aren't counted, and attempts that waited for the same leader count as one.
    /// * After an unknown outcome, the last attempt can still be hedged, that is, also sent to a second node.
    /// * Failed attempts no longer count once the call has waited 5 seconds for an unresponsive node.
    /// * With fewer than 3 attempts, the client tries only one node at a time, so an unresponsive node can use up the
    ///   entire deadline.
    pub attempts_max: u32,
    /// The cluster that the client is allowed to use. With `None`, the client reads the id from `JANGBU_CLUSTER_ID`.
    /// Without either, it can read from any cluster, and every write fails with [`ClientError::InvalidRequest`].
    ///
    /// The cluster is fixed for the lifetime of the client. A node in a different cluster refuses the call, and the
    /// client tries the next node. A restored cluster has a new id, so it requires a new client.
    pub cluster_id: Option<ClusterId>,
    /// Whether a client without a [`cluster_id`](Self::cluster_id) adopts the cluster of the first node that responds,
    /// instead of reading `JANGBU_CLUSTER_ID`. Disabled by default.
    ///
    /// This setting is for tools and tests. If an application used it, a restart could take it to a restored copy of
    /// its cluster, where a retried payment would be booked a second time.
    pub learns_cluster_id: bool,
    /// The consistency level for reads. The default is linearizable.
    pub consistency: Consistency,
    /// The addresses of read replicas, or of a load balancer in front of them, as `host:port`. Empty by default.
    ///
    /// * Reads are sent there first, over one of 32 connections per address, with the same consistency level.
    /// * After any error, or 250 ms without a reply, the read falls back to the voters. This doesn't count as an
    ///   attempt.
    /// * Writes, [`Client::resolve`], [`Client::lookup_refusals`] and event streams use only the voters. So do all
    ///   other calls while the client is [learning](Self::learns_cluster_id) the cluster id.
    pub read_endpoints: Vec<String>,
    /// The bearer token for the read endpoints. Grant it only the `reader` role, because a replica could replay it.
    ///
    /// The transport's token is sent only to the voters. If the transport has a token, read endpoints require this
    /// token, and the two must be different. A client that uses only a certificate must not set a read token.
    pub read_token: Option<TokenSource>,
    /// Whether concurrent small calls are batched into shared requests. Enabled by default. Disable it only for
    /// experiments: each call is then sent immediately, no matter how many calls are waiting.
    pub batching: bool,
    /// The maximum number of batches in flight for each kind of call, from 1 to 1,000. The default is 2. Raise it for a
    /// bulk job on a distant cluster.
    pub batches_max: u32,
    /// The HTTP/2 settings for connections, or `None` for the defaults.
    ///
    /// By default, an unresponsive connection is replaced after 3 seconds if there is one endpoint, and after 20
    /// seconds if there are several. Use shorter timeouts if `attempts_max` is less than 3.
    pub http2: Option<Http2Settings>,
    /// A callback that is invoked after each attempt, including retries. The default is `None`.
    ///
    /// The callback must not block. It may run in a different task from the caller's, so use
    /// [`AttemptReport::header`](crate::AttemptReport::header) to associate the attempt with its trace.
    pub on_attempt: Option<AttemptHook>,
    /// The transport that opens connections. The default is plain TCP; [`TlsTransport`](crate::TlsTransport) adds TLS.
    pub transport: Arc<dyn Transport>,
    /// The clock that provides the timestamps for new ids.
    pub clock: Clock,
    /// The source of randomness for new ids and retry jitter.
    pub entropy: Entropy,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            deadline: Duration::from_secs(5),
            // This allows an attempt at each node of a small cluster, and one more after an election.
            attempts_max: 4,
            cluster_id: None,
            learns_cluster_id: false,
            consistency: Consistency::Linearizable,
            read_endpoints: Vec::new(),
            read_token: None,
            batching: true,
            batches_max: 2,
            http2: None,
            on_attempt: None,
            transport: Arc::new(TcpTransport),
            clock: system_clock(),
            entropy: system_entropy(),
        }
    }
}

/// A client for one cluster. Cloning is cheap: clones share the connections, retry budget, id generator and session.
///
/// A request must contain 1 to [`EVENTS_MAX`](crate::EVENTS_MAX) events or ids, and a filter's `limit` must be in the
/// same range. Otherwise, the call fails with [`ClientError::InvalidRequest`].
///
/// Any call may wait for the cluster until its deadline. It can fail with [`ClientError::Overloaded`],
/// [`ClientError::Unavailable`] or [`ClientError::NotAllowed`]. A write can also fail with
/// [`ClientError::OutcomeUnknown`]. If a call's future is dropped, the outcome of the call is unknown.
///
/// The client prefers the first node in the list, and fails over to other nodes if it fails. It tries the failed node
/// again after about a second, backing off to at most 16 seconds if the failure persists. If a node takes longer than
/// usual to reply (0.1 to 2 seconds), the client also sends the request to another node, with the same ids, and uses
/// the first reply.
///
/// Concurrent calls that pay a transaction, create a few transfers or look up a few accounts are batched. Each call
/// still gets its own results and errors. An application should therefore create one client and clone it for each task.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    pub(crate) deadline: Duration,
    pub(crate) consistency: Consistency,
    uses_read_endpoints: bool,
    /// How long a call is repeated after transient errors.
    retry_timeout: Duration,
    headers: Headers,
}

/// The state that all clones of a client share.
struct Shared {
    cluster: ClusterPin,
    retrier: Retrier,
    read_endpoints: ReadEndpoints,
    /// The batcher for calls that only post or void pending transfers. Nodes admit these calls first.
    posts_and_voids: Arc<Batcher<Transfer>>,
    other_transfers: Arc<Batcher<Transfer>>,
    steps: StepQueues<crate::Step>,
    named_steps: StepQueues<crate::named::Step>,
    lookups: Arc<Batcher<AccountId>>,
    stale_lookups: Arc<Batcher<AccountId>>,
    histories: Arc<Batcher<AccountFilter>>,
    stale_histories: Arc<Batcher<AccountFilter>>,
    ids: IdGenerator,
    attempts_max: u32,
    batching: bool,
    on_attempt: Option<AttemptHook>,
    /// The highest log index in a voter's reply so far.
    seen_log_index: AtomicU64,
    /// The highest log index in a read replica's reply so far.
    replica_log_index: AtomicU64,
}

/// The reply to a request that creates accounts or transfers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Created<S> {
    /// The log position at which the request was applied. After a retry, this is the position of the last attempt.
    pub at: AppliedAt,
    /// The result of each event, in request order.
    pub results: Vec<CreateResult<S>>,
}

/// The result of a read, together with its freshness.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read<T> {
    /// The log position of the state that was read, and its staleness.
    pub at: ReadAt,
    /// The data that was read.
    pub value: T,
}

/// Whether a transfer exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resolution {
    /// The transfer was created.
    Recorded(Transfer),
    /// The transfer doesn't exist yet. A request that is still in progress may create it later.
    NotRecorded(TransferId),
}

impl Client {
    /// Creates a client for the nodes at `endpoints`, which are the addresses of their client ports as `host:port`. The
    /// first endpoint is preferred. Connections are opened lazily.
    ///
    /// Fails with [`ClientError::InvalidRequest`] if the list is empty, if an endpoint isn't a valid address, if a
    /// setting is out of range, if `JANGBU_CLUSTER_ID` is malformed, or if [`ClientConfig::read_token`] is required but
    /// missing.
    pub fn connect(
        endpoints: impl IntoIterator<Item = impl Into<String>>,
        config: ClientConfig,
    ) -> Result<Self, ClientError> {
        let cluster = ClusterPin::new(&config)?;
        Self::connect_to(endpoints, config, cluster)
    }

    /// Creates a client that keeps to `cluster`. It doesn't read the environment.
    pub(crate) fn connect_to(
        endpoints: impl IntoIterator<Item = impl Into<String>>,
        config: ClientConfig,
        cluster: ClusterPin,
    ) -> Result<Self, ClientError> {
        let batches_max = config.batches_max;
        if !(1..=1_000).contains(&batches_max) {
            return Err(ClientError::InvalidRequest(Malformed::new("batches_max", "must be between 1 and 1,000")));
        }
        let addresses = endpoints.into_iter().map(Into::into);
        let read_endpoints = ReadEndpoints::new(&config, &cluster).map_err(ClientError::InvalidRequest)?;
        let endpoints = Endpoints::new(addresses, &config.transport, config.http2, &cluster)
            .map_err(ClientError::InvalidRequest)?;
        let shared = Shared {
            cluster,
            retrier: Retrier::new(endpoints, config.entropy.clone()),
            read_endpoints,
            posts_and_voids: Batcher::new(Kind::PostOrVoid, batches_max),
            other_transfers: Batcher::new(Kind::Write, batches_max),
            steps: StepQueues::new(batches_max),
            named_steps: StepQueues::new(batches_max),
            lookups: Batcher::new(Kind::Read, batches_max),
            stale_lookups: Batcher::new(Kind::StaleRead, batches_max),
            histories: Batcher::new(Kind::Read, batches_max),
            stale_histories: Batcher::new(Kind::StaleRead, batches_max),
            ids: IdGenerator::new(config.clock, config.entropy),
            attempts_max: config.attempts_max,
            batching: config.batching,
            on_attempt: config.on_attempt,
            seen_log_index: AtomicU64::new(0),
            replica_log_index: AtomicU64::new(0),
        };
        Ok(Self {
            shared: Arc::new(shared),
            deadline: config.deadline,
            consistency: config.consistency,
            uses_read_endpoints: !config.read_endpoints.is_empty(),
            retry_timeout: Duration::ZERO,
            headers: Headers::default(),
        })
    }

    /// Returns the id of the client's cluster, if it was configured or has been
    /// [learned](ClientConfig::learns_cluster_id).
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.shared.cluster.id()
    }

    /// Returns a clone that uses a different deadline (see [`ClientConfig::deadline`]).
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self { deadline, ..self.clone() }
    }

    /// Returns a clone that uses a different consistency level for reads.
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        Self { consistency, ..self.clone() }
    }

    /// Returns a clone that sends reads only to the voters. Use it for reads that determine whether money is moved.
    pub fn without_read_endpoints(&self) -> Self {
        Self { uses_read_endpoints: false, ..self.clone() }
    }

    /// Returns a clone that repeats each call after transient errors, until `retry_timeout` has elapsed since the call
    /// started. Use this for jobs that must survive an outage. The default is zero, which means that calls aren't
    /// repeated.
    ///
    /// * Each repetition gets the full deadline, so a call can exceed the retry timeout by one retry delay plus one
    ///   deadline.
    /// * Once a write has had an unknown outcome, it never returns an error that claims that it had no effect.
    /// * Calls with a retry timeout aren't batched with other calls.
    pub fn with_retry_timeout(&self, retry_timeout: Duration) -> Self {
        Self { retry_timeout, ..self.clone() }
    }

    /// Returns a clone that adds these headers, given as name-value pairs, to its requests. A batched request includes
    /// only the headers that are common to all its calls.
    ///
    /// Fails with [`ClientError::InvalidRequest`] if a header isn't printable ASCII, if it is reserved by the client
    /// (such as `authorization`), or if there are more than 64 headers or they exceed 16 KiB in total.
    ///
    /// ```no_run
    /// # fn example(client: jangbu_client::Client, traceparent: &str) -> Result<(), jangbu_client::ClientError> {
    /// let orders = client.with_headers([("traceparent", traceparent)])?.transactions(978);
    /// # Ok(())
    /// # }
    /// ```
    pub fn with_headers(
        &self,
        headers: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Result<Self, ClientError> {
        let mut client = self.clone();
        for (name, value) in headers {
            client.headers.insert(name.as_ref(), value.as_ref()).map_err(ClientError::InvalidRequest)?;
        }
        Ok(client)
    }

    /// Returns a new account or transfer id that is greater than all ids that this client has generated before.
    pub fn next_id(&self) -> u128 {
        self.shared.ids.next()
    }

    /// Returns a token for the most recent state that this client has seen.
    pub fn session(&self) -> SessionToken {
        // The replica's index is loaded first, because it is forgotten only after the voters' index has risen.
        let replica_log_index = self.shared.replica_log_index.load(Ordering::Acquire);
        SessionToken { log_index: self.shared.seen_log_index.load(Ordering::Relaxed), replica_log_index }
    }

    /// Ensures that subsequent reads with bounded staleness reflect at least the state of `token`. Linearizable reads
    /// always reflect that state; local reads may not.
    pub fn observe(&self, token: &SessionToken) {
        self.shared.seen_log_index.fetch_max(token.log_index, Ordering::Relaxed);
        self.shared.replica_log_index.fetch_max(token.replica_log_index, Ordering::Relaxed);
    }
}

/// Writes.
impl Client {
    /// Creates 1 to [`EVENTS_MAX`](crate::EVENTS_MAX) accounts, and waits for a quorum.
    ///
    /// Check the status of each result: a refusal by the ledger's rules isn't an error. An id that already exists gets
    /// `exists`, or a status that identifies the first field that differs.
    ///
    /// After [`ClientError::OutcomeUnknown`], resend the same accounts.
    pub async fn create_accounts(&self, accounts: &[Account]) -> Result<Created<CreateAccountStatus>, ClientError> {
        let mut timer = RetryTimer::start(self.retry_timeout);
        loop {
            let reply = self.create_accounts_now(accounts).await;
            let outcome = reply.and_then(|reply| check_admitted(|| account_ids(accounts), reply, &timer));
            match outcome {
                Ok(created) => return Ok(created),
                Err(error) => timer.wait_or_give_up(error).await?,
            }
        }
    }

    /// Creates accounts with one request, and its retries within the deadline.
    async fn create_accounts_now(
        &self,
        accounts: &[Account],
    ) -> Result<Reply<Created<CreateAccountStatus>>, ClientError> {
        let send = |node: Arc<Endpoint>, limit: TimeLimit| {
            let request = self.request(limit, convert::accounts_to_wire(accounts));
            async move { stub(&node).create_accounts(request).await }
        };
        let reply = self.write("CreateAccounts", Kind::Write, || account_ids(accounts), send).await?;
        let created = self.finish_write(reply.value.applied_at, &reply.value.results, accounts.len())?;
        Ok(Reply { value: created, in_doubt: reply.in_doubt })
    }

    /// Creates 1 to [`EVENTS_MAX`](crate::EVENTS_MAX) transfers, and waits for a quorum.
    ///
    /// Check the status of each result: a refusal by the ledger's rules isn't an error.
    /// * An id that already exists gets `exists`, or a status that identifies the first field that differs.
    /// * An id that was previously refused for a transient reason gets `id_already_failed`.
    ///
    /// After [`ClientError::OutcomeUnknown`], resend the same transfers. This never moves money twice.
    pub async fn create_transfers(&self, transfers: &[Transfer]) -> Result<Created<CreateTransferStatus>, ClientError> {
        let is_post_or_void = |transfer: &Transfer| {
            transfer.flags.intersects(TransferFlags::RESOLVING) && !transfer.flags.contains(TransferFlags::IMPORTED)
        };
        let all_post_or_void = !transfers.is_empty() && transfers.iter().all(is_post_or_void);
        let batcher = if all_post_or_void { &self.shared.posts_and_voids } else { &self.shared.other_transfers };

        let mut timer = RetryTimer::start(self.retry_timeout);
        loop {
            let reply = batcher.call(self, transfers).await;
            let outcome = reply.and_then(|reply| check_admitted(|| transfer_ids(transfers), reply, &timer));
            match outcome {
                Ok(created) => return Ok(created),
                Err(error) => timer.wait_or_give_up(error).await?,
            }
        }
    }

    /// Creates transfers with one request, and its retries.
    pub(crate) async fn create_transfers_now(
        &self,
        kind: Kind,
        transfers: &[Transfer],
    ) -> Result<Reply<Created<CreateTransferStatus>>, ClientError> {
        let send = |node, limit| streamed::create_transfers(node, limit, &self.headers, transfers);
        let reply = self.write("CreateTransfers", kind, || transfer_ids(transfers), send).await?;
        let created = self.finish_write(reply.value.applied_at, &reply.value.results, transfers.len())?;
        Ok(Reply { value: created, in_doubt: reply.in_doubt })
    }

    /// Sends a write with retries. `send` makes one attempt, and `ids` lists the ids for an unknown outcome's error.
    async fn write<T, F>(
        &self,
        method: &'static str,
        kind: Kind,
        ids: impl FnOnce() -> Vec<u128>,
        mut send: impl FnMut(Arc<Endpoint>, TimeLimit) -> F,
    ) -> Result<Reply<T>, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.shared.cluster.check_write()?;
        let mut observer = self.observer(method);
        let attempt = |node: Arc<Endpoint>, limit| observer.observe(&node, send(node.clone(), limit));
        let reply = self.shared.retrier.call(self.retry_policy(), kind, attempt).await;
        reply.map_err(|failed| failed.write_error(ids))
    }

    /// Decodes the results of a write, and advances the session to the write's log index.
    fn finish_write<S: CreateStatus>(
        &self,
        at: Option<AppliedAt>,
        results: &[v1::Result],
        events_count: usize,
    ) -> Result<Created<S>, ClientError> {
        let at = at.ok_or_else(|| missing("applied_at"))?;
        let results = convert::results(results, events_count).map_err(ClientError::InvalidReply)?;
        self.observe(&SessionToken::of_voter(at.log_index));
        Ok(Created { at, results })
    }

    /// Returns a clone whose time limit is the time that is left until `deadline`.
    pub(crate) fn until(&self, deadline: Instant) -> Self {
        Self { deadline: deadline - Instant::now(), ..self.clone() }
    }
}

/// Reads.
impl Client {
    /// Looks up accounts by id, in the order of `ids`. Ids that aren't found are skipped.
    pub async fn lookup_accounts(&self, ids: &[AccountId]) -> Result<Read<Vec<Account>>, ClientError> {
        let is_stale = Kind::of_read(self.consistency) == Kind::StaleRead;
        let batcher = if is_stale { &self.shared.stale_lookups } else { &self.shared.lookups };
        batcher.call(self, ids).await
    }

    /// Looks up accounts with one request, and its retries.
    pub(crate) async fn lookup_accounts_now(&self, ids: &[AccountId]) -> Result<Read<Vec<Account>>, ClientError> {
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let ids = convert::ids_to_wire(ids.iter().map(|id| id.0));
            let request = self.request(limit, v1::LookupAccountsRequest { ids, read });
            async move { stub(&node).lookup_accounts(request).await }
        };
        self.read("LookupAccounts", send, |reply| (reply.read_at, convert::accounts(&reply.accounts))).await
    }

    /// Looks up transfers by id, in the order of `ids`. Ids that aren't found are skipped.
    pub async fn lookup_transfers(&self, ids: &[TransferId]) -> Result<Read<Vec<Transfer>>, ClientError> {
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let ids = convert::ids_to_wire(ids.iter().map(|id| id.0));
            let request = self.request(limit, v1::LookupTransfersRequest { ids, read });
            async move { stub(&node).lookup_transfers(request).await }
        };
        self.read("LookupTransfers", send, |reply| (reply.read_at, convert::transfers(&reply.transfers))).await
    }

    /// Returns a transfer with its refunds and, for a pending transfer, its outcome. The value is `None` if the
    /// transfer doesn't exist.
    pub async fn get_transfer(&self, id: TransferId) -> Result<Read<Option<TransferDetails>>, ClientError> {
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let request = self.request(limit, v1::GetTransferRequest { id: convert::u128_to_wire(id.0), read });
            async move { stub(&node).get_transfer(request).await }
        };
        self.read("GetTransfer", send, |reply| (reply.read_at, convert::transfer_details(&reply))).await
    }

    /// Returns the reasons why transfers were refused, if the responding node still retains them. Use this call only
    /// for diagnostics: it doesn't resolve an unknown outcome.
    pub async fn lookup_refusals(&self, ids: &[TransferId]) -> Result<Read<Vec<convert::Refusal>>, ClientError> {
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let ids = convert::ids_to_wire(ids.iter().map(|id| id.0));
            let request = self.request(limit, v1::LookupRefusalsRequest { ids, read });
            async move { stub(&node).lookup_refusals(request).await }
        };
        self.without_read_endpoints()
            .read("LookupRefusals", send, |reply| (reply.read_at, convert::refusals(&reply.refusals)))
            .await
    }

    /// Returns an account's transfers. The page is empty if the account doesn't exist.
    ///
    /// With the [`OPEN`](crate::AccountFilterFlags::OPEN) and `REVERSED` flags, it returns the account's open holds.
    /// With the [`POSTED_ONLY`](crate::AccountFilterFlags::POSTED_ONLY) flag, it returns only the transfers that
    /// changed the posted balance.
    ///
    /// Concurrent calls are batched if they request at most 100 of the [newest](AccountFilter::newest) transfers, with
    /// no other flags or conditions.
    pub async fn get_account_transfers(&self, filter: &AccountFilter) -> Result<Read<Page<Transfer>>, ClientError> {
        let is_stale = Kind::of_read(self.consistency) == Kind::StaleRead;
        let batcher = if is_stale { &self.shared.stale_histories } else { &self.shared.histories };
        let Read { at, value: mut pages } = batcher.call(self, std::slice::from_ref(filter)).await?;
        Ok(Read { at, value: pages.pop().expect("each filter has a page") })
    }

    /// Reads the transfers of one account with a unary request, and its retries.
    async fn get_account_transfers_now(&self, filter: &AccountFilter) -> Result<Read<Page<Transfer>>, ClientError> {
        let filter = Some(convert::account_filter_to_wire(filter));
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let request = self.request(limit, v1::GetAccountTransfersRequest { filter, read });
            async move { stub(&node).get_account_transfers(request).await }
        };
        self.read("GetAccountTransfers", send, |reply| {
            (reply.read_at, transfers_page(&reply.transfers, reply.scanned_to))
        })
        .await
    }

    /// Returns a page of an account's transfers, each with the account's balances immediately after that transfer. The
    /// `history` flag is not required.
    ///
    /// To exclude holds and voids, set the [`POSTED_ONLY`](crate::AccountFilterFlags::POSTED_ONLY) flag.
    pub async fn get_account_statement(
        &self,
        filter: &AccountFilter,
    ) -> Result<Read<Page<(Transfer, Balances)>>, ClientError> {
        let filter = Some(convert::account_filter_to_wire(filter));
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let request = self.request(limit, v1::GetStatementRequest { filter, read });
            async move { stub(&node).get_statement(request).await }
        };
        let page = |reply: v1::GetStatementReply| {
            (reply.read_at, convert::statement(&reply).map(|items| Page { items, scanned_to: reply.scanned_to }))
        };
        self.read("GetStatement", send, page).await
    }

    /// Returns an account's balances after each of its transfers. The page is empty if the account doesn't exist. Fails
    /// with [`ClientError::InvalidRequest`] if the account doesn't have the `history` flag.
    pub async fn get_account_balances(
        &self,
        filter: &AccountFilter,
    ) -> Result<Read<Page<AccountBalance>>, ClientError> {
        let filter = Some(convert::account_filter_to_wire(filter));
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let request = self.request(limit, v1::GetAccountBalancesRequest { filter, read });
            async move { stub(&node).get_account_balances(request).await }
        };
        let page = |reply: v1::GetAccountBalancesReply| {
            (reply.read_at, Ok(Page { items: convert::balances(&reply.balances), scanned_to: reply.scanned_to }))
        };
        self.read("GetAccountBalances", send, page).await
    }

    /// Returns an account's posted totals, including all transfers with a timestamp up to `at` (nanoseconds since
    /// 1970). The value is `None` if the account didn't exist at that time. The `history` flag is not required.
    ///
    /// Fails with [`ClientError::InvalidRequest`] if `at` isn't in the past.
    pub async fn get_balance_at(&self, id: AccountId, at: u64) -> Result<Read<Option<PostedBalance>>, ClientError> {
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let request =
                self.request(limit, v1::GetBalanceAtRequest { account_id: convert::u128_to_wire(id.0), at, read });
            async move { stub(&node).get_balance_at(request).await }
        };
        self.read("GetBalanceAt", send, |reply| (reply.read_at, Ok(convert::balance_at(&reply)))).await
    }

    /// Returns the accounts that match `filter`, up to its limit.
    pub async fn query_accounts(&self, filter: &QueryFilter) -> Result<Read<Vec<Account>>, ClientError> {
        let filter = Some(convert::query_filter_to_wire(filter));
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let request = self.request(limit, v1::QueryAccountsRequest { filter: filter.clone(), read });
            async move { stub(&node).query_accounts(request).await }
        };
        self.read("QueryAccounts", send, |reply| (reply.read_at, convert::accounts(&reply.accounts))).await
    }

    /// Returns a page of the transfers that match `filter`.
    pub async fn query_transfers(&self, filter: &QueryFilter) -> Result<Read<Page<Transfer>>, ClientError> {
        let filter = Some(convert::query_filter_to_wire(filter));
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let request = self.request(limit, v1::QueryTransfersRequest { filter: filter.clone(), read });
            async move { stub(&node).query_transfers(request).await }
        };
        self.read("QueryTransfers", send, |reply| (reply.read_at, transfers_page(&reply.transfers, reply.scanned_to)))
            .await
    }

    /// Returns a page of change events in the ledgers that the client can access, in order and without gaps. To read
    /// subsequent pages as well, use the event stream returned by [`follow`](Self::follow).
    ///
    /// Fails with [`ClientError::HistoryChanged`] if the event at the filter's cursor isn't in the cluster's history.
    pub async fn get_change_events(&self, filter: &ChangeEventsFilter) -> Result<Read<ChangeEvents>, ClientError> {
        let filter = Some(convert::change_events_filter_to_wire(filter));
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let request = self.request(limit, v1::GetChangeEventsRequest { filter, read, wait_ms: 0 });
            async move { stub(&node).get_change_events(request).await }
        };
        self.read("GetChangeEvents", send, |reply| (reply.read_at, convert::change_events(&reply))).await
    }

    /// Returns the cursor of the latest change event in any ledger. Start from this cursor to consume only new events.
    pub async fn latest_cursor(&self) -> Result<Cursor, ClientError> {
        // No event is this late, so the page is empty and has the cursor of the last one.
        let filter = ChangeEventsFilter { timestamp_min: TIMESTAMP_MAX, ..ChangeEventsFilter::after(Cursor::START) };
        Ok(self.get_change_events(&filter).await?.value.cursor)
    }

    /// Checks whether transfers with an unknown outcome exist, and returns the results in the order of `ids`. The read
    /// is always linearizable.
    ///
    /// `NotRecorded` isn't final while a request may still be in progress. To get a final outcome, create the transfer
    /// again with the same id ([`create_transfers`](Self::create_transfers)).
    pub async fn resolve(&self, ids: &[TransferId]) -> Result<Vec<Resolution>, ClientError> {
        let voters = self.without_read_endpoints().with_consistency(Consistency::Linearizable);
        let found = voters.lookup_transfers(ids).await?.value;
        // Transfers come in the order of the ids, so each id is either the next one found or absent.
        let mut found = found.into_iter().peekable();
        let mut resolutions = Vec::with_capacity(ids.len());
        for id in ids {
            match found.next_if(|transfer| transfer.id == *id) {
                Some(transfer) => resolutions.push(Resolution::Recorded(transfer)),
                None => resolutions.push(Resolution::NotRecorded(*id)),
            }
        }
        Ok(resolutions)
    }

    /// Sends a read to a read endpoint, or else to the voters. `send` makes one attempt, and `decode` splits a reply
    /// into its position and value.
    ///
    /// With bounded staleness, a reply that is older than the client's session counts as a failed attempt.
    async fn read<W, T, F>(
        &self,
        method: &'static str,
        mut send: impl FnMut(Arc<Endpoint>, TimeLimit, Option<v1::ReadOptions>) -> F,
        decode: impl Fn(W) -> (Option<ReadAt>, Result<T, Malformed>) + Sync,
    ) -> Result<Read<T>, ClientError>
    where
        F: Future<Output = Result<Response<W>, Status>>,
    {
        let deadline = Instant::now() + self.deadline;
        let floor = match self.consistency {
            Consistency::BoundedStaleness(_) => self.session(),
            Consistency::Linearizable | Consistency::Local => SessionToken::default(),
        };

        // Each attempt's future takes this reference, instead of the value.
        let decode = &decode;
        let mut observer = self.observer(method);
        let mut attempt = |node: Arc<Endpoint>, limit, consistency, log_index_min: u64| {
            let reply = send(node.clone(), limit, Some(convert::consistency_to_wire(consistency)));
            let reply = observer.observe(&node, reply);
            async move {
                let reply = reply.await?.map(decode);
                let (read_at, _) = reply.get_ref();
                check_not_before(log_index_min, *read_at)?;
                Ok(reply)
            }
        };

        if self.uses_read_endpoints {
            let log_index_min = floor.log_index.max(floor.replica_log_index);
            let at_replica = |node, limit| attempt(node, limit, self.consistency, log_index_min);
            if let Some((Some(at), Ok(value))) = self.shared.read_endpoints.try_read(self.deadline, at_replica).await {
                self.shared.replica_log_index.fetch_max(at.log_index, Ordering::Relaxed);
                return Ok(Read { at, value });
            }
        }

        let at_voter = |node, limit| attempt(node, limit, self.consistency, floor.log_index);
        let read = self.read_from_voters(Kind::of_read(self.consistency), deadline, at_voter).await?;
        if read.at.log_index >= floor.replica_log_index {
            return Ok(read);
        }

        // Either the voter is behind a replica, or the replica's index is false. A linearizable read is new enough in
        // both cases, so the replica's index is then forgotten, unless it has risen meanwhile.
        let linearizable = |node, limit| attempt(node, limit, Consistency::Linearizable, 0);
        let read = self.read_from_voters(Kind::Read, deadline, linearizable).await?;
        let replica_log_index = &self.shared.replica_log_index;
        let _ = replica_log_index.compare_exchange(floor.replica_log_index, 0, Ordering::Release, Ordering::Relaxed);
        Ok(read)
    }

    /// Sends a read to the voters, with retries until `deadline`. Each repetition after that has the full time limit.
    async fn read_from_voters<T, F>(
        &self,
        kind: Kind,
        deadline: Instant,
        mut attempt: impl FnMut(Arc<Endpoint>, TimeLimit) -> F,
    ) -> Result<Read<T>, ClientError>
    where
        F: Future<Output = Result<Response<(Option<ReadAt>, Result<T, Malformed>)>, Status>>,
    {
        let mut policy = RetryPolicy { deadline: deadline - Instant::now(), ..self.retry_policy() };
        let mut timer = RetryTimer::start(self.retry_timeout);
        let (at, value) = loop {
            let error = match self.shared.retrier.call(policy, kind, &mut attempt).await {
                Ok(reply) => break reply.value,
                Err(failed) => failed.read_error(),
            };
            timer.wait_or_give_up(error).await?;
            policy = self.retry_policy();
        };
        self.finish_read(at, value)
    }

    /// Advances the session to the log index of a read, and returns the read's value unless it is malformed.
    fn finish_read<T>(&self, at: Option<ReadAt>, value: Result<T, Malformed>) -> Result<Read<T>, ClientError> {
        let at = at.ok_or_else(|| missing("read_at"))?;
        self.observe(&SessionToken::of_voter(at.log_index));
        Ok(Read { at, value: value.map_err(ClientError::InvalidReply)? })
    }
}

impl Client {
    pub(crate) fn retrier(&self) -> &Retrier {
        &self.shared.retrier
    }

    /// Returns the request of one attempt, with its time limit and the application's headers.
    fn request<M>(&self, limit: TimeLimit, message: M) -> Request<M> {
        self.headers.add_to(limit.request(message))
    }

    fn observer(&self, method: &'static str) -> Observer<'_> {
        Observer { hook: self.shared.on_attempt.as_ref(), method, headers: &self.headers, attempts_count: 0 }
    }

    /// Returns whether calls may share a request. A request that is repeated would outlast the other calls' deadlines.
    pub(crate) fn is_batching(&self) -> bool {
        self.shared.batching && self.retry_timeout.is_zero()
    }

    pub(crate) fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy { deadline: self.deadline, attempts_max: self.shared.attempts_max }
    }
}

/// Returns a gRPC client of `node` that names the pinned cluster in each request.
fn stub(node: &Endpoint) -> LedgerClient<InterceptedService<Channel, ClusterPin>> {
    LedgerClient::with_interceptor(node.channel.clone(), node.cluster.clone())
        .max_decoding_message_size(CLIENT_REPLY_BYTES_MAX)
}

fn transfers_page(transfers: &[v1::Transfer], scanned_to: u64) -> Result<Page<Transfer>, Malformed> {
    Ok(Page { items: convert::transfers(transfers)?, scanned_to })
}

fn missing(field: &str) -> ClientError {
    ClientError::InvalidReply(Malformed::new(field, "is missing"))
}

/// Fails if the node's state is older than `log_index_min`, so that another node is tried.
fn check_not_before(log_index_min: u64, at: Option<ReadAt>) -> Result<(), Status> {
    match at {
        Some(at) if at.log_index < log_index_min => {
            let message =
                format!("the node is at log index {}, but this client has seen {log_index_min}", at.log_index);
            Err(reason::status(Code::Unavailable, reason::STALE, message))
        }
        _ => Ok(()),
    }
}

fn account_ids(accounts: &[Account]) -> Vec<u128> {
    accounts.iter().map(|account| account.id.0).collect()
}

fn transfer_ids(transfers: &[Transfer]) -> Vec<u128> {
    transfers.iter().map(|transfer| transfer.id.0).collect()
}

/// Returns the reply to a write, or an error because the node didn't admit some events at a limit, such as a quota.
///
/// * If an earlier attempt may have been carried out, the outcome is unknown. The ids of such events aren't burnt, so
///   that attempt may still create them.
/// * If no event of the call was admitted, the call gets the error that it would have had alone. The node can't return
///   that error itself if the call was only a part of a batch.
/// * Otherwise the reply is returned, and its statuses name the limit.
fn check_admitted<S: CreateStatus>(
    ids: impl FnOnce() -> Vec<u128>,
    reply: Reply<Created<S>>,
    timer: &RetryTimer,
) -> Result<Created<S>, ClientError> {
    let results = &reply.value.results;
    let limit_of = |result: &CreateResult<S>| reason::of_not_admitted(result.status.code());
    let Some(limit) = results.iter().find_map(limit_of) else { return Ok(reply.value) };
    let error = ClientError::at_limit(limit);
    if reply.in_doubt || timer.is_in_doubt() {
        return Err(ClientError::in_doubt(ids(), EARLIER_ATTEMPT, &error));
    }
    if is_all_at_limit(results) { Err(error) } else { Ok(reply.value) }
}

/// Returns whether a limit has kept all events out, directly or through their chains.
fn is_all_at_limit<S: CreateStatus>(results: &[CreateResult<S>]) -> bool {
    let is_at_limit = |result: &CreateResult<S>| reason::of_not_admitted(result.status.code()).is_some();
    // The code is the same for accounts and transfers.
    let is_linked = |result: &CreateResult<S>| result.status.code() == CreateTransferStatus::LinkedEventFailed.code();
    results.iter().any(is_at_limit) && results.iter().all(|result| is_at_limit(result) || is_linked(result))
}

#[cfg(test)]
mod tests;
