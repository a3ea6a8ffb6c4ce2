//! Finds the address at which the other members reach this node.
//!
//! A node may list its own address as `0.0.0.0:7400`, as is usual with ZooKeeper's container image,
//! while the other members reach it by host name. This works until the first membership change,
//! after which all nodes share one member list. The shared list must contain an address that the
//! other members can connect to.

use std::net::SocketAddr;
use std::rc::Rc;

use quorate_contracts::NodeId;
use quorate_roster::{Edit, List, Member, Roster};

use crate::catalog::Catalog;
use crate::config::MemberAddress;
use crate::threads::tasks::LocalFuture;

/// Asks a member for the `host:port` at which it reaches this node. The request is sent without waiting for
/// the future to be polled.
pub type AskAddress = Rc<dyn Fn(NodeId) -> LocalFuture<'static, Option<String>>>;

/// This node's configured address, and a handle for querying the other members.
#[derive(Clone)]
pub(crate) struct OwnAddress {
    pub(super) configured: MemberAddress,
    pub(super) catalog: Catalog,
    pub(super) ask: AskAddress,
}

impl OwnAddress {
    /// Returns a copy of the member list in which this node's wildcard address is replaced by a
    /// reachable one. Returns `None` if the address is not a wildcard.
    pub(crate) async fn correct(&self, roster: &Roster) -> Option<Result<List, Unknown>> {
        let id = self.configured.id;
        let listed = roster.members.get(&id).filter(|own| is_wildcard_address(&own.address))?;
        let Some(address) = self.find(roster).await else { return Some(Err(Unknown)) };
        tracing::info!(address, "address at which the other members reach this node");
        let own =
            MemberAddress { member: address, observer: !listed.votes, ..self.configured.clone() };
        let mut members = roster.members.clone();
        members.insert(id, self.catalog.member(&own));
        Some(Ok(members))
    }

    async fn find(&self, roster: &Roster) -> Option<String> {
        if !is_wildcard_address(&self.configured.member) {
            return Some(self.configured.member.clone());
        }
        let own = self.configured.id;
        let asked: Vec<_> = roster
            .members
            .keys()
            .filter(|member| **member != own)
            .map(|member| (self.ask)(*member))
            .collect();
        for answer in asked {
            if let Some(address) = answer.await.filter(|address| !is_wildcard_address(address)) {
                return Some(address);
            }
        }
        None
    }
}

/// No other member reported this node's address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Unknown;

/// Whether an edit gives a member a wildcard address. As in ZooKeeper, new observers are exempt
/// from this check, because no member depends on an observer.
pub(crate) fn assigns_wildcard_address(edit: &Edit, before: &List) -> bool {
    let matters = |(id, member): (&NodeId, &Member)| {
        let moves = || before.get(id).is_some_and(|known| known.address != member.address);
        is_wildcard_address(&member.address) && (member.votes || moves())
    };
    match edit {
        Edit::Merge { joining: list, .. } | Edit::Replace(list) => list.iter().any(matters),
        Edit::Publish { .. }
        | Edit::Bootstrap { .. }
        | Edit::Table(_)
        | Edit::Role(_)
        | Edit::Records(_) => false,
    }
}

/// Whether this is a wildcard address, such as `0.0.0.0:7400` or `[::]:7400`.
fn is_wildcard_address(address: &str) -> bool {
    address.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_member_addresses_are_flagged_except_for_new_observers() {
        let member = |id, address: &str, votes| {
            (NodeId(id), Member { votes, address: address.to_string(), ..Member::default() })
        };
        let before = List::from([member(1, "zk1:2888", false)]);
        for (joins, expected) in [
            (member(4, "0.0.0.0:2888", true), true),
            (member(4, "[::]:2888", true), true),
            (member(4, "10.0.0.1:2888", true), false),
            (member(4, "zk2:2888", true), false),
            // A new observer may have a wildcard address, but an existing observer cannot switch to
            // one.
            (member(4, "0.0.0.0:2888", false), false),
            (member(1, "0.0.0.0:2888", false), true),
        ] {
            let edit = Edit::Merge { joining: List::from([joins]), leaving: [].into() };
            assert_eq!(assigns_wildcard_address(&edit, &before), expected, "{edit:?}");
        }
    }
}
