//! Resolves the members' host names in advance, and tells the peer port which IP addresses belong to members.
//!
//! The transport caches the addresses, so a failover doesn't depend on DNS, even if this node has never called the new
//! leader.
//!
//! When the peer port has too many unauthenticated connections, it first closes those from unknown addresses. A node
//! that has just started hasn't seen any member authenticate. Without the resolved addresses, a connection flood could
//! therefore keep it out of its cluster.
//!
//! Invariants
//! * Connecting from a member's address doesn't grant any other privilege: every connection must still authenticate.
//!
//! Not here: which connection is closed (`lib/transport/src/connection_limit.rs`).

use std::{
    collections::BTreeSet,
    net::IpAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{StreamExt as _, future::join_all};
use jangbu_raft_store::{Raft, panics::poisoned};
use jangbu_transport::{Listener, Transport};
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{sleep, timeout};

/// How often the members' host names are resolved.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);

/// How often the membership is checked. Watching it would wake this task at each of the leader's messages.
const MEMBERSHIP_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A name that takes longer to resolve must not hold up the others. Its lookup continues in the background.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The IP addresses of the members' peer ports. Clones share them.
#[derive(Clone, Default)]
pub struct MemberAddresses(Arc<Mutex<BTreeSet<IpAddr>>>);

impl MemberAddresses {
    /// Returns a listener that marks the connections from these addresses as expected.
    pub fn mark_connections(self, listener: Listener) -> Listener {
        let incoming = listener.incoming.inspect(move |connection| {
            let members = self.0.lock().unwrap_or_else(poisoned);
            if connection.info.address().is_some_and(|address| members.contains(&address.to_canonical())) {
                connection.info.set_expected();
            }
        });
        Listener { address: listener.address, incoming: incoming.boxed() }
    }

    /// Resolves the names periodically, and soon after the membership has changed. Never returns.
    pub async fn follow(self, raft: Raft, transport: Arc<dyn Transport>) {
        let current_membership = || raft.server_metrics().borrow_watched().membership_config.clone();
        loop {
            let membership = current_membership();
            let peer_addresses = membership.nodes().map(|(_, node)| node.peer_address.clone()).collect();
            self.resolve(&*transport, peer_addresses).await;

            let changed = async {
                while current_membership().log_id() == membership.log_id() {
                    sleep(MEMBERSHIP_POLL_INTERVAL).await;
                }
            };
            let _ = timeout(RESOLVE_INTERVAL, changed).await;
        }
    }

    /// Replaces the addresses. A name that can't be resolved is left out, and connecting to it reports that.
    async fn resolve(&self, transport: &dyn Transport, peer_addresses: Vec<String>) {
        let look_up = |address: String| async { timeout(RESOLVE_TIMEOUT, transport.resolve(address)).await? };
        let lookups = join_all(peer_addresses.into_iter().map(look_up)).await;
        let resolved = lookups.into_iter().filter_map(Result::ok).flatten();
        *self.0.lock().unwrap_or_else(poisoned) = resolved.map(|address| address.ip().to_canonical()).collect();
    }
}

#[cfg(test)]
mod tests {
    use jangbu_transport::TcpTransport;

    use super::*;

    #[tokio::test]
    async fn only_connections_from_the_address_of_a_member_are_expected() {
        let members = MemberAddresses::default();
        let listener = TcpTransport.listen("127.0.0.1:0".into()).await.unwrap();
        let mut listener = members.clone().mark_connections(listener);
        for (member, is_expected) in [("localhost:7401", true), ("127.0.0.2:7401", false)] {
            members.resolve(&TcpTransport, vec![member.into()]).await;
            let _client = TcpTransport.connect(listener.address.clone()).await.unwrap();
            let accepted = listener.incoming.next().await.unwrap();
            assert_eq!(accepted.info.is_expected(), is_expected, "{member}");
        }
    }
}
