//! An in-memory network with nodes that have a real ledger and scripted faults.
//!
//! The nodes share one ledger, like replicas of a cluster. A test scripts in advance what a node does with its next
//! requests ([`Act`]); after that it serves normally. Time stands still while anything can run (tokio's paused clock).

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures_util::{
    StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use jangbu_ledger::{
    Account, AccountId, Amount, Books, CreateTransferStatus, Cursor, EventNumber, EventsStart, HashKey, IdState, Item,
    ItemAmount, Source, Step, StepOutcome, StepRecord, StepResult, StepStatus, Transfer, TransferId, item_amounts,
};
use jangbu_proto::{
    batch::{Operation, Packed, Replies, RepliesBuilder, ReplyView},
    convert::{self, ChangeEvent, ChangeEvents},
    jangbu::v1::{
        self,
        ledger_server::{Ledger, LedgerServer},
        submit_reply::Outcome,
    },
    reason,
    request::PackedRequest,
};
use jangbu_transport::{Http2Settings, Io, Listener, Server, Transport, serve};
use tokio::{
    sync::mpsc,
    task::JoinHandle,
    time::{Instant, sleep},
};
use tonic::{Code, Request, Response, Status, Streaming, metadata::MetadataMap, service::Routes};

use crate::{Client, ClientConfig};

// --- the network

/// A transport whose connections are pipes in memory. Clones share the listeners.
#[derive(Clone, Default)]
pub(crate) struct Network {
    listeners: Arc<Mutex<BTreeMap<String, mpsc::UnboundedSender<Io>>>>,
    connections_count: Arc<Mutex<usize>>,
}

impl Network {
    /// How many connections were attempted.
    pub(crate) fn connections_count(&self) -> usize {
        *self.connections_count.lock().unwrap()
    }
}

impl Transport for Network {
    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<Listener>> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.listeners.lock().unwrap().insert(address.clone(), sender);
        let incoming = stream::unfold(receiver, |mut receiver| async move {
            let connection = receiver.recv().await?;
            Some((connection.into(), receiver))
        });
        Box::pin(async move { Ok(Listener { address, incoming: incoming.boxed() }) })
    }

    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Io>> {
        *self.connections_count.lock().unwrap() += 1;
        let (client_end, server_end) = tokio::io::duplex(1 << 20);
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
        let connected = match self.listeners.lock().unwrap().get(&address) {
            Some(listener) => listener.send(Box::new(server_end)).map_err(|_| refused()),
            None => Err(refused()),
        };
        Box::pin(async move { connected.map(|()| Box::new(client_end) as Io) })
    }
}

// --- the cluster

/// Nodes refuse requests with transfers or steps in this ledger.
pub(crate) const LEDGER_NOT_GRANTED: u32 = 9;

/// Transfers and steps of this ledger get the status `quota_exceeded`.
pub(crate) const LEDGER_AT_ITS_QUOTA: u32 = 8;

/// Transfers of this ledger get a status of a newer node.
pub(crate) const LEDGER_OF_A_NEW_RULE: u32 = 99;

/// What a node does with a request.
#[derive(Clone)]
pub(crate) enum Act {
    /// Fails, and does nothing.
    Fail(Status),
    /// Executes the request, and fails.
    DoAndFail(Status),
    /// Executes the request, and crashes before it responds.
    DoAndDie,
    /// Executes the request after this time, and answers.
    Slow(Duration),
    /// Fails after this time, and does nothing.
    FailLate(Duration, Status),
    /// Does nothing, ever.
    Hang,
    /// Executes the request after this time, when the client has given up, and never answers.
    DoLate(Duration),
}

pub(crate) fn no_leader() -> Status {
    reason::status(Code::Unavailable, reason::NO_LEADER, "no leader is known")
}

pub(crate) fn unknown() -> Status {
    reason::outcome_unknown("the leader is gone", [].into_iter())
}

fn ledger_not_granted() -> Status {
    reason::status(Code::PermissionDenied, reason::LEDGER_NOT_GRANTED, "not your ledger")
}

