//! Workers without a client library: each has its own HTTP/1.1 connection, and refers to accounts by name.

use std::time::{Instant, SystemTime};

use anyhow::{Result, bail, ensure};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, try_join_all},
};
use jangbu_client::{Client, named::Item};

use super::{RETRY_PAUSE, TIMEOUT};
use crate::{
    compare::{
        system::Caller,
        workload::{ACCOUNTS_COUNT, Payment, Request, account_name},
    },
    declaration::LEDGER_NAME,
    http_pool::{Pool, request_with},
};

/// The first balance of each wallet, which no run can spend.
const FUNDS: u128 = 1_000_000_000_000;
/// How many wallets are funded concurrently.
const FUNDING_CALLS_COUNT: usize = 500;

/// Opens the wallets of the declared ledger, and pays their funds into them.
pub async fn fund_wallets(client: &Client) -> Result<()> {
    for first in (0..ACCOUNTS_COUNT).step_by(FUNDING_CALLS_COUNT) {
        let numbers = (first..ACCOUNTS_COUNT).take(FUNDING_CALLS_COUNT);
        let calls: Vec<_> = numbers.map(|number| fund_wallet(client, number)).collect();
        try_join_all(calls).await?;
    }
    Ok(())
}

async fn fund_wallet(client: &Client, number: u64) -> Result<()> {
    let item = Item::new("", FUNDS).from("bank").to(account_name(number));
    client.ledger(LEDGER_NAME).pay(&format!("funds-{number}"), vec![item]).await?;
    Ok(())
}

pub struct Worker {
    /// The number makes the worker's transaction ids unique.
    number: usize,
    /// The pool never has more than one connection, because the worker has one call in flight.
    pool: Pool,
    header_fields: String,
}

impl Worker {
    pub fn new(number: usize, pool: Pool, cluster_id: &str) -> Worker {
        Worker { number, pool, header_fields: format!("host: jangbu\r\njangbu-cluster-id: {cluster_id}\r\n") }
    }

    async fn pay_order(&self, [price, delivery, fee]: &[Payment; 3]) -> Result<()> {
        let split =
            |leg: &Payment| format!(r#"{{"account_id":"{}","amount":"{}"}}"#, account_name(leg.credit), leg.amount);
        let body = format!(
            r#"{{"items":[{{"amount":"{}","sources":[{{"account_id":"{}"}}],"to":"{}","splits":[{},{}]}}]}}"#,
            price.amount,
            account_name(price.debit),
            account_name(price.credit),
            split(delivery),
            split(fee),
        );
        let time_ns = SystemTime::UNIX_EPOCH.elapsed()?.as_nanos();
        let path = format!("/v1/ledgers/{LEDGER_NAME}/transactions/{time_ns}-{}", self.number);
        let result = self.call("PUT", &path, &body).await?;
        ensure!(result.contains(r#""booked":true"#), "an order wasn't booked: {result}");
        Ok(())
    }

    async fn read_balance(&self, number: u64) -> Result<()> {
        let path = format!("/v1/ledgers/{LEDGER_NAME}/accounts/{}", account_name(number));
        let account = self.call("GET", &path, "").await?;
        ensure!(!account.contains(r#""timestamp":"0""#), "an account hasn't been opened: {account}");
        Ok(())
    }

    /// Returns the body of a successful response. Retries while the node is overloaded or has no leader.
    async fn call(&self, method: &str, path: &str, body: &str) -> Result<String> {
        let request = request_with(method, path, &self.header_fields, body);
        let began = Instant::now();
        loop {
            let (status, response) = self.pool.send(&request).await?;
            let response = String::from_utf8(response)?;
            match status {
                200 | 201 => return Ok(response),
                429 | 503 | 504 if began.elapsed() < TIMEOUT => tokio::time::sleep(RETRY_PAUSE).await,
                _ => bail!("{method} {path} returned {status}: {response}"),
            }
        }
    }
}

impl Caller for Worker {
    fn ask<'a>(&'a mut self, request: &'a Request) -> BoxFuture<'a, Result<()>> {
        async move {
            match request {
                Request::Order(legs) => self.pay_order(legs).await,
                Request::Lookup(number) => self.read_balance(*number).await,
                _ => bail!("workers only book orders and read balances"),
            }
        }
        .boxed()
    }
}
