//! Moves from the certificate authorities (CAs) in use to those that the operator has supplied, while payments go on.
//! It is pure.
//!
//! A change of the CA takes three steps, and each waits until the step before has reached all members:
//!
//! | step | trusted | in use |
//! |---|---|---|
//! | announce | old and new | old |
//! | switch | old and new | new |
//! | drop | new | new |
//!
//! Invariants
//! * A credential is used only after every member trusts its CA.
//! * A CA stays trusted for as long as a member may have a certificate from it.
//!
//! Not here: where the keyrings are stored and supplied (`keyrings.rs`).

use std::collections::BTreeMap;

use crate::{bundle::Bundle, observation::Observation};

/// How long a step gets to reach the clients, which report nothing. A kubelet updates a mounted Secret within this
/// time.
const PROPAGATION_S: i64 = 90;

/// What is trusted and what is used for one purpose.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Keyring {
    pub(crate) trusted: Bundle,
    pub(crate) credential: Option<Credential>,
}

/// A CA with its key, or a server's certificate with its key (PEM).
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Credential {
    pub(crate) certificate: String,
    pub(crate) key: String,
    /// The CAs that others must trust while this credential is in use.
    pub(crate) needs: Bundle,
}

impl Keyring {
    pub(crate) fn needs(&self) -> Bundle {
        self.credential.as_ref().map(|credential| credential.needs.clone()).unwrap_or_default()
    }

    /// Takes the next step towards the wanted keyring, if that is safe, and returns its description. `is_settled` says
    /// whether the last step has reached everyone. A renewal under the same CA is taken at once, and is not a step.
    pub(crate) fn advance(&mut self, wanted: &Keyring, is_settled: bool) -> Option<String> {
        let new = wanted.trusted.without(&self.trusted);
        self.trusted = wanted.trusted.joined_with(&self.trusted);
        if !new.is_empty() {
            return Some(format!("also trust {}", new.names()));
        }

        let is_same_ca = self.needs().includes(&wanted.needs()) && wanted.needs().includes(&self.needs());
        if is_same_ca || is_settled {
            self.credential = wanted.credential.clone();
        }
        if !is_settled {
            return None;
        }
        if !is_same_ca {
            return Some(match &wanted.credential {
                Some(credential) => format!("use {}", credential.needs.names()),
                None => "use the controller's own certificates".into(),
            });
        }

        let old = self.trusted.without(&wanted.trusted);
        self.trusted = wanted.trusted.clone();
        (!old.is_empty()).then(|| format!("no longer trust {}", old.names()))
    }
}

/// Tracks how far the present version of the keyrings has spread. It isn't stored: all nodes report again in seconds.
#[derive(Default)]
pub(crate) struct Spread {
    version: String,
    /// Since when the clients' Secrets and the ConfigMap have that version.
    published_at_s: Option<i64>,
    /// The version that each node has last reported, by the node's id.
    installed: BTreeMap<u64, String>,
    /// The members that lacked the version at the last observation, or `None` if the members weren't known.
    lagging_ids: Option<Vec<u64>>,
}

impl Spread {
    /// Sets the present version, and returns whether it has changed.
    pub(crate) fn set_version(&mut self, version: &str) -> bool {
        if self.version == version {
            return false;
        }
        *self = Spread { version: version.to_owned(), ..Spread::default() };
        true
    }

    pub(crate) fn note_published(&mut self, now_s: i64) {
        self.published_at_s.get_or_insert(now_s);
    }

    pub(crate) fn note_installed(&mut self, node_id: u64, version: &str) {
        self.installed.insert(node_id, version.to_owned());
    }

    pub(crate) fn note_members(&mut self, seen: &Observation) {
        self.lagging_ids = None;
        let Some(leader) = &seen.leader else { return };
        self.installed.retain(|id, _| leader.member(*id).is_some());
        let ids = leader.members.iter().map(|member| member.id);
        self.lagging_ids = Some(ids.filter(|id| self.installed.get(id) != Some(&self.version)).collect());
    }

    pub(crate) fn lagging_ids(&self) -> &[u64] {
        self.lagging_ids.as_deref().unwrap_or_default()
    }

    pub(crate) fn has_reached_members(&self) -> bool {
        self.lagging_ids.as_ref().is_some_and(Vec::is_empty)
    }

    pub(crate) fn has_reached_clients(&self, now_s: i64) -> bool {
        self.published_at_s.is_some_and(|at_s| now_s - at_s >= PROPAGATION_S)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observation::{Leader, Member, Role};

    #[test]
    fn a_version_has_spread_only_when_every_member_has_reported_it() {
        let member = |id, role| Member { id, peer_address: String::new(), role, answers: true, has_caught_up: true };
        let members = vec![member(1, Role::Voter), member(7, Role::Replica)];
        let seen = Observation { leader: Some(Leader { members, ..Leader::default() }), ..Observation::default() };
        let mut spread = Spread::default();
        spread.set_version("second");
        spread.note_installed(1, "second");
        spread.note_installed(7, "first");
        spread.note_members(&seen);
        assert_eq!((spread.has_reached_members(), spread.lagging_ids()), (false, &[7][..]));

        spread.note_installed(7, "second");
        spread.note_members(&seen);
        assert!(spread.has_reached_members());
        spread.note_members(&Observation::default());
        assert!(!spread.has_reached_members(), "without a leader, the members aren't known");

        spread.note_members(&seen);
        spread.note_published(0);
        spread.set_version("third");
        assert!(!spread.has_reached_members() && !spread.has_reached_clients(PROPAGATION_S));
    }
}
