//! The operator's kill switch. An operator can suspend ledger writes across the cluster, optionally exempting a list of
//! *allowed writers*. An operator can also suspend a specific identity, which blocks all of its calls.
//!
//! Invariants
//! * A suspended identity can't write, even if it is also listed as an allowed writer.
//! * A caller can't suspend itself.
//!
//! Not here: enforcement, which is in `raft-store/src/state_machine.rs` for writes and in
//! `node/src/auth/credentials.rs` for other calls.

use std::collections::BTreeSet;

use jangbu_proto::{
    Malformed,
    cluster::v1::{
        self, AdminCommand, AuditRecord, ChangeSuspension, SuspendWrites, admin_command::Command,
        change_suspension::Change,
    },
    identity::Identity,
    token,
};
use prost::Message as _;

/// The most identities that may write while writes are suspended. Their names must fit into one log entry.
const ALLOWED_WRITERS_MAX: usize = 16;

/// The most identities that can be suspended at the same time. Every status lists them.
const SUSPENDED_IDENTITIES_MAX: usize = 1_000;

/// The longest name of an identity, which is also the longest name of a record's author.
const IDENTITY_BYTES_MAX: usize = 1_024;

/// What is currently suspended. By default, nothing is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Suspension {
    writes_suspended: bool,
    allowed_writers: BTreeSet<String>,
    suspended_identities: BTreeSet<String>,
}

impl Suspension {
    /// Returns whether writes are suspended for the whole cluster.
    pub fn are_writes_suspended(&self) -> bool {
        self.writes_suspended
    }

    /// Returns whether writes are suspended without any exception.
    pub fn refuses_all_writes(&self) -> bool {
        self.writes_suspended && self.allowed_writers.is_empty()
    }

    /// Returns whether all calls of this identity are refused.
    pub fn is_identity_suspended(&self, identity: &str) -> bool {
        self.suspended_identities.contains(identity)
    }

    /// Returns whether this identity may write to the ledger.
    pub fn allows_write(&self, identity: &str) -> bool {
        if self.is_identity_suspended(identity) {
            return false;
        }
        !self.writes_suspended || self.allowed_writers.contains(identity)
    }

    /// Fails with the refusal if `actor` may not make this change now. Repeating a change isn't an error, except for
    /// resuming an identity, where it would hide a misspelt name.
    pub(crate) fn check(&self, actor: &str, change: &ChangeSuspension) -> Result<(), String> {
        check_fields(change).map_err(|malformed| malformed.to_string())?;
        match &change.change {
            Some(Change::SuspendIdentity(identity)) if identity == actor => {
                Err(format!("identity: {identity} can't suspend itself"))
            }
            Some(Change::SuspendIdentity(identity))
                if self.suspended_identities.len() >= SUSPENDED_IDENTITIES_MAX
                    && !self.is_identity_suspended(identity) =>
            {
                Err(format!("{SUSPENDED_IDENTITIES_MAX} identities are already suspended"))
            }
            Some(Change::ResumeIdentity(identity)) if !self.is_identity_suspended(identity) => {
                Err(format!("identity: {identity} isn't suspended"))
            }
            _ => Ok(()),
        }
    }

    /// Makes a change that has passed [`Self::check`].
    pub(crate) fn apply(&mut self, change: ChangeSuspension) {
        match change.change.expect("the change was checked") {
            Change::SuspendWrites(suspend) => {
                self.writes_suspended = true;
                self.allowed_writers = suspend.allowed_writers.into_iter().collect();
            }
            Change::ResumeWrites(_) => {
                self.writes_suspended = false;
                self.allowed_writers.clear();
            }
            Change::SuspendIdentity(identity) => {
                self.suspended_identities.insert(identity);
            }
            Change::ResumeIdentity(identity) => {
                self.suspended_identities.remove(&identity);
            }
        }
    }

    pub fn to_wire(&self) -> v1::Suspension {
        v1::Suspension {
            writes_suspended: self.writes_suspended,
            allowed_writers: self.allowed_writers.iter().cloned().collect(),
            suspended_identities: self.suspended_identities.iter().cloned().collect(),
        }
    }

    pub(crate) fn from_wire(suspension: v1::Suspension) -> Suspension {
        Suspension {
            writes_suspended: suspension.writes_suspended,
            allowed_writers: suspension.allowed_writers.into_iter().collect(),
            suspended_identities: suspension.suspended_identities.into_iter().collect(),
        }
    }
}

