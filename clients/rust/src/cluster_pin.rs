//! Keeps a client to one cluster: names it in every request, and learns its id from the first node that responds.
//!
//! Invariants
//! * A client's cluster never changes, and no request is carried out before it is known.
//!
//! Not here: the header and its meaning (`jangbu_proto::cluster_id`), which node is asked next (`retry`).

use std::sync::{Arc, OnceLock};

use jangbu_proto::{
    cluster_id::{ClusterId, HEADER, UNKNOWN},
    reason,
};
use tonic::{Request, Status, metadata::AsciiMetadataValue, service::Interceptor};

/// The cluster of one client. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct ClusterPin(Arc<OnceLock<Pinned>>);

struct Pinned {
    id: ClusterId,
    /// The id as the header's value, which is made only once.
    header: AsciiMetadataValue,
}

impl ClusterPin {
    /// Returns a pin to the cluster `id`. If `id` is `None`, the cluster is learnt from the first node that responds.
    pub(crate) fn new(id: Option<ClusterId>) -> Self {
        let pin = Self::default();
        if let Some(id) = id {
            pin.get_or_set(id);
        }
        pin
    }

    pub(crate) fn is_known(&self) -> bool {
        self.0.get().is_some()
    }

    /// Takes the cluster's id from a node's refusal, unless one is known already.
    ///
    /// Returns true if that node belongs to this client's cluster. It then refused only because the request didn't name
    /// the cluster yet, so the request can be sent to it again at once.
    pub(crate) fn learn_from(&self, refusal: &Status) -> bool {
        let Some(node_cluster) = reason::details(refusal).cluster_id else { return false };
        let pinned_cluster = self.get_or_set(node_cluster);
        pinned_cluster == node_cluster
    }

    fn get_or_set(&self, id: ClusterId) -> ClusterId {
        let header = || id.to_string().parse().expect("hexadecimal digits are valid in a header");
        self.0.get_or_init(|| Pinned { id, header: header() }).id
    }
}

impl Interceptor for ClusterPin {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let value = match self.0.get() {
            Some(pinned) => pinned.header.clone(),
            None => AsciiMetadataValue::from_static(UNKNOWN),
        };
        request.metadata_mut().insert(HEADER, value);
        Ok(request)
    }
}
