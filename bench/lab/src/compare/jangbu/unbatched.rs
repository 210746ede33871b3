//! Callers without the client library: each lookup is a separate gRPC call.

use std::time::Instant;

use anyhow::{Result, bail};
use futures_util::{FutureExt as _, future::BoxFuture};
use jangbu_client::Consistency;
use jangbu_cluster::local_cluster::Node;
use jangbu_proto::{
    convert,
    jangbu::v1::{LookupAccountsRequest, ledger_client::LedgerClient},
};
use tonic::transport::Channel;

use super::{RETRY_PAUSE, TIMEOUT, account_id, one_found};
use crate::compare::{
    system::Caller,
    workload::{Request, Row},
};

/// Returns callers that are spread over the nodes. The callers of a node share one connection.
pub async fn callers(row: &Row, nodes: &[Node]) -> Result<Vec<Box<dyn Caller>>> {
    let mut clients = Vec::new();
    for node in nodes {
        let endpoint = Channel::from_shared(format!("http://{}", node.client))?;
        clients.push(LedgerClient::new(endpoint.connect().await?));
    }
    let mut callers: Vec<Box<dyn Caller>> = Vec::new();
    for client in clients.into_iter().cycle().take(row.callers_count as usize) {
        callers.push(Box::new(UnbatchedCaller { client }));
    }
    Ok(callers)
}

struct UnbatchedCaller {
    client: LedgerClient<Channel>,
}

impl UnbatchedCaller {
    async fn look_up(&mut self, request: &Request) -> Result<()> {
        let Request::Lookup(number) = *request else { bail!("only lookups are sent without the library") };
        let began = Instant::now();
        loop {
            let ids = convert::ids_to_wire([account_id(number).0]);
            let read = Some(convert::consistency_to_wire(Consistency::Linearizable));
            match self.client.lookup_accounts(LookupAccountsRequest { ids, read }).await {
                Ok(reply) => return one_found(reply.get_ref().accounts.len(), number),
                Err(status) if began.elapsed() > TIMEOUT => return Err(status.into()),
                // The node may be overloaded.
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }
}

impl Caller for UnbatchedCaller {
    fn ask<'a>(&'a mut self, request: &'a Request) -> BoxFuture<'a, Result<()>> {
        self.look_up(request).boxed()
    }
}
