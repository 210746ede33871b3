//! The actor of a call: the person, merchant or operator whom the gateway in front of the service has authenticated.
//!
//! Not here: what each may do (the first line of each operation in `service/` and `statement.rs`).

use std::{fmt, str::FromStr};

use jangbu_proto::json::parse_number;

/// The party that makes a call. Its text is like `person:7`, `merchant:12` or `operator`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Actor {
    /// The holder of the wallet with this number.
    Person(u128),
    Merchant(u128),
    Operator,
}

impl FromStr for Actor {
    type Err = String;

    fn from_str(text: &str) -> Result<Actor, String> {
        match text.split_once(':') {
            Some(("person", number)) => parse_number(number).map(Actor::Person),
            Some(("merchant", number)) => parse_number(number).map(Actor::Merchant),
            None if text == "operator" => Ok(Actor::Operator),
            _ => Err("must be `person:NUMBER`, `merchant:NUMBER` or `operator`".into()),
        }
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Actor::Person(wallet) => write!(f, "person:{wallet}"),
            Actor::Merchant(merchant) => write!(f, "merchant:{merchant}"),
            Actor::Operator => f.write_str("operator"),
        }
    }
}
