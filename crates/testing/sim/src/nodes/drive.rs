//! The cluster's event loop, which processes a single event queue in virtual time. Each event is
//! delivered to a server's `quorate_node::Node`. The node enforces the rules of
//! `contracts::Process`, just as it does in production.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{Entry, GroupId, LogIndex, NodeId, SnapshotInput, Time};
use quorate_node::{Event as NodeEvent, Node};
use quorate_raft::{Members, Skips};
use quorate_storage::StorageEvent;

use crate::nodes::cluster::Cluster;
use crate::nodes::environment::SimEnvironment;
use crate::nodes::group::AnyGroup;
use crate::nodes::keepalives::Keepalive;
use crate::{CoveragePoint, Lane, TraceEventKind, Violation};

/// The threshold for detecting a livelock. If this many events occur at the same instant, a server
/// is failing to clear its deadline.
const EVENTS_AT_ONE_INSTANT_MAX: u64 = 100_000;

/// The placeholder host id for the events of clients, which run on no host.
pub(crate) const NO_HOST: NodeId = NodeId(0);

/// A scheduled event.
pub(crate) enum Event {
    /// A group's message arrives.
    Deliver { to: NodeId, from: NodeId, group: GroupId, number: u64, message: Bytes },
    /// A connection was lost.
    Lost { to: NodeId, member: NodeId },
    /// A server wakes up because a deadline has passed or a batch has ended.
    Wake { node: NodeId, generation: u64 },
    /// A group's in-flight write becomes durable.
    Synced { node: NodeId, generation: u64, group: usize },
    /// A server crashes in the middle of a write.
    Die { node: NodeId, generation: u64 },
    /// A server receives its once-per-second wall-clock update.
    Clock { node: NodeId, generation: u64 },
    /// A server checks whether any of its peers have stopped responding.
    CheckPeers { node: NodeId, generation: u64 },
    /// A server takes a step of adaptive failure detection.
    Keepalive { node: NodeId, generation: u64, step: Keepalive },
    /// A disk operation completes or a timer fires in the real storage.
    Disk { node: NodeId, generation: u64, lane: Option<Lane> },
    /// A group's store completes a read or snapshot operation.
    FromDisk { node: NodeId, generation: u64, group: usize, disk_event: DiskEvent },
    /// An event for a component other than a Raft group.
    Other { node: NodeId, generation: Option<u64>, work: Box<dyn FnOnce(&mut Cluster)> },
    /// An event of a client, which runs on no server.
    Client(Box<dyn FnOnce(&mut Cluster)>),
}

pub(crate) enum DiskEvent {
    Read(LogIndex, Vec<Entry>),
    Snapshot(SnapshotInput),
}

impl Event {
    fn target(&self) -> (NodeId, Option<u64>) {
        match self {
            Self::Deliver { to, .. } | Self::Lost { to, .. } => (*to, None),
            Self::Other { node, generation, .. } => (*node, *generation),
            Self::Client(_) => (NO_HOST, None),
            Self::Wake { node, generation }
            | Self::Synced { node, generation, .. }
            | Self::Clock { node, generation }
            | Self::CheckPeers { node, generation }
            | Self::Keepalive { node, generation, .. }
            | Self::Die { node, generation }
            | Self::Disk { node, generation, .. }
            | Self::FromDisk { node, generation, .. } => (*node, Some(*generation)),
        }
    }
}

pub(crate) type Checked = Result<(), Violation>;

impl Cluster {
    /// Asks a server to transfer a group's leadership (RAFT-7). If `to` is `None`, the server picks
    /// the best candidate. The result is recorded in the trace.
    pub fn transfer_in(&mut self, group: GroupId, node: NodeId, to: Option<NodeId>) -> Checked {
        if self.is_awake(node) {
            let place = self.env.place(group);
            self.env.groups[place].1.transfers(node);
            return self.notify_group(node, group, NodeEvent::Transfer(to));
        }
        Ok(())
    }

    /// Asks a server to change a group's membership (RAFT-22). The result appears in the trace.
    pub fn change_members_in(&mut self, group: GroupId, node: NodeId, wanted: Members) -> Checked {
        if self.is_awake(node) {
            return self.notify_group(node, group, NodeEvent::ChangeMembers(wanted));
        }
        Ok(())
    }

    /// Makes a server compare a group's digests until it restarts. Returns false if it is down or
    /// paused.
    pub fn compare_digests(
        &mut self,
        group: GroupId,
        node: NodeId,
        interval: Duration,
    ) -> Result<bool, Violation> {
        if !self.is_awake(node) {
            return Ok(false);
        }
        self.notify_group(node, group, NodeEvent::CompareDigests(interval)).map(|()| true)
    }

