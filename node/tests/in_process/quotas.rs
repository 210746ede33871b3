//! Tests quotas and low disk space: which requests are refused, and which are still served.

use std::{
    slice,
    sync::{Arc, Mutex},
    time::Duration,
};

use jangbu_ledger::{CreateAccountStatus, CreateTransferStatus, TransferFlags};
use jangbu_node::{Environment, NodeConfig};
use jangbu_proto::{
    cluster::v1::{ListQuotasRequest, Quota, Resource, SetQuotaRequest, TakeSnapshotRequest},
    convert,
    jangbu::v1::{Account, CreateAccountsRequest, CreateTransfersRequest, Transfer},
    reason::{LOW_DISK_SPACE, OUTCOME_UNKNOWN, QUOTA_EXCEEDED},
};
use jangbu_raft_store::blocking::{Lane, Work};
use serde_json::json;
use tonic::{Code, Request};

use crate::{
    harness::{Cluster, intercepted, payment, reason, slow_elections, uint, until},
    transactions::{legs_of_one, linked, step, with_legs},
};

/// The names of the statuses, or the reason of the error.
pub type Outcome = Result<Vec<&'static str>, String>;

impl Cluster {
    /// Sets a quota through the last node, and waits until all have applied it.
    pub async fn set_quota(&self, resource: Resource, ledger: Option<u32>, max: u64) {
        self.set_quota_at(self.nodes.len() as u64, resource, ledger, max).await;
        self.until_equal().await;
    }

    async fn set_quota_at(&self, id: u64, resource: Resource, ledger: Option<u32>, max: u64) {
        let quota = Some(Quota { resource: resource.into(), ledger, max: Some(max) });
        self.operator(id).await.set_quota(SetQuotaRequest { quota }).await.expect("it is set");
    }

    /// Creates accounts, given by id and ledger.
    pub async fn accounts(&self, id: u64, accounts: &[(u128, u32)]) -> Outcome {
        let account = |&(id, ledger): &(u128, u32)| Account { id: uint(id), ledger, code: 1, ..Account::default() };
        let request = CreateAccountsRequest { accounts: accounts.iter().map(account).collect() };
        let reply = self.ledger(id).await.create_accounts(request).await.map_err(|status| reason(&status))?;
        let results = reply.into_inner().results;
        Ok(results.iter().map(|result| CreateAccountStatus::from_code(result.status).unwrap().name()).collect())
    }

    pub async fn transfers(&self, id: u64, transfers: &[Transfer]) -> Outcome {
        let request = CreateTransfersRequest { transfers: transfers.to_vec() };
        let reply = self.ledger(id).await.create_transfers(request).await.map_err(|status| reason(&status))?;
        let results = reply.into_inner().results;
        Ok(results.iter().map(|result| CreateTransferStatus::from_code(result.status).unwrap().name()).collect())
    }
}

pub fn hold(id: u128) -> Transfer {
    Transfer { flags: TransferFlags::PENDING.0.into(), timeout: 3_600, ..payment(id, 1) }
}

