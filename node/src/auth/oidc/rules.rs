//! Maps a verified OIDC token to a *grant* (a name, roles and ledgers), using the rules configured for its provider.
//!
//! Every role in a grant applies to every ledger in it, so merging rules could grant too much. For example, merging
//! "read ledger 1" with "write ledger 2" would allow writes to ledger 1. If several rules match, they are therefore
//! merged only if the result grants nothing extra. Otherwise only the first matching rule applies.
//!
//! Invariants
//! * A grant gives a role on a ledger only if at least one matching rule gives that role on that ledger.
//! * A caller's name is printable ASCII, so that it is safe in a header, a log line and the audit trail. Two subjects
//!   never have the same name.

use std::collections::BTreeSet;

use jangbu_jwt::{Claim, Invalid, Verified};
use jangbu_proto::identity::{Grant, LEDGERS_MAX, Ledgers, Role, Roles};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::config::oidc::{Grantee, ProviderConfig, Rule, SUBJECT_BYTES_MAX};

/// The characters of a subject that are percent-encoded in a name, besides all that aren't ASCII.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

/// Returns the grant of a token, which is empty if no rule matches.
pub(super) fn grant_of(provider: &ProviderConfig, token: &Verified) -> Result<Grant, Invalid> {
    if token.subject.len() > SUBJECT_BYTES_MAX {
        return Err(Invalid::Claim(provider.subject_claim.to_string()));
    }
    let name = name_of(provider, &token.subject);
    let groups = provider.groups_claim.names(&token.claims);
    let matching: Vec<&Rule> = provider.rules.iter().filter(|rule| matches(rule, &token.subject, &groups)).collect();
    let Some(first) = matching.first() else {
        return Ok(Grant { name, roles: Roles::NONE, ledgers: Ledgers::Only(Vec::new()) });
    };
    let (roles, ledgers) = exact_union(&matching).unwrap_or_else(|| (first.roles, first.ledgers.clone()));
    Ok(Grant { name, roles, ledgers })
}

/// Returns the name of a provider's subject.
pub(super) fn name_of(provider: &ProviderConfig, subject: &str) -> String {
    format!("oidc:{}:{}", provider.name, utf8_percent_encode(subject, ESCAPED))
}

/// Returns whether the provider has left the caller's groups out of the token, as Entra does beyond 200 groups. Such a
/// token refers to another source (OpenID Connect Core 1.0, section 5.6.2), or only has the claim `hasgroups`.
pub(super) fn omits_groups(provider: &ProviderConfig, token: &Verified) -> bool {
    let groups_claim = &provider.groups_claim;
    let has_other_source = groups_claim.value(&token.claims["_claim_names"]).is_some();
    let has_flag = groups_claim == Claim::GROUPS && token.claims.get("hasgroups").is_some();
    has_other_source || has_flag
}

/// Returns whether a rule names the subject or one of its groups.
fn matches(rule: &Rule, subject: &str, groups: &[&str]) -> bool {
    match &rule.grantee {
        Grantee::Subject(named) => named == subject,
        Grantee::Group(named) => groups.contains(&named.as_str()),
    }
}

/// Returns all roles and ledgers of the rules, if the rules give each of these roles on each of these ledgers.
fn exact_union(rules: &[&Rule]) -> Option<(Roles, Ledgers)> {
    let roles: Roles = rules.iter().flat_map(|rule| rule.roles.iter()).collect();
    let ledgers = ledgers_of(rules.iter().copied());
    let ledgers_of_role =
        |role: Role| ledgers_of(rules.iter().copied().filter(|rule| rule.roles.has_any_of(Roles::of([role]))));
    let is_exact = roles.iter().all(|role| ledgers_of_role(role) == ledgers);
    let is_too_long = matches!(&ledgers, Ledgers::Only(numbers) if numbers.len() > LEDGERS_MAX);
    (is_exact && !is_too_long).then_some((roles, ledgers))
}

fn ledgers_of<'a>(rules: impl Iterator<Item = &'a Rule>) -> Ledgers {
    let mut united = BTreeSet::<u32>::new();
    for rule in rules {
        match &rule.ledgers {
            Ledgers::All => return Ledgers::All,
            Ledgers::Only(numbers) => united.extend(numbers),
        }
    }
    Ledgers::Only(united.into_iter().collect())
}
