//! Suspensions hold: nothing that a suspension forbids takes effect after its entry in the log, whichever node has
//! admitted the request. Source: `raft-store/control/src/suspension.rs`.
//!
//! The check replays the final audit trail. A node that lags may still refuse a write after its suspension was lifted,
//! so any suspension in the trail justifies a refusal.

use std::collections::BTreeSet;

use jangbu_proto::{
    cluster::v1::{AdminCommand, AuditRecord, admin_command::Command, change_suspension::Change},
    reason::SUSPENDED,
};
use prost::Message as _;

use crate::auditor::records::{Answer, Author, Call, ChangeEvent};

pub const NAME: &str = "suspensions_hold";

/// What is suspended from one entry on.
#[derive(Clone, Default)]
struct Period {
    log_index: u64,
    timestamp: u64,
    /// The identities that may write, or `None` if writes aren't suspended.
    allowed_writers: Option<Vec<String>>,
    suspended_identities: BTreeSet<String>,
}

impl Period {
    fn forbids(&self, author: Author) -> bool {
        let name = author.to_string();
        let is_excluded = self.allowed_writers.as_ref().is_some_and(|allowed| !allowed.contains(&name));
        is_excluded || self.suspended_identities.contains(&name)
    }
}

/// Returns whether a call was refused because of a suspension. The text of such a refusal includes its reason.
pub fn is_suspended(answer: &Answer) -> bool {
    matches!(answer, Answer::Unavailable(why) | Answer::Unknown(why) if why.contains(SUSPENDED))
}

/// Fails with the first command, call or change event that contradicts the suspensions in the audit trail.
pub fn check(trail: &[AuditRecord], history: &[Call], events: &[ChangeEvent]) -> Result<(), String> {
    let periods = replay(trail)?;
    for call in history {
        let author = Author::of_client(call.client);
        if let Answer::Written { log_index, .. } = call.answer
            && let Some(period) = periods.iter().rfind(|period| period.log_index < log_index)
            && period.forbids(author)
        {
            return Err(format!("{author} wrote in entry {log_index}, despite entry {}", period.log_index));
        }
        if is_suspended(&call.answer) && !periods.iter().any(|period| period.forbids(author)) {
            return Err(format!("a write of {author} was refused, although it was never suspended"));
        }
    }

    // The events also show the writes whose responses were lost.
    for event in events {
        if let Some(author) = event.author
            && let Some(period) = periods.iter().rfind(|period| period.timestamp < event.timestamp)
            && period.forbids(author)
        {
            return Err(format!("{author} booked event {}, despite entry {}", event.number, period.log_index));
        }
    }
    Ok(())
}

/// Returns the period that each change of the suspension begins. Fails if a suspended identity's command was accepted.
fn replay(trail: &[AuditRecord]) -> Result<Vec<Period>, String> {
    let mut periods = Vec::new();
    let mut current = Period::default();
    for record in trail.iter().filter(|record| record.refused.is_empty()) {
        let AdminCommand { actor, command, .. } =
            AdminCommand::decode(&record.command[..]).expect("the node has applied the command");
        if current.suspended_identities.contains(&actor) {
            return Err(format!(
                "the command of {actor} in entry {} was accepted, despite its suspension",
                record.log_index
            ));
        }

        let Some(Command::ChangeSuspension(change)) = command else { continue };
        match change.change.expect("an accepted command is complete") {
            Change::SuspendWrites(suspend) => current.allowed_writers = Some(suspend.allowed_writers),
            Change::ResumeWrites(_) => current.allowed_writers = None,
            Change::SuspendIdentity(identity) => _ = current.suspended_identities.insert(identity),
            Change::ResumeIdentity(identity) => _ = current.suspended_identities.remove(&identity),
        }
        periods.push(Period { log_index: record.log_index, timestamp: record.timestamp, ..current.clone() });
    }
    Ok(periods)
}

#[cfg(test)]
mod tests {
    use jangbu_proto::cluster::v1::{ChangeSuspension, ResumeWrites, SuspendWrites};

    use super::*;
    use crate::auditor::records::{Level, Op};

    fn record(log_index: u64, actor: &str, change: Change) -> AuditRecord {
        let command = Some(Command::ChangeSuspension(ChangeSuspension { change: Some(change) }));
        let command = AdminCommand { actor: actor.into(), command, ..AdminCommand::default() };
        AuditRecord { log_index, command: command.encode_to_vec().into(), ..AuditRecord::default() }
    }

    fn call(client: u32, answer: Answer) -> [Call; 1] {
        let op = Op::CreateTransfers(Vec::new());
        [Call { client, op, level: Level::Linearizable, invoked_ns: 0, answered_ns: 0, answer, retried: false }]
    }

    #[test]
    fn only_an_allowed_writer_writes_during_a_suspension() {
        let suspend = SuspendWrites { allowed_writers: vec!["c1".into()], pending_recovery: None };
        let trail =
            [record(5, "a", Change::SuspendWrites(suspend)), record(9, "a", Change::ResumeWrites(ResumeWrites {}))];
        let may_write = |client, log_index| {
            let answer = Answer::Written { log_index, term: 1, timestamp: 0, results: Vec::new(), steps: Vec::new() };
            check(&trail, &call(client, answer), &[]).is_ok()
        };
        assert_eq!([4, 6, 10].map(|log_index| may_write(0, log_index)), [true, false, true]);
        assert!(may_write(1, 6));

        let refusal = Answer::Unavailable(SUSPENDED.into());
        assert_eq!([0, 1].map(|client| check(&trail, &call(client, refusal.clone()), &[]).is_ok()), [true, false]);
    }

    #[test]
    fn a_suspended_identity_cannot_resume_itself() {
        let suspension = record(5, "a", Change::SuspendIdentity("b".into()));
        let resumed_by = |actor| [suspension.clone(), record(6, actor, Change::ResumeIdentity("b".into()))];
        assert_eq!(["a", "b"].map(|actor| check(&resumed_by(actor), &[], &[]).is_ok()), [true, false]);
    }
}
