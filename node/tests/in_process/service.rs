//! Tests the client operations by calling the service directly, without gRPC or HTTP.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, join_all, try_join_all};
use jangbu_ledger::{
    Account, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, Action, Amount, ChangeEventsFilter,
    CreateAccountStatus, CreateTransferStatus, Name, QueryFilter, Step, StepRecord, StepStatus, TransactionLookup,
    Transfer, TransferFlags, TransferId,
};
use jangbu_node::{
    Environment, NodeConfig,
    auth::{
        authorization::{Authorization, ClientAuthorizer},
        credentials::{Credentials, Tokens},
        operations::GET_TRANSACTION,
    },
    error::CallError,
    group::Group,
    peers::identity::Identity,
    process::Process,
    service::{CallContext, LedgerService},
    telemetry::traces::TraceContext,
};
use jangbu_proto::{
    batch::{EVENTS_MAX, Operation, Packed, RECORD_BYTES},
    cluster::v1::{Role, Token},
    convert::{Consistency, CreateStatus, results_of},
    entry::NodeInfo,
    reason,
    request::PackedRequest,
    token::{Bearer, BearerToken},
};
use jangbu_raft_store::{Keys, StoreConfig};
use serde_json::json;
use tempfile::TempDir;
use tokio::{sync::mpsc, time::Instant};

use crate::transactions::{legs_of_one, step};

/// A cluster of one node that listens nowhere.
async fn service_in(directory: &TempDir) -> (Arc<Process>, LedgerService) {
    let (process, group) = group_in(directory, |_| {}).await;
    let service = LedgerService::new(&process, &group);
    (process, service)
}

async fn group_in(directory: &TempDir, adjust: fn(&mut NodeConfig)) -> (Arc<Process>, Group) {
    group_with(directory, adjust, Environment::production()).await
}

pub async fn group_with(
    directory: &TempDir,
    adjust: fn(&mut NodeConfig),
    environment: Environment,
) -> (Arc<Process>, Group) {
    let toml = format!(
        "node_id = 1\ndata_dir = \"{}\"\n[listen]\nclient = \"127.0.0.1:1\"\npeer = \"127.0.0.1:1\"\n[tls]\nmode = \"off\"\n",
        directory.path().display()
    );
    let mut config = NodeConfig::read(&toml, [], []).expect("the configuration is good");
    adjust(&mut config);
    let store_config = StoreConfig {
        data_dir: config.data_dir.clone(),
        group: 0,
        node_id: 1,
        new_incarnation: [1; 16],
        new_keys: Keys::new([2; 16], [3; 16]),
        log: config.log(),
        state: config.state(),
    };
    let store = jangbu_raft_store::open(store_config, environment.store.clone()).await.expect("it opens");
    jangbu_raft_store::testing::leave_without_destructors();
    let info = NodeInfo {
        peer_address: config.listen.peer.clone(),
        client_address: config.listen.client.clone(),
        data_center: String::new(),
        incarnation: [1; 16],
        cluster_version_max: config.limits.cluster_version_max,
        read_replica: false,
    };
    let identity = Identity::new(1, info.clone(), store.directory.clone(), environment.store.blocking.clone());
    let (notify, notices) = mpsc::channel(1);
    let (end, _) = mpsc::unbounded_channel();
    let process = Arc::new(Process::new(config, environment, identity, None, notify, end));
    let group = Group::open(&process, store, notices).await.expect("it opens");
    group.raft.run();
    group.raft.initialize(BTreeMap::from([(1, info)])).await.expect("a fresh node makes a cluster");
    (process, group)
}

async fn create<S: CreateStatus>(service: &LedgerService, operation: Operation, record: [u8; RECORD_BYTES]) -> S {
    let packed = Packed { records: record.to_vec().into(), ..Packed::default() };
    let request = PackedRequest::new(operation, packed).expect("a whole record");
    let created = service.create(&call(), request).await.expect("it is applied");
    results_of::<S>(&created.reply)[0].status
}

