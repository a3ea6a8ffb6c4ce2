//! A node with one replica of each chain. As in the server, the replicas share the node's lease, and
//! each can stall or end alone.

use std::io;
use std::time::Duration;

use quorate_chain::{Assignment, ChainDriver, End, Recovery, Replica};
use quorate_contracts::{NodeId, Time};
use quorate_views::{SharedLease, ViewServerRequest, ViewUpdate};

use super::arrivals::{Arrivals, SlowLinks};
use super::clients::{ChainClients, MessageOf, RequestOf};
use super::machine::{Effect, Machine, SharedVolume};
use super::setting::{Layout, MAIN, Setting};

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
    /// Ends the replica of a deleted chain, and deletes its files.
    Abandon,
    /// Starts the replica again after it has ended.
    Start,
    /// The replica's watchdog reports a long round.
    Busy,
    /// A member says that its replica is in a long round.
    MemberIsBusy(NodeId),
    /// Tells the replica its assignment in the placement table.
    Assign(Option<Assignment>),
    /// Sets the number of replicas that a write needs.
    SetWritesMin(usize),
    /// Asks for the removal of the chain's view. This needs no replica.
    RemoveView,
    /// A measurement of the replica's process.
    #[cfg(test)]
    Measured(quorate_contracts::Memory),
    /// Moves the clock of all the node's replicas forward, as if they had been suspended.
    Jump(Duration),
    /// Suspends all or part of the replica's input.
    Hold(Hold),
}

/// The input that is withheld from a replica. It is queued in the meantime.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Hold {
    Nothing,
    /// The replica runs, but updates from the configuration service do not reach it.
    Updates,
    /// The replica does not run.
    Everything,
}

pub(super) struct Node<C: ChainClients> {
    id: NodeId,
    setting: Setting,
    lease: SharedLease,
    /// The time of day minus the local time, in milliseconds.
    wall_offset_ms: i64,
    /// How far the replicas' clock is ahead of the host's.
    jumped: Duration,
    /// The inputs that wait for the next wake-up, and the outputs, each with its chain.
    pub(super) commands: Vec<(usize, Command<RequestOf<C>>)>,
    pub(super) effects: Vec<(usize, Effect<C>)>,
    slots: Vec<Slot<C>>,
    /// The node's assignment in each chain's row.
    assignments: Vec<Option<Assignment>>,
}

/// A replica and its pending inputs.
struct Slot<C: ChainClients> {
    volume: SharedVolume,
    /// The driver, or the error that ended it, if any.
    driver: Result<ChainDriver<Machine<C>>, Option<io::Error>>,
    hold: Hold,
    updates: Vec<ViewUpdate>,
    messages: Vec<(NodeId, MessageOf<C>)>,
    arrivals: Arrivals<MessageOf<C>>,
    /// The time of the next round. An input makes it due at once.
    due: Time,
}

impl<C: ChainClients> Slot<C> {
    fn idle(volume: SharedVolume) -> Self {
        let (updates, messages, arrivals) = Default::default();
        let hold = Hold::Nothing;
        Self { volume, driver: Err(None), hold, updates, messages, arrivals, due: Time::ZERO }
    }

    fn deadline(&self) -> Option<Time> {
        (self.driver.is_ok() && self.hold != Hold::Everything).then_some(self.due)
    }
}

impl<C: ChainClients> Node<C> {
    pub(super) fn start(
        setting: Setting,
        id: NodeId,
        volumes: &[SharedVolume],
        wall_offset_ms: i64,
    ) -> Self {
        let mut node = Self {
            id,
            setting,
            lease: SharedLease::new(id, setting.terms),
            wall_offset_ms,
            jumped: Duration::ZERO,
            commands: Vec::new(),
            effects: Vec::new(),
            slots: volumes.iter().cloned().map(Slot::idle).collect(),
            assignments: vec![None; volumes.len()],
        };
        if setting.layout != Layout::Placed {
            (0..volumes.len()).for_each(|chain| node.start_replica(chain));
        }
        node
    }

    fn start_replica(&mut self, chain: usize) {
        let volume = self.slots[chain].volume.clone();
        let config = self.setting.driver(self.id, chain);
        let machine = Machine::new(config.replica, chain, volume.clone(), self.wall_offset_ms);
        let driver = ChainDriver::start(config, machine).map_err(Some);
        self.effects.push((chain, Effect::Running(driver.is_ok())));
        self.slots[chain] = Slot { driver, ..Slot::idle(volume) };
    }

    /// A chain's replica, unless it has ended.
    pub(super) fn replica(&self, chain: usize) -> Option<&Replica<C::Service>> {
        self.slots[chain].driver.as_ref().ok().map(ChainDriver::replica)
    }

    /// The error that ended a chain's replica, or kept it from starting.
    pub(super) fn error(&self, chain: usize) -> Option<&io::Error> {
        self.slots[chain].driver.as_ref().err()?.as_ref()
    }

    /// The next deadline, on the host's clock.
    pub(super) fn deadline(&self) -> Option<Time> {
        let at = self.slots.iter().filter_map(Slot::deadline).min()?;
        Some(Time::from_nanos(at.as_nanos().saturating_sub(self.jumped.as_nanos() as u64)))
    }