/// Returns the suspension of writes that an audit record has made, if it has made one.
pub fn suspension_in(record: &AuditRecord) -> Option<SuspendWrites> {
    match AdminCommand::decode(&record.command[..]).ok()?.command? {
        Command::ChangeSuspension(ChangeSuspension { change: Some(Change::SuspendWrites(suspension)) })
            if record.refused.is_empty() =>
        {
            Some(suspension)
        }
        _ => None,
    }
}

/// Checks the fields of a change, without regard to what is suspended.
pub(crate) fn check_fields(change: &ChangeSuspension) -> Result<(), Malformed> {
    match &change.change {
        Some(Change::SuspendWrites(suspend)) => {
            if suspend.allowed_writers.len() > ALLOWED_WRITERS_MAX {
                let rule = format!("must list at most {ALLOWED_WRITERS_MAX} identities");
                return Err(Malformed::new("allowed_writers", rule));
            }
            suspend.allowed_writers.iter().try_for_each(|identity| check_identity("allowed_writers", identity))
        }
        Some(Change::SuspendIdentity(identity) | Change::ResumeIdentity(identity)) => {
            check_identity("identity", identity)
        }
        Some(Change::ResumeWrites(_)) => Ok(()),
        None => Err(Malformed::new("change", "is missing")),
    }
}

/// Checks that a name has the form of a certificate's, a token's or an OIDC subject's name.
fn check_identity(field: &str, identity: &str) -> Result<(), Malformed> {
    let is_valid = if let Some(id) = identity.strip_prefix(token::NAME_PREFIX) {
        token::check_id(id).is_ok()
    } else if let Some(provider_and_subject) = identity.strip_prefix("oidc:") {
        let is_printable = identity.bytes().all(|byte| byte.is_ascii_graphic());
        provider_and_subject.contains(':') && is_printable && identity.len() <= IDENTITY_BYTES_MAX
    } else {
        Identity::check_name(field, identity).is_ok()
    };
    if is_valid {
        return Ok(());
    }
    Err(Malformed::new(field, "must be a certificate's name, token:ID or oidc:PROVIDER:SUBJECT"))
}

#[cfg(test)]
mod tests {
    use jangbu_proto::cluster::v1::ResumeWrites;

    use super::*;

    fn change(suspension: &mut Suspension, change: Change) -> Result<(), String> {
        let change = ChangeSuspension { change: Some(change) };
        suspension.check("kim", &change)?;
        suspension.apply(change);
        Ok(())
    }

    fn suspend_writes_except(writers: &[&str]) -> Change {
        let allowed_writers = writers.iter().map(|name| (*name).into()).collect();
        Change::SuspendWrites(SuspendWrites { allowed_writers, pending_recovery: None })
    }

    #[test]
    fn only_the_latest_exceptions_may_write_until_writes_are_resumed() {
        let mut suspension = Suspension::default();
        change(&mut suspension, suspend_writes_except(&["old"])).unwrap();
        change(&mut suspension, suspend_writes_except(&["token:replay"])).unwrap();
        assert!(suspension.allows_write("token:replay"));
        assert!(!suspension.allows_write("old") && !suspension.allows_write("replay"));
        assert_eq!(Suspension::from_wire(suspension.to_wire()), suspension);

        change(&mut suspension, Change::ResumeWrites(ResumeWrites {})).unwrap();
        assert_eq!(suspension, Suspension::default());
    }

    #[test]
    fn a_suspended_identity_stays_suspended_whatever_happens_to_writes() {
        let mut suspension = Suspension::default();
        change(&mut suspension, Change::SuspendIdentity("shop".into())).unwrap();
        for other in [suspend_writes_except(&["shop"]), Change::ResumeWrites(ResumeWrites {})] {
            change(&mut suspension, other).unwrap();
            assert!(!suspension.allows_write("shop"));
        }
        change(&mut suspension, Change::ResumeIdentity("shop".into())).unwrap();
        assert!(suspension.allows_write("shop"));
    }

    #[test]
    fn invalid_changes_are_refused() {
        let refusal = |refused| change(&mut Suspension::default(), refused).unwrap_err();
        assert_eq!(refusal(Change::SuspendIdentity("kim".into())), "identity: kim can't suspend itself");
        assert_eq!(refusal(Change::ResumeIdentity("shop".into())), "identity: shop isn't suspended");
        assert!(refusal(suspend_writes_except(&["a"; ALLOWED_WRITERS_MAX + 1])).contains("at most 16"));
        for name in ["", "-", "a b", "token:", "oidc:corp", "oidc:corp:\n", "user:kim"] {
            assert!(refusal(Change::SuspendIdentity(name.into())).contains("must be a certificate's name"), "{name}");
        }
    }
}
