//! A node with one replica of each chain. As in the server, the replicas share the node's lease, and
//! each can stall or end alone.

use std::io;

use quorate_chain::{Assignment, Driver, End, Recovery, Replica};
use quorate_contracts::{Input, NodeId, Output, Time, When};
use quorate_views::{
    Message as ViewsMessage, SharedLease, ViewServerInput, ViewServerRequest, ViewUpdate,
};

use super::arrivals::{Arrivals, SharedSlowLinks};
use super::machine::{Effect, Machine, SharedVolume};
use super::server::{Message, Outputs, Reply, Request, Server, Setting, VIEW_SERVER, ViewStore};
use super::workload::{MessageOf, RequestOf, Workload};

/// An input for one replica.
pub(super) enum Command<R> {
    Client(R),
    /// An operator wants this node to leave the chain.
    Remove(NodeId),
    /// An operator wants this replica to restart the chain.
    Recover(Recovery),
    BackUp,
    /// Shuts the replica down gracefully.
    Stop,
    /// Ends the replica at once, while its node keeps running.
    Kill,
    /// Starts the replica again after it has ended.
    Start,
    /// The replica's watchdog reports a long round.
    Busy,
    /// A member says that its replica is in a long round.
    MemberIsBusy(NodeId),
    /// Says what the placement table assigns to the node.
    Assign(Option<Assignment>),
    /// Sets the number of replicas that a write needs.
    SetWritesMin(usize),
    /// Asks for the removal of the chain's view. This needs no replica.
    RemoveView,
    /// A measurement of the replica's process.
    #[cfg(test)]
    Measured(quorate_contracts::Memory),
    /// Sets what the replica is kept from.
    Hold(Hold),
}

/// What a replica is kept from. Its inputs wait in the meantime.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Hold {
    Nothing,
    /// The replica runs, but updates from the configuration service do not reach it.
    Updates,
    /// The replica does not run.
    Everything,
}

pub(super) struct Node<W: Workload> {
    id: NodeId,
    setting: Setting,
    lease: SharedLease,
    slow_links: SharedSlowLinks,
    slots: Vec<Slot<W>>,
    /// What each chain's row assigns.
    assignments: Vec<Option<Assignment>>,
}

/// A replica and its pending inputs.
struct Slot<W: Workload> {
    volume: SharedVolume,
    /// The driver, or the error that ended it, if any.
    driver: Result<Driver<Machine<W>>, Option<io::Error>>,
    hold: Hold,
    updates: Vec<ViewUpdate>,
    messages: Vec<(NodeId, MessageOf<W>)>,
    arrivals: Arrivals<MessageOf<W>>,
    /// Whether an input is waiting for a round.
    is_woken: bool,
}

impl<W: Workload> Slot<W> {
    fn start(setting: &Setting, id: NodeId, chain: usize, volume: SharedVolume) -> Self {
        let config = setting.driver(id, chain);
        let machine = Machine::new(config.replica, chain, volume.clone());
        let driver = Driver::start(config, machine).map_err(Some);
        Self { driver, ..Self::idle(volume) }
    }

    fn idle(volume: SharedVolume) -> Self {
        let (updates, messages, arrivals) = Default::default();
        let hold = Hold::Nothing;
        Self { volume, driver: Err(None), hold, updates, messages, arrivals, is_woken: true }
    }

    fn deadline(&self) -> Option<Time> {
        let driver = self.driver.as_ref().ok().filter(|_| self.hold != Hold::Everything)?;
        let input = self.is_woken.then_some(Time::ZERO);
        let others = [input, driver.env().deadline(), self.arrivals.deadline()];
        Some(others.into_iter().flatten().fold(driver.deadline(), Time::min))
    }
}

impl<W: Workload> Node<W> {
    pub(super) fn start(
        setting: Setting,
        id: NodeId,
        volumes: &[SharedVolume],
        slow_links: SharedSlowLinks,
    ) -> Self {
        let start = |(chain, volume)| match setting.workers {
            0 => Slot::start(&setting, id, chain, volume),
            _ => Slot::idle(volume),
        };
        let slots = volumes.iter().cloned().enumerate().map(start).collect();
        let assignments = vec![None; volumes.len()];
        Self {
            id,
            setting,
            lease: SharedLease::new(id, setting.terms),
            slow_links,
            slots,
            assignments,
        }
    }

