//! `jangbu audit`: lists and verifies the audit trail of administrative actions.
//!
//! Not here: the history of money (`jangbu events`, `jangbu verify --audit`).

use std::fmt::Write as _;

use clap::Subcommand;
use jangbu_cluster::{connection::GlobalOptions, nodes};
use jangbu_program::{
    failure::{Failure, Kind},
    operator::Operator,
    output::{self, Output},
    text,
};
use jangbu_proto::{
    audit_chain,
    cluster::v1::{AdminCommand, AuditRecord, admin_command},
};
use prost::Message as _;
use serde::Serialize;

use super::token::role_name;

/// The number of records that one request reads.
const PAGE: u32 = audit_chain::RECORDS_MAX as u32;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List records, oldest first.
    #[command(after_help = "Examples:\n  jangbu audit list --last 20\n  jangbu audit list --from 1 -o json")]
    List {
        /// The number of the first record to list. Default: list the last 50 records.
        #[arg(long, conflicts_with = "last")]
        from: Option<u64>,
        /// List this many of the most recent records.
        #[arg(long, default_value_t = 50)]
        last: u64,
    },
    /// Recompute the hash chain on every node, and compare the trails.
    #[command(after_help = "Exits with code 3 if a trail is damaged, the trails differ, or a node doesn't respond.")]
    Verify,
}

#[derive(Serialize)]
struct Record {
    number: u64,
    log_index: u64,
    /// The time of the record, in RFC 3339.
    time: String,
    actor: String,
    from: String,
    node_id: u64,
    /// The node that authenticated the caller, if that is another one.
    forwarded_by: Option<u64>,
    action: String,
    detail: String,
    outcome: String,
    hash: String,
}

impl From<AuditRecord> for Record {
    fn from(record: AuditRecord) -> Record {
        // An unknown command is shown as such; the hash covers its bytes.
        let command = AdminCommand::decode(&record.command[..]).unwrap_or_default();
        let (action, detail, outcome) = describe(&command);
        let outcome = if record.refused.is_empty() { outcome } else { format!("refused: {}", record.refused) };
        Record {
            number: record.number,
            log_index: record.log_index,
            time: text::timestamp_text(record.timestamp),
            actor: command.actor,
            from: command.address,
            node_id: command.node_id,
            forwarded_by: (command.forwarded_by > 0).then_some(command.forwarded_by),
            action,
            detail,
            outcome,
            hash: text::hex(&record.hash),
        }
    }
}

/// Returns the texts that a list shows for a command: its action, its detail and its outcome, in this order.
fn describe(command: &AdminCommand) -> (String, String, String) {
    use admin_command::Command::{
        ChangeSuspension, CreateToken, DeclareLedger, Note, RaiseVersion, RevokeToken, SetQuota,
    };
    match &command.command {
        Some(Note(note)) => {
            let outcome = if note.outcome.is_empty() { "requested" } else { &note.outcome };
            (note.action.clone(), note.detail.clone(), outcome.to_owned())
        }
        Some(RaiseVersion(raise)) => {
            ("upgrade finalize".into(), format!("to version {}", raise.version), "done".into())
        }
        Some(CreateToken(create)) => {
            let token = create.token.clone().unwrap_or_default();
            let mut detail = format!("{} as {}", token.token_id, role_name(token.role()));
            if !token.ledgers.is_empty() {
                let _ = write!(detail, " for ledgers {:?}", token.ledgers); // writing to a String never fails
            }
            ("token create".into(), detail, "done".into())
        }
        Some(RevokeToken(revoke)) => ("token revoke".into(), revoke.token_id.clone(), "done".into()),
        Some(SetQuota(quota)) => ("quota set".into(), crate::cluster_admin::quota::describe(quota), "done".into()),
        Some(ChangeSuspension(change)) => {
            let (action, detail) = super::suspend::describe(change);
            (action.into(), detail, "done".into())
        }
        Some(DeclareLedger(declare)) => {
            ("ledger apply".into(), crate::ledger::declaration::describe(declare), "done".into())
        }
        None => ("?".into(), "unknown to this version".into(), String::new()),
    }
}

#[derive(Serialize)]
struct Verified {
    nodes: Vec<VerifiedNode>,
    /// The reason for each node that wasn't verified.
    absent: Vec<String>,
}

#[derive(Serialize)]
struct VerifiedNode {
    endpoint: String,
    records: u64,
    last_hash: String,
    /// What is wrong with the node's trail, if anything.
    fault: Option<String>,
    /// The hashes of the node's valid records, oldest first.
    #[serde(skip)]
    hashes: Vec<Vec<u8>>,
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        match self {
            Command::List { from, last } => list(global, from, last).await,
            Command::Verify => verify(global).await,
        }
    }
}

/// Prints the records from number `from` on. Without `from`, it prints the newest `last` records.
async fn list(global: &GlobalOptions, from: Option<u64>, last: u64) -> Result<(), Failure> {
    let operator = nodes::reachable(global).await?;
    let is_part = from.is_none();
    let from = match from {
        Some(from) => from,
        None => (operator.audit(1, 1).await?.records_count + 1).saturating_sub(last).max(1),
    };
    let mut records: Vec<Record> = Vec::new();
    loop {
        let page = operator.audit(from + records.len() as u64, PAGE).await?.records;
        if page.is_empty() {
            break;
        }
        records.extend(page.into_iter().map(Record::from));
    }
    show(global.output, &records)?;
    if is_part && from > 1 {
        output::note_more(global.output, &format!("records 1 to {} are not shown", from - 1), "--from 1");
    }
    Ok(())
}