    /// Carries out the commands, and runs a round of each replica that has work.
    pub(super) fn wake(&mut self, clock: Time, has_slow_links: bool) {
        for (chain, command) in std::mem::take(&mut self.commands) {
            self.command(clock + self.jumped, chain, command);
        }
        let now = clock + self.jumped;
        for chain in 0..self.slots.len() {
            if self.slots[chain].deadline().is_some_and(|at| at <= now) {
                self.round(now, chain, has_slow_links);
            }
        }
    }

    pub(super) fn receive(
        &mut self,
        clock: Time,
        from: NodeId,
        chain: usize,
        message: MessageOf<C>,
        slow_links: Option<SlowLinks>,
    ) {
        let slot = &mut self.slots[chain];
        match slow_links.and_then(|it| it.speed([from, self.id])) {
            _ if slot.driver.is_err() => return,
            Some(speed) => slot.arrivals.push(clock + self.jumped, from, message, speed),
            None => slot.messages.push((from, message)),
        }
        slot.due = Time::ZERO;
        self.wake(clock, slow_links.is_some());
    }

    pub(super) fn receive_update(&mut self, clock: Time, update: &ViewUpdate) {
        self.lease
            .receive(clock + self.jumped, update)
            .into_iter()
            .for_each(|it| self.ask_views(it));
        for (slot, name) in self.slots.iter_mut().zip(self.setting.names) {
            if slot.driver.is_ok()
                && let Some(part) = self.lease.part_for(name, update)
            {
                slot.updates.push(part);
                slot.due = Time::ZERO;
            }
        }
    }

    fn command(&mut self, now: Time, chain: usize, command: Command<RequestOf<C>>) {
        let slot = &mut self.slots[chain];
        slot.due = Time::ZERO;
        match (command, &mut slot.driver) {
            (Command::Start, Err(_)) => {
                self.start_replica(chain);
                if let (Ok(driver), Some(_)) =
                    (&mut self.slots[chain].driver, &self.assignments[chain])
                {
                    driver.assign(now, self.assignments[chain].clone());
                }
            }
            (Command::Assign(assignment), driver) => {
                driver.iter_mut().for_each(|driver| driver.assign(now, assignment.clone()));
                self.assignments[chain] = assignment;
            }
            (Command::RemoveView, _) => {
                self.ask_views(ViewServerRequest::Retire(self.setting.names[chain].into()));
            }
            (Command::Abandon, _) => {
                self.end(now, chain, None);
                self.lease.forget(self.setting.names[chain]);
                self.slots[chain].volume.borrow_mut().wipe();
            }
            (Command::Jump(by), _) => self.jumped += by,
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
            (Command::Kill, Ok(_)) => self.end(now, chain, None),
            (Command::Busy, Ok(_)) => {
                let request = self.lease.busy(now, self.setting.names[chain]);
                self.ask_views(request);
            }
            (Command::MemberIsBusy(node), Ok(driver)) => driver.member_is_busy(now, node),
            #[cfg(test)]
            (Command::Measured(memory), Ok(driver)) => driver.set_memory(memory),
            (Command::Hold(hold), Ok(_)) => slot.hold = hold,
        }
    }

    fn round(&mut self, now: Time, chain: usize, is_slow: bool) {
        let slot = &mut self.slots[chain];
        let Ok(driver) = &mut slot.driver else { return };
        if self.setting.reports_intact && !driver.replica().reports_intact() {
            driver.report_intact();
        }
        driver.env_mut().finish_operations(now);
        if slot.hold == Hold::Nothing {
            slot.updates.drain(..).for_each(|update| driver.update(now, update));
        }
        for (sender, speed) in slot.arrivals.advance(now, is_slow, &mut slot.messages) {
            driver.message_is_arriving(now, sender, speed);
        }
        let end = driver.round(now, slot.messages.drain(..));
        driver.env_mut().start_operations(now);
        let others = driver.env().deadline().into_iter().chain(slot.arrivals.deadline());
        slot.due = others.fold(driver.deadline(), Time::min);
        for effect in std::mem::take(&mut driver.env_mut().effects) {
            let effect = match effect {
                Effect::Views(request) => {
                    Effect::Views(self.lease.forward(now, self.setting.names[chain], request))
                }
                other => other,
            };
            self.effects.push((chain, effect));
        }
        match end {
            Ok(None) => {}
            Ok(Some(End::Ahead)) => {
                let Slot { driver, due, .. } = &mut self.slots[chain];
                *due = Time::ZERO;
                *driver = std::mem::replace(driver, Err(None))
                    .and_then(|it| it.start_over().map_err(Some));
                self.effects.extend([false, driver.is_ok()].map(|it| (chain, Effect::Running(it))));
            }
            Ok(Some(End::Stopped)) => self.end(now, chain, None),
            Ok(Some(End::Retired)) => {
                self.end(now, chain, None);
                self.slots[chain].volume.borrow_mut().has_retired = true;
            }
            Err(error) => self.end(now, chain, Some(error)),
        }
    }

    fn end(&mut self, now: Time, chain: usize, error: Option<io::Error>) {
        self.slots[chain].driver = Err(error);
        self.effects.push((chain, Effect::Running(false)));
        self.slots[chain].volume.borrow().disk.kill();
        self.lease
            .ended(now, self.setting.names[chain])
            .into_iter()
            .for_each(|it| self.ask_views(it));
    }

    fn ask_views(&mut self, request: ViewServerRequest) {
        self.effects.push((MAIN, Effect::Views(request)));
    }
}
