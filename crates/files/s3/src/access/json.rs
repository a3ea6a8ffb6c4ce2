//! Parses a policy's JSON. Unlike `serde_json::Value`, it rejects duplicate keys, which are ambiguous.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use crate::error::{Result, error};

pub(super) enum Json {
    /// A string, a number or a boolean.
    Text(String),
    List(Vec<Json>),
    Fields(BTreeMap<String, Json>),
}

impl Json {
    pub(super) fn parse(document: &[u8]) -> Result<Self> {
        serde_json::from_slice(document)
            .map_err(|why| error!(MalformedPolicy, "The policy is not valid JSON: {why}"))
    }

    /// The elements of a list that is not empty, or else the one value.
    pub(super) fn into_list(self, name: &str) -> Result<Vec<Self>> {
        match self {
            Self::List(all) if all.is_empty() => Err(error!(MalformedPolicy, "{name} is empty")),
            Self::List(all) => Ok(all),
            one => Ok(vec![one]),
        }
    }

    pub(super) fn into_text(self, name: &str) -> Result<String> {
        match self {
            Self::Text(text) => Ok(text),
            _ => Err(error!(MalformedPolicy, "{name} must be text")),
        }
    }

    /// One text, or several. Variables are refused, because they would be taken literally.
    pub(super) fn into_texts(self, name: &str) -> Result<Vec<String>> {
        let check = |one: Self| match one.into_text(name)? {
            text if text.contains("${") => {
                Err(error!(NotImplemented, "Variables in a policy are not supported: {text}"))
            }
            text => Ok(text),
        };
        self.into_list(name)?.into_iter().map(check).collect()
    }

    pub(super) fn into_fields(self, name: &str) -> Result<BTreeMap<String, Self>> {
        match self {
            Self::Fields(fields) => Ok(fields),
            _ => Err(error!(MalformedPolicy, "{name} must be an object")),
        }
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(input: D) -> std::result::Result<Self, D::Error> {
        input.deserialize_any(Reader)
    }
}

struct Reader;

macro_rules! as_text {
    ($($method:ident: $type:ty),+) => {$(
        fn $method<E>(self, value: $type) -> std::result::Result<Json, E> {
            Ok(Json::Text(value.to_string()))
        }
    )+};
}

impl<'de> Visitor<'de> for Reader {
    type Value = Json;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("text, a whole number, a boolean, a list or an object")
    }

    as_text!(visit_str: &str, visit_bool: bool, visit_i64: i64, visit_u64: u64);

    fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> std::result::Result<Json, A::Error> {
        let all = std::iter::from_fn(|| input.next_element().transpose());
        all.collect::<std::result::Result<_, _>>().map(Json::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut input: A) -> std::result::Result<Json, A::Error> {
        let mut fields = BTreeMap::new();
        while let Some((name, value)) = input.next_entry::<String, Json>()? {
            if fields.insert(name.clone(), value).is_some() {
                return Err(A::Error::custom(format_args!("{name} is repeated")));
            }
        }
        Ok(Json::Fields(fields))
    }
}
