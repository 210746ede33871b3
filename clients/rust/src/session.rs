//! Session tokens: the newest state that a client has seen, for monotonic reads and read-your-writes.
//!
//! A read replica is trusted less than a voter. If it could raise the log index that voters must have reached, a false
//! index would fail all later reads. So its index is kept apart, and a linearizable read at a voter replaces it.

use std::{fmt, str::FromStr};

use jangbu_proto::Malformed;

/// The most recent state that a client has seen. Pass the token to [`Client::observe`](crate::Client::observe) on
/// another client to ensure that its reads with bounded staleness reflect at least this state.
///
/// Tokens are opaque: store or send them as text (`Display`, `FromStr`), and don't interpret or compare them. Parsing
/// fails with [`Malformed`] if the text isn't a valid token for this version.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionToken {
    /// The highest log index in a voter's reply.
    pub(crate) log_index: u64,
    /// The highest log index in a read replica's reply.
    pub(crate) replica_log_index: u64,
}

impl SessionToken {
    pub(crate) fn of_voter(log_index: u64) -> Self {
        Self { log_index, replica_log_index: 0 }
    }
}

/// The prefix of a token's text. A later format of tokens will begin with another number.
const VERSION: &str = "2.";

impl fmt::Display for SessionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{VERSION}{}.{}", self.log_index, self.replica_log_index)
    }
}

impl FromStr for SessionToken {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        let malformed = || Malformed::new("session", format!("`{text}` is not a valid session token for this version"));
        let indexes = text.strip_prefix(VERSION).ok_or_else(malformed)?;
        let (of_voter, of_replica) = indexes.split_once('.').ok_or_else(malformed)?;
        let parse = |index: &str| index.parse::<u64>().map_err(|_| malformed());
        Ok(Self { log_index: parse(of_voter)?, replica_log_index: parse(of_replica)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_parses_to_itself() {
        let token = SessionToken { log_index: 101, replica_log_index: 102 };
        assert_eq!(token.to_string().parse(), Ok(token));
        for text in ["", "2.", "101", "2.101", "1.101.0", "2.x.0"] {
            assert!(text.parse::<SessionToken>().is_err(), "{text}");
        }
    }
}
