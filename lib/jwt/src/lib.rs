//! Verifies JSON Web Tokens (RFC 7519) with the public keys of their issuer.
//!
//! The crate `jsonwebtoken` parses a token and checks its signature. The claims are checked here.
//!
//! Invariants
//! * A key verifies only the algorithms of its type, and only its own `alg` if it has one. No key is an HMAC secret.
//! * Keys that a token brings or points to (`jwk`, `jku`, `x5c`, `x5u`) are never used.
//! * Every token's audience is checked. The caller chooses only the claim that holds it.
//! * A token costs at most one signature check.
//! * An error repeats nothing of the token.
//! * Nothing here reads a clock, a file or the network.
//!
//! Not here: what a token grants (`node/src/auth/oidc.rs`).

mod claim;
mod keys;
pub mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use claim::Claim;
use jsonwebtoken::{Validation, errors::ErrorKind};
pub use keys::{Key, KeySet, KeySetError};
use serde_json::Value;

/// The size limit of a token. Microsoft Entra ID lists up to 200 groups, and such a token has about 12 KiB.
pub const TOKEN_BYTES_MAX: usize = 16 << 10;

/// How far the issuer's clock may be ahead of the verifier's.
pub const CLOCK_SKEW_S: u64 = 60;

/// The reason why a token is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    #[error("the token is too long: the limit is {TOKEN_BYTES_MAX} bytes")]
    TooLong,
    #[error("the token isn't a JSON Web Token signed with RSA, ES256, ES384 or EdDSA")]
    Malformed,
    #[error("the token's algorithm (`alg`) doesn't match its key")]
    Algorithm,
    #[error("the token requires an extension (`crit`), but extensions aren't supported")]
    CriticalExtension,
    #[error("the token's key (`kid`) isn't among the issuer's known keys")]
    UnknownKey,
    #[error("the token must specify its key (`kid`) because the issuer has multiple keys")]
    KeyIdMissing,
    #[error("the token's type (`typ`) is neither JWT nor at+jwt")]
    Type,
    #[error("the token reports an event (`events`), such as a logout, and doesn't grant access")]
    SecurityEvent,
    #[error("the token is sender-constrained (`cnf`), but only bearer tokens are supported")]
    SenderConstrained,
    #[error("the token's signature is invalid")]
    Signature,
    #[error("the token is from another issuer (`iss`)")]
    Issuer,
    #[error("the token is for another audience")]
    Audience,
    #[error("the token's `{0}` claim is missing or malformed")]
    Claim(String),
    #[error("the token's subject is an email address that the issuer hasn't verified (`email_verified`)")]
    UnverifiedEmail,
    #[error("the token has expired")]
    Expired,
    #[error("the token isn't valid yet")]
    NotYetValid,
}

/// What a token must satisfy besides its signature.
#[derive(Debug, Clone, Copy)]
pub struct Expected<'a> {
    /// The exact value of `iss`. With `None`, the keys alone identify the issuer.
    pub issuer: Option<&'a str>,
    /// The value that `audience_claim` must be or contain.
    pub audience: &'a str,
    pub audience_claim: &'a Claim,
    pub subject_claim: &'a Claim,
    /// The time at which the token must be valid, in seconds since the Unix epoch.
    pub now_s: u64,
}

impl<'a> Expected<'a> {
    /// Expects the audience in `aud`, and the subject in `sub`.
    pub const fn new(issuer: Option<&'a str>, audience: &'a str, now_s: u64) -> Self {
        Self { issuer, audience, audience_claim: Claim::AUD, subject_claim: Claim::SUB, now_s }
    }
}

/// The contents of a valid token. Its times are in seconds since the Unix epoch.
#[derive(Debug)]
pub struct Verified {
    pub subject: String,
    pub issued_at_s: Option<u64>,
    pub expires_at_s: u64,
    /// All claims of the token, as a JSON object.
    pub claims: Value,
    /// The key that has signed the token.
    pub key: Arc<Key>,
}

/// What a token says of its origin. Anyone can forge this, so it serves only to choose keys and refusals.
pub struct Unverified {
    claims: Value,
}

impl Unverified {
    pub fn parse(token: &str) -> Result<Self, Invalid> {
        check_length(token)?;
        let claims = jsonwebtoken::dangerous::insecure_decode_claims(token).map_err(|_| Invalid::Malformed)?;
        Ok(Self { claims: Value::Object(claims) })
    }

    pub fn is_from(&self, issuer: &str) -> bool {
        check_issuer(&self.claims, issuer).is_ok()
    }

    pub fn is_for(&self, audience_claim: &Claim, audience: &str) -> bool {
        check_audience(&self.claims, audience_claim, audience).is_ok()
    }

    pub fn subject(&self, subject_claim: &Claim) -> Option<String> {
        subject_of(&self.claims, subject_claim).ok()
    }

    pub fn issued_at_s(&self) -> Option<u64> {
        time_claim(&self.claims, "iat").ok().flatten()
    }
}