pub fn post(id: u128, pending_id: u128) -> Transfer {
    Transfer { flags: TransferFlags::POST_PENDING_TRANSFER.0.into(), pending_id: uint(pending_id), ..payment(id, 1) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_ledger_leaves_room_for_others_and_a_raised_quota_applies_at_once() {
    let cluster = Cluster::adjusted(3, slow_elections).await;
    let follower = cluster.a_follower().await;
    cluster.open_accounts().await;
    cluster.set_quota(Resource::Accounts, Some(0), 3).await;
    cluster.set_quota(Resource::Accounts, None, 5).await;
    cluster.set_quota(Resource::Ledgers, None, 2).await;
    assert_eq!(
        cluster.accounts(follower, &[(3, 1), (4, 1), (1, 1)]).await.unwrap(),
        ["created", "quota_exceeded", "exists"]
    );
    cluster.until_equal().await;
    let applied = cluster.status(follower).await.unwrap().applied_index;
    assert_eq!(cluster.accounts(follower, &[(4, 1)]).await.unwrap_err(), QUOTA_EXCEEDED);
    assert_eq!(cluster.status(follower).await.unwrap().applied_index, applied, "a refusal writes nothing");
    assert_eq!(cluster.transfers(follower, &[payment(1, 1), hold(2)]).await.unwrap(), ["created", "created"]);

    let statuses = cluster.accounts(follower, &[(10, 2), (20, 3), (11, 2), (12, 2)]).await.unwrap();
    assert_eq!(statuses, ["created", "quota_exceeded", "created", "quota_exceeded"]);
    cluster.until_equal().await;
    let metrics = cluster.get(follower, "/metrics").await;
    let ratios =
        metrics.lines().filter(|line| line.starts_with("jangbu_quota_usage_ratio") && line.contains("accounts"));
    assert_eq!(ratios.filter(|line| line.ends_with(" 1.0")).count(), 2, "{metrics}");

    cluster.set_quota(Resource::Accounts, None, 6).await;
    assert_eq!(cluster.accounts(follower, &[(4, 1)]).await.unwrap_err(), QUOTA_EXCEEDED);
    cluster.set_quota(Resource::Accounts, Some(1), 4).await;
    assert_eq!(cluster.accounts(follower, &[(4, 1)]).await.unwrap(), ["created"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pending_quota_refuses_only_new_pending_transfers_also_after_a_restart() {
    let mut cluster = Cluster::with_accounts(1).await;
    cluster.set_quota(Resource::Pendings, Some(1), 2).await;
    let burnt = Transfer { debit_account_id: uint(9), ..hold(3) };
    assert_eq!(cluster.transfers(1, slice::from_ref(&burnt)).await.unwrap(), ["debit_account_not_found"]);
    assert_eq!(cluster.transfers(1, &[hold(1), hold(2)]).await.unwrap(), ["created", "created"]);
    cluster.operator(1).await.take_snapshot(TakeSnapshotRequest {}).await.unwrap();
    cluster.stop(1).await;
    cluster.start(1).await;
    cluster.until_ready(1).await;

    let quotas = cluster.operator(1).await.list_quotas(ListQuotasRequest {}).await.unwrap().into_inner().quotas;
    let set = quotas.iter().find(|usage| !usage.is_default).unwrap();
    assert_eq!((set.used, set.quota.unwrap().max), (2, Some(2)));
    let request = CreateTransfersRequest { transfers: vec![hold(4)] };
    let refused = cluster.ledger(1).await.create_transfers(request).await.unwrap_err();
    assert_eq!((refused.code(), reason(&refused).as_str()), (Code::FailedPrecondition, QUOTA_EXCEEDED));
    assert_eq!(cluster.transfers(1, &[hold(1), burnt]).await.unwrap(), ["exists", "id_already_failed"]);
    let of_another_ledger = Transfer { ledger: 2, ..hold(5) };
    let without_timeout = Transfer { timeout: 0, ..hold(6) };
    let statuses = cluster.transfers(1, &[of_another_ledger, without_timeout]).await.unwrap();
    assert_eq!(statuses, ["transfer_must_have_the_same_ledger_as_accounts", "created"]);
    let linked = Transfer { flags: TransferFlags::LINKED.0.into(), ..payment(7, 1) };
    let statuses = cluster.transfers(1, &[linked.clone(), hold(4), post(8, 1), payment(9, 1)]).await.unwrap();
    assert_eq!(statuses, ["linked_event_failed", "quota_exceeded", "created", "created"]);
    assert_eq!(
        cluster.transfers(1, &[linked, hold(4)]).await.unwrap(),
        ["created", "created"],
        "the post has made room"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_counts_its_sources_against_the_quota_and_its_retry_counts_nothing() {
    let cluster = Cluster::with_accounts(1).await;
    cluster.set_quota(Resource::Pendings, Some(1), 3).await;
    let hold = |id, sources_count| {
        let mut body = legs_of_one(sources_count);
        body["hold"] = json!({"timeout": 3_600});
        step(id, "hold", body)
    };
    let capture = |id| step(id, "capture", json!({"all": true}));

    let statuses = cluster.steps(1, &[hold("a", 2), hold("b", 2), hold("a", 2), capture("b"), hold("c", 1)]).await;
    assert_eq!(statuses.unwrap(), ["created", "quota_exceeded", "exists", "quota_exceeded", "created"]);
    assert_eq!(cluster.steps(1, &[hold("b", 2)]).await.unwrap_err(), QUOTA_EXCEEDED);
    let results = cluster.step_results(1, &[hold("b", 2), with_legs(hold("a", 2)), hold("c", 1)]).await.unwrap();
    assert_eq!(Vec::from_iter(results.iter().map(|result| result.legs.len())), [0, 2, 0]);
    let statuses = cluster.steps(1, &[hold("a", 2), hold("c", 9), capture("a")]).await;
    assert_eq!(statuses.unwrap(), ["exists", "exists_with_different_body", "created"]);

    let statuses = cluster.steps(1, &[hold("b", 2), capture("b")]).await;
    assert_eq!(statuses.unwrap(), ["created", "created"], "the quota has used up no attempt");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_refuses_a_whole_group_which_then_takes_no_room() {
    let cluster = Cluster::with_accounts(1).await;
    cluster.set_quota(Resource::Pendings, Some(1), 2).await;
    let hold = |id| {
        let mut body = legs_of_one(1);
        body["hold"] = json!({"timeout": 3_600});
        step(id, "hold", body)
    };
    let void = |id| step(id, "void", json!({}));
    let refused_by_the_rules = [linked(hold("x")), void("absent")];
    assert_eq!(cluster.steps(1, &refused_by_the_rules).await.unwrap(), ["transaction_not_found"; 2]);

    let two_groups = [linked(hold("a")), linked(hold("b")), hold("c"), linked(hold("d")), hold("e")];
    let statuses = cluster.steps(1, &two_groups).await.unwrap();
    assert_eq!(statuses, ["quota_exceeded", "quota_exceeded", "quota_exceeded", "created", "created"]);
    assert_eq!(cluster.steps(1, &[linked(void("d")), hold("f")]).await.unwrap_err(), QUOTA_EXCEEDED);

    // A group that has an answer gets it, although the quota is used up.
    assert_eq!(cluster.steps(1, &two_groups[3..]).await.unwrap(), ["exists"; 2]);
    assert_eq!(cluster.steps(1, &[linked(hold("a")), hold("e")]).await.unwrap(), ["step_already_booked"; 2]);
    assert_eq!(cluster.steps(1, &refused_by_the_rules).await.unwrap(), ["transaction_not_found"; 2]);
}

/// Holds back the disk reads of a state machine while it has a queue.
pub fn hold_back(held: &Mutex<Option<Vec<Work>>>, lane: Lane, work: Work) -> Option<Work> {
    match &mut *held.lock().unwrap() {
        Some(held) if lane == Lane::Apply => {
            held.push(work);
            None
        }
        _ => Some(work),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_follower_does_not_refuse_an_id_that_exists() {
    let gates: [Arc<Mutex<Option<Vec<Work>>>>; 3] = Default::default();
    let kept = gates.clone();
    let world = move |id: u64| {
        let held = kept[id as usize - 1].clone();
        intercepted(Environment::production(), move |lane, work| hold_back(&held, lane, work))
    };
    let cluster = Cluster::in_environments(3, slow_elections, world).await;
    let leader = cluster.leader(1).await;
    let follower = cluster.a_follower().await;
    cluster.open_accounts().await;
    cluster.pay(leader, 1, 1).await;
    cluster.until_equal().await;
    cluster.operator(follower).await.take_snapshot(TakeSnapshotRequest {}).await.unwrap();
    cluster.set_quota(Resource::Pendings, None, 0).await;
    // The follower reads the repeated id from its disk, and applies nothing from there on.
    let gate = &gates[follower as usize - 1];
    *gate.lock().unwrap() = Some(Vec::new());
    cluster.pay(leader, 1, 1).await;
    cluster.set_quota_at(leader, Resource::Pendings, None, 1).await;
    assert_eq!(cluster.transfers(leader, &[hold(2)]).await.unwrap(), ["created"]);

    let mut retry = Request::new(CreateTransfersRequest { transfers: vec![hold(2)] });
    retry.set_timeout(Duration::from_millis(300));
    let unanswered = cluster.ledger(follower).await.create_transfers(retry).await.unwrap_err();
    assert_ne!(reason(&unanswered), QUOTA_EXCEEDED);

    // A step without legs doesn't wait for the follower's replica.
    assert_eq!(cluster.steps(follower, &[step("b", "pay", legs_of_one(1))]).await.unwrap(), ["created"]);

    // The leader books this step, but the follower can't read its legs.
    let steps = [with_legs(step("a", "pay", legs_of_one(1)))];
    let mut payment = Request::new(convert::steps_to_wire(&steps));
    payment.set_timeout(Duration::from_millis(500));
    let unanswered = cluster.ledger(follower).await.create_transaction_steps(payment).await.unwrap_err();
    if cluster.steps(leader, &steps).await.unwrap() == ["exists"] {
        // On a busy machine the client's own timer may end the call first.
        assert!(reason(&unanswered) == OUTCOME_UNKNOWN || unanswered.code() == Code::Cancelled, "{unanswered}");
    }

    let held = gate.lock().unwrap().take();
    held.into_iter().flatten().for_each(|work| work());
    assert_eq!(cluster.transfers(follower, &[hold(2)]).await.unwrap(), ["exists"]);
}

/// The disks of nodes 1 to `LOW` count as low.
fn low_disks<const LOW: u64>(config: &mut NodeConfig) {
    slow_elections(config);
    config.storage.digest_interval_ms = 100;
    config.storage.disk_free_bytes_min = Some(if config.node_id <= LOW { u64::MAX } else { 0 });
}

#[tokio::test(flavor = "multi_thread")]
async fn low_disk_space_refuses_new_transfers_only_while_no_quorum_has_any() {
    let mut cluster = Cluster::adjusted(3, low_disks::<1>).await;
    cluster.open_accounts().await;
    assert_eq!(cluster.transfers(1, &[payment(1, 1), hold(2)]).await.unwrap(), ["created", "created"]);
    cluster.accounts(1, &[(9, 1)]).await.unwrap();
    let flags = TransferFlags::PENDING.with(TransferFlags::CLOSING_CREDIT).0.into();
    let closing = Transfer { flags, credit_account_id: uint(9), ..payment(6, 0) };
    assert_eq!(cluster.transfers(1, &[closing]).await.unwrap(), ["created"]);
    let restart_node_2 = async |cluster: &mut Cluster, adjust: fn(&mut NodeConfig), is_refused: bool| {
        cluster.adjust = adjust;
        cluster.stop(2).await;
        cluster.start(2).await;
        // The rules refuse it if it is admitted, and it leaves no trace.
        let probe = [Transfer { code: 0, ..payment(99, 1) }];
        let expected = if is_refused { Err(LOW_DISK_SPACE.to_owned()) } else { Ok(vec!["code_must_not_be_zero"]) };
        until(async || cluster.transfers(3, &probe).await, |outcome: &Outcome| *outcome == expected).await;
    };
    restart_node_2(&mut cluster, low_disks::<2>, true).await;
    assert_eq!(cluster.accounts(3, &[(3, 1)]).await.unwrap_err(), LOW_DISK_SPACE);
    let statuses = cluster.transfers(3, &[payment(1, 1), payment(3, 1), post(4, 2), post(5, 77)]).await.unwrap();
    assert_eq!(statuses, ["exists", "low_disk_space", "created", "low_disk_space"]);
    let resolve = |id, flags: TransferFlags| Transfer {
        id: uint(id),
        pending_id: uint(6),
        flags: flags.0.into(),
        amount: uint(0),
        ..Transfer::default()
    };
    let of_another_ledger = Transfer { ledger: 2, ..resolve(7, TransferFlags::POST_PENDING_TRANSFER) };
    assert_eq!(cluster.transfers(3, &[of_another_ledger]).await.unwrap(), ["pending_transfer_has_different_ledger"]);
    let both = [resolve(7, TransferFlags::POST_PENDING_TRANSFER), resolve(8, TransferFlags::VOID_PENDING_TRANSFER)];
    assert_eq!(cluster.transfers(3, &both).await.unwrap(), ["low_disk_space", "created"], "the post would burn its id");
    assert_eq!(cluster.paid(3, None).await.unwrap(), 2);
    cluster.set_quota(Resource::Accounts, None, 100).await;
    restart_node_2(&mut cluster, low_disks::<1>, false).await;
    assert_eq!(cluster.transfers(3, &[payment(3, 1)]).await.unwrap(), ["created"]);
}
