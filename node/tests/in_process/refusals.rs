//! Tests that malformed requests, oversized requests and excess load are refused.

use std::time::Duration;

use jangbu_node::NodeConfig;
use jangbu_proto::{
    batch::EVENTS_MAX,
    jangbu::v1::{self as wire, CreateTransfersRequest, Transfer},
    reason::details,
};
use tokio::task::JoinSet;
use tonic::{Code, Request, Status};

use crate::harness::{CREATED, Cluster, PATIENCE, payment, reason, uint, until};

/// The refused field of a call that must be refused.
macro_rules! field {
    ($ledger:ident . $call:ident ( $request:expr )) => {
        refused_field($ledger.$call($request).await.map(|_| ()))
    };
}

fn refused_field(answer: Result<(), Status>) -> String {
    let status = answer.expect_err("it must be refused");
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    details(&status).field.expect("the field is named").field
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_request_names_its_field_on_every_call() {
    let cluster = Cluster::with_accounts(1).await;
    let mut ledger = cluster.ledger(1).await;
    let account = || wire::Account { ledger: 1, code: 1, ..Default::default() };
    let transfer = || Transfer { amount: Some(wire::Uint128::default()), ledger: 1, code: 1, ..Default::default() };
    let too_many = EVENTS_MAX + 1;

    macro_rules! refuses {
        ($call:ident, $field:literal, $request:expr) => {
            assert_eq!(field!(ledger.$call($request)), $field);
        };
    }

    use wire::CreateAccountsRequest as Accounts;
    refuses!(create_accounts, "accounts", Accounts { accounts: vec![] });
    refuses!(create_accounts, "accounts", Accounts { accounts: vec![account(); too_many] });
    refuses!(
        create_accounts,
        "accounts[0].code",
        Accounts { accounts: vec![wire::Account { code: 65_536, ..account() }] }
    );
    refuses!(
        create_accounts,
        "accounts[1].flags",
        Accounts { accounts: vec![account(), wire::Account { flags: 65_536, ..account() }] }
    );

    use wire::CreateTransfersRequest as Transfers;
    refuses!(create_transfers, "transfers", Transfers { transfers: vec![] });
    refuses!(
        create_transfers,
        "transfers[2].code",
        Transfers { transfers: vec![transfer(), transfer(), Transfer { code: u32::MAX, ..transfer() }] }
    );
    refuses!(
        create_transfers,
        "transfers[0].flags",
        Transfers { transfers: vec![Transfer { flags: u32::MAX, ..transfer() }] }
    );

    // At once, pending, posting, balancing.
    for flags in [0, 1 << 1, 1 << 2, 1 << 4, 1 << 5] {
        let unset = Transfer { amount: None, flags, ..transfer() };
        refuses!(create_transfers, "transfers[1].amount", Transfers { transfers: vec![transfer(), unset] });
    }

    let id = || wire::Uint128 { high: 0, low: 1 };
    refuses!(lookup_accounts, "ids", wire::LookupAccountsRequest::default());
    refuses!(lookup_accounts, "ids", wire::LookupAccountsRequest { ids: vec![id(); too_many], read: None });
    refuses!(lookup_transfers, "ids", wire::LookupTransfersRequest::default());
    refuses!(lookup_transfers, "ids", wire::LookupTransfersRequest { ids: vec![id(); too_many], read: None });
    for max_ms in [0, 3_600_001] {
        let consistency = wire::read_options::Consistency::BoundedStaleness(wire::BoundedStaleness { max_ms });
        let read = Some(wire::ReadOptions { consistency: Some(consistency) });
        refuses!(
            lookup_accounts,
            "read.bounded_staleness.max_ms",
            wire::LookupAccountsRequest { ids: vec![id()], read }
        );
    }

    let whole = || wire::AccountFilter { account_id: Some(id()), limit: 1, flags: 3, ..Default::default() };
    let of_account = |filter| wire::GetAccountTransfersRequest { filter, read: None };
    refuses!(get_account_transfers, "filter", of_account(None));
    refuses!(
        get_account_transfers,
        "filter.account_id",
        of_account(Some(wire::AccountFilter { account_id: None, ..whole() }))
    );
    refuses!(get_account_transfers, "filter.limit", of_account(Some(wire::AccountFilter { limit: 0, ..whole() })));
    refuses!(get_account_transfers, "filter.flags", of_account(Some(wire::AccountFilter { flags: 0, ..whole() })));
    refuses!(get_account_transfers, "filter.flags", of_account(Some(wire::AccountFilter { flags: 16 | 3, ..whole() })));
    refuses!(get_account_transfers, "filter.flags", of_account(Some(wire::AccountFilter { flags: 64 | 3, ..whole() })));
    refuses!(get_account_transfers, "filter.code", of_account(Some(wire::AccountFilter { code: 65_536, ..whole() })));
    refuses!(get_statement, "filter", wire::GetStatementRequest::default());
    refuses!(lookup_refusals, "ids", wire::LookupRefusalsRequest::default());
    refuses!(create_transfer, "transfer", wire::CreateTransferRequest::default());
    let balances = |filter| wire::GetAccountBalancesRequest { filter, read: None };
    refuses!(get_account_balances, "filter", balances(None));
    refuses!(
        get_account_balances,
        "filter.limit",
        balances(Some(wire::AccountFilter { limit: too_many as u32, ..whole() }))
    );
    refuses!(get_account_balances, "filter.limit", balances(Some(wire::AccountFilter { limit: 0, ..whole() })));

    let all = || wire::QueryFilter { limit: 1, ..Default::default() };
    let accounts = |filter| wire::QueryAccountsRequest { filter, read: None };
    refuses!(query_accounts, "filter", accounts(None));
    refuses!(query_accounts, "filter.limit", accounts(Some(wire::QueryFilter { limit: 0, ..all() })));
    refuses!(query_accounts, "filter.limit", accounts(Some(wire::QueryFilter { limit: too_many as u32, ..all() })));
    refuses!(query_accounts, "filter.flags", accounts(Some(wire::QueryFilter { flags: 2, ..all() })));
    let transfers = |filter| wire::QueryTransfersRequest { filter, read: None };
    refuses!(query_transfers, "filter", transfers(None));
    refuses!(query_transfers, "filter.limit", transfers(Some(wire::QueryFilter { limit: too_many as u32, ..all() })));
    refuses!(query_transfers, "filter.code", transfers(Some(wire::QueryFilter { code: 65_536, ..all() })));

    let events = |filter| wire::GetChangeEventsRequest { filter, read: None, wait_ms: 0 };
    refuses!(get_change_events, "filter", events(None));
    refuses!(get_change_events, "filter.limit", events(Some(wire::ChangeEventsFilter::default())));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_post_without_an_amount_is_refused_and_leaves_the_pending_transfer_open() {
    const PENDING: u32 = 1 << 1;
    const POST: u32 = 1 << 2;
    const VOID: u32 = 1 << 3;
    let cluster = Cluster::with_accounts(1).await;
    let ledger = cluster.ledger(1).await;
    let create = async |transfer: Transfer| {
        let request = CreateTransfersRequest { transfers: vec![transfer] };
        ledger.clone().create_transfers(request).await.map(|reply| reply.into_inner().results[0].status)
    };
    let resolving =
        |id, pending_id, flags| Transfer { id: uint(id), pending_id: uint(pending_id), flags, ..Transfer::default() };
    for id in 1..=3 {
        assert_eq!(create(Transfer { flags: PENDING, ..payment(id, 100) }).await.unwrap(), CREATED);
    }
    for unset in [resolving(11, 1, POST), Transfer { amount: None, ..payment(4, 1) }] {
        assert_eq!(refused_field(create(unset).await.map(|_| ())), "transfers[0].amount");
    }
    for (id, amount) in [(1, u128::MAX), (2, 0)] {
        let post = Transfer { amount: uint(amount), ..resolving(10 + id, id, POST) };
        assert_eq!(create(post).await.unwrap(), CREATED);
    }
    assert_eq!(create(resolving(13, 3, VOID)).await.unwrap(), CREATED, "a void releases all");
    assert_eq!(cluster.paid(1, None).await.unwrap(), 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_events_are_refused_and_as_many_as_allowed_are_not() {
    let cluster = Cluster::with_accounts(1).await;
    let mut ledger = cluster.ledger(1).await;
    let transfers = |count: u128| CreateTransfersRequest { transfers: (1..=count).map(|id| payment(id, 1)).collect() };
    assert_eq!(field!(ledger.create_transfers(transfers(8_190))), "transfers");
    let reply = ledger.create_transfers(transfers(8_189)).await.unwrap().into_inner();
    assert_eq!(reply.results.len(), 8_189);
    assert_eq!(cluster.paid(1, None).await.unwrap(), 8_189);
}

/// How many requests of [`large_request`] fit into the queue of [`small_queue`].
const QUEUED_MAX: u128 = 7;

/// Leaves room for few requests, and lets them wait for a leader.
fn small_queue(config: &mut NodeConfig) {
    config.limits.overload_control = false;
    config.limits.requests_bytes_max = 8 << 20;
    config.limits.queue_wait_ms_max = 60_000;
}

/// Returns a request of about 1 MB, which creates the account with this id.
fn large_request(id: u128, timeout: Duration) -> Request<wire::CreateAccountsRequest> {
    let account = wire::Account { id: uint(id), ledger: 1, code: 1, ..Default::default() };
    let mut request = Request::new(wire::CreateAccountsRequest { accounts: vec![account; 8_000] });
    request.set_timeout(timeout);
    request
}

impl Cluster {
    async fn until_queued(&self, count: u128) {
        until(async || self.metric(1, "jangbu_queue_requests").await, |queued| u128::from(*queued) == count).await;
    }

    /// Fills the queue of a node that has no leader. Dropping the result cancels the calls.
    async fn fill_queue(&self) -> JoinSet<Result<(), Status>> {
        let mut calls = JoinSet::new();
        for id in 100..100 + QUEUED_MAX {
            let mut ledger = self.ledger(1).await;
            calls.spawn(async move { ledger.create_accounts(large_request(id, PATIENCE)).await.map(drop) });
        }
        self.until_queued(QUEUED_MAX).await;
        calls
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn load_beyond_capacity_is_refused_with_a_retry_delay() {
    let cluster = Cluster::fresh(1, small_queue).await;
    let admitted = cluster.fill_queue().await;

    let status = cluster.ledger(1).await.create_accounts(large_request(1, PATIENCE)).await.unwrap_err();
    assert_eq!((status.code(), reason(&status).as_str()), (Code::ResourceExhausted, "OVERLOADED"), "{status:?}");
    assert!(details(&status).retry_after.is_some_and(|delay| !delay.is_zero()));

    let cluster = cluster.initialized().await;
    for outcome in admitted.join_all().await {
        outcome.expect("what was admitted is served");
    }
    // This fails if the refused request has created account 1.
    cluster.open_accounts().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_calls_free_capacity_although_no_leader_is_known() {
    let cluster = Cluster::fresh(1, small_queue).await;
    drop(cluster.fill_queue().await);
    cluster.until_queued(0).await;

    let request = large_request(1, Duration::from_millis(500));
    let status = cluster.ledger(1).await.create_accounts(request).await.unwrap_err();
    // On a busy machine the client's own timer may be faster than the node's response.
    if status.code() != Code::Cancelled {
        assert_eq!((status.code(), reason(&status).as_str()), (Code::Unavailable, "NO_LEADER"), "{status:?}");
    }
    cluster.until_queued(0).await;
}