/// Creates accounts 1 and 2 in ledger 1.
pub async fn open_accounts(service: &LedgerService) {
    let accounts = [1, 2].map(|id| Account { id: AccountId(id), ledger: 1, code: 1, ..Account::default() });
    let request = PackedRequest::new(Operation::CreateAccounts, Packed::of_accounts(&accounts)).unwrap();
    service.create(&call(), request).await.unwrap();
}

pub fn call() -> CallContext {
    let deadline = Instant::now() + Duration::from_secs(60);
    CallContext {
        caller: Authorization::default(),
        deadline,
        trace: TraceContext::default(),
        tracked: Default::default(),
        waits_for_capacity: false,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_service_pays_holds_and_reads_without_a_server() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (process, service) = service_in(&directory).await;
    for id in [1, 2] {
        let mut record = [0; RECORD_BYTES];
        Account { id: AccountId(id), ledger: 700, code: 1, ..Account::default() }.encode(&mut record);
        let status: CreateAccountStatus = create(&service, Operation::CreateAccounts, record).await;
        assert_eq!(status, CreateAccountStatus::Created);
    }
    let paid = TransferFlags::NONE;
    let held = TransferFlags::PENDING;
    for (id, amount, flags) in [(1, 70, paid), (2, 30, held)] {
        let mut record = [0; RECORD_BYTES];
        let debit_account_id = AccountId(1);
        let credit_account_id = AccountId(2);
        let transfer = Transfer { debit_account_id, credit_account_id, ledger: 700, code: 1, ..Transfer::default() };
        Transfer { id: TransferId(id), amount: Amount(amount), flags, ..transfer }.encode(&mut record);
        let status: CreateTransferStatus = create(&service, Operation::CreateTransfers, record).await;
        assert_eq!(status, CreateTransferStatus::Created);
    }

    let call = call();
    let fresh = Consistency::Linearizable;
    let (at, accounts) = service.lookup_accounts(&call, fresh, vec![AccountId(1)]).await.expect("it is read");
    assert_eq!((accounts[0].debits_posted, accounts[0].debits_pending), (Amount(70), Amount(30)));
    assert_eq!(at.staleness_ns, 0);
    let (_, transfers) = service.lookup_transfers(&call, Consistency::Local, vec![TransferId(2)]).await.expect("local");
    assert_eq!(transfers[0].amount, Amount(30));
    let bounded = Consistency::BoundedStaleness(Duration::from_secs(60));
    let flags = AccountFilterFlags::DEBITS;
    let of_account = AccountFilter { account_id: AccountId(1), limit: 10, flags, ..AccountFilter::default() };
    assert_eq!(
        service
            .get_account_transfers(&call, bounded, of_account)
            .await
            .expect("bounded")
            .1
            .expect("it exists")
            .items
            .len(),
        2
    );
    service.get_account_balances(&call, fresh, of_account).await.expect_err("the account has no flag `history`");
    let of_ledger = QueryFilter { ledger: 700, limit: 10, ..QueryFilter::default() };
    assert_eq!(service.query_accounts(&call, fresh, of_ledger.clone()).await.expect("it is read").1.len(), 2);
    assert_eq!(service.query_transfers(&call, fresh, of_ledger).await.expect("it is read").1.items.len(), 2);
    let all = ChangeEventsFilter { limit: 10, ..ChangeEventsFilter::default() };
    let (_, page) = service.get_change_events(call, fresh, all, Duration::ZERO).await.expect("it is read");
    assert_eq!(page.events.len(), 2);
    process.background.stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_balance_as_of_a_time_follows_imported_timestamps() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (process, service) = service_in(&directory).await;
    let mut record = [0; RECORD_BYTES];
    for (id, timestamp) in [(1, 10), (2, 11)] {
        let flags = AccountFlags::IMPORTED;
        Account { id: AccountId(id), ledger: 700, code: 1, flags, timestamp, ..Account::default() }.encode(&mut record);
        let status: CreateAccountStatus = create(&service, Operation::CreateAccounts, record).await;
        assert_eq!(status, CreateAccountStatus::Created);
    }
    for (id, timestamp, flags) in
        [(1, 20, TransferFlags::IMPORTED), (2, 30, TransferFlags::IMPORTED), (3, 0, TransferFlags::NONE)]
    {
        let debit_account_id = AccountId(1);
        let credit_account_id = AccountId(2);
        let transfer = Transfer { debit_account_id, credit_account_id, ledger: 700, code: 1, ..Transfer::default() };
        Transfer { id: TransferId(id), amount: Amount(5), flags, timestamp, ..transfer }.encode(&mut record);
        let status: CreateTransferStatus = create(&service, Operation::CreateTransfers, record).await;
        assert_eq!(status, CreateTransferStatus::Created);
    }
    for (at, debits) in [(9, None), (10, Some(0)), (20, Some(5)), (29, Some(5)), (1_000, Some(10))] {
        let read = service.get_balance_at(&call(), Consistency::Linearizable, AccountId(1), at).await;
        assert_eq!(read.expect("it is read").1.map(|posted| posted.debits_posted.0), debits, "at {at}");
    }
    process.background.stop.cancel();
}

/// A replica's tokens, of which there is one.
struct OneToken(Token);

impl Tokens for OneToken {
    fn token(&self, _id: &str) -> Option<Token> {
        Some(self.0.clone())
    }

    fn is_suspended(&self, _name: &str) -> bool {
        false
    }

    fn log_time_ns(&self) -> u64 {
        0
    }

    fn has_caught_up(&self) -> bool {
        true
    }

    fn catch_up(&self, _deadline: Instant) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(async { Ok(()) })
    }
}

