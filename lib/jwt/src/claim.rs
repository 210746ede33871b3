//! The place of a claim in a token, as an operator writes it: a name, or a JSON Pointer (RFC 6901).

use std::{borrow::Cow, fmt, str::FromStr};

use serde::Deserialize;
use serde_json::Value;

/// The standard claims that name no subject, audience or group. With `iss` as the audience, every token would pass.
const UNSUITABLE: [&str; 9] = ["iss", "exp", "iat", "nbf", "auth_time", "jti", "nonce", "cnf", "events"];

/// The claim that holds a token's subject, audience or groups.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Claim {
    pointer: Cow<'static, str>,
}

impl Claim {
    pub const SUB: &'static Claim = &Claim { pointer: Cow::Borrowed("/sub") };
    pub const AUD: &'static Claim = &Claim { pointer: Cow::Borrowed("/aud") };
    pub const GROUPS: &'static Claim = &Claim { pointer: Cow::Borrowed("/groups") };
    pub const EMAIL: &'static Claim = &Claim { pointer: Cow::Borrowed("/email") };

    /// Returns this claim's value among a token's claims.
    pub fn value<'a>(&self, claims: &'a Value) -> Option<&'a Value> {
        claims.pointer(&self.pointer)
    }

    /// Returns the names that this claim lists. Some providers write a single name without a list.
    pub fn names<'a>(&self, claims: &'a Value) -> Vec<&'a str> {
        match self.value(claims) {
            Some(Value::Array(names)) => names.iter().filter_map(Value::as_str).collect(),
            Some(Value::String(scopes)) if self.has_scopes() => scopes.split(' ').collect(),
            Some(Value::String(name)) => vec![name.as_str()],
            _ => Vec::new(),
        }
    }

    /// Returns whether this claim has OAuth scopes, which are separated by spaces. No other claim is split, because a
    /// member of the group "former admins" must not count as one of "admins".
    pub fn has_scopes(&self) -> bool {
        self.pointer == "/scope" || self.pointer == "/scp"
    }
}

impl FromStr for Claim {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.is_empty() || text.trim() != text {
            return Err(format!("{text:?} must not be empty or have leading or trailing whitespace"));
        }
        let pointer = if text.starts_with('/') { text.to_owned() } else { pointer_to(text)? };
        let steps: Vec<&str> = pointer.split('/').skip(1).collect();
        if !steps.iter().copied().all(is_valid_step) {
            return Err(format!(
                "{text:?} is not a JSON Pointer to a claim: each `/` must be followed by a name without wildcards, in \
                 which `/` is written as `~1` and `~` as `~0`"
            ));
        }
        if UNSUITABLE.contains(&steps[0]) {
            return Err(format!("the claim `{}` can't be used as a subject, audience or group", steps[0]));
        }
        Ok(Self { pointer: pointer.into() })
    }
}

impl TryFrom<String> for Claim {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pointer: &str = &self.pointer;
        let name = &pointer[1..];
        f.write_str(if is_plain_name(name) { name } else { pointer })
    }
}

/// Returns the pointer to a claim at the top level. Refuses what other products take for a path, such as `a.b`, because
/// as a name it would never match.
fn pointer_to(name: &str) -> Result<String, String> {
    let pointer = format!("/{}", name.replace('~', "~0").replace('/', "~1"));
    let is_uri = ["https://", "http://", "urn:"].into_iter().any(|scheme| name.starts_with(scheme));
    if is_plain_name(name) || is_uri {
        return Ok(pointer);
    }
    Err(format!(
        "{name:?} is ambiguous: write a nested claim as a JSON Pointer, such as \"/realm_access/roles\", or write \
         {pointer:?} for a claim with exactly this name"
    ))
}

fn is_plain_name(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-:".contains(&byte))
}

fn is_valid_step(step: &str) -> bool {
    let has_valid_escapes = step.split('~').skip(1).all(|after_tilde| after_tilde.starts_with(['0', '1']));
    !step.is_empty() && !step.contains('*') && has_valid_escapes
}
