//! A gRPC client of one node, without retries.
//!
//! Tests that want a response use the client library (`workload`). This is for questions to one replica, and for
//! requests that the library would never send.

use std::{sync::Arc, time::Duration};

use jangbu_ledger::{Account, AccountId, Transfer, TransferId};
use jangbu_proto::{
    CLIENT_REPLY_BYTES_MAX,
    cluster::v1 as cluster,
    cluster::v1::operator_client::OperatorClient,
    convert::{self, Consistency},
    jangbu::v1 as wire,
    jangbu::v1::ledger_client::LedgerClient,
};
use jangbu_transport::{Channel, Http2Settings, Transport, channel};
use tonic::{Request, Response, Status};

use crate::certs::{Certs, Principal, transport};

/// The deadline of calls that a node answers by itself. Generous on a busy machine, short against a test's deadline.
const READ_DEADLINE: Duration = Duration::from_secs(5);

/// The deadline of a verification, which reads a replica's whole state.
const VERIFY_DEADLINE: Duration = Duration::from_secs(20);

/// A client of one node.
#[derive(Clone)]
pub struct NodeClient {
    ledger: Channel,
    operator: Channel,
    admin: Channel,
}

impl NodeClient {
    /// Creates a client that uses the same credentials for every call.
    pub fn new(transport: Arc<dyn Transport>, address: &str) -> NodeClient {
        let channel = connect(transport, address);
        NodeClient { ledger: channel.clone(), operator: channel.clone(), admin: channel }
    }

    /// Creates a client that uses the certificate with the least privilege for each kind of call.
    pub(crate) fn of_principals(certs: Option<&Certs>, address: &str) -> NodeClient {
        let connect_as = |principal| connect(transport(certs, principal), address);
        NodeClient {
            ledger: connect_as(Principal::Writer),
            operator: connect_as(Principal::Operator),
            admin: connect_as(Principal::Admin),
        }
    }

    /// Returns the connection of [`NodeClient::ledger`], for calls without generated code.
    pub fn channel(&self) -> Channel {
        self.ledger.clone()
    }

    /// Returns the generated client of `jangbu.v1.Ledger`.
    pub fn ledger(&self) -> LedgerClient<Channel> {
        LedgerClient::new(self.ledger.clone()).max_decoding_message_size(CLIENT_REPLY_BYTES_MAX)
    }

    /// Returns the generated client of `cluster.v1.Operator`.
    pub fn operator(&self) -> OperatorClient<Channel> {
        OperatorClient::new(self.operator.clone())
    }

    /// Returns the generated client of `cluster.v1.Operator` for the calls that need the role admin.
    pub fn admin(&self) -> OperatorClient<Channel> {
        OperatorClient::new(self.admin.clone())
    }

    // --- status

    pub async fn status(&self) -> Result<cluster::StatusReply, Status> {
        await_response(READ_DEADLINE, self.operator().status(cluster::StatusRequest {})).await
    }

    /// Recounts the replica's state at its applied index. With `deep`, the node also reads all that it has stored,
    /// indexes included.
    pub async fn verify(&self, deep: bool) -> Result<cluster::VerifyReply, Status> {
        await_response(VERIFY_DEADLINE, self.operator().verify(cluster::VerifyRequest { log_index: 0, deep })).await
    }

    // --- writes

    pub async fn create_accounts(
        &self,
        accounts: &[Account],
        deadline: Duration,
    ) -> Result<wire::CreateAccountsReply, Status> {
        let request = with_deadline(convert::accounts_to_wire(accounts), deadline);
        await_response(deadline, self.ledger().create_accounts(request)).await
    }

    pub async fn create_transfers(
        &self,
        transfers: &[Transfer],
        deadline: Duration,
    ) -> Result<wire::CreateTransfersReply, Status> {
        let request = with_deadline(convert::transfers_to_wire(transfers), deadline);
        await_response(deadline, self.ledger().create_transfers(request)).await
    }

    // --- reads

    pub async fn accounts(
        &self,
        ids: &[AccountId],
        consistency: Consistency,
    ) -> Result<(wire::ReadAt, Vec<Account>), Status> {
        let ids = convert::ids_to_wire(ids.iter().map(|id| id.0));
        let read = Some(convert::consistency_to_wire(consistency));
        let request = with_deadline(wire::LookupAccountsRequest { ids, read }, READ_DEADLINE);
        let reply = await_response(READ_DEADLINE, self.ledger().lookup_accounts(request)).await?;
        let accounts = convert::accounts(&reply.accounts).expect("the response is well-formed");
        Ok((reply.read_at.expect("a read says where it was read"), accounts))
    }

    pub async fn transfers(
        &self,
        ids: &[TransferId],
        consistency: Consistency,
    ) -> Result<(wire::ReadAt, Vec<Transfer>), Status> {
        let ids = convert::ids_to_wire(ids.iter().map(|id| id.0));
        let read = Some(convert::consistency_to_wire(consistency));
        let request = with_deadline(wire::LookupTransfersRequest { ids, read }, READ_DEADLINE);
        let reply = await_response(READ_DEADLINE, self.ledger().lookup_transfers(request)).await?;
        let transfers = convert::transfers(&reply.transfers).expect("the response is well-formed");
        Ok((reply.read_at.expect("a read says where it was read"), transfers))
    }
}

fn connect(transport: Arc<dyn Transport>, address: &str) -> Channel {
    // Reconnects soon: tests start and stop nodes all the time.
    let settings = Http2Settings { connect_backoff_max: Duration::from_millis(50), ..Http2Settings::default() };
    channel(transport, address, &settings).expect("the harness made this address")
}

fn with_deadline<T>(message: T, deadline: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(deadline);
    request
}

/// Waits for a response until shortly after the deadline. A node enforces deadlines itself, but a paused node can't.
/// The call then fails as `Cancelled`, which no node returns, so that the two cases are never confused.
async fn await_response<T>(
    deadline: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    let grace = Duration::from_secs(2);
    match tokio::time::timeout(deadline + grace, call).await {
        Ok(response) => response.map(Response::into_inner),
        Err(_) => Err(Status::cancelled(format!("no response at all within {:?}", deadline + grace))),
    }
}
