//! Finds what keeps clients out, or soon will: suspensions, lockouts, and client certificates that expire.
//!
//! Not here: how a node detects lockouts and tracks certificates (its module `outcomes`).

use std::collections::BTreeMap;

use jangbu_program::{output, text};

use super::{Kind, Problem, Values};
use crate::nodes::{Node, NodeStatus, statuses};

/// Returns a problem if an operator has suspended writes, or hasn't allowed them since a recovery.
pub(super) fn suspended_writes(nodes: &[Node], newest: &NodeStatus) -> Option<Problem> {
    if newest.is_recovery_pending {
        return Some(Problem::of_cluster(Kind::WritesSuspended, pending_recovery_text(nodes)));
    }
    if !newest.suspension.writes_suspended {
        return None;
    }
    let exceptions = match newest.suspension.allowed_writers.as_slice() {
        [] => String::new(),
        writers => format!(", except for {}", writers.join(", ")),
    };
    let description = format!("writes are suspended{exceptions}; to resume them, run: jangbu resume writes");
    Some(Problem::of_cluster(Kind::WritesSuspended, description))
}

fn pending_recovery_text(nodes: &[Node]) -> String {
    let calling = statuses(nodes).flat_map(|status| &status.calling_old_node_ids);
    let calling: Vec<String> = calling.map(ToString::to_string).collect();
    if calling.is_empty() {
        return "writes are suspended after a recovery; if the old cluster is lost, run `jangbu resume writes`, which \
                stops it permanently"
            .into();
    }
    format!(
        "writes are suspended after a recovery, but the old cluster's node(s) {} are running; if a majority of its \
         voters can run, abandon the recovery",
        calling.join(", ")
    )
}

pub(super) fn suspended_identities(newest: &NodeStatus) -> Vec<Problem> {
    let mut problems = Vec::new();
    for identity in &newest.suspension.suspended_identities {
        let command = format!("jangbu resume identity {}", output::shell_word(identity));
        let description = format!("{identity} is suspended; to resume it, run: {command}");
        let values = Values::Identity { identity: identity.clone() };
        problems.push(Problem::of_cluster(Kind::IdentitiesSuspended, description).with(values));
    }
    problems
}

/// Returns one problem for each identity that is locked out at any node.
pub(super) fn lockouts(nodes: &[Node]) -> Vec<Problem> {
    let reported = statuses(nodes).flat_map(|status| &status.lockouts);
    let reasons: BTreeMap<&str, &str> = reported.map(|lockout| (&*lockout.identity, &*lockout.reason)).collect();
    let problem = |(identity, reason): (&str, &str)| {
        let description = format!("{} is locked out ({reason}): {}", caller(identity), lockout_cause(reason));
        Problem::of_cluster(Kind::LockedOut, description)
    };
    reasons.into_iter().map(problem).collect()
}

fn lockout_cause(reason: &str) -> &'static str {
    match reason {
        "expired" => "its certificate or token has expired; give it a new one",
        "untrusted_certificate" => "the nodes don't trust its certificate; check its CA, and the nodes' tls.client.ca",
        "invalid_token" => "the nodes can't verify its token; for OIDC, check that `jangbu oidc keys` is running",
        "not_permitted" => "it doesn't have the role or the ledger that its calls need",
        "quota_exceeded" => "all its writes fail on a quota; see jangbu quota show",
        "wrong_cluster" => "it is configured with the id of another cluster",
        _ => "see its log",
    }
}

/// Returns a problem for each identity whose certificate should have been renewed by now.
pub(super) fn expiring_certificates(nodes: &[Node]) -> Vec<Problem> {
    let mut expiries_s: BTreeMap<&str, i64> = BTreeMap::new();
    for certificate in statuses(nodes).flat_map(|status| &status.expiring_client_certificates) {
        let earliest_s = expiries_s.entry(&certificate.identity).or_insert(i64::MAX);
        *earliest_s = certificate.expires_at_s.min(*earliest_s);
    }
    let problem = |(identity, expires_at_s): (&str, i64)| {
        let expiry = text::timestamp_text(expires_at_s as u64 * 1_000_000_000);
        let description =
            format!("{} has used a certificate in the past hour that expires at {expiry}: renew it", caller(identity));
        Problem::of_cluster(Kind::ClientCertificateEnds, description)
    };
    expiries_s.into_iter().map(problem).collect()
}

/// Names an identity. A caller that is restricted to specific ledgers receives empty names.
fn caller(identity: &str) -> String {
    if identity.is_empty() { "a client".into() } else { format!("`{identity}`") }
}