/// Draws `count` acts from a seed. They are faults of every kind, and most are over soon.
pub(crate) fn drawn_acts(seed: u64, count: usize) -> Vec<Act> {
    // The generator is xorshift64, whose state must not be zero.
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut draw = |bound: u64| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state % bound
    };

    let mut act = || match draw(8) {
        0 => Act::Fail(no_leader()),
        1 => Act::Fail(reason::overloaded("full", Duration::from_millis(1 + draw(300)))),
        2 => Act::Fail(unknown()),
        3 => Act::DoAndFail(unknown()),
        4 => Act::DoAndFail(Status::unknown("something in between broke")),
        5 => Act::DoAndDie,
        6 => Act::Hang,
        _ => Act::DoLate(Duration::from_millis(draw(4_000))),
    };
    (0..count).map(|_| act()).collect()
}

/// Nodes at n1:1, n2:1, … with one ledger, in which accounts 1 and 2 exist.
pub(crate) struct Cluster {
    pub(crate) network: Network,
    pub(crate) nodes: Vec<Node>,
    replicated: Arc<Mutex<ReplicatedState>>,
}

/// The state that all nodes share.
struct ReplicatedState {
    books: Books,
    log_index: u64,
}

#[derive(Clone)]
pub(crate) struct Node {
    state: Arc<Mutex<NodeState>>,
    replicated: Arc<Mutex<ReplicatedState>>,
}

#[derive(Default)]
struct NodeState {
    acts: VecDeque<Act>,
    received: Vec<Received>,
    lookups_count: usize,
    history_streams_count: usize,
    lookup_headers: MetadataMap,
    /// The reply to each read of change events, instead of the true one.
    events_reply: Option<v1::GetChangeEventsReply>,
    /// Whether writes and lookups of accounts wait.
    is_silent: bool,
    /// By how many entries this node's reads claim to be behind.
    lag: u64,
    serving: Option<JoinHandle<()>>,
}

/// A request to create, as it came in.
#[derive(Debug, Clone)]
pub(crate) struct Received {
    pub(crate) packed: Packed,
    headers: MetadataMap,
}

impl Received {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }

    pub(crate) fn steps(&self) -> Vec<Step> {
        PackedRequest::new(Operation::CreateSteps, self.packed.clone()).unwrap().steps()
    }

    pub(crate) fn transfers(&self) -> Vec<Transfer> {
        self.packed.transfers().collect()
    }
}

impl Cluster {
    pub(crate) async fn start(nodes_count: usize) -> Self {
        let mut books = Books::new(HashKey::new([1; 16]));
        let account = |id| Account { id: AccountId(id), ledger: 1, code: 1, ..Account::default() };
        books.create_accounts(1_000, &[account(1), account(2)], &mut Vec::new());
        let replicated = Arc::new(Mutex::new(ReplicatedState { books, log_index: 100 }));

        let node = |_| Node { state: Arc::default(), replicated: replicated.clone() };
        let mut cluster = Self { network: Network::default(), nodes: (0..nodes_count).map(node).collect(), replicated };
        for index in 0..nodes_count {
            cluster.start_node(index).await;
        }
        cluster
    }

    /// Starts a node, or restarts it without scripted faults.
    pub(crate) async fn start_node(&mut self, index: usize) {
        self.nodes[index].lock().acts.clear();
        let listener = self.network.listen(address(index)).await.expect("memory has room");
        let node = self.nodes[index].clone();
        let settings = Http2Settings::default();
        let service = LedgerServer::new(node.clone());
        let server = Server::new(Routes::new(service));
        let serving = async move {
            let forever = std::future::pending();
            serve(server, listener, &settings, Arc::default(), forever, Duration::ZERO).await;
        };
        self.nodes[index].lock().serving = Some(tokio::spawn(serving));
    }

    /// Returns a client's configuration with this network, a fixed clock, and the same random numbers in each run.
    pub(crate) fn config(&self) -> ClientConfig {
        // The generator is linear congruential, with Knuth's constants.
        let state = Mutex::new(7u64);
        let entropy = move || {
            let mut state = state.lock().unwrap();
            *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            *state ^ (*state >> 33)
        };
        ClientConfig {
            learns_cluster_id: true,
            transport: Arc::new(self.network.clone()),
            clock: Arc::new(|| 1_700_000_000_000_000_000),
            entropy: Arc::new(entropy),
            ..ClientConfig::default()
        }
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        (0..self.nodes.len()).map(address).collect()
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(self.addresses(), self.config()).expect("these are addresses")
    }

