//! Bearer tokens, which authenticate clients without a certificate.
//!
//! ```text
//! jangbu.shop.6b1f…c2      the token's id, and its secret: 32 random bytes in hexadecimal
//! ```
//!
//! Invariants
//! * The cluster stores only the hash of the secret.
//! * Nothing here shows the secret but [`BearerToken::to_secret`].
//!
//! Not here: what a token grants and for how long (`cluster.v1.Token`), where it is checked
//! (`node/src/auth/credentials.rs`).

use std::{fmt, fmt::Write as _};

use sha2::{Digest as _, Sha256};

use crate::{Malformed, Secret};

/// The header of a call that carries the token: `authorization: Bearer jangbu.…`.
pub const HEADER: &str = "authorization";
/// The text that precedes the token in the header [`HEADER`].
pub const SCHEME: &str = "Bearer ";
/// The text that precedes a token's id in the name of its bearer. No name in a certificate has a colon.
pub const NAME_PREFIX: &str = "token:";

/// The text that starts every token, so that secret scanners find leaked ones.
const PREFIX: &str = "jangbu.";
const SECRET_BYTES: usize = 32;
pub const HASH_BYTES: usize = 32;
pub const ID_BYTES_MAX: usize = 64;

/// The token that a call carries.
#[derive(Debug)]
pub enum Bearer {
    ApiToken(BearerToken),
    Jwt(Secret),
}

impl Bearer {
    /// Tells the two kinds apart by their form. The error doesn't repeat `text`.
    pub fn parse(text: &str) -> Result<Self, Malformed> {
        // A JWT has three parts, and so has an API token.
        if !text.starts_with(PREFIX) && text.split('.').count() == 3 {
            return Ok(Self::Jwt(Secret::new(text)));
        }
        BearerToken::parse(text).map(Self::ApiToken).map_err(|_| unknown_form())
    }
}

/// Refuses text that is not a token, so that a client doesn't send another secret that was named by mistake. Text that
/// passes has only characters that a header allows.
pub fn check_form(text: &str) -> Result<(), Malformed> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !text.bytes().all(is_allowed) {
        return Err(unknown_form());
    }
    Bearer::parse(text).map(drop)
}

fn unknown_form() -> Malformed {
    Malformed::new("token", "must be a JWT, or a token from `jangbu token create` (jangbu.NAME.SECRET)")
}

/// An API token.
#[derive(Clone, PartialEq, Eq)]
pub struct BearerToken {
    id: String,
    secret: [u8; SECRET_BYTES],
}

impl BearerToken {
    /// Creates a token. `secret` must be random, and never used before.
    pub fn new(id: &str, secret: [u8; SECRET_BYTES]) -> Result<Self, Malformed> {
        check_id(id)?;
        Ok(Self { id: id.to_owned(), secret })
    }

    /// Parses a token. The error doesn't repeat `text`, which may hold a secret.
    pub fn parse(text: &str) -> Result<Self, Malformed> {
        let no_token = || Malformed::new("token", "must be a token from `jangbu token create` (jangbu.NAME.SECRET)");
        let (id, secret) = text.strip_prefix(PREFIX).and_then(|rest| rest.split_once('.')).ok_or_else(no_token)?;
        check_id(id).map_err(|_| no_token())?;
        Ok(Self { id: id.to_owned(), secret: from_hex(secret).ok_or_else(no_token)? })
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the hash of the secret, which the cluster stores. It reveals nothing of the secret, so comparing it
    /// needs no constant time.
    pub fn hash(&self) -> [u8; HASH_BYTES] {
        Sha256::digest(self.secret).into()
    }

    /// Returns the whole token, as its bearer sends it.
    pub fn to_secret(&self) -> Secret {
        let mut text = format!("{PREFIX}{}.", self.id);
        for byte in self.secret {
            let _ = write!(text, "{byte:02x}"); // writing to a String never fails
        }
        Secret::new(text)
    }
}

impl fmt::Debug for BearerToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BearerToken({}, [secret])", self.id)
    }
}

/// Checks that a token may have this id. The error's text is replicated (`audit_chain`): it must never change.
pub fn check_id(id: &str) -> Result<(), Malformed> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    if !(1..=ID_BYTES_MAX).contains(&id.len()) || !id.bytes().all(is_allowed) {
        return Err(Malformed::new("token_id", format!("must be 1 to {ID_BYTES_MAX} letters, digits, '-' or '_'")));
    }
    Ok(())
}

/// Decodes exactly `N` bytes from lower-case hexadecimal digits.
pub(crate) fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let (digits, []) = text.as_bytes().as_chunks::<2>() else { return None };
    let value = |digit: u8| match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        _ => None,
    };
    if digits.len() != N {
        return None;
    }
    let mut bytes = [0; N];
    for (byte, [high, low]) in bytes.iter_mut().zip(digits) {
        *byte = value(*high)? << 4 | value(*low)?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> BearerToken {
        BearerToken::new("shop-1", [0xa7; SECRET_BYTES]).unwrap()
    }

    #[test]
    fn a_token_parses_to_itself() {
        let written = token().to_secret();
        assert_eq!(written.reveal(), format!("jangbu.shop-1.{}", "a7".repeat(32)));
        assert_eq!(BearerToken::parse(written.reveal()), Ok(token()));
    }

    #[test]
    fn a_malformed_token_is_refused_and_not_repeated() {
        let whole = token().to_secret().reveal().to_owned();
        let strange = [
            String::new(),
            "hunter2".into(),
            whole.replace("jangbu", "ghp"),
            whole.replace("shop-1", ""),
            whole.replace("shop-1", "a b"),
            whole.to_uppercase(),
            whole[..whole.len() - 1].into(),
            whole.clone() + "a7",
            whole.clone() + ".a7",
        ];
        for text in strange {
            let refused = BearerToken::parse(&text).unwrap_err().to_string();
            assert!(text.is_empty() || !refused.contains(&text), "{text}: {refused}");
        }
    }

    #[test]
    fn a_token_is_identified_by_its_hash_and_printed_without_its_secret() {
        assert_eq!(token().hash(), token().hash());
        assert_ne!(token().hash(), BearerToken::new("shop-1", [0xa8; SECRET_BYTES]).unwrap().hash());
        assert_eq!(format!("{:?}", token()), "BearerToken(shop-1, [secret])");
    }
}
