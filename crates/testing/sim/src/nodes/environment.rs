//! The environment of the simulated nodes: disks, network and event queue.

use std::collections::BTreeMap;

use quorate_contracts::{
    Entry, GroupId, LogIndex, NodeId, Record, SnapshotInput, SnapshotOutput, Time, When,
    WireFormat, WriteMark,
};
use quorate_node::Environment;
use quorate_raft::{Body, ReplicaMessage};

use crate::nodes::bandwidth::Downlink;
use crate::nodes::cluster::WorldOptions;
use crate::nodes::disk_store::DiskStore;
use crate::nodes::drive::{Checked, DiskEvent, Event};
use crate::nodes::invariants::Watched;
use crate::nodes::machine::Machine;
use crate::nodes::queue::Queue;
use crate::nodes::servers::Servers;
use crate::nodes::traffic::{describe, is_request};
use crate::{
    CoveragePoint, MemoryStore, Network, NodeState, TraceEvent, TraceEventKind, TraceHash, Traffic,
    Violation,
};

/// All of a cluster's state except the processes.
pub(crate) struct SimEnvironment {
    pub(crate) now: Time,
    /// The server that is currently being stepped.
    pub(crate) at: NodeId,
    pub(crate) queue: Queue<Event>,
    pub(crate) machines: Servers<Machine>,
    pub(crate) network: Network,
    pub(crate) downlinks: BTreeMap<NodeId, Downlink>,
    pub(crate) options: WorldOptions,
    /// Each group's checker state.
    pub(crate) groups: Vec<(GroupId, Watched)>,
    pub(crate) traffic: Traffic,
    pub(crate) hash: TraceHash,
    pub(crate) trace: Vec<TraceEvent>,
    /// Each server's last traced state.
    pub(crate) shown: BTreeMap<NodeId, NodeState>,
    pub(crate) messages: u64,
    pub(crate) events: u64,
    /// The first violation found, which will end the run.
    pub(crate) violation: Option<Violation>,
}

impl SimEnvironment {
    /// Records the result of a check.
    pub(crate) fn checked(&mut self, outcome: Checked) {
        if let Err(violation) = outcome {
            self.violation.get_or_insert(violation);
        }
    }

    /// A group's index in the cluster.
    pub(crate) fn place(&self, group: GroupId) -> usize {
        let place = self.groups.iter().position(|(id, _)| *id == group);
        place.expect("messages and records are those of the cluster's groups")
    }

    /// Increments the coverage counter for a cluster-wide situation. The count is attributed to the
    /// first group.
    pub(crate) fn reach(&mut self, situation: CoveragePoint) {
        if let Some((_, first)) = self.groups.first_mut() {
            first.situations.reach(situation);
        }
    }

    /// Records an event if tracing is enabled.
    pub(crate) fn note(&mut self, what: impl FnOnce() -> TraceEventKind) {
        if self.options.trace {
            self.trace.push(TraceEvent { at: self.now, what: what() });
        }
    }

    /// Whether the trace shows a group. It shows at most the first one.
    pub(crate) fn traces(&self, group: usize) -> bool {
        self.options.trace && self.options.traces_raft && group == 0
    }

    /// Records a group's event.
    pub(crate) fn note_of(&mut self, group: usize, what: impl FnOnce() -> TraceEventKind) {
        if self.traces(group) {
            self.note(what);
        }
    }

    /// The machine that is currently being stepped.
    pub(crate) fn machine(&mut self) -> &mut Machine {
        self.machines.get_mut(self.at).expect("only a server that exists takes steps")
    }

    /// **Durable before acknowledged**: no output is sent before the write it depends on is durable.
    fn check_gate(&mut self, group: usize, when: When) {
        let id = self.at;
        let durable = self.machine().stores[group].mark();
        if let When::Durable(mark) = when
            && mark > durable
        {
            let what = format!("{id} lets out what waits for {mark}, with {durable} on its disk");
            self.checked(Err(Violation { property: "Durable before acknowledged", what }));
        }
    }