/// Returns a call by a client that has this role in only this ledger.
fn tenant_call(process: &Process, role: Role, ledger: u32) -> CallContext {
    call_of_ledgers(process, role, vec![ledger])
}

fn call_of_ledgers(process: &Process, role: Role, ledgers: Vec<u32>) -> CallContext {
    let bearer = BearerToken::new("shop", Default::default()).expect("the id is valid");
    let secret_hash = bearer.hash().to_vec().into();
    let tokens = Arc::new(OneToken(Token { secret_hash, role: role.into(), ledgers, ..Token::default() }));
    let credentials =
        Credentials { cluster: "test".into(), clock: process.environment.clock.clone(), tokens, oidc: None };
    let authorizer = ClientAuthorizer::new(Some(credentials), 0);
    let caller =
        authorizer.authorize(&Default::default(), GET_TRANSACTION.grpc_path, || Ok(Some(Bearer::ApiToken(bearer))));
    CallContext { caller: caller.expect("the token is valid"), ..call() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_neither_books_nor_sees_the_transactions_of_another_ledger() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (process, service) = service_in(&directory).await;
    let owner = tenant_call(&process, Role::Writer, 700);
    let stranger = tenant_call(&process, Role::Writer, 710);
    let account_admin = tenant_call(&process, Role::AccountAdmin, 700);
    let id: Name = "ride-17".parse().unwrap();
    let steps = [Step::new(700, id.clone(), Action::Void)];

    for (call, expected) in [(&stranger, reason::LEDGER_NOT_GRANTED), (&account_admin, reason::ROLE_MISSING)] {
        let error = service.create_steps(call, &steps).await.unwrap_err();
        assert!(matches!(error, CallError::Denied { reason, .. } if reason == expected), "{error}");
    }
    assert_eq!(service.create_steps(&owner, &steps).await.unwrap().results[0].status, StepStatus::Created);

    let get = |call| service.get_transaction(call, Consistency::Linearizable, 700, id.clone(), None);
    assert!(matches!(get(&owner).await.unwrap().1, TransactionLookup::Found(_)));
    assert_eq!(get(&stranger).await.unwrap().1, TransactionLookup::Absent);
    process.background.stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_that_floods_refunds_of_old_transactions_is_refused_and_its_payments_go_on() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (process, group) = group_in(&directory, |config| config.limits.tenant_lookups_per_second = 1).await;
    let service = LedgerService::new(&process, &group);
    let tenant = tenant_call(&process, Role::Writer, 1);
    open_accounts(&service).await;

    let steps = |prefix: &str, kind: &str, body: serde_json::Value| {
        Vec::from_iter((0..32).map(|index| step(&format!("{prefix}-{index}"), kind, body.clone())))
    };
    service.create_steps(&tenant, &steps("old", "pay", legs_of_one(64))).await.unwrap();
    group.snapshots.take(tenant.deadline).await.expect("it flushes");
    service.create_steps(&tenant, &steps("recent", "pay", legs_of_one(1))).await.unwrap();

    let refunds = |id: &str| steps("old", "refund", json!({"refund_id": id, "items": [{"amount": "1"}]}));
    let first = service.create_steps(&tenant, &refunds("first")).await.expect("the tenant has no debt yet");
    assert!(first.results.iter().all(|result| result.status == StepStatus::Created));
    let second = service.create_steps(&tenant, &refunds("second")).await;
    assert!(matches!(second, Err(CallError::TenantLookups { .. })));

    service.create_steps(&tenant, &steps("new", "pay", legs_of_one(1))).await.expect("new keys need no lookup");
    service.create_steps(&call(), &refunds("second")).await.expect("a writer of all ledgers has no limit");
    process.background.stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_that_repeats_large_steps_gets_its_results_and_later_batches_are_refused_before_their_commit() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (process, group) = group_in(&directory, |config| config.limits.tenant_lookups_per_second = 1).await;
    let service = LedgerService::new(&process, &group);
    let tenant = tenant_call(&process, Role::Writer, 1);
    open_accounts(&service).await;

    let pay = |id, legs_count| step(id, "pay", legs_of_one(legs_count));
    let large = [pay("a", 64), pay("b", 64)];
    service.create_steps(&tenant, &large).await.unwrap();
    service.create_steps(&tenant, &[pay("d", 1), pay("e", 1)]).await.expect("new payments are free");
    service.create_steps(&tenant, &vec![pay("f", 1); 4]).await.expect("a few small duplicates are free");
    service.create_steps(&tenant, &[pay("a", 1)]).await.expect("the legs of one step are free");
    service.create_steps(&tenant, &vec![pay("d", 2); 127]).await.expect("so are a few legs for each step");
    service.create_steps(&tenant, &large).await.expect("so is the retry of any batch");

    let mut conflicts = vec![pay("a", 1); 32];
    conflicts.push(pay("g", 1));
    let created = service.create_steps(&tenant, &conflicts).await.expect("the tenant has no debt yet");
    assert_eq!(created.results[32].status, StepStatus::Created);

    let batch = [pay("a", 1), pay("b", 1), pay("h", 1)];
    assert!(matches!(service.create_steps(&tenant, &batch).await, Err(CallError::TenantLookups { .. })));
    let statuses = [StepStatus::ExistsWithDifferentBody, StepStatus::ExistsWithDifferentBody, StepStatus::Created];
    for (alone, status) in batch.chunks(1).zip(statuses) {
        assert_eq!(service.create_steps(&tenant, alone).await.unwrap().results[0].status, status);
    }
    let voids = ["i", "j"].map(|id| step(id, "void", json!({})));
    service.create_steps(&tenant, &voids).await.expect("the debt of payments doesn't refuse voids");
    service.create_steps(&call(), &batch).await.expect("a writer of all ledgers has no limit");
    process.background.stop.cancel();
}

// With one thread, all requests of the first tenant arrive before the other tenant's payment.
#[tokio::test]
async fn a_tenant_with_256_ledgers_and_full_requests_does_not_starve_another() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (process, service) = service_in(&directory).await;
    open_accounts(&service).await;
    let ledgers = Vec::from_iter(1_000..1_256);
    let large = call_of_ledgers(&process, Role::Writer, ledgers.clone());
    let small = tenant_call(&process, Role::Writer, 1);

    let full_request = |ledger: &u32| {
        let transfer = Transfer { ledger: *ledger, ..Transfer::default() };
        let packed = Packed::of_transfers(&vec![transfer; EVENTS_MAX]);
        service.create(&large, PackedRequest::new(Operation::CreateTransfers, packed).unwrap())
    };
    let flood = join_all(ledgers.iter().map(full_request));
    let payment = [step("a", "pay", legs_of_one(1))];
    let (flood, paid) = tokio::join!(biased; flood, service.create_steps(&small, &payment));

    let paid = paid.expect("the payment is admitted");
    let earlier_count = flood.iter().flatten().filter(|created| created.log_index < paid.log_index).count();
    assert!(earlier_count <= 8, "the payment waited for {earlier_count} full requests");
    process.background.stop.cancel();
}

