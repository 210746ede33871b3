//! Numbers in JSON: decimal strings, as in the ledger's own API.

use jangbu_proto::json::{parse_id, parse_number};
use serde::{Deserialize, Deserializer, Serializer, de::Error as _};

/// Serializes a number as a decimal string. Use it with `serialize_with`.
pub fn number<S: Serializer>(number: &u128, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(number)
}

/// Deserializes an amount, or the number of a person or merchant. Use it with `deserialize_with`.
pub fn read_number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
    parse_number(&String::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// Parses the id of an operation, which is neither 0 nor 2^128 - 1.
pub fn id(text: &str) -> Result<u128, String> {
    match parse_id(text)? {
        0 | u128::MAX => Err("is not a valid id".into()),
        id => Ok(id),
    }
}
