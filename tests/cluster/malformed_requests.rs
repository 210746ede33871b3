//! Malformed requests: refused without an effect on other requests.
//!
//! Not here: that each refusal names its field (`node/tests/in_process/refusals.rs`).

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use jangbu_ledger::{AccountFlags, CreateAccountStatus, CreateTransferStatus, Transfer};
use jangbu_proto::{
    cluster::v1::{AddMemberRequest, InitializeRequest, MoveLeaderRequest, PromoteMemberRequest, RemoveMemberRequest},
    convert,
    jangbu::v1 as wire,
};
use jangbu_tests::{Cluster, History, Settings, Workload, check_history, open_accounts, payment};
use tonic::Code;

#[tokio::test(flavor = "multi_thread")]
async fn every_operator_call_refuses_malformed_input() {
    let mut cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    open_accounts(&cluster, 1).await;
    let mut operator = cluster.client(1).operator();

    macro_rules! refuses {
        ($call:ident, $code:expr, $request:expr) => {
            let refused = operator.$call($request).await.err();
            let refused = refused.unwrap_or_else(|| panic!("{} took what makes no sense", stringify!($call)));
            assert_eq!(refused.code(), $code, "{}: {refused}", stringify!($call));
        };
    }
    refuses!(
        initialize,
        Code::FailedPrecondition,
        InitializeRequest { peer_addresses: vec![cluster.node(1).addresses.peer.clone()], ..Default::default() }
    );
    refuses!(add_member, Code::InvalidArgument, AddMemberRequest { peer_addresses: vec!["nowhere".into()] });
    refuses!(promote_member, Code::FailedPrecondition, PromoteMemberRequest { node_ids: vec![99] });
    refuses!(remove_member, Code::FailedPrecondition, RemoveMemberRequest { node_id: 99, force: false });
    refuses!(move_leader, Code::FailedPrecondition, MoveLeaderRequest { node_id: 99 });
    check_history(&mut cluster, &History::default()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_flag_gets_a_status_and_affects_no_other_event() {
    let mut cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    open_accounts(&cluster, 1).await;
    let history = History::default();
    let good = payment(7);
    let strange = Transfer { flags: jangbu_ledger::TransferFlags(1 << 9), ..payment(8) };
    history.asked(&good);
    history.asked(&strange);
    let reply =
        cluster.client(1).create_transfers(&[strange.clone(), good.clone()], Duration::from_secs(5)).await.unwrap();
    assert_eq!(reply.results[0].status, CreateTransferStatus::ReservedFlag.code());
    assert_eq!(reply.results[1].status, CreateTransferStatus::Created.code());
    history.answered(strange.id, CreateTransferStatus::ReservedFlag, 0);
    history.answered(good.id, CreateTransferStatus::Created, reply.results[1].timestamp);

    let account = jangbu_ledger::Account {
        id: jangbu_ledger::AccountId(500),
        ledger: 1,
        code: 1,
        flags: AccountFlags(1 << 6),
        ..Default::default()
    };
    let reply = cluster.client(1).create_accounts(&[account], Duration::from_secs(5)).await.unwrap();
    assert_eq!(reply.results[0].status, CreateAccountStatus::ReservedFlag.code());
    check_history(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_message_is_refused_and_the_node_keeps_serving() {
    let mut cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    let workload = Workload::start(&cluster).await;
    let oversized = wire::SubmitRequest { records: Bytes::from(vec![0u8; 32 << 20]), ..Default::default() };
    let outcome = match cluster.client(1).ledger().submit(stream::iter([oversized])).await {
        Ok(replies) => replies.into_inner().next().await.expect("a refusal").err(),
        Err(status) => Some(status),
    };
    let refused = outcome.expect("32 MiB in one message are refused");
    assert!(matches!(refused.code(), Code::OutOfRange | Code::ResourceExhausted), "{refused}");

    let many = wire::CreateTransfersRequest { transfers: vec![convert::transfer_to_wire(&payment(1)); 200_000] };
    let refused = cluster.client(1).ledger().create_transfers(many).await.unwrap_err();
    assert!(matches!(refused.code(), Code::OutOfRange | Code::ResourceExhausted), "{refused}");
    workload.until_progress(50, "after the oversized messages").await;
    check_history(&mut cluster, &workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_on_any_port_is_harmless() {
    // In plain text, or the handshake would refuse it all, and none would reach HTTP/2.
    let mut cluster = Cluster::start_with(Settings { tls: false, ..Settings::default() }).await;
    let workload = Workload::start(&cluster).await;
    workload.until_progress(50, "before anything happens").await;

    let random: Vec<u8> = (0..64 << 10).map(|_| rand::random()).collect();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let garbage: [Vec<u8>; 7] = [
        random.clone(),
        vec![0; 64 << 10],
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(),
        // A preface, and then no HTTP/2 at all.
        [&preface[..], &random].concat(),
        // SETTINGS of a length that can't be.
        [&preface[..], &[0, 0, 5, 4, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5]].concat(),
        // A frame that claims 16 MiB.
        [&preface[..], &[0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 1]].concat(),
        // HEADERS whose compression makes no sense.
        [&preface[..], &[0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 4, 1, 5, 0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff]].concat(),
    ];
    for id in cluster.ids() {
        let addresses = cluster.node(id).addresses.clone();
        for address in [addresses.client, addresses.peer, addresses.metrics, addresses.api] {
            for bytes in &garbage {
                shout(&address, bytes);
            }
        }
    }
    workload.until_progress(100, "after the garbage").await;
    for id in cluster.ids() {
        assert!(cluster.node_mut(id).runs(), "node {id} is gone");
    }
    check_history(&mut cluster, &workload.stop().await).await;
}

/// Sends `bytes` to a port, and reads the response, if there is one.
fn shout(address: &str, bytes: &[u8]) {
    let mut connection = TcpStream::connect(address).expect("the port is open");
    // Errors are welcome here: the other end may close at any moment.
    let _ = connection.set_read_timeout(Some(Duration::from_millis(100)));
    let _ = connection.write_all(bytes);
    let _ = connection.read(&mut [0; 1024]);
}