    /// A chain's replica, unless it has ended.
    pub(super) fn replica(&self, chain: usize) -> Option<&Replica<W::Service>> {
        self.slots[chain].driver.as_ref().ok().map(Driver::replica)
    }

    /// The error that ended a chain's replica, or kept it from starting.
    pub(super) fn error(&self, chain: usize) -> Option<&io::Error> {
        self.slots[chain].driver.as_ref().err()?.as_ref()
    }

    pub(super) fn deadline(&self) -> Option<(Time, &'static str)> {
        self.slots.iter().filter_map(Slot::deadline).min().map(|at| (at, "a replica has work"))
    }

    pub(super) fn step(&mut self, now: Time, input: Input<Server<W>>, out: &mut Outputs<W>) {
        match input {
            Input::Requested(Request::Update(to, update)) if to != self.id => {
                return out.push(send(to, Message::Views(ViewsMessage::Update(update))));
            }
            Input::Received { message: Message::Views(ViewsMessage::Update(update)), .. }
            | Input::Requested(Request::Update(_, update)) => {
                self.receive_update(now, &update, out)
            }
            Input::Received { from, message: Message::Views(message) } => {
                return out.push(reply(Reply::Views(ViewServerInput::Worker(from, message))));
            }
            Input::Received { from, message: Message::Chain(chain, message) } => {
                let slot = &mut self.slots[chain];
                match self.slow_links.get().and_then(|it| it.speed([from, self.id])) {
                    Some(speed) => slot.arrivals.push(now, from, message, speed),
                    None => slot.messages.push((from, message)),
                }
                slot.is_woken = true;
            }
            // Commands wait for the next wake-up, so that those of one tick share a round.
            Input::Requested(Request::Replica(chain, command)) => {
                return self.command(now, chain, command, out);
            }
            Input::Requested(Request::WallClock(unix_ms)) => {
                let offset_ms = unix_ms - (now.as_nanos() / 1_000_000).cast_signed();
                let drivers = self.slots.iter_mut().flat_map(|slot| &mut slot.driver);
                return drivers.for_each(|driver| driver.env_mut().wall_offset_ms = offset_ms);
            }
            _ => {}
        }
        for chain in 0..self.slots.len() {
            if self.slots[chain].deadline().is_some_and(|at| at <= now) {
                self.round(now, chain, out);
            }
        }
    }

    fn receive_update(&mut self, now: Time, update: &ViewUpdate, out: &mut Outputs<W>) {
        self.lease.receive(now, update).into_iter().for_each(|it| self.ask_views(it, out));
        for (slot, name) in self.slots.iter_mut().zip(self.setting.names) {
            slot.updates.extend(self.lease.part_for(name, update));
            slot.is_woken = true;
        }
    }

    fn command(
        &mut self,
        now: Time,
        chain: usize,
        command: Command<RequestOf<W>>,
        out: &mut Outputs<W>,
    ) {
        let slot = &mut self.slots[chain];
        slot.is_woken = true;
        match (command, &mut slot.driver) {
            (Command::Start, Err(_)) => {
                *slot = Slot::start(&self.setting, self.id, chain, slot.volume.clone());
                if let (Ok(driver), Some(_)) = (&mut slot.driver, &self.assignments[chain]) {
                    driver.assign(now, self.assignments[chain].clone());
                }
            }
            (Command::Assign(assignment), driver) => {
                driver.iter_mut().for_each(|driver| driver.assign(now, assignment.clone()));
                self.assignments[chain] = assignment;
            }
            (Command::RemoveView, _) => {
                self.ask_views(ViewServerRequest::Remove(self.setting.names[chain].into()), out);
            }
            (Command::Start, Ok(_)) | (_, Err(_)) => {}
            (Command::Client(_), Ok(driver)) if driver.is_moving() => {}
            (Command::Client(request), Ok(driver)) => driver.env_mut().requests.push(request),
            (Command::Remove(node), Ok(driver)) => driver.remove(now, node),
            (Command::Recover(recovery), Ok(driver)) => driver.recover(now, recovery),
            (Command::SetWritesMin(count), Ok(driver)) => driver.set_writes_min(count),
            (Command::BackUp, Ok(driver)) => {
                driver.back_up(now, driver.replica().status().applied.index);
            }
            (Command::Stop, Ok(driver)) => driver.stop(now),
            (Command::Kill, Ok(_)) => self.end(now, chain, None, out),
            (Command::Busy, Ok(_)) => {
                let request = self.lease.busy(now, self.setting.names[chain]);
                self.ask_views(request, out);
            }
            (Command::MemberIsBusy(node), Ok(driver)) => driver.member_is_busy(now, node),
            #[cfg(test)]
            (Command::Measured(memory), Ok(driver)) => driver.set_memory(memory),
            (Command::Hold(hold), Ok(_)) => slot.hold = hold,
        }
    }

