//! Tests administrative actions, such as revoking tokens, upgrading and draining nodes, and checks that their audit
//! trail is replicated to every node.

use std::time::Duration;

use futures_util::future::join_all;
use jangbu_proto::audit_chain;
use jangbu_proto::cluster::v1::{
    AdminCommand, AuditRecord, AuditRequest, CreateTokenRequest, DrainRequest, FinalizeUpgradeRequest,
    ListTokensRequest, MoveLeaderRequest, RecordBackupRequest, RevokeTokenRequest, Role, SetQuotaRequest,
    TakeSnapshotRequest, Token, admin_command::Command,
};
use jangbu_raft_store::control::VERSION_MAX;
use prost::Message as _;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::harness::{CREATED, Cluster, PATIENCE, long_leases, pay_once, reason, slow_elections, until};

async fn trail(cluster: &Cluster, id: u64) -> Vec<AuditRecord> {
    let reply = cluster.operator(id).await.audit(AuditRequest { from_number: 1, limit: 1_000 }).await.unwrap();
    let reply = reply.into_inner();
    let end = audit_chain::verify((0, vec![0; 32]), &reply.records).expect("the chain is whole");
    assert_eq!(end, (reply.records_count, reply.last_hash.to_vec()));
    reply.records
}

/// Waits until a node has so many records.
async fn trail_of(cluster: &Cluster, id: u64, count: usize) -> Vec<AuditRecord> {
    until(async || trail(cluster, id).await.len(), |length: &usize| *length >= count).await;
    trail(cluster, id).await
}

