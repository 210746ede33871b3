//! Two administrators, who send random replicated commands through random nodes during the load.
//!
//! The commands are drawn from all variants of `AdminCommand`. A new variant doesn't compile until
//! `Administrators::send` either simulates it, or says why it doesn't.
//!
//! Not here: the checks (`invariants/suspensions_hold.rs`), and changes of members (`member_changes.rs`).

use std::time::Duration;

use jangbu_proto::cluster::v1::{
    AdminCommand, AuditRecord, ChangeSuspension, ChangeSuspensionRequest, CreateTokenRequest, RecordBackupRequest,
    ResumeWrites, RevokeTokenRequest, Role, SuspendWrites, Token, admin_command::Command, change_suspension::Change,
};
use prost::{
    Message,
    encoding::{WireType, encode_key},
};
use tokio::time::sleep;
use tonic::Status;

use super::{OperatorApi, Stub, customer_number};
use crate::{
    auditor::records::{Author, SHARING_CALLERS},
    marks,
    plan::Plan,
    random::Rng,
    recorder::{Phase, Recorder},
};

/// The administrators' identities. Each can suspend the other.
const NAMES: [&str; 2] = ["admin-1", "admin-2"];

const DEADLINE: Duration = Duration::from_millis(500);

/// The longest pause between two commands.
const PAUSE_MS_MAX: u64 = 100;

/// No `oneof` has a field with a higher number.
const FIELD_NUMBER_MAX: u32 = 100;

/// Sends commands while the clients send requests, and lifts the suspensions at all other times.
pub async fn run(recorder: Recorder, plan: Plan) {
    let commands = variants(|message: AdminCommand| message.command);
    let connections = |name| (0..plan.nodes).map(move |node| OperatorApi::named(name, node, DEADLINE));
    let apis = Vec::from_iter(NAMES.into_iter().flat_map(connections));
    let mut administrators = Administrators::new(&plan);

    while recorder.phase() != Phase::Done {
        sleep(Duration::from_millis(administrators.rng.range(1, PAUSE_MS_MAX))).await;
        if !recorder.is_under_load() {
            lift_suspensions(&recorder).await;
            continue;
        }

        let command = administrators.rng.pick(&commands);
        let api = administrators.rng.pick(&apis);
        recorder.data().callers_running += 1;
        if let Some(result) = administrators.send(command, api).await {
            record(&recorder, result);
        }
        recorder.data().callers_running -= 1;
    }
}

/// The state from which the fields of commands are drawn.
struct Administrators {
    rng: Rng,
    /// The identities that a suspension may name.
    identities: Vec<String>,
    /// The customers, whose payments measure availability. Only a suspension of all writes stops them.
    customers: Vec<String>,
    tokens_count: u64,
}

impl Administrators {
    fn new(plan: &Plan) -> Self {
        let name_of = |number: u32| Author::of_client(number).to_string();
        let clients = (0..plan.clients.len() as u32).chain([SHARING_CALLERS.start]);
        Self {
            rng: Rng::new(plan.seed, "administrators"),
            identities: clients.map(name_of).chain(NAMES.map(String::from)).collect(),
            customers: (0..plan.nodes).map(customer_number).map(name_of).collect(),
            tokens_count: 0,
        }
    }

    /// Sends a command of the same variant as `command`, with random fields. Returns `None` for an excluded variant.
    async fn send(&mut self, command: &Command, api: &OperatorApi) -> Option<Result<AuditRecord, Status>> {
        Some(match command {
            Command::ChangeSuspension(_) => change_suspension(api, self.draw_change()).await,
            Command::CreateToken(_) => {
                self.tokens_count += 1;
                let token_id = format!("t{}", self.tokens_count);
                let token =
                    Token { token_id, secret_hash: vec![1; 32].into(), role: Role::Reader.into(), ..Token::default() };
                api.call(Stub::create_token, CreateTokenRequest { token: Some(token) }).await
            }
            Command::RevokeToken(_) => {
                let token_id = format!("t{}", self.rng.range(0, self.tokens_count));
                api.call(Stub::revoke_token, RevokeTokenRequest { token_id }).await
            }
            Command::Note(_) => {
                api.call(Stub::record_backup, RecordBackupRequest { log_index: 1, location: "/backup".into() }).await
            }
            // Other actors send these commands, because their checks must know of each one: the fault `finalize`,
            // `pendings_quota.rs` and `names.rs`.
            Command::RaiseVersion(_) | Command::SetQuota(_) | Command::DeclareLedger(_) => return None,
        })
    }

