//! Exchanges notices about a chain's replicas with the other nodes. `quorate_chain::Placer` chooses
//! the receivers.

use quorate_chain::Path;
use quorate_contracts::{GroupId, NodeId, WireFormat, wire_format};
use quorate_roster::Placement;

use super::protocol::{MemberNotice, NodeMessage};
use super::supervisor::{ReplicaSupervisor, Task};
use quorate_runtime::groups::Shared;
use quorate_runtime::members::Link;

/// A notice about the chain of a named instance.
pub(super) struct InstanceNotice {
    pub(super) chain: String,
    pub(super) notice: MemberNotice,
}

wire_format!(struct InstanceNotice { chain, notice });

/// The connections on which one chain's notices travel.
pub(super) struct Notices<'a> {
    pub(super) supervisor: &'a ReplicaSupervisor,
    pub(super) group: GroupId,
    pub(super) link: &'a Link,
    pub(super) shared: &'a Shared,
}

impl Notices<'_> {
    /// Tells the other nodes about this node's replica.
    pub(super) fn announce(&self, notice: MemberNotice) {
        let members: Vec<NodeId> = self.shared.known.heard().into_iter().collect();
        self.send(self.supervisor.placer.borrow().audience(&members, &self.link.peers()), notice);
    }

    pub(super) fn receive(&self, from: NodeId, notice: MemberNotice, placement: &Placement) {
        match notice {
            MemberNotice::Busy => return self.receive(from, MemberNotice::BusyAt(from), placement),
            MemberNotice::BusyAt(node) => self.supervisor.offer(&NodeMessage::MemberIsBusy(node)),
            MemberNotice::Fatal(operation) => self.supervisor.pass_fatal(operation),
            MemberNotice::Used => return self.supervisor.tasks.push(Task::MarkUsed),
        }
        self.send(self.supervisor.placer.borrow().relays(placement, from), notice);
    }

    fn send(&self, receivers: Vec<(NodeId, Path)>, notice: MemberNotice) {
        let ReplicaSupervisor { name, chain, .. } = self.supervisor;
        match chain == name.name {
            true => self.send_all(receivers, &notice),
            false => self.send_all(receivers, &InstanceNotice { chain: chain.clone(), notice }),
        }
    }

    fn send_all(&self, receivers: Vec<(NodeId, Path)>, message: &impl WireFormat) {
        for (to, path) in receivers {
            match path {
                Path::Members => _ = self.shared.members.push(to, self.group, message),
                Path::Link => _ = self.link.send(to, message),
            }
        }
    }
}
