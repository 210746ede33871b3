//! `jangbu verify` while the log moves, at a fake node: real traffic can't be made to end between two calls.

use std::{
    slice,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use jangbu_proto::cluster::v1::{StatusReply, VerifyReply, VerifyRequest};
use prost::Message as _;
use tokio::net::{TcpListener, TcpStream};
use tonic::Status;

use crate::{
    command::json_standalone,
    hostile_clients::framed,
    interrupted_changes::{answered, status},
};

const LAST_INDEX: u64 = 10;

#[tokio::test(flavor = "multi_thread")]
async fn traffic_that_ends_during_a_verification_raises_no_alarm() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("there are ports");
    let address = listener.local_addr().expect("it is bound").to_string();
    let status = status(1, slice::from_ref(&address));
    let applied = Arc::new(AtomicU64::new(5));
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(serve(connection, status.clone(), applied.clone()));
        }
    });
    assert_eq!(json_standalone(&["verify", "--endpoints", &address])["replicas"]["log_index"], LAST_INDEX);
}

/// The last entries are applied just before the first verification.
async fn serve(connection: TcpStream, status: StatusReply, applied: Arc<AtomicU64>) {
    let mut calls = h2::server::handshake(connection).await.expect("it is HTTP/2");
    while let Some(Ok((mut request, mut respond))) = calls.accept().await {
        let status = status.clone();
        let applied = applied.clone();
        tokio::spawn(async move {
            let message = request.body_mut().data().await.expect("a message")?;
            if request.uri().path().ends_with("/Status") {
                return answered(&mut respond, framed(&StatusReply { applied_index: applied.load(SeqCst), ..status }));
            }
            applied.store(LAST_INDEX, SeqCst);
            let log_index = VerifyRequest::decode(&message[5..]).expect("it is whole").log_index;
            let refusal = match log_index {
                LAST_INDEX => return answered(&mut respond, framed(&VerifyReply { log_index, ..Default::default() })),
                ..LAST_INDEX => Status::failed_precondition("the state is no longer available"),
                _ => Status::unavailable("it isn't applied yet"),
            };
            respond.send_response(refusal.into_http(), true).map(drop)
        });
    }
}
