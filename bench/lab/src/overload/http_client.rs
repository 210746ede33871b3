//! A client of the HTTP API as services write them: HTTP/1.1, and a pool of connections with a limit.
//!
//! It never retries, because `Retry-After` is at least a second, which is a request's whole deadline.

use std::cell::Cell;

use jangbu_cli::development::load::{
    request::{Class, Request, Results},
    tally::Outcome,
};
use jangbu_ledger::{CreateResult, CreateTransferStatus};
use jangbu_program::credentials::SharedTransport;
use jangbu_proto::json::TransferView;
use serde::Deserialize;

use super::failures::{HELD_BACK, OUTCOME_UNKNOWN};
use crate::http_pool::{self, Pool};

/// Requests in flight, each on a connection of its own. Further ones are held back.
pub(super) const CONNECTIONS_MAX: usize = 32;

/// Posts and voids may use more: a node can't prefer requests that it never gets.
const FINISHING_CONNECTIONS_MAX: usize = 2 * CONNECTIONS_MAX;

pub struct HttpClient {
    pool: Pool,
    in_flight: Cell<usize>,
}

struct InFlight<'a>(&'a Cell<usize>);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.update(|count| count - 1);
    }
}

impl HttpClient {
    pub fn new(address: String, transport: SharedTransport) -> HttpClient {
        HttpClient { pool: Pool::new(address, transport), in_flight: Cell::new(0) }
    }

    /// Sends a request of one transfer or id.
    pub async fn call(&self, request: &Request) -> Result<Results, Outcome> {
        let limit = if request.class() == Class::Finish { FINISHING_CONNECTIONS_MAX } else { CONNECTIONS_MAX };
        if self.in_flight.get() >= limit {
            return Err(Outcome::failed(HELD_BACK));
        }
        self.in_flight.update(|count| count + 1);
        let _in_flight = InFlight(&self.in_flight);
        let text = match request {
            Request::Lookup(ids) => http_pool::request("GET", &format!("/v1/accounts/{}", ids[0].0), ""),
            Request::Create(transfers) => {
                let body = serde_json::to_string(&TransferView::from(&transfers[0])).expect("it is plain data");
                http_pool::request("PUT", &format!("/v1/transfers/{}", transfers[0].id.0), &body)
            }
            Request::Steps(_) => unreachable!("this experiment sends no transactions"),
        };
        let answer = self.pool.send(&text).await;
        match (answer, request) {
            (Ok((200, _)), Request::Lookup(_)) => Ok(Results::Lookup),
            (Ok((200, body)), _) => created(CreateTransferStatus::Exists, &body),
            (Ok((201, body)), _) => created(CreateTransferStatus::Created, &body),
            (Ok((429, _)), _) => Err(Outcome::Refused),
            (Ok((400..500, _)), _) => Err(Outcome::failed("not_allowed")),
            (Ok((503, _)), _) => Err(Outcome::failed("unavailable")),
            _ => Err(Outcome::failed(OUTCOME_UNKNOWN)),
        }
    }
}

fn created(status: CreateTransferStatus, body: &[u8]) -> Result<Results, Outcome> {
    #[derive(Deserialize)]
    struct Created<'a> {
        timestamp: &'a str,
    }
    let timestamp = serde_json::from_slice::<Created>(body).ok().and_then(|created| created.timestamp.parse().ok());
    Ok(Results::Transfers(vec![CreateResult { status, timestamp: timestamp.ok_or(Outcome::failed(OUTCOME_UNKNOWN))? }]))
}