    /// Stores a group's skips on a running server, where they survive crashes, and then tells the group.
    pub fn store_skips(&mut self, group: GroupId, node: NodeId, skips: Skips) -> Checked {
        if !self.is_awake(node) {
            return Ok(());
        }
        let Some(machine) = self.env.machines.get_mut(node) else { return Ok(()) };
        match machine.skips.insert(group, skips.clone()).unwrap_or_default() == skips {
            true => Ok(()),
            false => self.notify_group(node, group, NodeEvent::Skip(skips)),
        }
    }

    /// Runs all events due by `until`.
    pub fn run_until(&mut self, until: Time) -> Checked {
        while self.run_next_event(until)? {}
        self.env.now = self.env.now.max(until);
        Ok(())
    }

    /// Advances the simulation by `duration`.
    pub fn run_for(&mut self, duration: Duration) -> Checked {
        self.run_until(self.env.now + duration)
    }

    /// Runs the next event if it is due by `until`.
    pub(crate) fn run_next_event(&mut self, until: Time) -> Result<bool, Violation> {
        self.no_violation()?;
        let Some((at, event)) = self.env.queue.pop_until(until) else { return Ok(false) };
        if at > self.env.now {
            self.env.now = at;
            self.events_at_now = 0;
        }
        self.comes_to_rest(&event);
        self.no_violation()?;
        self.happen(event)?;
        self.deliver_roster_replies()?;
        Ok(true)
    }

    fn comes_to_rest(&mut self, event: &Event) {
        self.events_at_now += 1;
        if self.events_at_now > EVENTS_AT_ONE_INSTANT_MAX {
            let what = format!("{} never comes to rest", event.target().0);
            self.env.checked(Err(Violation { property: "Rest", what }));
        }
    }

    /// Fails the run if a violation has been recorded.
    fn no_violation(&mut self) -> Checked {
        let Some(violation) = self.env.violation.take() else { return Ok(()) };
        self.env.note(|| TraceEventKind::Violated { text: violation.to_string() });
        Err(violation)
    }

    fn happen(&mut self, event: Event) -> Checked {
        if let Event::Client(work) = event {
            work(self);
            return Ok(());
        }
        let (node, generation) = event.target();
        let now = self.env.now;
        let Some(target) = self.env.machines.get_mut(node) else { return Ok(()) };
        if !target.is_up || generation.is_some_and(|generation| generation != target.generation) {
            self.env.reach(CoveragePoint::ToTheDead);
            return Ok(());
        }
        if let Event::Wake { .. } = event {
            // Ignore this wake-up if it was superseded by one for an earlier deadline.
            if target.wake_at != Some(now) {
                return Ok(());
            }
            target.wake_at = Some(now.max(target.paused_until));
        }
        if target.paused_until > now {
            let until = target.paused_until;
            self.env.reach(CoveragePoint::Resumed);
            self.env.queue.push(until, event);
            return Ok(());
        }
        match event {
            Event::Deliver { from, group, number, message, .. } => {
                self.arrive(node, from, group, number, &message)
            }
            Event::Lost { member, .. } => {
                self.notify_groups(node, || NodeEvent::MemberLost(member))
            }
            Event::Wake { .. } => self.wake(node),
            Event::Synced { group, .. } => self.synced(node, group),
            Event::Clock { .. } => self.wall_clock(node),
            Event::CheckPeers { .. } => self.check_peers(node),
            Event::Keepalive { step, .. } => self.keepalive(node, step),
            Event::Die { .. } => {
                if target.crash_in_write_at == Some(now) {
                    self.crash(node, false);
                }
                Ok(())
            }
            Event::Other { work, .. } | Event::Client(work) => {
                work(self);
                Ok(())
            }
            Event::Disk { lane, .. } => self.disk_event(node, lane),
            Event::FromDisk { group, disk_event, .. } => {
                let group = self.env.groups[group].0;
                let event = match disk_event {
                    DiskEvent::Read(from, entries) => NodeEvent::Read { from, entries },
                    DiskEvent::Snapshot(disk_event) => NodeEvent::Snapshot(disk_event),
                };
                self.notify_group(node, group, event)
            }
        }
    }

