//! Creates accounts and transfers through a node's HTTP API, with the auditor's types on the outside.
//!
//! Each call is one HTTP/1.1 request on a connection of its own, and is never retried.
//!
//! Not here: calls through the library (`client_adapter.rs`).

use std::{io, time::Duration};

use jangbu_proto::json::{ACCOUNT_FIELDS, AccountView, TransferView};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

use crate::{
    auditor::{
        records::{Account, Answer, Author, CREATED, Op, Outcome, Transfer},
        status_name,
    },
    client_adapter::{account_out, transfer_out},
    environment::{API_PORT, token_named},
};

/// How long the caller waits beyond the deadline that it gives the node.
const GRACE: Duration = Duration::from_millis(100);

/// Makes a call and returns its response. One of its events must be new: the response has no log time, and that of an
/// event which exists is an earlier one.
pub async fn create(node: usize, author: Author, op: &Op, deadline: Duration) -> Answer {
    let collection = if matches!(op, Op::CreateAccounts(_)) { "accounts" } else { "transfers" };
    let events: Vec<Value> = match op {
        Op::CreateAccounts(accounts) => accounts.iter().map(account_json).collect(),
        Op::CreateTransfers(transfers) => transfers.iter().map(transfer_json).collect(),
        _ => unreachable!("only writes create"),
    };
    let target = format!("/v1/{collection}?timeout={}ms", deadline.as_millis());
    let request_body = json!({ collection: events }).to_string();

    match timeout(deadline + GRACE, post(node, author, &target, &request_body)).await {
        Ok(Ok(body)) => parse_answer(op, &body),
        Ok(Err(error)) => Answer::Unknown(error.to_string()),
        Err(_) => Answer::Unknown("no response in time".into()),
    }
}

/// Returns an account as JSON, with only the fields that a request may have.
fn account_json(account: &Account) -> Value {
    let mut view = json!(AccountView::from(&account_out(account)));
    let fields = view.as_object_mut().expect("an account is an object");
    fields.retain(|field, _| ACCOUNT_FIELDS.contains(&field.as_str()));
    view
}

fn transfer_json(transfer: &Transfer) -> Value {
    json!(TransferView::from(&transfer_out(transfer)))
}

/// Sends a POST request to a node, and returns the body of the response, whatever its status.
async fn post(node: usize, author: Author, target: &str, body: &str) -> io::Result<Value> {
    let host = format!("n{}:{API_PORT}", node + 1);
    let token = token_named(&author.to_string()).current();
    let authorization = format!("authorization: Bearer {}", token.reveal());
    let headers = format!("host: {host}\r\n{authorization}\r\nconnection: close\r\ncontent-type: application/json");
    let request = format!("POST {target} HTTP/1.1\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}", body.len());

    let mut connection = turmoil::net::TcpStream::connect(host.as_str()).await?;
    connection.write_all(request.as_bytes()).await?;

    let mut response = String::new();
    connection.read_to_string(&mut response).await?;
    let (_head, body) = response.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(serde_json::from_str(body)?)
}

/// Converts the body of a response, which has either results or an error.
fn parse_answer(op: &Op, body: &Value) -> Answer {
    let Some(results) = body["results"].as_array() else { return parse_error(body) };
    let results: Vec<Outcome> = results.iter().map(|result| parse_outcome(op, result)).collect();
    let timestamp = request_timestamp(&results);
    Answer::Written { log_index: parse_number(&body["log_index"]), term: 0, timestamp, results, steps: Vec::new() }
}

/// Converts an error, whose field `done` says whether the write may have been applied.
fn parse_error(body: &Value) -> Answer {
    assert!(body["status"] != 400, "the node can't read the request: {body}");
    // The field `detail` may hold a measured time, so it must stay out of the trace.
    let reason = body["reason"].to_string();
    if body["done"] == "no" { Answer::Unavailable(reason) } else { Answer::Unknown(reason) }
}

/// Converts the result of one event. HTTP gives only the name of a status, so its code is searched among the auditor's.
fn parse_outcome(op: &Op, result: &Value) -> Outcome {
    let name = result["status"].as_str().expect("a status is a name");
    // All refusals of accounts and transfers have their codes in these two ranges.
    let mut codes = (0..100).chain(1_000..1_100).chain([CREATED]);
    let status = codes.find(|code| status_name(op, *code).eq_ignore_ascii_case(name));
    Outcome { status: status.expect("the auditor knows every status"), timestamp: parse_number(&result["timestamp"]) }
}

/// Parses a 64-bit number, which the API sends as a string.
fn parse_number(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).expect("a number as text")
}

/// Derives the log time of a request from its results. Each event has a nanosecond of its own, and the request has that
/// of its last event. An event that already existed has an earlier timestamp, so the highest estimate is the right one.
fn request_timestamp(results: &[Outcome]) -> u64 {
    let estimates = results.iter().enumerate().map(|(index, result)| {
        let later_events_count = results.len() - 1 - index;
        result.timestamp + later_events_count as u64
    });
    estimates.max().expect("a request has events")
}