    /// Returns whether the ledger knows this transfer id.
    pub(crate) fn recorded(&self, id: u128) -> bool {
        self.replicated.lock().unwrap().books.recent_id(TransferId(id)).is_some()
    }

    /// Returns the amount that was moved from account 1 to account 2.
    pub(crate) fn moved(&self) -> Amount {
        self.replicated.lock().unwrap().books.account(AccountId(1)).expect("it is open").debits_posted
    }
}

fn address(index: usize) -> String {
    format!("n{}:1", index + 1)
}

impl Node {
    /// Sets what the node does with its next writes, one act for each.
    pub(crate) fn script(&self, acts: impl IntoIterator<Item = Act>) {
        self.lock().acts.extend(acts);
    }

    /// Drops the remaining acts, so that the node serves its next writes normally.
    pub(crate) fn clear_script(&self) {
        self.lock().acts.clear();
    }

    /// Returns the writes that have reached the node.
    pub(crate) fn received(&self) -> Vec<Received> {
        self.lock().received.clone()
    }

    /// Returns how many reads of accounts, of their transfers, and of change events have reached the node.
    pub(crate) fn lookups_count(&self) -> usize {
        self.lock().lookups_count
    }

    /// Returns how many streams of `BatchGetAccountTransfers` were opened.
    pub(crate) fn history_streams_count(&self) -> usize {
        self.lock().history_streams_count
    }

    /// Returns a header of the latest lookup of accounts.
    pub(crate) fn lookup_header(&self, name: &str) -> Option<String> {
        self.lock().lookup_headers.get(name).map(|value| value.to_str().unwrap().to_owned())
    }

    pub(crate) fn set_events_reply(&self, reply: v1::GetChangeEventsReply) {
        self.lock().events_reply = Some(reply);
    }

    /// Makes the node's reads report a log index that is `indexes` behind.
    pub(crate) fn lags(&self, indexes: u64) {
        self.lock().lag = indexes;
    }

    /// Sets whether writes and lookups of accounts wait. When the silence ends, the node serves all that have waited.
    pub(crate) fn set_silent(&self, is_silent: bool) {
        self.lock().is_silent = is_silent;
    }

