//! The id of a cluster, and the header by which a client keeps to one cluster.
//!
//! Two clusters can accept the same credentials: a cluster and its restored copy, for example. A client with endpoints
//! of both could book a retried payment once in each. So a client names its cluster in every request, and a node of
//! another cluster refuses it.
//!
//! ```text
//! client                                node
//!   jangbu-cluster-id: unknown    ──►
//!                                 ◄──   WRONG_CLUSTER, with the node's cluster id; nothing was done
//!   jangbu-cluster-id: that id    ──►   served
//! ```
//!
//! A request without the header is served by any cluster.

use std::{fmt, str::FromStr};

use crate::{Malformed, token::from_hex};

/// The name of the request header, in gRPC and in HTTP.
pub const HEADER: &str = "jangbu-cluster-id";

/// The header's value while the client has yet to learn its cluster's id. No cluster serves such a request.
pub const UNKNOWN: &str = "unknown";

/// Identifies a cluster. It is drawn at random when the cluster is created, restored or recovered.
///
/// Its text is 32 lower-case hexadecimal digits, as `jangbu cluster status -o json` shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterId(pub [u8; 16]);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl FromStr for ClusterId {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        from_hex(text).map(Self).ok_or_else(|| Malformed::new("cluster_id", "must be 32 lower-case hexadecimal digits"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_has_one_text() {
        let text = "000102030405060708090a0b0c0d0e0f";
        let id = ClusterId(std::array::from_fn(|index| index as u8));
        assert_eq!((id.to_string().as_str(), text.parse()), (text, Ok(id)));
        for malformed in ["", UNKNOWN, &text[1..], &text.to_uppercase(), &format!("{text}00")] {
            assert!(malformed.parse::<ClusterId>().is_err(), "{malformed}");
        }
    }
}