    fn round(&mut self, now: Time, chain: usize, out: &mut Outputs<W>) {
        let slot = &mut self.slots[chain];
        let Ok(driver) = &mut slot.driver else { return };
        slot.is_woken = false;
        if self.setting.reports_intact && !driver.replica().reports_intact() {
            driver.report_intact();
        }
        driver.env_mut().finish_operations(now);
        if slot.hold == Hold::Nothing {
            slot.updates.drain(..).for_each(|update| driver.update(now, update));
        }
        let is_slow = self.slow_links.get().is_some();
        for (sender, speed) in slot.arrivals.advance(now, is_slow, &mut slot.messages) {
            driver.message_is_arriving(now, sender, speed);
        }
        let end = driver.round(now, slot.messages.drain(..));
        driver.env_mut().start_operations(now);
        for effect in std::mem::take(&mut driver.env_mut().effects) {
            match effect {
                Effect::Send(to, message) => out.push(send(to, Message::Chain(chain, message))),
                Effect::Reply(it) => out.push(reply(Reply::Client(it))),
                Effect::Backup(backup) => out.push(reply(Reply::Backup(backup))),
                Effect::Views(request) => {
                    let request = self.lease.forward(now, self.setting.names[chain], request);
                    self.ask_views(request, out);
                }
            }
        }
        match end {
            Ok(None) => {}
            Ok(Some(End::Ahead)) => {
                let driver = &mut self.slots[chain].driver;
                *driver = std::mem::replace(driver, Err(None))
                    .and_then(|it| it.start_over().map_err(Some));
            }
            Ok(Some(End::Stopped)) => self.end(now, chain, None, out),
            Ok(Some(End::Retired)) => {
                self.end(now, chain, None, out);
                self.slots[chain].volume.borrow_mut().has_retired = true;
            }
            Err(error) => self.end(now, chain, Some(error), out),
        }
    }

    fn end(&mut self, now: Time, chain: usize, error: Option<io::Error>, out: &mut Outputs<W>) {
        self.slots[chain].driver = Err(error);
        self.slots[chain].volume.borrow().disk.kill();
        self.lease
            .ended(now, self.setting.names[chain])
            .into_iter()
            .for_each(|it| self.ask_views(it, out));
    }

    fn ask_views(&self, request: ViewServerRequest, out: &mut Outputs<W>) {
        match self.setting.view_store {
            ViewStore::SingleServer => out.push(send(VIEW_SERVER, Message::Views(request.into()))),
            ViewStore::RaftGroup if self.setting.is_worker(self.id) => {
                let message = || Message::Views(request.clone().into());
                out.extend(self.setting.voters().map(|voter| send(voter, message())));
            }
            ViewStore::RaftGroup => out.push(reply(Reply::Views(ViewServerInput::Local(request)))),
        }
    }
}

fn send<W: Workload>(to: NodeId, message: Message<MessageOf<W>>) -> Output<Server<W>> {
    Output::Send { when: When::Now, to, message }
}

fn reply<W: Workload>(reply: Reply<super::workload::ReplyOf<W>>) -> Output<Server<W>> {
    Output::Reply { when: When::Now, reply }
}