// With one thread, the first requests are still queued when the last arrives.
#[tokio::test]
async fn a_void_weighs_the_legs_of_its_hold_before_and_after_a_flush() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (process, group) = group_in(&directory, |config| config.limits.requests_bytes_max = 8 << 20).await;
    let service = LedgerService::new(&process, &group);
    let tenant = tenant_call(&process, Role::Writer, 1);
    open_accounts(&service).await;

    for (name, legs_count, fills_queue) in [("small", 1, false), ("large", 64, true), ("flushed", 64, true)] {
        let steps = |kind: &str, body: serde_json::Value| {
            Vec::from_iter((0..127).map(|index| step(&format!("{name}-{index}"), kind, body.clone())))
        };
        service.create_steps(&tenant, &steps("hold", legs_of_one(legs_count))).await.unwrap();
        if name == "flushed" {
            group.snapshots.take(tenant.deadline).await.expect("it flushes");
            // A finished flush takes effect with the next entry.
            open_accounts(&service).await;
        }
        let voids = steps("void", json!({}));
        let replies = join_all((0..10).map(|_| service.create_steps(&tenant, &voids))).await;
        let is_any_refused = replies.iter().any(|reply| matches!(reply, Err(CallError::Overloaded { .. })));
        assert_eq!(is_any_refused, fills_queue, "{name}");
    }
    process.background.stop.cancel();
}

