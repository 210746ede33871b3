//! Serves the peer port while this node asks its members whether it may start (`group/stop_notice.rs`).
//!
//! Nodes that start together ask each other, and would otherwise all wait for the timeout. Raft isn't running yet, so
//! every call is refused. The refusal is the answer: it either has a stop notice, or says that this node is starting.

use std::sync::Arc;

use http::{Extensions, HeaderMap};
use jangbu_proto::reason;
use jangbu_transport::{Authorizer, ConnectionInfo};
use tonic::{Status, metadata::MetadataMap};

use super::{authentication::authenticate_peer, status::to_status};
use crate::{
    clock::Clock,
    error::CallError,
    peers::{Common, envelope},
};

pub struct StartingAuthorizer {
    /// The cluster that a peer's certificate must name. It is `None` if the nodes don't use TLS.
    pub cluster: Option<String>,
    pub clock: Arc<dyn Clock>,
    pub peers: Arc<Common>,
}

impl Authorizer for StartingAuthorizer {
    fn authorize(
        &self,
        connection: &ConnectionInfo,
        _path: &str,
        headers: &HeaderMap,
        _extensions: &mut Extensions,
    ) -> Result<(), Status> {
        let caller = authenticate_peer(connection, self.cluster.as_deref(), &*self.clock).map_err(to_status)?;
        if let Ok(envelope) = envelope::of_header(&MetadataMap::from_headers(headers.clone())) {
            envelope::check_while_starting(&self.peers, caller, &envelope).map_err(to_status)?;
        }
        Err(to_status(CallError::unavailable(reason::NOT_READY, "this node is starting")))
    }
}
