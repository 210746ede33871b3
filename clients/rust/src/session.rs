//! Session tokens: the newest state that a client has seen, for monotonic reads and read-your-writes.

use std::{fmt, str::FromStr};

use jangbu_proto::Malformed;

/// The newest state that a client has seen. Pass the token to [`Client::observe`](crate::Client::observe) of another
/// client, so that its reads with bounded staleness show at least this state.
///
/// A token is opaque: store or send it as text (`Display`, `FromStr`), and don't interpret or compare it. Parsing fails
/// with [`Malformed`] if the text isn't a token of this version.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionToken {
    pub(crate) log_index: u64,
}

/// The prefix of a token's text. A later format of tokens will begin with another number.
const VERSION: &str = "1.";

impl fmt::Display for SessionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{VERSION}{}", self.log_index)
    }
}

impl FromStr for SessionToken {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        let log_index = text.strip_prefix(VERSION).and_then(|log_index| log_index.parse().ok());
        let malformed = || Malformed::new("session", format!("`{text}` is not a session token of this version"));
        Ok(Self { log_index: log_index.ok_or_else(malformed)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_parses_to_itself() {
        let token = SessionToken { log_index: 101 };
        assert_eq!(token.to_string().parse(), Ok(token));
        for text in ["", "1.", "101", "2.101", "1.x"] {
            assert!(text.parse::<SessionToken>().is_err(), "{text}");
        }
    }
}