// With one thread, all requests are queued before the first entry is made.
#[tokio::test]
async fn full_entries_of_voids_and_of_payments_take_turns() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (process, group) = group_in(&directory, |config| config.limits.queue_wait_ms_max = 60_000).await;
    let service = LedgerService::new(&process, &group);
    open_accounts(&service).await;

    let voids = vec![step("a", "void", json!({})); 127];
    let payments = vec![step("b", "pay", legs_of_one(64)); 64];
    let call = call();
    let mut requests = vec![&voids; 8];
    requests.extend([&payments, &payments]);
    let replies = try_join_all(requests.into_iter().map(|steps| service.create_steps(&call, steps))).await.unwrap();
    let entries = Vec::from_iter(replies.iter().map(|reply| reply.log_index - replies[0].log_index));
    assert_eq!(entries[..8], [0, 0, 0, 0, 2, 2, 2, 2], "{entries:?}");
    process.background.stop.cancel();
}

// With one thread, all requests are queued before the first entry is made.
#[tokio::test]
async fn an_entry_stays_bounded_if_each_void_books_more_legs_than_expected() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (process, group) = group_in(&directory, |config| config.limits.overload_control = false).await;
    let service = LedgerService::new(&process, &group);
    open_accounts(&service).await;

    let mut submissions = Vec::new();
    for batch in 0..5 {
        let steps = |kind: &str, body: serde_json::Value| {
            Vec::from_iter((0..127).map(|index| step(&format!("{batch}-{index}"), kind, body.clone())))
        };
        service.create_steps(&call(), &steps("hold", legs_of_one(64))).await.unwrap();
        // The leader doesn't look up the holds of forwarded voids, so it expects only a few legs for each void.
        let voids = vec![PackedRequest::of_steps(&steps("void", json!({}))).unwrap()];
        let slot = process.write_capacity.admit_forwarded(&voids).unwrap();
        submissions.push((voids, slot));
    }

    let deadline = call().deadline;
    let submit = |(voids, slot)| group.batcher.submit(voids, slot, deadline, TraceContext::default());
    let mut legs_by_entry: BTreeMap<u64, usize> = BTreeMap::new();
    for mut applied in try_join_all(submissions.into_iter().map(submit)).await.unwrap() {
        for outcome in applied.replies.remove(0).into_step_outcomes() {
            let Some(StepRecord::Booked(legs)) = outcome.record else { panic!("a void was refused") };
            *legs_by_entry.entry(applied.log_index).or_default() += usize::from(legs.count);
        }
    }
    assert_eq!(Vec::from_iter(legs_by_entry.into_values()), [4 * 127 * 64, 127 * 64]);
    process.background.stop.cancel();
}