/// Action and outcome, of notes; what else there is by its name.
fn told(record: &AuditRecord) -> (String, String) {
    match AdminCommand::decode(&record.command[..]).unwrap().command.unwrap() {
        Command::Note(note) => (note.action, note.outcome),
        Command::RaiseVersion(raise) => ("upgrade finalize".into(), raise.version.to_string()),
        Command::CreateToken(create) => ("token create".into(), create.token.unwrap().token_id),
        Command::RevokeToken(revoke) => ("token revoke".into(), revoke.token_id),
        Command::SetQuota(quota) => ("quota set".into(), quota.max().to_string()),
        Command::ChangeSuspension(_) => ("suspension".into(), String::new()),
        Command::DeclareLedger(declare) => ("ledger apply".into(), declare.declaration.unwrap().name),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_trail_is_replicated_and_survives_restarts_and_snapshots() {
    let mut cluster = Cluster::adjusted(3, slow_elections).await;
    cluster.open_accounts().await;
    let status = cluster.status(1).await.unwrap();
    assert_eq!((status.cluster_version, status.cluster_version_max), (VERSION_MAX, VERSION_MAX), "a new one is new");

    let follower = cluster.a_follower().await;
    cluster.operator(follower).await.move_leader(MoveLeaderRequest { node_id: follower }).await.unwrap();
    cluster.until(1, "it knows the new leader", |status| status.leader_id == follower).await;
    cluster.operator(1).await.move_leader(MoveLeaderRequest { node_id: 99 }).await.unwrap_err();
    let records = trail_of(&cluster, 1, 5).await;
    let acts: Vec<(String, String)> = records.iter().map(told).collect();
    assert_eq!(acts[0], ("cluster init".into(), "done".into()));
    assert_eq!(acts[1], ("leader move".into(), String::new()), "asked for, before it is done");
    assert_eq!(acts[2], ("leader move".into(), "done".into()), "recorded by the next leader, at the word of this one");
    assert!(acts.contains(&("leader move".into(), "node 99 isn't a voter".into())), "{acts:?}");

    // Flushed, or only in the log: both come back.
    cluster.operator(1).await.take_snapshot(TakeSnapshotRequest {}).await.unwrap();
    for id in 1..=3 {
        cluster.stop(id).await;
        cluster.start(id).await;
        cluster.until_ready(id).await;
    }
    for id in 1..=3 {
        let now = trail_of(&cluster, id, records.len()).await;
        assert_eq!(now[..records.len()], records[..], "node {id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_known_and_revoked_on_every_node() {
    let cluster = Cluster::of(3).await;
    let token = Token {
        token_id: "shop-1".into(),
        secret_hash: vec![7; 32].into(),
        role: Role::Writer.into(),
        ledgers: vec![1],
        ..Token::default()
    };
    let create = CreateTokenRequest { token: Some(token) };
    cluster.operator(1).await.create_token(create.clone()).await.unwrap();
    let refused = cluster.operator(2).await.create_token(create).await.unwrap_err();
    assert_eq!((refused.code(), reason(&refused).as_str()), (Code::FailedPrecondition, "REFUSED"), "made once");
    cluster.operator(3).await.revoke_token(RevokeTokenRequest { token_id: "shop-1".into() }).await.unwrap();
    for id in 1..=3 {
        trail_of(&cluster, id, 3).await;
        let tokens = cluster.operator(id).await.list_tokens(ListTokensRequest {}).await.unwrap().into_inner().tokens;
        assert!(matches!(&tokens[..], [token] if token.token_id == "shop-1" && token.revoked_at > 0), "{tokens:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_refused_and_concurrently_repeated_commands_leave_no_record() {
    let cluster = Cluster::of(1).await;
    let before = trail(&cluster, 1).await.len();
    let operator = cluster.operator(1).await;
    let create = async |token: Token| operator.clone().create_token(CreateTokenRequest { token: Some(token) }).await;
    let revoke = async |id: &str| operator.clone().revoke_token(RevokeTokenRequest { token_id: id.into() }).await;
    let secret_hash = vec![7; 32].into();
    let role = Role::Writer.into();
    let token = Token { token_id: "shop".into(), secret_hash, role, ..Token::default() };
    for malformed in [
        create(Token { token_id: "x".repeat(9_000), ..token.clone() }).await,
        create(Token { secret_hash: vec![7; 9_000].into(), ..token.clone() }).await,
        revoke("a\nb").await,
        operator.clone().record_backup(RecordBackupRequest { log_index: 1, location: "a\nb".into() }).await,
    ] {
        assert_eq!(malformed.unwrap_err().code(), Code::InvalidArgument);
    }
    assert_eq!(reason(&revoke("shop").await.unwrap_err()), "REFUSED");
    assert_eq!(reason(&operator.clone().set_quota(SetQuotaRequest { quota: None }).await.unwrap_err()), "REFUSED");
    let created = join_all((0..20).map(|_| create(token.clone()))).await;
    let revoked = join_all((0..20).map(|_| revoke("shop"))).await;
    assert_eq!([created, revoked].map(|answers| answers.iter().flatten().count()), [1, 1]);
    assert_eq!(trail(&cluster, 1).await.len(), before + 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_needs_all_nodes_and_can_be_rolled_back_until_finalized() {
    let mut cluster = Cluster::adjusted(3, |config| config.limits.cluster_version_max = 1).await;
    cluster.open_accounts().await;
    cluster.pay(1, 1, 10).await;
    let restart = async |cluster: &mut Cluster, id: u64| {
        cluster.stop(id).await;
        cluster.start(id).await;
        cluster.until_ready(id).await;
    };
    let finalize = FinalizeUpgradeRequest { dry_run: false };

    // Two of three on the new binary, one still on the old one.
    cluster.adjust = |config| config.limits.cluster_version_max = if config.node_id == 3 { 1 } else { VERSION_MAX };
    restart(&mut cluster, 1).await;
    restart(&mut cluster, 2).await;
    cluster.pay(2, 2, 10).await;
    let told = cluster.operator(1).await.finalize_upgrade(finalize).await.unwrap().into_inner();
    assert_eq!((told.version_before, told.version), (1, 1), "node 3 does not know more");
    let token = CreateTokenRequest { token: Some(Token { token_id: "x".into(), ..Token::default() }) };
    let refused = cluster.operator(1).await.create_token(token).await.unwrap_err();
    assert_eq!((refused.code(), reason(&refused).as_str()), (Code::FailedPrecondition, "WRONG_VERSION"));

    // Back, with everything that was written meanwhile; and forth again, all of them.
    cluster.adjust = |config| config.limits.cluster_version_max = 1;
    restart(&mut cluster, 1).await;
    cluster.pay(1, 3, 10).await;
    cluster.adjust = |_| {};
    for id in 1..=3 {
        restart(&mut cluster, id).await;
    }
    let dry = cluster.operator(2).await.finalize_upgrade(FinalizeUpgradeRequest { dry_run: true }).await.unwrap();
    assert_eq!((dry.get_ref().version_before, dry.get_ref().version), (1, VERSION_MAX));
    assert_eq!(cluster.status(2).await.unwrap().cluster_version, 1, "a dry run changes nothing");
    cluster.operator(2).await.finalize_upgrade(finalize).await.unwrap();
    cluster.operator(2).await.finalize_upgrade(finalize).await.expect("asking again is not an error");
    for id in 1..=3 {
        cluster.until(id, "it is raised", |status| status.cluster_version == VERSION_MAX).await;
    }
    cluster.pay(3, 4, 10).await;

    // A rollback is impossible now: the old binary does not serve with what it can't understand.
    cluster.stop(3).await;
    cluster.adjust = |config| config.limits.cluster_version_max = if config.node_id == 3 { 1 } else { VERSION_MAX };
    cluster.start_and_end(3).await;
    cluster.adjust = |_| {};
    cluster.start(3).await;
    cluster.until_ready(3).await;
    assert_eq!(cluster.paid(3, None).await.unwrap(), 40);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_drains_without_errors_and_can_lead_after_an_undrain() {
    let cluster = Cluster::adjusted(3, slow_elections).await;
    cluster.open_accounts().await;
    let leader = cluster.leader(1).await;
    // Callers that never retry, one at the leader itself.
    let done = CancellationToken::new();
    let mut paying = Vec::new();
    for through in 1..=3 {
        let mut ledger = cluster.ledger(through).await;
        let stop = done.clone();
        paying.push(tokio::spawn(async move {
            let mut paid = 0;
            while !stop.is_cancelled() {
                let id = u128::from(through) << 64 | (paid + 1);
                let reply = pay_once(&mut ledger, id, 1).await.expect("a drain is not noticed");
                assert_eq!(reply.results[0].status, CREATED);
                paid += 1;
            }
            paid
        }));
    }
    let drained = cluster.operator(leader).await.drain(DrainRequest { undrain: false }).await.unwrap().into_inner();
    assert!(drained.led && drained.leader_id != leader, "{drained:?}");
    let status = cluster.until(leader, "it says so", |status| !status.ready).await;
    assert!(status.draining && status.not_ready_because == "it is draining", "{status:?}");
    // Elected again, it hands over again.
    cluster.operator(leader).await.move_leader(MoveLeaderRequest { node_id: leader }).await.ok();
    cluster.until(leader, "another leads", |status| status.leader_id != 0 && status.leader_id != leader).await;

    cluster.operator(leader).await.drain(DrainRequest { undrain: true }).await.unwrap();
    cluster.until_ready(leader).await;
    let again = async {
        let back = MoveLeaderRequest { node_id: leader };
        // The new leader may have yet to hear how far this one is.
        while cluster.operator(leader).await.move_leader(back).await.is_err() {}
    };
    timeout(PATIENCE, again).await.expect("it leads again");
    done.cancel();
    let mut paid = 0;
    for caller in paying {
        paid += caller.await.unwrap();
    }
    assert_eq!(cluster.paid(1, None).await.unwrap(), paid);
}

#[tokio::test(flavor = "multi_thread")]
async fn drained_nodes_do_not_pass_the_leadership_to_each_other() {
    let cluster = Cluster::adjusted(3, long_leases).await;
    let leader = cluster.leader(1).await;
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.operator(id).await.drain(DrainRequest { undrain: false }).await.unwrap();
    }
    let term = cluster.status(leader).await.unwrap().term;
    let mut drain = tonic::Request::new(DrainRequest { undrain: false });
    drain.set_timeout(Duration::from_secs(2));
    cluster.operator(leader).await.drain(drain).await.expect_err("no voter is fitter");
    assert_eq!(cluster.status(leader).await.unwrap().term, term);
}

#[tokio::test(flavor = "multi_thread")]
async fn actions_on_one_node_are_audited_with_the_callers_address() {
    let cluster = Cluster::of(3).await;
    let follower = cluster.a_follower().await;
    let leader = cluster.leader(1).await;
    cluster.operator(follower).await.drain(DrainRequest { undrain: false }).await.unwrap();
    cluster.operator(follower).await.drain(DrainRequest { undrain: true }).await.unwrap();
    cluster.operator(follower).await.take_snapshot(TakeSnapshotRequest {}).await.unwrap();
    cluster.operator(leader).await.drain(DrainRequest { undrain: false }).await.unwrap();
    // The first record is that of `cluster init`.
    let records = &trail_of(&cluster, 1, 9).await[1..];
    let acts: Vec<(String, String)> = records.iter().map(told).collect();
    let of = |action: &str, outcome: &str| (action.to_owned(), outcome.to_owned());
    let done = ["node drain", "node undrain", "snapshot", "node drain"];
    let wanted: Vec<_> = done.into_iter().flat_map(|action| [of(action, ""), of(action, "done")]).collect();
    assert_eq!(acts, wanted);
    for (record, node_id) in records.iter().zip([follower; 6].into_iter().chain([leader; 2])) {
        let command = AdminCommand::decode(&record.command[..]).unwrap();
        assert_eq!((command.node_id, command.address.as_str()), (node_id, "127.0.0.1"), "{command:?}");
    }
}
