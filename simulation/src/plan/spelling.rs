//! How a scenario file spells targets, sets of nodes, the lists of a crowd, and the terms of vouchers.

use super::{Import, RequestMix, Target};

impl From<Target> for String {
    fn from(target: Target) -> String {
        match target {
            Target::Leader => "leader".into(),
            Target::Follower(index) => format!("follower-{}", index + 1),
            Target::Node(index) => format!("n{}", index + 1),
        }
    }
}

impl TryFrom<String> for Target {
    type Error = String;

    fn try_from(name: String) -> Result<Target, String> {
        if name == "leader" {
            return Ok(Target::Leader);
        }
        if let Some(index) = index_after("follower-", &name) {
            return Ok(Target::Follower(index));
        }
        match index_after("n", &name) {
            Some(index) => Ok(Target::Node(index)),
            None => Err(format!("invalid node `{name}`; expected `leader`, `follower-1`, … or `n1`, …")),
        }
    }
}

/// Returns the index that a name such as `n1` stands for. Names count from 1, and indexes from 0.
fn index_after(prefix: &str, name: &str) -> Option<usize> {
    let number: usize = name.strip_prefix(prefix)?.parse().ok()?;
    number.checked_sub(1)
}

impl From<[u32; 3]> for RequestMix {
    fn from([balances, payments, purchases]: [u32; 3]) -> RequestMix {
        RequestMix { balances, payments, purchases }
    }
}

impl From<RequestMix> for [u32; 3] {
    fn from(mix: RequestMix) -> [u32; 3] {
        [mix.balances, mix.payments, mix.purchases]
    }
}

impl From<(u64, u64)> for Import {
    fn from((at_ms, wallets): (u64, u64)) -> Import {
        Import { at_ms, wallets }
    }
}

impl From<Import> for (u64, u64) {
    fn from(import: Import) -> (u64, u64) {
        (import.at_ms, import.wallets)
    }
}

/// Spells a bit mask of nodes as a list of their names.
pub(super) mod node_names {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(crate) fn serialize<S: Serializer>(mask: &u32, serializer: S) -> Result<S::Ok, S::Error> {
        let indexes = (0..u32::BITS).filter(|index| (*mask >> *index) & 1 == 1);
        serializer.collect_seq(indexes.map(|index| format!("n{}", index + 1)))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
        let mut mask = 0_u32;
        for name in Vec::<String>::deserialize(deserializer)? {
            let bit = match super::index_after("n", &name) {
                Some(index) if index < u32::BITS as usize => 1_u32 << index,
                _ => return Err(D::Error::custom(format!("invalid node `{name}`; expected a name like `n1`"))),
            };
            if mask & bit != 0 {
                return Err(D::Error::custom(format!("`{name}` is listed twice")));
            }
            mask |= bit;
        }
        Ok(mask)
    }
}

/// Spells the shipped terms as `true`, no vouchers as `false`, and other terms as their text.
pub(super) mod terms {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};
    use serde_json::Value;

    use crate::plan::TERMS;

    pub(crate) fn serialize<S: Serializer>(terms: &Option<String>, serializer: S) -> Result<S::Ok, S::Error> {
        match terms.as_deref() {
            None => serializer.serialize_bool(false),
            Some(TERMS) => serializer.serialize_bool(true),
            Some(text) => serializer.serialize_str(text),
        }
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
        match Value::deserialize(deserializer)? {
            Value::Bool(false) => Ok(None),
            Value::Bool(true) => Ok(Some(TERMS.into())),
            Value::String(text) => Ok(Some(text)),
            _ => Err(D::Error::custom("expected `true`, `false`, or the contents of a terms file")),
        }
    }
}
