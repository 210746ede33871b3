//! Converts node ids, addresses and incarnations.

use bytes::Bytes;

use crate::{Malformed, cluster::v1, entry::NodeInfo};

/// The longest address or name that a node may report about itself. Each is stored in every later membership.
const TEXT_BYTES_MAX: usize = 1_024;

pub fn node_to_wire(node_id: u64, node: &NodeInfo) -> v1::NodeInfo {
    v1::NodeInfo {
        node_id,
        peer_address: node.peer_address.clone(),
        client_address: node.client_address.clone(),
        data_center: node.data_center.clone(),
        incarnation: Bytes::copy_from_slice(&node.incarnation),
        cluster_version_max: node.cluster_version_max,
        read_replica: node.read_replica,
    }
}

/// Decodes a node's id, which is never zero, and its description.
pub fn node_from_wire(node: Option<&v1::NodeInfo>) -> Result<(u64, NodeInfo), Malformed> {
    let node = node.ok_or_else(|| Malformed::new("node", "is missing"))?;
    if node.node_id == 0 {
        return Err(Malformed::new("node.node_id", "must not be zero"));
    }
    let info = NodeInfo {
        peer_address: short_text("node.peer_address", &node.peer_address)?,
        client_address: short_text("node.client_address", &node.client_address)?,
        data_center: short_text("node.data_center", &node.data_center)?,
        incarnation: bytes_16("node.incarnation", &node.incarnation)?,
        cluster_version_max: node.cluster_version_max,
        read_replica: node.read_replica,
    };
    Ok((node.node_id, info))
}

fn short_text(field: &str, text: &str) -> Result<String, Malformed> {
    if text.len() > TEXT_BYTES_MAX || text.contains(char::is_control) {
        return Err(Malformed::new(
            field,
            format!("must be at most {TEXT_BYTES_MAX} bytes long and contain no control characters"),
        ));
    }
    Ok(text.to_owned())
}

/// Decodes a field that must have 16 bytes: a cluster id, an incarnation or a digest.
pub fn bytes_16(field: &str, bytes: &[u8]) -> Result<[u8; 16], Malformed> {
    bytes.try_into().map_err(|_| Malformed::new(field, format!("is {} bytes long; expected 16", bytes.len())))
}
