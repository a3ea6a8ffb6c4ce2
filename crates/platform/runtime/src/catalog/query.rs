//! Typed queries to a group on this node. For the dashboard, a service returns only world-readable data,
//! because its users have not authenticated with the service itself.

use std::any::Any;

use bytes::Bytes;
use quorate_contracts::{GroupId, Malformed, WireFormat, WireReader, WireWriter, load};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::oneshot;

/// The maximum number of clients that a service lists. The total is reported separately.
pub const LISTED_MAX: usize = 500;

/// A query to a group. Each service defines its own query types, and ignores those that it does not know.
pub trait Query: Send + 'static {
    /// The type of the group's response.
    type Answer: Send + 'static;
}

/// A query, and the channel for its response.
type Asked<Q> = (Q, oneshot::Sender<<Q as Query>::Answer>);

/// A type-erased query, because the runtime knows no service's types. If it is dropped without an answer, the
/// caller gets "not found".
pub struct PendingQuery(Box<dyn Any + Send>);

impl PendingQuery {
    /// Wraps a query. Also returns the channel on which the answer will arrive.
    pub(crate) fn new<Q: Query>(query: Q) -> (Self, oneshot::Receiver<Q::Answer>) {
        let (caller, answer) = oneshot::channel();
        let asked: Asked<Q> = (query, caller);
        (Self(Box::new(Some(asked))), answer)
    }

    /// Takes the query, if it is a `Q`.
    pub fn take<Q: Query>(&mut self) -> Option<Asked<Q>> {
        self.0.downcast_mut::<Option<Asked<Q>>>()?.take()
    }

    /// Answers the query at once, if it is a `Q`. `None` means "not found".
    pub fn answer<Q: Query>(&mut self, find: impl FnOnce(Q) -> Option<Q::Answer>) {
        if let Some((query, caller)) = self.take::<Q>()
            && let Some(answer) = find(query)
        {
            _ = caller.send(answer); // the caller may have gone
        }
    }
}

/// Proposes a step of an import or a restore. Without an answer, the step must be repeated.
impl Query for load::Step {
    type Answer = load::Reply;
}

/// Reads a page of an export. It ignores access control lists, so it is not for the dashboard.
impl Query for load::Read {
    type Answer = load::Page;
}

/// Asks for the clients that are connected to this node.
pub struct ListClients;

impl Query for ListClients {
    type Answer = Clients;
}

/// The clients of one node.
#[derive(Serialize, Deserialize)]
pub struct Clients {
    /// The rows that the dashboard shows.
    pub clients: Vec<Value>,
    /// The total number of clients, including those that are not listed.
    pub clients_total: usize,
}

impl Clients {
    /// Adds the clients of another service.
    pub fn merge(mut self, other: Self) -> Self {
        self.clients.extend(other.clients);
        self.clients_total += other.clients_total;
        self
    }
}

/// Asks for the cluster's sessions, which are the same on all nodes.
pub struct ListSessions;

impl Query for ListSessions {
    type Answer = Sessions;
}

/// The sessions of a cluster.
#[derive(Serialize)]
pub struct Sessions {
    /// The rows that the dashboard shows.
    pub sessions: Vec<Value>,
    /// The total number of sessions, including those that are not listed.
    pub sessions_total: usize,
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

/// Asks for the clients of this node that watch the item.
impl Query for Watched {
    type Answer = Value;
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn client_lists_of_all_services_are_merged() {
        let one = Clients { clients: vec![json!(1), json!(2)], clients_total: 7 };
        let other = Clients { clients: vec![json!(3)], clients_total: 1 };
        assert_eq!(json!(one.merge(other)), json!({ "clients": [1, 2, 3], "clients_total": 8 }));
    }

    #[test]
    fn only_the_handler_of_its_type_gets_a_query() {
        let (mut pending, mut answer) = PendingQuery::new(ListClients);
        assert!(pending.take::<ListSessions>().is_none());
        pending.answer(|ListClients| Some(Clients { clients: Vec::new(), clients_total: 7 }));
        assert_eq!(answer.try_recv().unwrap().clients_total, 7);
    }
}