    fn draw_change(&mut self) -> Change {
        let identity = self.rng.pick(&self.identities).clone();
        match self.rng.pick(&variants(|message: ChangeSuspension| message.change)) {
            Change::SuspendWrites(_) => {
                let allows_some = self.rng.percent(75);
                let allowed_writers =
                    if allows_some { [&self.customers[..], &[identity]].concat() } else { Vec::new() };
                Change::SuspendWrites(SuspendWrites { allowed_writers, pending_recovery: None })
            }
            Change::ResumeWrites(_) => Change::ResumeWrites(ResumeWrites {}),
            Change::SuspendIdentity(_) => Change::SuspendIdentity(identity),
            Change::ResumeIdentity(_) => Change::ResumeIdentity(identity),
        }
    }
}

/// Returns an empty value of each variant of a message's `oneof`, whose fields must be messages or strings.
///
/// Rust can't list the variants of an enum, so this function decodes an empty field with each possible number.
fn variants<M: Message + Default, V>(oneof_of: fn(M) -> Option<V>) -> Vec<V> {
    let decode_field = |number: u32| {
        let mut bytes = Vec::new();
        encode_key(number, WireType::LengthDelimited, &mut bytes);
        bytes.push(0);
        oneof_of(M::decode(&bytes[..]).ok()?)
    };
    (1..=FIELD_NUMBER_MAX).filter_map(decode_field).collect()
}

/// Adds the result of a command to the trace, and keeps an acknowledged record for the final check.
fn record(recorder: &Recorder, result: Result<AuditRecord, Status>) {
    match result {
        Ok(record) => {
            let command = AdminCommand::decode(&record.command[..]).expect("the node has applied the command");
            let text = format!("entry {}, by {}: {:?}", record.log_index, command.actor, command.command);
            recorder.line("admin", "done", text);
            recorder.data().acknowledged_records.push(record);
        }
        Err(status) => {
            if status.message().contains("is suspended") {
                recorder.mark(&marks::COMMAND_SUSPENDED);
            }
            recorder.line("admin", "failed", status.message().to_owned());
        }
    }
}

/// Lifts the suspensions that the leader has last reported. The caller is anonymous, and so can't be suspended.
async fn lift_suspensions(recorder: &Recorder) {
    let Some(leader) = recorder.leader() else { return };
    let suspension = recorder.data().observations[&leader].status.suspension.clone().unwrap_or_default();
    let resume_writes = suspension.writes_suspended.then_some(Change::ResumeWrites(ResumeWrites {}));
    let resume_identities = suspension.suspended_identities.into_iter().map(Change::ResumeIdentity);
    for change in resume_writes.into_iter().chain(resume_identities) {
        // After a failure, the next status still shows the suspension.
        let _ = change_suspension(&OperatorApi::new([leader], 4 * DEADLINE, 1), change).await;
    }
}

async fn change_suspension(api: &OperatorApi, change: Change) -> Result<AuditRecord, Status> {
    let change = Some(ChangeSuspension { change: Some(change) });
    api.call(Stub::change_suspension, ChangeSuspensionRequest { change, confirmation: None }).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_variant_of_a_oneof_is_listed() {
        assert_eq!(variants(|message: AdminCommand| message.command).len(), 7);
        assert_eq!(variants(|message: ChangeSuspension| message.change).len(), 4);
    }
}
