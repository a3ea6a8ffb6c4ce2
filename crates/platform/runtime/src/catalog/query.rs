//! Dashboard queries about a service's state. A service returns only world-readable data, because
//! dashboard users have not authenticated with the service itself.

use std::any::Any;

use bytes::Bytes;
use quorate_contracts::{GroupId, Malformed, WireFormat, WireReader, WireWriter};
use serde_json::Value;
use tokio::sync::oneshot;

/// The maximum number of clients that a service lists. The total is reported separately.
pub const LISTED_MAX: usize = 500;

/// A query about a group's state on this node.
pub enum Query {
    /// Lists the group's clients. The response contains a `clients` list, a `clients_total` count,
    /// and other data for the clients page.
    Clients,
    /// Lists the clients of this node that are watching an item. See [`Watched`].
    Watches(Bytes),
    /// A service-specific query, which the service downcasts to its own type.
    Own(Box<dyn Any + Send>),
}

impl Query {
    /// Wraps a service-specific query.
    pub fn own(what: impl Any + Send) -> Self {
        Self::Own(Box::new(what))
    }
}

/// A pending query. If it is dropped without an answer, the caller gets "not found".
pub struct PendingQuery {
    /// What the caller asks for.
    pub query: Query,
    shown: oneshot::Sender<Value>,
}

impl PendingQuery {
    /// Creates a query, and returns it together with the channel on which its answer will arrive.
    pub fn at(query: Query) -> (Self, oneshot::Receiver<Value>) {
        let (shown, answer) = oneshot::channel();
        (Self { query, shown }, answer)
    }

    /// Sends the answer. `None` means "not found".
    pub fn answer(self, value: Option<Value>) {
        if let Some(value) = value {
            let _ = self.shown.send(value); // the caller may have gone
        }
    }
}

/// An item that clients can watch. Listing its watchers requires a query to every member, because
/// each server knows only its own clients' watches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Watched {
    /// The group that holds the item.
    pub group: GroupId,
    /// The item's identifier, in the service's own encoding.
    pub what: Bytes,
}

/// The group id is encoded in one byte.
impl WireFormat for Watched {
    fn encode(&self, out: &mut WireWriter) {
        out.u8(self.group.0 as u8);
        out.raw(&self.what);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let group = GroupId(input.u8()?.into());
        Ok(Self { group, what: Bytes::copy_from_slice(input.rest()) })
    }
}

/// Whether this field of the answer to [`Query::Clients`] differs between nodes.
pub fn is_of_one_node(key: &str) -> bool {
    key.starts_with("clients")
}

/// Merges the responses of several services by concatenating lists and summing numbers.
pub fn merge(answers: impl IntoIterator<Item = Value>) -> Option<Value> {
    answers.into_iter().reduce(|mut all, more| {
        if let (Value::Object(all), Value::Object(more)) = (&mut all, more) {
            for (key, more) in more {
                let known = all.entry(key).or_insert(Value::Null);
                *known = match (known.take(), more) {
                    (Value::Array(mut list), Value::Array(more)) => {
                        list.extend(more);
                        list.into()
                    }
                    (Value::Number(count), Value::Number(more)) => {
                        (count.as_u64().unwrap_or(0) + more.as_u64().unwrap_or(0)).into()
                    }
                    (_, more) => more,
                };
            }
        }
        all
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn client_lists_of_all_services_are_merged() {
        let one = json!({ "clients": [1, 2], "clients_total": 7, "sessions_total": 3 });
        let other = json!({ "clients": [3], "clients_total": 1 });
        let merged = json!({ "clients": [1, 2, 3], "clients_total": 8, "sessions_total": 3 });
        assert_eq!(merge([one, other]), Some(merged));
        assert_eq!(merge([]), None);
    }
}
