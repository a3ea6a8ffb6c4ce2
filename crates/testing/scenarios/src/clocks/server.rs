//! A timekeeper as a simulated process.

use std::collections::BTreeSet;

use quorate_contracts::{Input, NodeId, Output, Process, Time, When, WriteMark};
use quorate_node::clock::{Clocks, Message, Stored, Timekeeper, Timeline};

pub(super) struct Server {
    pub(super) keeper: Timekeeper,
    pub(super) voters: BTreeSet<NodeId>,
    pub(super) wall: Timeline,
    /// The mark of the last record.
    pub(super) mark: WriteMark,
}

pub(super) enum Request {
    SetWallClock(Timeline),
    /// An operator confirms this Unix time, in milliseconds.
    Confirm(i64),
}

impl Process for Server {
    type Message = Message;
    type Request = Request;
    type Reply = ();
    type Record = Stored;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        Some((self.keeper.deadline(), "heartbeat"))
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Vec<Output<Self>>) {
        let Self { keeper, voters, wall, mark } = self;
        let clocks = Clocks { now, wall: *wall };
        let send = |(to, message)| Output::Send { when: When::Now, to, message };
        match input {
            Input::Wake => out.extend(keeper.wake(clocks, voters.clone()).into_iter().map(send)),
            Input::Received { from, message } => {
                out.extend(keeper.receive(clocks, from, message).map(|reply| send((from, reply))));
            }
            Input::Requested(Request::SetWallClock(new)) => *wall = new,
            Input::Requested(Request::Confirm(unix_ms)) => _ = keeper.confirm(now, unix_ms),
            _ => {}
        }
        if let Some(record) = keeper.take_unstored(now) {
            *mark = mark.next();
            out.push(Output::Persist { mark: *mark, record });
        }
    }
}