    /// Runs a disk operation and schedules its response.
    fn ask_disk(&mut self, group: usize, work: impl FnOnce(&mut MemoryStore) -> Option<DiskEvent>) {
        let node = self.at;
        let now = self.now;
        let machine = self.machine();
        let Some(disk_event) = work(&mut machine.stores[group]) else { return };
        let at = now + machine.stores[group].draw_latency();
        let generation = machine.generation;
        if let DiskEvent::Snapshot(SnapshotInput::Finished { .. }) = &disk_event {
            self.groups[group].1.finished_snapshot(node);
        }
        self.queue.push(at, Event::FromDisk { node, generation, group, disk_event });
    }
}

impl Environment for SimEnvironment {
    fn persist(&mut self, group: GroupId, mark: WriteMark, record: Record) {
        let place = self.place(group);
        let machine = self.machine();
        if let Some(DiskStore { storage: Some(storage), .. }) = &mut machine.disk {
            storage.persist(group, mark, record.clone());
        }
        machine.stores[place].persist(mark, record);
    }

    fn read_log(&mut self, group: GroupId, from: LogIndex, to: LogIndex, bytes_max: usize) {
        let place = self.place(group);
        self.groups[place].1.situations.reach(CoveragePoint::EntriesFromDisk);
        match &mut self.machine().disk {
            Some(DiskStore { storage: Some(storage), events, .. }) => {
                storage.read_log(group, from, to, bytes_max, events);
            }
            _ => self.ask_disk(place, |store| {
                let entries: Vec<Entry> = store.read_log(from, to, bytes_max);
                Some(DiskEvent::Read(from, entries))
            }),
        }
    }

    fn snapshot(&mut self, group: GroupId, work: SnapshotOutput) {
        match &mut self.machine().disk {
            Some(DiskStore { storage: Some(storage), events, .. }) => {
                storage.snapshot(group, work, events);
            }
            _ => {
                let place = self.place(group);
                self.ask_disk(place, |store| store.snapshot(work).map(DiskEvent::Snapshot));
            }
        }
    }

    fn send<M: WireFormat>(
        &mut self,
        group: GroupId,
        when: When,
        to: NodeId,
        message: ReplicaMessage<M>,
    ) {
        let from = self.at;
        let place = self.place(group);
        self.check_gate(place, when);
        if let ReplicaMessage::Raft(raft) = &message {
            let durable = self.machine().stores[place].hard_state();
            let sent = self.groups[place].1.sends(from, to, raft, durable);
            self.checked(sent);
            if matches!(raft.body, Body::ReadAnswer { .. }) {
                self.groups[place].1.answers_read(from);
            }
        }
        if self.options.measure {
            self.traffic.leaves(&message);
        }
        self.messages += 1;
        let number = self.messages;
        let mut arrivals = self.network.arrivals(from, to, is_request(&message));
        let now = self.now;
        if let Some(bandwidth) = self.options.bandwidth {
            let sender = (from, if message.may_overtake() { None } else { Some(group) });
            let link = self.downlinks.entry(to).or_default();
            let takes = link.transmit(bandwidth, now, sender, message.to_bytes().len());
            arrivals = arrivals
                .map(|delay| delay.and(Some(takes + self.options.network.requests.delay_min)));
        }
        self.note_of(place, || TraceEventKind::Sent {
            message: number,
            from,
            to,
            about: describe(&message),
            arrives: arrivals.iter().flatten().map(|delay| now + *delay).collect(),
        });
        let [first, second] = arrivals;
        if first.is_none() && second.is_none() {
            return;
        }
        let message = message.to_bytes();
        if let Some(delay) = second {
            self.groups[place].1.situations.reach(CoveragePoint::Doubled);
            let message = message.clone();
            self.queue.push(now + delay, Event::Deliver { to, from, group, number, message });
        }
        if let Some(delay) = first {
            self.queue.push(now + delay, Event::Deliver { to, from, group, number, message });
        }
    }

    fn replied(&mut self, group: GroupId, when: When) {
        let place = self.place(group);
        self.check_gate(place, when);
    }
}