impl KeySet {
    /// Checks a token's signature, issuer, audience and period of validity. A token needs a subject and an expiry.
    pub fn verify(&self, token: &str, expected: &Expected<'_>) -> Result<Verified, Invalid> {
        check_length(token)?;
        let header = jsonwebtoken::decode_header(token).map_err(|_| Invalid::Malformed)?;
        if header.crit.is_some() {
            return Err(Invalid::CriticalExtension);
        }
        let key = self.key_for(&header)?;
        let claims = signed_claims(token, key)?;
        if let Some(issuer) = expected.issuer {
            check_issuer(&claims, issuer)?;
        }
        check_audience(&claims, expected.audience_claim, expected.audience)?;
        check_purpose(header.typ.as_deref(), &claims)?;

        let subject = subject_of(&claims, expected.subject_claim)?;
        let expires_at_s = time_claim(&claims, "exp")?.ok_or_else(|| Invalid::Claim("exp".into()))?;
        if expires_at_s <= expected.now_s {
            return Err(Invalid::Expired);
        }
        let issued_at_s = time_claim(&claims, "iat")?;
        let not_before_s = time_claim(&claims, "nbf")?;
        let valid_from_s = issued_at_s.max(not_before_s).unwrap_or(0);
        if valid_from_s > expected.now_s + CLOCK_SKEW_S {
            return Err(Invalid::NotYetValid);
        }
        Ok(Verified { subject, issued_at_s, expires_at_s, claims, key: key.clone() })
    }
}

fn check_length(token: &str) -> Result<(), Invalid> {
    if token.len() > TOKEN_BYTES_MAX { Err(Invalid::TooLong) } else { Ok(()) }
}

/// Refuses what an issuer signs with the same keys, but not for use as a bearer token (RFC 8725, section 3.12).
fn check_purpose(media_type: Option<&str>, claims: &Value) -> Result<(), Invalid> {
    let media_type = media_type.unwrap_or("jwt").to_ascii_lowercase();
    let subtype = media_type.strip_prefix("application/").unwrap_or(&media_type);
    if !matches!(subtype, "jwt" | "at+jwt") {
        return Err(Invalid::Type);
    }
    if claims.get("events").is_some() {
        return Err(Invalid::SecurityEvent);
    }
    if claims.get("cnf").is_some() {
        return Err(Invalid::SenderConstrained);
    }
    Ok(())
}

/// Returns the claims of a token whose signature is right.
fn signed_claims(token: &str, key: &Key) -> Result<Value, Invalid> {
    let mut validation = Validation::new(key.algorithm);
    // The library would compare times with the system's clock, and would look for the audience only in `aud`.
    validation.validate_exp = false;
    validation.validate_aud = false;
    validation.required_spec_claims.clear();

    let decoded = jsonwebtoken::decode(token, &key.decoding, &validation).map_err(|error| match error.kind() {
        ErrorKind::InvalidSignature => Invalid::Signature,
        _ => Invalid::Malformed,
    })?;
    Ok(Value::Object(decoded.claims))
}

fn check_issuer(claims: &Value, issuer: &str) -> Result<(), Invalid> {
    match claims["iss"].as_str() {
        Some(named) if named == issuer => Ok(()),
        Some(_) => Err(Invalid::Issuer),
        None => Err(Invalid::Claim("iss".into())),
    }
}

fn check_audience(claims: &Value, audience_claim: &Claim, audience: &str) -> Result<(), Invalid> {
    if audience_claim.value(claims).is_none() {
        return Err(Invalid::Claim(audience_claim.to_string()));
    }
    if audience_claim.names(claims).contains(&audience) { Ok(()) } else { Err(Invalid::Audience) }
}

fn subject_of(claims: &Value, subject_claim: &Claim) -> Result<String, Invalid> {
    match subject_claim.value(claims).and_then(Value::as_str) {
        None | Some("") => Err(Invalid::Claim(subject_claim.to_string())),
        Some(_) if subject_claim == Claim::EMAIL && is_email_unverified(claims) => Err(Invalid::UnverifiedEmail),
        Some(subject) => Ok(subject.to_owned()),
    }
}

/// Returns whether the issuer says that the address may be another person's. Some issuers write the flag as a string.
fn is_email_unverified(claims: &Value) -> bool {
    match claims.get("email_verified") {
        None | Some(Value::Bool(true)) => false,
        Some(flag) => flag.as_str() != Some("true"),
    }
}

/// Returns a claim that is a time, rounded down to seconds, or `None` if the token lacks the claim.
fn time_claim(claims: &Value, name: &str) -> Result<Option<u64>, Invalid> {
    let Some(value) = claims.get(name) else { return Ok(None) };
    match value.as_f64() {
        Some(seconds) if seconds >= 0.0 => Ok(Some(seconds as u64)),
        _ => Err(Invalid::Claim(name.into())),
    }
}
