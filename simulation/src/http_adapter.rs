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
        records::{Account, Answer, CREATED, Op, Outcome},
        status_name,
    },
    client_adapter::{account_out, transfer_out},
    environment::API_PORT,
};

/// How long the caller waits beyond the deadline that it gives the node.
const GRACE: Duration = Duration::from_millis(100);

/// Makes a call and returns its response. One of its events must be new: the response has no log time, and that of an
/// event which exists is an earlier one.
pub async fn create(node: usize, op: &Op, deadline: Duration) -> Answer {
    let (list, events): (_, Vec<Value>) = match op {
        Op::CreateAccounts(events) => ("accounts", events.iter().map(account).collect()),
        Op::CreateTransfers(events) => {
            ("transfers", events.iter().map(|event| json!(TransferView::from(&transfer_out(event)))).collect())
        }
        _ => unreachable!("only writes create"),
    };
    let target = format!("/v1/{list}?timeout={}ms", deadline.as_millis());
    match timeout(deadline + GRACE, post(node, &target, &json!({ list: events }).to_string())).await {
        Ok(Ok(body)) => answer(op, &body),
        Ok(Err(error)) => Answer::Unknown(error.to_string()),
        Err(_) => Answer::Unknown("no response in time".into()),
    }
}

fn account(account: &Account) -> Value {
    let mut view = json!(AccountView::from(&account_out(account)));
    view.as_object_mut().expect("an account is an object").retain(|field, _| ACCOUNT_FIELDS.contains(&field.as_str()));
    view
}

/// Returns the body of the response, whatever its status.
async fn post(node: usize, target: &str, body: &str) -> io::Result<Value> {
    let host = format!("n{}:{API_PORT}", node + 1);
    let headers = format!("host: {host}\r\nconnection: close\r\ncontent-type: application/json");
    let request = format!("POST {target} HTTP/1.1\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let mut connection = turmoil::net::TcpStream::connect(host.as_str()).await?;
    connection.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    connection.read_to_string(&mut response).await?;
    let (_head, body) = response.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(serde_json::from_str(body)?)
}

fn answer(op: &Op, body: &Value) -> Answer {
    let Some(results) = body["results"].as_array() else {
        // Not `detail`, which may hold a measured time.
        let reason = body["reason"].to_string();
        assert!(body["status"] != 400, "the node can't read the request: {body}");
        return if body["done"] == "no" { Answer::Unavailable(reason) } else { Answer::Unknown(reason) };
    };
    let number = |value: &Value| value.as_str().and_then(|text| text.parse::<u64>().ok()).expect("a number as text");
    let outcome = |result: &Value| {
        let name = result["status"].as_str().expect("a status is a name");
        let mut codes = (0..100).chain(1_000..1_100).chain([CREATED]);
        let status = codes.find(|code| status_name(op, *code).eq_ignore_ascii_case(name));
        Outcome { status: status.expect("the auditor knows every status"), timestamp: number(&result["timestamp"]) }
    };
    let results: Vec<Outcome> = results.iter().map(outcome).collect();
    // Each event has a nanosecond of its own, and the request has that of its last.
    let timestamp = results.iter().rev().zip(0..).map(|(result, behind)| result.timestamp + behind).max();
    let timestamp = timestamp.expect("a request has events");
    Answer::Written { log_index: number(&body["log_index"]), term: 0, timestamp, results, steps: Vec::new() }
}