    async fn until_not_silent(&self) {
        while self.lock().is_silent {
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Crashes the node: its connections break, and new connections are refused.
    pub(crate) fn die(&self) {
        if let Some(serving) = self.lock().serving.take() {
            serving.abort();
        }
    }

    fn lock(&self) -> MutexGuard<'_, NodeState> {
        self.state.lock().unwrap()
    }

    /// Records a write, and handles it as the next scripted act says.
    async fn create(&self, operation: Operation, received: Received) -> Result<(v1::AppliedAt, ReplyView), Status> {
        let packed = received.packed.clone();
        if operation == Operation::CreateTransfers
            && received.transfers().iter().any(|transfer| transfer.ledger == LEDGER_NOT_GRANTED)
        {
            return Err(ledger_not_granted());
        }

        let act = {
            let mut state = self.lock();
            state.received.push(received);
            state.acts.pop_front()
        };
        self.until_not_silent().await;
        match act {
            None => Ok(self.execute(operation, &packed)),
            Some(Act::Fail(status)) => Err(status),
            Some(Act::DoAndFail(status)) => {
                self.execute(operation, &packed);
                Err(status)
            }
            Some(Act::DoAndDie) => {
                self.execute(operation, &packed);
                self.die();
                std::future::pending().await
            }
            Some(Act::Slow(delay)) => {
                sleep(delay).await;
                Ok(self.execute(operation, &packed))
            }
            Some(Act::FailLate(delay, status)) => {
                sleep(delay).await;
                Err(status)
            }
            Some(Act::Hang) => std::future::pending().await,
            Some(Act::DoLate(delay)) => {
                let node = self.clone();
                tokio::spawn(async move {
                    sleep(delay).await;
                    node.execute(operation, &packed)
                });
                std::future::pending().await
            }
        }
    }

    /// Applies a write to the shared ledger, as a log entry of its own.
    fn execute(&self, operation: Operation, packed: &Packed) -> (v1::AppliedAt, ReplyView) {
        let mut guard = self.replicated.lock().unwrap();
        let ReplicatedState { books, log_index } = &mut *guard;
        *log_index += 1;
        let mut replies = RepliesBuilder::new();
        // The gap leaves each event of the largest request a timestamp of its own.
        let time = books.head().last_timestamp + 10_000;
        match operation {
            Operation::CreateAccounts => {
                let events: Vec<_> = packed.accounts().collect();
                let mut results = Vec::new();
                books.create_accounts(time, &events, &mut results);
                replies.push(time, results.iter().map(convert::event_result));
            }
            Operation::CreateSteps => {
                let steps = PackedRequest::new(operation, packed.clone()).unwrap().steps();
                let mut outcomes = Vec::new();
                books.create_steps(time, &steps, &mut outcomes);
                for (step, outcome) in steps.iter().zip(&mut outcomes) {
                    if step.ledger == LEDGER_AT_ITS_QUOTA {
                        *outcome = StepOutcome {
                            status: StepStatus::QuotaExceeded,
                            state: None,
                            record: None,
                            items: Vec::new(),
                        };
                    }
                }
                replies.push_steps(time, &outcomes);
            }
            Operation::CreateTransfers => {
                let events: Vec<_> = packed.transfers().collect();
                let mut results = Vec::new();
                books.create_transfers(time, &events, &mut results);
                for (transfer, result) in events.iter().zip(&mut results) {
                    match transfer.ledger {
                        LEDGER_AT_ITS_QUOTA => result.status = CreateTransferStatus::QuotaExceeded,
                        LEDGER_OF_A_NEW_RULE => result.status = CreateTransferStatus::Unknown(99),
                        _ => {}
                    }
                }
                replies.push(time, results.iter().map(convert::event_result));
            }
        }

        let reply = Replies::parse(replies.finish()).expect("it was built so").into_views().remove(0);
        (convert::applied_at(*log_index, 1, &reply), reply)
    }

    /// Serves a request of steps, from a unary call or from a stream.
    async fn create_steps(
        &self,
        request: &v1::CreateTransactionStepsRequest,
        headers: MetadataMap,
    ) -> Result<v1::CreateTransactionStepsReply, Status> {
        let steps: Vec<Step> = request.steps.iter().map(|step| step.try_into().unwrap()).collect();
        let packed = PackedRequest::of_steps(&steps).map_err(|malformed| reason::malformed(&malformed))?.packed;
        if steps.iter().any(|step| step.ledger == LEDGER_NOT_GRANTED) {
            return Err(ledger_not_granted());
        }
        let (at, reply) = self.create(Operation::CreateSteps, Received { packed, headers }).await?;
        let outcomes = reply.step_outcomes();
        let results = steps.iter().zip(outcomes).map(|(step, outcome)| self.step_result(step, outcome)).collect();
        Ok(v1::CreateTransactionStepsReply { applied_at: Some(at), results })
    }

    /// Returns a step's result, with its legs if the step asks for them.
    fn step_result(&self, step: &Step, outcome: StepOutcome) -> v1::StepResult {
        let guard = self.replicated.lock().unwrap();
        let leg = |number| guard.books.recent_event(number).expect("all are in memory").transfer.clone();
        let StepOutcome { status, state, record, .. } = outcome;
        let mut result = StepResult {
            status,
            state,
            booked: false,
            items: Vec::new(),
            legs: Vec::new(),
            refusal: None,
            balances: Vec::new(),
        };
        match record {
            Some(StepRecord::Booked(range)) => {
                let legs: Vec<Transfer> = range.numbers().map(leg).collect();
                result.booked = true;
                result.items = item_amounts(&legs);
                if step.include_legs {
                    result.legs = legs;
                }
            }
            Some(StepRecord::Refused(refusal)) => result.refusal = Some(refusal),
            None => {}
        }
        v1::StepResult::from(&result)
    }

    /// Returns a page with the one event after `cursor`, or an empty page if there is none.
    fn event_after(&self, cursor: Cursor) -> ChangeEvents {
        let guard = self.replicated.lock().unwrap();
        let number = cursor.next_number();
        let end = guard.books.head().next_event.0;
        if number >= end {
            return ChangeEvents { events: Vec::new(), cursor, has_more: false };
        }

        let stored = guard.books.recent_event(EventNumber(number)).expect("all are in memory");
        let event = ChangeEvent {
            number,
            timestamp: stored.timestamp,
            kind: stored.kind,
            continues: false,
            author: Default::default(),
            transfer: stored.transfer.clone(),
            debit_account: Account::default(),
            credit_account: Account::default(),
        };
        ChangeEvents { cursor: event.cursor(), events: vec![event], has_more: number + 1 < end }
    }

    /// Returns an account's newest transfers, newest first.
    fn history(&self, id: AccountId, limit: u32) -> Vec<Transfer> {
        let guard = self.replicated.lock().unwrap();
        let Some(slot) = guard.books.slot(id) else { return Vec::new() };
        guard.books.history(slot).take(limit as usize).map(|(_, event)| event.transfer.clone()).collect()
    }

    fn histories(&self, request: v1::BatchGetAccountTransfersRequest) -> v1::BatchGetAccountTransfersReply {
        self.lock().lookups_count += 1;
        let mut pages = Vec::new();
        for filter in convert::batch_filters(&request.filters).expect("the client checks first") {
            pages.push(convert::pack_page(&self.history(filter.account_id, filter.limit), 77));
        }
        v1::BatchGetAccountTransfersReply { read_at: Some(self.read_at()), pages }
    }

    fn read_at(&self) -> v1::ReadAt {
        let log_index = self.replicated.lock().unwrap().log_index - self.lock().lag;
        v1::ReadAt { log_index, term: 1, timestamp: 0, staleness_ns: 0 }
    }
}

fn received<M>(request: &Request<M>, packed: Packed) -> Received {
    Received { packed, headers: request.metadata().clone() }
}

#[tonic::async_trait]
impl Ledger for Node {
    async fn create_accounts(
        &self,
        request: Request<v1::CreateAccountsRequest>,
    ) -> Result<Response<v1::CreateAccountsReply>, Status> {
        let packed = convert::pack_accounts(request.get_ref()).map_err(|malformed| reason::malformed(&malformed))?;
        let (at, reply) = self.create(packed.operation, received(&request, packed.packed)).await?;
        Ok(Response::new(convert::create_accounts_reply(at, &reply)))
    }

