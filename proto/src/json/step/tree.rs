//! The JSON of one step as a tree of bounded size, from which the fields are taken by name.
//!
//! A step is nested, and what its items mean depends on the field `step`, which may come last. So a step is parsed
//! whole first. A list of steps has only one such tree at a time.

use std::{borrow::Cow, cell::Cell, fmt};

use serde::{
    Deserializer,
    de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor},
};

use crate::{
    Malformed,
    convert::read_list,
    json::{
        read::{Refusal, unknown},
        value::{AnyValue, Value, shortened},
    },
};

/// The most values in the JSON of one step. The largest valid step has fewer than 900.
const VALUES_MAX: usize = 2_048;

pub(super) enum Tree<'a> {
    Scalar(Value<'a>),
    List(Vec<Tree<'a>>),
    Object(Vec<(Cow<'a, str>, Tree<'a>)>),
}

impl<'a> Tree<'a> {
    pub(super) fn parse<D: Deserializer<'a>>(json: D, refusal: &Refusal) -> Result<Self, D::Error> {
        TreeSeed { values_count: &Cell::new(0), refusal }.deserialize(json)
    }

    /// Returns this tree as an object. Fails if it is not an object, or if it has a repeated field or one that isn't
    /// `known`. An error about the tree as a whole has the empty path.
    pub(super) fn object(&self, known: &[&str]) -> Result<Object<'_>, Malformed> {
        let Tree::Object(fields) = self else { return Err(Malformed::new("", "must be an object")) };
        for (index, (name, _)) in fields.iter().enumerate() {
            if !known.contains(&&**name) {
                return Err(Malformed::new(shortened(name), unknown(known)));
            }
            if fields[..index].iter().any(|(earlier, _)| earlier == name) {
                return Err(Malformed::new(&**name, "is specified more than once"));
            }
        }
        Ok(Object(fields))
    }
}

/// The fields of an object, which are all known and distinct.
pub(super) struct Object<'a>(&'a [(Cow<'a, str>, Tree<'a>)]);

impl Object<'_> {
    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Reads a field of any type, if it is present. An error's path begins with the field's name.
    pub(super) fn nested<T>(
        &self,
        name: &str,
        read: impl FnOnce(&Tree<'_>) -> Result<T, Malformed>,
    ) -> Result<Option<T>, Malformed> {
        self.get(name).map(read).transpose().map_err(|malformed| malformed.within(name))
    }

    /// Converts a string, a number or a boolean, if the field is present.
    pub(super) fn optional<T>(
        &self,
        name: &str,
        convert: impl FnOnce(&Value<'_>) -> Result<T, String>,
    ) -> Result<Option<T>, Malformed> {
        let converted = match self.get(name) {
            None => return Ok(None),
            Some(Tree::Scalar(value)) => convert(value),
            Some(Tree::List(_)) => convert(&Value::Other("a list")),
            Some(Tree::Object(_)) => convert(&Value::Other("an object")),
        };
        converted.map(Some).map_err(|reason| Malformed::new(name, reason))
    }

    pub(super) fn required<T>(
        &self,
        name: &str,
        convert: impl FnOnce(&Value<'_>) -> Result<T, String>,
    ) -> Result<T, Malformed> {
        self.optional(name, convert)?.ok_or_else(|| Malformed::new(name, "is missing"))
    }

    /// Reads each element of a list. An absent list is empty.
    pub(super) fn list<T>(
        &self,
        name: &str,
        read: impl FnMut(&Tree<'_>) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        match self.get(name) {
            None => Ok(Vec::new()),
            Some(Tree::List(elements)) => read_list(name, elements, read),
            Some(_) => Err(Malformed::new(name, "must be a list")),
        }
    }

    fn get(&self, name: &str) -> Option<&Tree<'_>> {
        let (_, tree) = self.0.iter().find(|(present, _)| present == name)?;
        Some(tree)
    }
}

/// Reads one value with all that it holds. serde_json limits the depth.
#[derive(Clone, Copy)]
struct TreeSeed<'r> {
    values_count: &'r Cell<usize>,
    refusal: &'r Refusal,
}

impl<'de> DeserializeSeed<'de> for TreeSeed<'_> {
    type Value = Tree<'de>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Tree<'de>, D::Error> {
        self.values_count.set(self.values_count.get() + 1);
        if self.values_count.get() > VALUES_MAX {
            let reason =
                "is too large: a step may have at most 64 items, 64 sources and splits in total, and 8 conditions";
            return Err(self.refusal.raise(Malformed::new("", reason)));
        }
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for TreeSeed<'_> {
    type Value = Tree<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        AnyValue.expecting(f)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Tree<'de>, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = list.next_element_seed(self)? {
            elements.push(element);
        }
        Ok(Tree::List(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Tree<'de>, A::Error> {
        let mut fields = Vec::new();
        while let Some(Value::Text(name)) = object.next_key()? {
            fields.push((name, object.next_value_seed(self)?));
        }
        Ok(Tree::Object(fields))
    }

    fn visit_borrowed_str<E: de::Error>(self, text: &'de str) -> Result<Tree<'de>, E> {
        AnyValue.visit_borrowed_str(text).map(Tree::Scalar)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Tree<'de>, E> {
        AnyValue.visit_str(text).map(Tree::Scalar)
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Tree<'de>, E> {
        AnyValue.visit_u64(number).map(Tree::Scalar)
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Tree<'de>, E> {
        AnyValue.visit_i64(number).map(Tree::Scalar)
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Tree<'de>, E> {
        AnyValue.visit_f64(number).map(Tree::Scalar)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Tree<'de>, E> {
        AnyValue.visit_bool(value).map(Tree::Scalar)
    }

    fn visit_unit<E: de::Error>(self) -> Result<Tree<'de>, E> {
        AnyValue.visit_unit().map(Tree::Scalar)
    }
}
