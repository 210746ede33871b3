//! Makes a client of a cluster from a program's options, and gives its errors advice and exit codes.

use std::time::Duration;

use clap::Args;
use jangbu_client::{Client, ClientConfig, ClientError, ClusterId, reason};

use crate::{
    credentials::{self, Credentials, SharedTransport},
    failure::{Failure, Kind},
    text,
};

/// The cluster to connect to, and the credentials to use.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Cluster")]
pub struct Cluster {
    /// Comma-separated client addresses of the nodes (host:port). The first address is preferred.
    #[arg(long, global = true, value_name = "ADDRESSES", value_delimiter = ',', env = "JANGBU_GRPC_ENDPOINTS")]
    pub endpoints: Vec<String>,
    /// Connect only to nodes of the cluster with this id, as shown by `jangbu cluster status`.
    #[arg(long, global = true, value_name = "ID", env = "JANGBU_CLUSTER_ID")]
    pub cluster_id: Option<ClusterId>,
    /// Timeout for each call, such as 500ms, 5s or 1m.
    #[arg(long, global = true, value_name = "DURATION", default_value = "10s", value_parser = text::duration)]
    pub timeout: Duration,
    #[command(flatten)]
    pub credentials: Credentials,
}

impl Cluster {
    pub fn client(&self) -> Result<Client, Failure> {
        Client::connect(&self.endpoints, self.config()?).map_err(failure)
    }

    /// Returns the client's configuration. It uses TLS if any credentials are given, and plain text otherwise.
    pub fn config(&self) -> Result<ClientConfig, Failure> {
        // clap can't require a global option.
        if self.endpoints.is_empty() {
            return Err(
                Failure::usage("no cluster specified").advise("specify --endpoints or set JANGBU_GRPC_ENDPOINTS")
            );
        }
        let transport = self.credentials.transport()?.unwrap_or_else(credentials::plain_text);
        Ok(config(self.cluster_id, self.timeout, transport))
    }
}

/// Returns a client that prefers the first of `endpoints`, and falls back to the others. Without `cluster_id`, the
/// client keeps to the cluster that responds first.
pub fn client(
    endpoints: &[String],
    cluster_id: Option<ClusterId>,
    timeout: Duration,
    transport: &SharedTransport,
) -> Result<Client, Failure> {
    Client::connect(endpoints, config(cluster_id, timeout, transport.clone())).map_err(failure)
}

fn config(cluster_id: Option<ClusterId>, deadline: Duration, transport: SharedTransport) -> ClientConfig {
    ClientConfig { cluster_id, learns_cluster_id: true, deadline, transport, ..ClientConfig::default() }
}

/// Converts a client's error to a failure with advice and an exit code.
pub fn failure(error: ClientError) -> Failure {
    let message = error.to_string();
    match error {
        ClientError::InvalidRequest(_) => Failure::usage(message),
        ClientError::Overloaded { .. } => Failure::new(Kind::Unavailable, message)
            .advise("nothing was done; try again shortly, or use a longer --timeout"),
        ClientError::Unavailable { reason, .. } if reason == reason::SUSPENDED => {
            Failure::new(Kind::Unavailable, message)
                .advise("an operator can see what is suspended: jangbu cluster health")
        }
        ClientError::Unavailable { reason, .. } => Failure {
            is_handshake_refused: reason == ClientError::HANDSHAKE_REFUSED,
            ..credentials::unavailable(
                message,
                "nothing was done; check which nodes are reachable: jangbu cluster health",
            )
        },
        ClientError::OutcomeUnknown { .. } => Failure::new(Kind::OutcomeUnknown, message)
            .advise("the request may have been applied: retry it with the same ids, which is always safe"),
        ClientError::NotAllowed { reason, .. } if reason == reason::LEDGER_NOT_GRANTED => {
            Failure::new(Kind::Denied, message).advise(
                "use a credential that has access (--cert and --key, or --token-file); to limit a query to a ledger \
                 that you have access to, add --ledger N",
            )
        }
        ClientError::NotAllowed { reason, .. } if is_unauthenticated(&reason) => credentials::unauthenticated(message),
        ClientError::NotAllowed { reason, .. } if is_denial(&reason) => credentials::denied(message),
        ClientError::NotAllowed { reason, .. } if reason == reason::QUOTA_EXCEEDED => {
            Failure::new(Kind::Conflict, message)
                .advise("ask an operator to check the quota (jangbu quota show) and raise it, then try again")
        }
        ClientError::NotAllowed { .. } => Failure::new(Kind::Conflict, message),
        ClientError::HistoryChanged { last_common } => Failure::new(Kind::Conflict, message).advise(format!(
            "check that this is the right cluster; if it was restored, check that you have seen {last_common}, undo \
             everything processed after it, and resume from that cursor"
        )),
        ClientError::InvalidReply(_) => Failure::general(message)
            .advise("failed to interpret the node's response: compare the client and node versions (jangbu version)"),
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        failure(error)
    }
}

/// Returns whether this reason of a refusal concerns the caller's credentials or roles.
pub fn is_denial(reason: &str) -> bool {
    is_unauthenticated(reason) || [reason::ROLE_MISSING, reason::LEDGER_NOT_GRANTED].contains(&reason)
}

fn is_unauthenticated(reason: &str) -> bool {
    [reason::NO_IDENTITY, reason::IDENTITY_EXPIRED, reason::IDENTITY_REVOKED].contains(&reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unavailable(reason: &str) -> Failure {
        failure(ClientError::Unavailable { reason: reason.to_owned(), message: String::new() })
    }

    #[test]
    fn a_refused_handshake_can_be_retried_and_exits_as_a_denial() {
        let refused = unavailable(ClientError::HANDSHAKE_REFUSED);
        assert_eq!(refused.kind, Kind::Unavailable);
        assert_eq!(refused.reported_kind(), Kind::Denied);
        assert_eq!(unavailable(reason::NO_LEADER).reported_kind(), Kind::Unavailable);
    }
}