    async fn create_transfers(
        &self,
        request: Request<v1::CreateTransfersRequest>,
    ) -> Result<Response<v1::CreateTransfersReply>, Status> {
        let packed = convert::pack_transfers(request.get_ref()).map_err(|malformed| reason::malformed(&malformed))?;
        let (at, reply) = self.create(packed.operation, received(&request, packed.packed)).await?;
        Ok(Response::new(convert::create_transfers_reply(at, &reply)))
    }

    async fn create_transaction_steps(
        &self,
        request: Request<v1::CreateTransactionStepsRequest>,
    ) -> Result<Response<v1::CreateTransactionStepsReply>, Status> {
        self.create_steps(request.get_ref(), request.metadata().clone()).await.map(Response::new)
    }

    async fn get_transaction(
        &self,
        _: Request<v1::GetTransactionRequest>,
    ) -> Result<Response<v1::GetTransactionReply>, Status> {
        Err(Status::unimplemented("the tests with real nodes read transactions"))
    }

    async fn list_ledgers(&self, _: Request<v1::ListLedgersRequest>) -> Result<Response<v1::ListLedgersReply>, Status> {
        Err(Status::unimplemented("this is the response of an older node"))
    }

    async fn get_named_account(
        &self,
        _: Request<v1::GetNamedAccountRequest>,
    ) -> Result<Response<v1::GetNamedAccountReply>, Status> {
        Err(Status::unimplemented("the tests with real nodes use names"))
    }

    async fn open_named_account(
        &self,
        _: Request<v1::OpenNamedAccountRequest>,
    ) -> Result<Response<v1::OpenNamedAccountReply>, Status> {
        Err(Status::unimplemented("the tests with real nodes use names"))
    }

