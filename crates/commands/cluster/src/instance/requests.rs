//! Lists, creates and changes Redis instances through the admin port.

use std::io;

use serde_json::Value;

use super::DEFAULT;
use crate::backup::{Cluster, RequestError};

/// An instance as a backup sees it.
#[derive(PartialEq)]
pub(crate) struct Listed {
    pub(crate) name: String,
    /// The body of the request that creates it again.
    pub(crate) options: Value,
    /// The number of its snapshots.
    pub(crate) shards: u64,
}

impl Listed {
    pub(crate) fn parse(json: &Value) -> io::Result<Self> {
        match (json["name"].as_str(), &json["options"], json["shards"].as_u64()) {
            (Some(name), options @ Value::Object(_), Some(shards @ 1..)) => {
                Ok(Self { name: name.into(), options: options.clone(), shards })
            }
            _ => Err(io::Error::other("the description of a Redis instance is incomplete")),
        }
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::json!({ "name": self.name, "options": self.options, "shards": self.shards })
    }

    pub(crate) fn is_loading(&self) -> bool {
        self.options["loading"] == true
    }
}

/// Parses the value of `--instance`, which becomes a part of URLs.
pub(crate) fn instance_name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    let is_valid = (1..=32).contains(&text.len()) && text.bytes().all(is_allowed);
    is_valid.then(|| text.into()).ok_or("a name has at most 32 of a-z, 0-9, - and _")
}

impl Cluster {
    /// The named instances. A cluster of an older build has none.
    pub(crate) fn instances(&self) -> Result<Vec<Listed>, RequestError> {
        let list = match self.json("GET /backup/redis", None) {
            Err(RequestError::Refused(404, _)) => return Ok(Vec::new()),
            list => list?,
        };
        let all =
            list.as_array().ok_or_else(|| io::Error::other("the instances are not a list"))?;
        Ok(all.iter().map(Listed::parse).collect::<Result<_, _>>()?)
    }

    /// Fails with status 409 if the name belongs to anything but an unfinished load.
    pub(crate) fn check_name_is_free(&self, name: &str) -> Result<(), RequestError> {
        let is_taken = |it: &Listed| it.name == name && !it.is_loading();
        if name == DEFAULT || self.instances()?.iter().any(is_taken) {
            return Err(RequestError::Refused(409, "an instance with this name exists".into()));
        }
        Ok(())
    }

    /// Deletes what an unfinished load has left under this name, and returns it.
    pub(super) fn delete_unfinished(&self, name: &str) -> Result<Option<Listed>, RequestError> {
        let found = self.instances()?.into_iter().find(|it| it.name == name && it.is_loading());
        let Some(instance) = found else { return Ok(None) };
        match self.json(&format!("DELETE /redis/instances/{name}"), None) {
            Ok(_) | Err(RequestError::Refused(404, _)) => Ok(Some(instance)),
            Err(miss) => Err(miss),
        }
    }

    /// Returns the fields `instance` and `password`.
    pub(super) fn create_instance(
        &self,
        name: &str,
        options: &Value,
    ) -> Result<Value, RequestError> {
        self.json(&format!("POST /redis/instances/{name}"), Some(options))
    }

    /// Returns the instance's description.
    pub(super) fn change_instance(
        &self,
        name: &str,
        options: &Value,
    ) -> Result<Value, RequestError> {
        Ok(self.json(&format!("PATCH /redis/instances/{name}"), Some(options))?["instance"].take())
    }

    fn json(&self, request: &str, body: Option<&Value>) -> Result<Value, RequestError> {
        let body = body.map(Value::to_string).unwrap_or_default();
        let Some(reply) = self.members.call(request, body.as_bytes())? else {
            return Ok(Value::Null);
        };
        Ok(serde_json::from_slice(&reply).map_err(io::Error::from)?)
    }
}