fn show(output: Output, records: &[Record]) -> Result<(), Failure> {
    output::show(output, &records, |records| {
        let rows = records.iter().map(|record| {
            [
                record.number.to_string(),
                record.time.clone(),
                record.actor.clone(),
                record.from.clone(),
                match record.forwarded_by {
                    Some(peer) => format!("{} via {peer}", record.node_id),
                    None => record.node_id.to_string(),
                },
                record.action.clone(),
                record.detail.clone(),
                record.outcome.clone(),
            ]
        });
        output::table(&["number", "time", "actor", "from", "node", "action", "detail", "outcome"], rows)
    })
}

/// Verifies every node's trail, compares the trails, and prints the result. Fails if a trail is damaged or differs, or
/// if a node is absent.
async fn verify(global: &GlobalOptions) -> Result<(), Failure> {
    let answers = nodes::ask_all(global).await?;
    nodes::check_any_answer(&answers)?;
    let mut nodes = Vec::new();
    let mut absent = Vec::new();
    for node in answers {
        match node.status {
            Some(status) if status.cluster_id.is_empty() => absent.push(nodes::in_no_cluster(&node.endpoint).message),
            Some(_) => nodes.push(verify_node(&global.operator(&node.endpoint)?).await?),
            None => absent.extend(node.error),
        }
    }
    compare(&mut nodes);
    let verified = Verified { nodes, absent };
    output::show(global.output, &verified, |verified| {
        let rows = verified.nodes.iter().map(|node| {
            [
                node.endpoint.clone(),
                text::grouped(node.records),
                node.last_hash.chars().take(16).collect(),
                node.fault.clone().unwrap_or_else(|| "valid".into()),
            ]
        });
        output::table(&["endpoint", "records", "last hash", "trail"], rows)
    })?;
    if verified.nodes.iter().any(|node| node.fault.is_some()) {
        return Err(Failure::new(Kind::Unhealthy, "an audit trail was changed or damaged").advise(
            "keep the directory of the node whose trail is damaged or differs from the majority, and replace that \
             node: jangbu node replace",
        ));
    }
    if !verified.absent.is_empty() {
        return Err(Failure::new(Kind::Unhealthy, format!("not verified: {}", verified.absent.join("; ")))
            .advise("try again when all nodes are responding: jangbu cluster health"));
    }
    Ok(())
}

/// Marks the trails that differ from another. A node may lag behind, so two trails are compared up to the end of the
/// shorter one.
fn compare(nodes: &mut [VerifiedNode]) {
    for at in 0..nodes.len() {
        let differing = nodes.iter().filter(|other| other.hashes.iter().zip(&nodes[at].hashes).any(|(a, b)| a != b));
        let differing: Vec<String> = differing.map(|other| other.endpoint.clone()).collect();
        if !differing.is_empty() && nodes[at].fault.is_none() {
            nodes[at].fault = Some(format!("differs from the trail on {}", differing.join(", ")));
        }
    }
}

/// Recomputes the hash chain of one node's trail, and compares its end with the count and the hash in the node's state.
/// A mismatch is returned in `fault`, not as an error.
async fn verify_node(operator: &Operator) -> Result<VerifiedNode, Failure> {
    let mut verified_count = 0;
    let mut verified_hash = vec![0; 32];
    let mut hashes = Vec::new();
    let (records, last_hash) = loop {
        let page = operator.audit(verified_count + 1, PAGE).await?;
        let is_end = page.records.is_empty();
        match audit_chain::verify((verified_count, verified_hash.clone()), &page.records) {
            Ok((count, hash)) => {
                verified_count = count;
                verified_hash = hash;
            }
            Err(fault) => {
                let last_hash = text::hex(&page.last_hash);
                return Ok(VerifiedNode {
                    endpoint: operator.address.clone(),
                    records: page.records_count,
                    last_hash,
                    fault: Some(fault),
                    hashes,
                });
            }
        }
        hashes.extend(page.records.iter().map(|record| record.hash.to_vec()));
        if is_end {
            break (page.records_count, page.last_hash);
        }
    };
    let fault = if verified_count != records {
        Some(format!("only {verified_count} of {records} records exist"))
    } else if verified_hash[..] != last_hash[..] {
        Some("its last hash doesn't match the hash in the state".into())
    } else {
        None
    };
    Ok(VerifiedNode { endpoint: operator.address.clone(), records, last_hash: text::hex(&last_hash), fault, hashes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trails_are_compared_up_to_the_end_of_the_shorter_one() {
        // A letter stands for the hash of a record.
        let faults = |trails: [&str; 3]| {
            let mut nodes = trails.map(|trail| VerifiedNode {
                endpoint: trail.to_owned(),
                records: trail.len() as u64,
                last_hash: String::new(),
                fault: None,
                hashes: trail.bytes().map(|hash| vec![hash]).collect(),
            });
            compare(&mut nodes);
            nodes.map(|node| node.fault.is_some())
        };
        assert_eq!(faults(["abc", "ab", ""]), [false, false, false]);
        assert_eq!(faults(["abc", "ax", "a"]), [true, true, false]);
    }
}