    fn arrive(
        &mut self,
        at: NodeId,
        from: NodeId,
        group: GroupId,
        number: u64,
        message: &Bytes,
    ) -> Checked {
        let place = self.env.place(group);
        self.env.hash.mix(from.0 ^ (place as u64) << 48);
        self.env.note_of(place, || TraceEventKind::Arrived { message: number, to: at });
        self.act(at, |node, now, env| {
            let read = node.receive(now, from, group, message, env);
            read.expect("members understand each other");
        })
    }

    /// Sends the wall-clock time to a server. The simulated wall clock starts in 2001 and has the
    /// same error as the server's local clock.
    fn wall_clock(&mut self, id: NodeId) -> Checked {
        const BEGAN_UNIX_MS: i64 = 1_000_000_000_000;
        let now = self.env.now;
        let Some(machine) = self.env.machines.get(id) else { return Ok(()) };
        let unix_ms = BEGAN_UNIX_MS + (machine.clock.local(now).as_nanos() / 1_000_000) as i64;
        let event = Event::Clock { node: id, generation: machine.generation };
        self.env.queue.push(now + Duration::from_secs(1), event);
        self.notify_groups(id, || NodeEvent::Second { unix_ms, uptime: Duration::ZERO })
    }

    fn wake(&mut self, id: NodeId) -> Checked {
        let now = self.env.now;
        let Some(machine) = self.env.machines.get_mut(id) else { return Ok(()) };
        machine.wake_at = None;
        if machine.due.is_some_and(|at| at <= machine.clock.local(now)) {
            self.act(id, |node, now, env| _ = node.wake_due(now, env))?;
            self.follow_list(id)?;
            self.announce(id)
        } else {
            self.schedule_wake(id);
            Ok(())
        }
    }

    fn synced(&mut self, id: NodeId, place: usize) -> Checked {
        let Some(machine) = self.env.machines.get_mut(id) else { return Ok(()) };
        let mark = machine.stores[place].complete();
        self.notify_group(id, self.env.groups[place].0, NodeEvent::Persisted(mark))
    }

    /// Delivers an event to one group on a server.
    pub(crate) fn notify_group(&mut self, id: NodeId, group: GroupId, event: NodeEvent) -> Checked {
        self.act(id, |node, now, env| node.step(now, group, event, env))
    }

    /// Delivers an event to all groups on a server.
    pub(crate) fn notify_groups(&mut self, id: NodeId, event: impl Fn() -> NodeEvent) -> Checked {
        self.act(id, |node, now, env| node.step_all(now, event, env))
    }

    /// Delivers a storage event to a server's groups.
    pub(crate) fn deliver_storage_event(&mut self, id: NodeId, event: StorageEvent) -> Checked {
        self.act(id, |node, now, env| node.route_storage_event(now, event, env))
    }

    /// Lets a running server process one input at its local time, and then runs the safety checks.
    pub(crate) fn act(
        &mut self,
        id: NodeId,
        input: impl FnOnce(&mut Node<dyn AnyGroup>, Time, &mut SimEnvironment),
    ) -> Checked {
        let local = self.clock(id);
        let Some(node) = self.nodes.get_mut(id).and_then(Option::as_mut) else { return Ok(()) };
        self.env.at = id;
        input(node, local, &mut self.env);
        node.flush();
        self.env.flush(id);
        self.no_violation()?;
        self.schedule_wake(id);
        Ok(())
    }

    pub(crate) fn schedule_wake(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get_mut(id).and_then(Option::as_mut) else { return };
        let due = node.deadline();
        let now = self.env.now;
        let Some(machine) = self.env.machines.get_mut(id) else { return };
        machine.due = due;
        let Some(local) = due else { return };
        let shown = machine.clock.local(now);
        let at = if local <= shown { now } else { machine.clock.global(local) };
        if machine.wake_at.is_none_or(|scheduled| at < scheduled) {
            machine.wake_at = Some(at);
            self.env.queue.push(at, Event::Wake { node: id, generation: machine.generation });
        }
    }
}

impl SimEnvironment {
    /// Starts writing the queued records at the end of a step.
    fn flush(&mut self, id: NodeId) {
        if self.options.disk.is_some() {
            return self.flush_disk(id);
        }
        let Self { now, queue, machines, .. } = self;
        let Some(machine) = machines.get_mut(id) else { return };
        let generation = machine.generation;
        for (group, store) in machine.stores.iter_mut().enumerate() {
            let Some(latency) = store.flush() else { continue };
            queue.push(*now + latency, Event::Synced { node: id, generation, group });
            if std::mem::take(&mut machine.doomed) {
                let at = *now + latency / 2;
                machine.crash_in_write_at = Some(at);
                queue.push(at, Event::Die { node: id, generation });
            }
        }
    }
}