    async fn get_step_statement(
        &self,
        _: Request<v1::GetStepStatementRequest>,
    ) -> Result<Response<v1::GetStepStatementReply>, Status> {
        Err(Status::unimplemented("the tests with real nodes read statements"))
    }

    async fn list_accounts(
        &self,
        _: Request<v1::ListAccountsRequest>,
    ) -> Result<Response<v1::ListAccountsReply>, Status> {
        Err(Status::unimplemented("the tests with real nodes use names"))
    }

    async fn lookup_accounts(
        &self,
        request: Request<v1::LookupAccountsRequest>,
    ) -> Result<Response<v1::LookupAccountsReply>, Status> {
        self.lock().lookup_headers = request.metadata().clone();
        self.lock().lookups_count += 1;
        self.until_not_silent().await;
        let ids = convert::ids(&request.get_ref().ids).map_err(|refusal| reason::malformed(&refusal))?;
        let guard = self.replicated.lock().unwrap();
        let found: Vec<Account> = ids.iter().filter_map(|id| guard.books.account(AccountId(*id))).collect();
        drop(guard);
        Ok(Response::new(convert::lookup_accounts_reply(self.read_at(), &found)))
    }

    async fn lookup_transfers(
        &self,
        request: Request<v1::LookupTransfersRequest>,
    ) -> Result<Response<v1::LookupTransfersReply>, Status> {
        let ids = convert::ids(&request.get_ref().ids).map_err(|refusal| reason::malformed(&refusal))?;
        let guard = self.replicated.lock().unwrap();
        let found: Vec<Transfer> = ids.iter().filter_map(|id| recorded(&guard.books, *id)).collect();
        drop(guard);
        Ok(Response::new(convert::lookup_transfers_reply(self.read_at(), &found)))
    }

    async fn get_account_transfers(
        &self,
        request: Request<v1::GetAccountTransfersRequest>,
    ) -> Result<Response<v1::GetAccountTransfersReply>, Status> {
        self.lock().lookups_count += 1;
        let filter = convert::account_filter(request.get_ref().filter.as_ref())
            .map_err(|refusal| reason::malformed(&refusal))?;
        let transfers = self.history(filter.account_id, filter.limit);
        Ok(Response::new(convert::account_transfers_reply(self.read_at(), &transfers, 77)))
    }

    type BatchGetAccountTransfersStream = BoxStream<'static, Result<v1::BatchGetAccountTransfersReply, Status>>;

    async fn batch_get_account_transfers(
        &self,
        request: Request<Streaming<v1::BatchGetAccountTransfersRequest>>,
    ) -> Result<Response<Self::BatchGetAccountTransfersStream>, Status> {
        self.lock().history_streams_count += 1;
        let node = self.clone();
        let replies = request.into_inner().map(move |request| request.map(|batch| node.histories(batch)));
        Ok(Response::new(replies.boxed()))
    }

    async fn create_transfer(
        &self,
        _: Request<v1::CreateTransferRequest>,
    ) -> Result<Response<v1::CreateTransferReply>, Status> {
        Err(Status::unimplemented("the client sends CreateTransfers"))
    }

    async fn lookup_refusals(
        &self,
        _: Request<v1::LookupRefusalsRequest>,
    ) -> Result<Response<v1::LookupRefusalsReply>, Status> {
        Ok(Response::new(convert::refusals_reply(self.read_at(), &[])))
    }

    async fn get_transfer(&self, _: Request<v1::GetTransferRequest>) -> Result<Response<v1::GetTransferReply>, Status> {
        Ok(Response::new(convert::transfer_details_reply(self.read_at(), None)))
    }

    async fn get_statement(
        &self,
        _: Request<v1::GetStatementRequest>,
    ) -> Result<Response<v1::GetStatementReply>, Status> {
        Ok(Response::new(convert::statement_reply(self.read_at(), &[], 0)))
    }

    async fn get_account_balances(
        &self,
        _: Request<v1::GetAccountBalancesRequest>,
    ) -> Result<Response<v1::GetAccountBalancesReply>, Status> {
        Ok(Response::new(convert::balances_reply(self.read_at(), &[], 0)))
    }

