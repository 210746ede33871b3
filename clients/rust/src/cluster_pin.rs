//! Keeps a client to one cluster by naming it in every request. The id comes from the settings, from the environment
//! or, if the client opts in, from the first node that responds.
//!
//! Invariants
//! * A client's cluster never changes, and no write is carried out before it is known.
//!
//! Not here: the header and its meaning (`jangbu_proto::cluster_id`), which node is asked next (`retry`).

use std::sync::{Arc, OnceLock};

use jangbu_proto::{
    Malformed,
    cluster_id::{ClusterId, HEADER, UNKNOWN},
    reason,
};
use tonic::{Request, Status, metadata::AsciiMetadataValue, service::Interceptor};

use crate::{ClientConfig, ClientError, from_env};

const REQUIRED_FOR_WRITES: &str = "is required for writes: set JANGBU_CLUSTER_ID, or pass the id in the client's \
    settings. `jangbu cluster status` prints the id, and `jangbu dev env` sets it for a development cluster";

/// The cluster of one client. Clones share it. The default names no cluster, and so allows only reads.
#[derive(Clone, Default)]
pub(crate) struct ClusterPin {
    pinned: Arc<OnceLock<Pinned>>,
    /// Whether a missing id is taken from the first node that responds.
    learns: bool,
}

struct Pinned {
    id: ClusterId,
    /// The id as the header's value, which is made only once.
    header: AsciiMetadataValue,
}

impl ClusterPin {
    /// Returns the pin for these settings. Fails if it needs `JANGBU_CLUSTER_ID`, and that variable is malformed.
    pub(crate) fn new(config: &ClientConfig) -> Result<Self, ClientError> {
        let id = match config.cluster_id {
            None if !config.learns_cluster_id => from_env::cluster_id(from_env::variable)?,
            configured => configured,
        };
        let pin = Self { pinned: Arc::default(), learns: config.learns_cluster_id };
        if let Some(id) = id {
            pin.get_or_set(id);
        }
        Ok(pin)
    }

    /// Returns the cluster's id, if it is known.
    pub(crate) fn id(&self) -> Option<ClusterId> {
        self.pinned.get().map(|pinned| pinned.id)
    }

    /// Returns whether the client is still waiting to learn its cluster's id.
    pub(crate) fn is_learning(&self) -> bool {
        self.learns && self.pinned.get().is_none()
    }

    /// Fails if a write would be sent without the header, so that any cluster could book it.
    pub(crate) fn check_write(&self) -> Result<(), ClientError> {
        if self.learns || self.pinned.get().is_some() {
            return Ok(());
        }
        Err(ClientError::InvalidRequest(Malformed::new("cluster_id", REQUIRED_FOR_WRITES)))
    }

    /// Takes the cluster's id from a node's refusal, if the client learns its id and doesn't know it yet.
    ///
    /// Returns true if that node belongs to this client's cluster. It then refused only because the request didn't name
    /// the cluster yet, so the request can be sent to it again at once.
    pub(crate) fn learn_from(&self, refusal: &Status) -> bool {
        if !self.learns {
            return false;
        }
        let Some(node_cluster) = reason::details(refusal).cluster_id else { return false };
        let pinned_cluster = self.get_or_set(node_cluster);
        pinned_cluster == node_cluster
    }

    fn get_or_set(&self, id: ClusterId) -> ClusterId {
        let header = || id.to_string().parse().expect("hexadecimal digits are valid in a header");
        self.pinned.get_or_init(|| Pinned { id, header: header() }).id
    }
}

impl Interceptor for ClusterPin {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let value = match self.pinned.get() {
            Some(pinned) => pinned.header.clone(),
            None if self.learns => AsciiMetadataValue::from_static(UNKNOWN),
            None => return Ok(request),
        };
        request.metadata_mut().insert(HEADER, value);
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        AccountId, Client, StepError,
        fake::{Cluster, fare, payment},
    };

    #[tokio::test(start_paused = true)]
    async fn a_client_without_an_id_reads_without_the_header_and_sends_no_write() {
        let cluster = Cluster::start(1).await;
        let client = Client::connect_to(cluster.addresses(), cluster.config(), ClusterPin::default()).unwrap();
        let expected = ClientError::InvalidRequest(Malformed::new("cluster_id", REQUIRED_FOR_WRITES));
        assert_eq!(client.create_transfers(&[payment(1, 5)]).await.unwrap_err(), expected);
        assert_eq!(client.ledger(1).open("wallet:alice").await.unwrap_err(), expected);
        assert_eq!(client.transactions(1).pay("a", [fare(5)]).await.unwrap_err(), StepError::Client(expected));
        assert_eq!(cluster.network.connections_count(), 0);

        client.lookup_accounts(&[AccountId(1)]).await.unwrap();
        assert_eq!(cluster.nodes[0].lookup_header(HEADER), None);
    }
}
