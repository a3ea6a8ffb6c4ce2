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
    /// The upper 32 bits, which identify the holder.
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
    /// All views, by name. Short leases are granted often, so their grants leave out the views that
    /// the request has acknowledged.
    pub views: Option<BTreeMap<String, View>>,
    /// Members that have stopped asking for leases, because they are down or partitioned from the leader.
    pub silent: BTreeSet<NodeId>,
    /// Whether the group grants [short](crate::LeaseTerms::short) leases. That needs level 15.
    pub is_short: bool,
    /// Members that are disconnected from a majority of the voters. They have probably died,
    /// but may still hold a lease. This is empty unless leases are short.
    pub disconnected: BTreeSet<NodeId>,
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
    /// Tells the leader that the sender's connection from this node has closed. It needs level 15.
    Disconnected(NodeId),
}

/// The bits of an update's first byte. Level 14 knows only the first.
const GRANTED: u8 = 1;
const SHORT: u8 = 2;

impl WireFormat for ViewUpdate {
    fn encode(&self, out: &mut WireWriter) {
        let flag = |is_set, bit| if is_set { bit } else { 0 };
        out.u8(flag(self.granted.is_some(), GRANTED) | flag(self.is_short, SHORT));
        out.u64(self.granted.unwrap_or_default().0);
        out.u64(self.as_of.0);
        if self.is_short {
            out.put(&self.views);
            out.put(&self.disconnected);
        } else {
            out.put(self.views.as_ref().unwrap_or(&BTreeMap::new()));
        }
        out.put(&self.silent);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let flags = input.u8()?;
        if flags > GRANTED | SHORT {
            return Err(Malformed("unknown kind of update"));
        }
        let nonce = Nonce(input.u64()?);
        let granted = if flags & GRANTED != 0 { Some(nonce) } else { None };
        let as_of = LogIndex(input.u64()?);
        let is_short = flags & SHORT != 0;
        let (views, disconnected) = if is_short {
            (input.get()?, input.get()?)
        } else {
            (Some(input.get()?), BTreeSet::new())
        };
        Ok(Self { granted, as_of, views, silent: input.get()?, is_short, disconnected })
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
    6 => Disconnected(node),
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
            views: Some(BTreeMap::from([("chain".to_owned(), view.clone())])),
            silent: BTreeSet::from([NodeId(3)]),
            ..ViewUpdate::default()
        };
        let disconnected = BTreeSet::from([NodeId(2)]);
        let short =
            ViewUpdate { views: None, is_short: true, disconnected, ..update(Some(Nonce(5))) };
        let change = Change { name: "chain".to_owned(), from: Epoch(4), members };
        let ask = LeaseRequest { nonce: Nonce(5), seen: LogIndex(7) };
        let encoded = [
            Message::Ask(ask),
            Message::Change(change),
            Message::Update(update(None)),
            Message::Update(update(Some(Nonce(5)))),
            Message::Update(short),
            Message::Disconnected(NodeId(2)),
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
            "03030000000000000005000000000000000700000000010000000000000002000000010000000000000003",
            "060000000000000002",
        ];
        assert_eq!(encoded, expected);
    }
}
