//! Messages between the nodes and the leader's view server.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{
    LogIndex, Malformed, NodeId, WireFormat, WireReader, WireWriter, wire_format,
};

use crate::Change;
use crate::view::View;

/// Identifies a lease request. Nonces differ across restarts, so that a node cannot mistake an old
/// reply for a current one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Nonce(pub u64);

impl Nonce {
    /// The part that all nonces of one holder share.
    pub(crate) fn holder(self) -> u64 {
        self.0 >> 32
    }
}

/// A request for a lease and the current views.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaseRequest {
    /// Echoed in the reply.
    pub nonce: Nonce,
    /// The log index of the latest update that all systems on the node have adopted. They have
    /// stopped serving any view that no longer included them at that index.
    pub seen: LogIndex,
}

/// An update that contains the leader's current copy of the views.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ViewUpdate {
    /// The nonce of the request that this update grants, or `None` if the update is unsolicited.
    /// The lease is measured from the time that request was sent.
    pub granted: Option<Nonce>,
    /// The index of the latest change.
    pub as_of: LogIndex,
    /// All views, by name.
    pub views: BTreeMap<String, View>,
    /// Members that are known to hold no lease, because they are down or partitioned from the leader.
    pub silent: BTreeSet<NodeId>,
}

/// A message between nodes. Any message may be lost, so nodes retry requests and changes for as long as necessary.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// A lease request, sent to the leader.
    Ask(LeaseRequest),
    /// A view change, sent to the leader. The result appears in a later update.
    Change(Change),
    /// An update from the leader.
    Update(ViewUpdate),
    /// Asks the leader to remove a view.
    Remove(String),
    /// Asks the leader to remove a view, and never to create it again.
    Retire(String),
}

impl WireFormat for ViewUpdate {
    fn encode(&self, out: &mut WireWriter) {
        out.bool(self.granted.is_some());
        out.u64(self.granted.unwrap_or_default().0);
        out.u64(self.as_of.0);
        out.put(&self.views);
        out.put(&self.silent);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let is_grant = input.bool()?;
        let nonce = Nonce(input.u64()?);
        let as_of = LogIndex(input.u64()?);
        let views = input.get()?;
        Ok(Self { granted: is_grant.then_some(nonce), as_of, views, silent: input.get()? })
    }
}

wire_format!(struct Nonce { 0 });
wire_format!(struct LeaseRequest { nonce, seen });
wire_format!(enum Message {
    1 => Ask(ask),
    2 => Change(change),
    3 => Update(update),
    4 => Remove(name),
    5 => Retire(name),
});

#[cfg(test)]
mod tests {
    use quorate_contracts::Incarnation;

    use super::*;
    use crate::{Epoch, Member, Role};

    #[test]
    fn messages_keep_their_encoding() {
        let member = |node, role| Member { node: NodeId(node), incarnation: Incarnation(9), role };
        let members = vec![member(1, Role::Serving), member(2, Role::Joining)];
        let leaving = BTreeMap::from([(NodeId(3), LogIndex(7))]);
        let view = View { epoch: Epoch(4), members: members.clone(), leaving };
        let update = |granted| ViewUpdate {
            granted,
            as_of: LogIndex(7),
            views: BTreeMap::from([("chain".to_owned(), view.clone())]),
            silent: BTreeSet::from([NodeId(3)]),
        };
        let change = Change { name: "chain".to_owned(), from: Epoch(4), members };
        let ask = LeaseRequest { nonce: Nonce(5), seen: LogIndex(7) };
        let encoded = [
            Message::Ask(ask),
            Message::Change(change),
            Message::Update(update(None)),
            Message::Update(update(Some(Nonce(5)))),
        ]
        .map(|message| {
            let bytes = message.to_bytes();
            assert_eq!(Message::from_bytes(&bytes), Ok(message));
            quorate_contracts::hex(&bytes)
        });
        let expected = [
            "0100000000000000050000000000000007",
            "0200000005636861696e0000000000000004000000020000000000000001000000000000000901000000\
             0000000002000000000000000900",
            "0300000000000000000000000000000000070000000100000005636861696e0000000000000004000000\
             020000000000000001000000000000000901000000000000000200000000000000090000000001000000\
             00000000030000000000000007000000010000000000000003",
            "0301000000000000000500000000000000070000000100000005636861696e0000000000000004000000\
             020000000000000001000000000000000901000000000000000200000000000000090000000001000000\
             00000000030000000000000007000000010000000000000003",
        ];
        assert_eq!(encoded, expected);
    }
}