    async fn get_balance_at(
        &self,
        _: Request<v1::GetBalanceAtRequest>,
    ) -> Result<Response<v1::GetBalanceAtReply>, Status> {
        Ok(Response::new(convert::balance_at_reply(self.read_at(), None)))
    }

    async fn query_accounts(
        &self,
        _: Request<v1::QueryAccountsRequest>,
    ) -> Result<Response<v1::QueryAccountsReply>, Status> {
        Ok(Response::new(convert::query_accounts_reply(self.read_at(), &[])))
    }

    async fn query_transfers(
        &self,
        _: Request<v1::QueryTransfersRequest>,
    ) -> Result<Response<v1::QueryTransfersReply>, Status> {
        Ok(Response::new(convert::query_transfers_reply(self.read_at(), &[], 0)))
    }

    async fn get_change_events(
        &self,
        request: Request<v1::GetChangeEventsRequest>,
    ) -> Result<Response<v1::GetChangeEventsReply>, Status> {
        self.lock().lookups_count += 1;
        let filter = convert::change_events_filter(request.get_ref().filter.as_ref()).unwrap();
        let EventsStart::After(cursor) = filter.start else { panic!("the tests start at a cursor") };
        let wait_until = Instant::now() + Duration::from_millis(request.get_ref().wait_ms.into());
        while self.event_after(cursor).events.is_empty() && Instant::now() < wait_until {
            sleep(Duration::from_millis(10)).await;
        }
        let reply = convert::change_events_reply(self.read_at(), &self.event_after(cursor));
        Ok(Response::new(self.lock().events_reply.clone().unwrap_or(reply)))
    }

    type SubmitStream = BoxStream<'static, Result<v1::SubmitReply, Status>>;

    async fn submit(
        &self,
        request: Request<Streaming<v1::SubmitRequest>>,
    ) -> Result<Response<Self::SubmitStream>, Status> {
        let node = self.clone();
        let requests = request.into_inner();
        let replies = requests.map(move |request| {
            let node = node.clone();
            async move { node.submitted(request?).await }
        });
        // Requests run concurrently, and are answered in the order in which they finish.
        Ok(Response::new(replies.buffer_unordered(64).boxed()))
    }
}

impl Node {
    /// Serves one request of a stream. An error of the request becomes its reply, and doesn't end the stream.
    async fn submitted(&self, request: v1::SubmitRequest) -> Result<v1::SubmitReply, Status> {
        let tag = request.tag;
        let headers = MetadataMap::new();
        let served = if let Some(steps) = &request.steps {
            self.create_steps(steps, headers).await.map(Outcome::Steps)
        } else {
            let packed = convert::submitted(request).expect("the client checks first");
            let created = self.create(packed.operation, Received { packed: packed.packed, headers }).await;
            created.map(|(at, reply)| Outcome::Applied(convert::applied(at, &reply)))
        };
        let outcome = served.unwrap_or_else(|status| Outcome::Failure(reason::failure(&status)));
        Ok(v1::SubmitReply { tag, outcome: Some(outcome) })
    }
}

fn recorded(books: &Books, id: u128) -> Option<Transfer> {
    match books.recent_id(TransferId(id))? {
        IdState::Event(number) => books.recent_event(number).map(|event| event.transfer.clone()),
        IdState::Burnt => None,
    }
}

/// Returns a transfer from account 1 to account 2.
pub(crate) fn payment(id: u128, amount: u128) -> Transfer {
    Transfer {
        id: TransferId(id),
        debit_account_id: AccountId(1),
        credit_account_id: AccountId(2),
        amount: Amount(amount),
        ledger: 1,
        code: 1,
        ..Transfer::default()
    }
}

/// Returns an item in which account 1 pays account 2.
pub(crate) fn fare(amount: u128) -> Item {
    Item {
        name: "fare".parse().unwrap(),
        amount: ItemAmount::Exactly(Amount(amount)),
        code: Some(1),
        to: Some(AccountId(2)),
        sources: vec![Source::new(AccountId(1))],
        splits: Vec::new(),
    }
}
