//! A timekeeper as a simulated process.

use std::collections::BTreeSet;

use quorate_contracts::{Input, NodeId, Output, Process, Time, When, WriteMark};
use quorate_node::clock::{BootId, Clocks, Message, Reading, Stored, Timekeeper, Timeline};

/// What a process finds when it starts.
pub(super) struct Start {
    pub(super) node: NodeId,
    pub(super) voters: BTreeSet<NodeId>,
    pub(super) boot: BootId,
    pub(super) run: u64,
    pub(super) stored: Option<Stored>,
    pub(super) mark: WriteMark,
}

/// Starts its timekeeper when it first reads the wall clock.
pub(super) struct Server {
    start: Start,
    wall: Timeline,
    keeper: Option<Timekeeper>,
}

/// An operator confirms this Unix time, in milliseconds.
pub(super) struct Confirm(pub(super) i64);

impl Server {
    pub(super) fn new(start: Start) -> Self {
        Self { start, wall: Timeline::through(Time::ZERO, 0), keeper: None }
    }

    pub(super) fn reading(&self) -> Option<Reading> {
        self.keeper.as_ref().map(Timekeeper::reading)
    }
}

impl Process for Server {
    type Message = Message;
    type Request = Confirm;
    type Reply = ();
    type Record = Stored;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        self.keeper.as_ref().map(|keeper| (keeper.deadline(), "heartbeat"))
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Vec<Output<Self>>) {
        if let Input::WallClock { unix_ms } = input {
            self.wall = Timeline::through(now, unix_ms * 1_000);
        }
        let clocks = Clocks { now, wall: self.wall };
        let Start { node, ref voters, boot, run, stored, ref mut mark } = self.start;
        let start = || Timekeeper::new(node, Some(boot), run, stored, clocks);
        let keeper = self.keeper.get_or_insert_with(start);
        let send = |(to, message)| Output::Send { when: When::Now, to, message };
        match input {
            Input::Wake => out.extend(keeper.wake(clocks, voters.clone()).into_iter().map(send)),
            Input::Received { from, message } => {
                out.extend(keeper.receive(clocks, from, message).map(|reply| send((from, reply))));
            }
            Input::Requested(Confirm(unix_ms)) => _ = keeper.confirm(now, unix_ms),
            _ => {}
        }
        if let Some(record) = keeper.take_unstored(now) {
            *mark = mark.next();
            out.push(Output::Persist { mark: *mark, record });
        }
    }
}
