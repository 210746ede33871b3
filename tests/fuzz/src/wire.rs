//! Messages of clients and peers.

use bytes::Bytes;
use jangbu_ledger::{CreateAccountStatus, CreateTransferStatus};
use jangbu_proto::{
    batch::{Batch, BatchBuilder, Replies},
    cluster::v1 as cluster,
    convert,
    entry::Entry,
    identity::Identity,
    jangbu::v1,
    request::PackedRequest,
    token::BearerToken,
};
use prost::Message;

/// What is accepted is written as it was read, except for the order of roles and ledgers.
pub fn identity(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    if let Ok(identity) = Identity::from_uri(text) {
        assert_eq!(Identity::from_uri(&identity.to_uri()).as_ref(), Ok(&identity), "what is read back is the same");
    }
    if let Ok(token) = BearerToken::parse(text) {
        assert_eq!(token.to_secret().reveal(), text, "one token, one writing");
    }
}

/// The first byte chooses the message.
pub fn client_message(bytes: &[u8]) {
    let Some((choice, bytes)) = bytes.split_first() else { return };
    match choice % 8 {
        0 => decoded(bytes, |request: v1::CreateAccountsRequest| {
            let Ok(packed) = convert::pack_accounts(&request) else { return };
            let accounts: Vec<_> = packed.packed.accounts().collect();
            assert_eq!(convert::pack_accounts(&convert::accounts_to_wire(&accounts)), Ok(packed));
        }),
        1 => decoded(bytes, |request: v1::CreateTransfersRequest| {
            let Ok(packed) = convert::pack_transfers(&request) else { return };
            let transfers: Vec<_> = packed.packed.transfers().collect();
            assert_eq!(convert::pack_transfers(&convert::transfers_to_wire(&transfers)), Ok(packed));
        }),
        2 => decoded(bytes, |request: v1::LookupAccountsRequest| {
            let _ = convert::consistency(request.read.as_ref());
            let Ok(ids) = convert::ids(&request.ids) else { return };
            assert_eq!(convert::ids_to_wire(ids), request.ids);
        }),
        3 => decoded(bytes, |request: v1::GetAccountTransfersRequest| {
            let Ok(filter) = convert::account_filter(request.filter.as_ref()) else { return };
            let again = convert::account_filter_to_wire(&filter);
            assert_eq!(convert::account_filter(Some(&again)).as_ref(), Ok(&filter));
        }),
        4 => decoded(bytes, |request: v1::QueryTransfersRequest| {
            let Ok(filter) = convert::query_filter(request.filter.as_ref()) else { return };
            let again = convert::query_filter_to_wire(&filter);
            assert_eq!(convert::query_filter(Some(&again)).as_ref(), Ok(&filter));
        }),
        5 => decoded(bytes, |request: v1::GetChangeEventsRequest| {
            let Ok(filter) = convert::change_events_filter(request.filter.as_ref()) else { return };
            let again = convert::change_events_filter_to_wire(&filter);
            assert_eq!(convert::change_events_filter(Some(&again)).as_ref(), Ok(&filter));
        }),
        // Replies, as clients decode them.
        6 => decoded(bytes, |reply: v1::GetChangeEventsReply| drop(convert::change_events(&reply))),
        _ => decoded(bytes, |reply: v1::CreateTransfersReply| {
            let _ = convert::results::<CreateTransferStatus>(&reply.results, reply.results.len());
        }),
    }
}

/// A packed request and its reply, as clients send and decode them, and the bodies in which nodes pass both on.
pub fn packed_stream(bytes: &[u8]) {
    let Some((choice, bytes)) = bytes.split_first() else { return };
    match choice % 4 {
        0 => decoded(bytes, |request: v1::SubmitRequest| {
            if request.steps.is_some() {
                let _ = convert::submitted_steps(request).and_then(|steps| PackedRequest::of_steps(&steps));
                return;
            }
            let Ok(PackedRequest { operation, events_count, packed, .. }) = convert::submitted(request) else {
                return;
            };
            let mut builder = BatchBuilder::new();
            builder.push(operation, &packed);
            let batch = Batch::parse(builder.finish(1)).expect("what was let in makes a body");
            assert_eq!(batch.events_count(), events_count as usize);
            assert_eq!(packed.transfers().count(), batch.events_count());
        }),
        1 => decoded(bytes, |reply: v1::SubmitReply| {
            let Some(v1::submit_reply::Outcome::Applied(applied)) = reply.outcome else { return };
            let count = applied.events_count as usize;
            let Ok((_, view)) = convert::view_of_applied(&applied, count) else { return };
            // A client knows the count from its request, so it is bounded.
            if count <= jangbu_proto::batch::EVENTS_MAX {
                let _ = convert::results_of::<CreateAccountStatus>(&view);
                let _ = convert::results_of::<CreateTransferStatus>(&view);
            }
        }),
        2 => body(Bytes::copy_from_slice(bytes)),
        _ => replies(Bytes::copy_from_slice(bytes)),
    }
}

/// The first byte chooses the message.
pub fn peer_message(bytes: &[u8]) {
    let Some((choice, bytes)) = bytes.split_first() else { return };
    match choice % 6 {
        0 => decoded(bytes, |request: cluster::AppendRequest| {
            for entry in request.entries {
                if let Ok(parsed) = Entry::parse(entry.clone()) {
                    assert_eq!(parsed.encode(), entry, "one entry, one encoding");
                }
            }
        }),
        1 => decoded(bytes, |request: cluster::ForwardRequest| body(request.requests)),
        2 => decoded(bytes, |reply: cluster::ForwardReply| replies(reply.replies)),
        3 => decoded(bytes, |message: cluster::SnapshotMessage| assert!(message.encoded_len() <= bytes.len() * 8)),
        4 => decoded(bytes, |request: cluster::VoteRequest| {
            let Some(envelope) = request.envelope else { return };
            let _ = envelope.encode_to_vec();
        }),
        _ => decoded(bytes, |reply: cluster::IdentifyReply| {
            let _ = convert::bytes_16("cluster_id", &reply.cluster_id);
            let Ok((id, node)) = convert::node_from_wire(reply.node.as_ref()) else { return };
            let again = convert::node_to_wire(id, &node);
            assert_eq!(convert::node_from_wire(Some(&again)).as_ref(), Ok(&(id, node)));
        }),
    }
}

fn body(body: Bytes) {
    let Ok(batch) = Batch::parse(body) else { return };
    let counts = batch.requests().map(|request| request.packed.transfers().count() + request.steps.len());
    assert_eq!(counts.sum::<usize>(), batch.events_count());
    let stamps: Vec<u64> = batch.stamped(batch.time()).map(|(time, _)| time).collect();
    assert!(stamps.is_sorted());
}

fn replies(replies: Bytes) {
    let Ok(replies) = Replies::parse(replies) else { return };
    for view in replies.iter() {
        // The caller compares the count with its request; here it may be four billion.
        let _ = view.exceptions().count();
    }
}

fn decoded<M: Message + Default>(bytes: &[u8], check: impl FnOnce(M)) {
    if let Ok(message) = M::decode(Bytes::copy_from_slice(bytes)) {
        check(message);
    }
}
