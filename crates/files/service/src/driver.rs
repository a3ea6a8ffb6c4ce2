//! The data thread's event loop. Each iteration passes all pending input to the `DataNode` and then
//! wakes it.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate_contracts::Time;
use quorate_files::{DataNode, Input, Output, Reply, Request};
use quorate_runtime::event_loop::{self, Next};

use super::disks::Disks;
use super::hub::{Command, Commands, Hub};
use super::links::Links;

const BUSY_TRANSFERS: usize = 8;
const TIDY_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Driver {
    node: DataNode,
    hub: Rc<Hub>,
    links: Links,
    disks: Disks,
    outputs: Vec<Output>,
    orders: Commands,
    started: Instant,
    now: Time,
    tidy_at: Time,
}

impl event_loop::Driver for Driver {
    type End = Infallible;

    fn deadline(&mut self) -> Instant {
        self.started + self.node.deadline().unwrap_or(self.tidy_at).since(Time::ZERO)
    }

    fn is_busy(&mut self) -> bool {
        self.hub.transfer_count() >= BUSY_TRANSFERS
    }

    fn round(&mut self) -> Next<Infallible> {
        self.now = Time::ZERO + self.started.elapsed();
        while let Ok(order) = self.orders.try_recv() {
            self.handle_command(order);
        }
        self.hub.inputs.take().into_iter().for_each(|input| self.step(input));
        if self.node.deadline().is_some_and(|deadline| deadline <= self.now) {
            self.step(Input::Wake);
        }
        if !self.hub.requests.borrow().is_empty() {
            self.hub.flush();
        }
        self.hub.shared.activity().counters = self.node.counters();
        if self.tidy_at <= self.now {
            self.tidy_at = self.now + TIDY_EVERY;
            self.hub.buffers.shrink();
        }
        Next::Wait
    }
}

impl Driver {
    pub(super) fn new(
        node: DataNode,
        hub: Rc<Hub>,
        links: Links,
        disks: Disks,
        orders: Commands,
    ) -> Self {
        let (started, now) = (Instant::now(), Time::ZERO);
        Self { node, hub, links, disks, outputs: Vec::new(), orders, started, now, tidy_at: now }
    }

    fn handle_command(&mut self, order: Command) {
        match order {
            Command::Replies(replies) => replies.into_iter().for_each(|reply| self.hear(reply)),
            Command::Connection(member, channel) => self.links.receive_from(member, *channel),
            Command::Members(members) => {
                let masters = members.keys().copied().collect();
                self.links.set_members(&members);
                self.hub.members.replace(members);
                self.step(Input::Masters(masters));
            }
        }
    }

    fn hear(&mut self, reply: Reply) {
        match reply {
            Reply::Data(message) => self.step(Input::Master(message)),
            Reply::Changed(ticket, _)
            | Reply::Answered(ticket, _)
            | Reply::Located(ticket, _)
            | Reply::Health(ticket, _)
            | Reply::Draining(ticket, _)
            | Reply::Failed(ticket, _) => self.hub.answer(ticket, reply),
        }
    }

    fn step(&mut self, input: Input) {
        self.node.step(self.now, input, &mut self.outputs);
        for output in self.outputs.drain(..) {
            match output {
                Output::Send(to, message) => self.links.send(to, message.encode()),
                Output::Master(message) => {
                    self.hub.requests.borrow_mut().push(Request::Data(message))
                }
                Output::Disk(job) => self.disks.submit(job, self.hub.clone()),
                Output::More(id) | Output::Written(id, _) | Output::Data(id, _) => {
                    self.hub.deliver(id, output)
                }
                Output::Warning(text) => tracing::warn!(service = "files", "{text}"),
            }
        }
    }
}
