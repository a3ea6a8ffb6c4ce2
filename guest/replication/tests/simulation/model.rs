//! A model guest. It echoes its input in stamped replies. The stamps form a hash chain over the
//! time and the order of all replies, so clients notice if a new primary has a different history.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_contracts::{Random, WireFormat, wire_format};
use quorate_guest_sim::Guest;
use quorate_guests::Leb128;
use quorate_machine::{ConnectionId, Event, Origin, Output, Turn, WINDOW_BYTES};

const TIMER_NS: u64 = 70_000_000;
const STAMP_BYTES_MAX: u64 = 64;

pub(crate) struct Reply {
    pub(crate) run: u64,
    pub(crate) number: u64,
    /// The hash before and after this reply.
    pub(crate) hashes: (u64, u64),
    pub(crate) echo: Bytes,
}

wire_format!(Leb128: struct Reply { run, number, hashes, echo });

#[derive(Default)]
struct Peer {
    room: u64,
    unread: VecDeque<u8>,
    is_finished: bool,
}

wire_format!(Leb128: struct Peer { room, unread, is_finished });

#[derive(Default)]
pub(crate) struct Model {
    calls: u64,
    timer_ns: u64,
    pub(crate) hash: u64,
    pub(crate) has_upstream: bool,
    run: u64,
    time_ns: u64,
    replies: u64,
    lines: u64,
    peers: BTreeMap<u64, Peer>,
}

wire_format!(Leb128: struct Model { calls, timer_ns, hash, has_upstream, run, time_ns, replies, lines, peers });

impl Guest for Model {
    fn boot(origin: Origin) -> Self {
        Self { run: origin.unix_ns, hash: origin.seed[0].into(), ..Self::default() }
    }

    fn calls(&self) -> u64 {
        self.calls
    }

    fn idle_until_ns(&self) -> u64 {
        self.timer_ns
    }

    fn digest(&self) -> u64 {
        self.hash
    }

    fn run(&mut self, turn: &Turn, out: &mut Vec<Output>) {
        assert!(turn.time_ns >= self.time_ns, "Monotonic time: it fell to {}", turn.time_ns);
        out.extend((self.calls == 0).then_some(Output::Dial));
        self.time_ns = turn.time_ns;
        self.calls += 1 + turn.events.len() as u64;
        if self.time_ns >= self.timer_ns {
            out.push(Output::Print(format!("{}\n", self.lines).into()));
            self.timer_ns = self.time_ns + TIMER_NS;
            self.lines += 1;
        }
        turn.events.iter().for_each(|event| self.receive(event));
        self.echo(out);
        let done = self.peers.extract_if(.., |_, peer| peer.is_finished && peer.unread.is_empty());
        out.extend(done.map(|(id, _)| Output::Close(ConnectionId(id))));
    }
}

impl Model {
    fn receive(&mut self, event: &Event) {
        let peers = &mut self.peers;
        match event {
            Event::Opened(id) | Event::OpenedFrom(id, _) => {
                peers.entry(id.0).or_default().room = WINDOW_BYTES as u64
            }
            Event::Dialled(_) => {
                assert!(!std::mem::replace(&mut self.has_upstream, true), "One dial: two answers")
            }
            Event::Received(id, bytes) => {
                _ = peers.entry(id.0).and_modify(|it| it.unread.extend(&bytes[..]))
            }
            Event::Finished(id) => _ = peers.entry(id.0).and_modify(|it| it.is_finished = true),
            Event::Room(id, more) => {
                _ = peers.entry(id.0).and_modify(|it| it.room += u64::from(*more))
            }
            Event::Reset(id) => _ = peers.remove(&id.0),
            Event::Reseeded(_) => {}
        }
    }

    fn echo(&mut self, out: &mut Vec<Output>) {
        for (id, peer) in &mut self.peers {
            let count = peer.unread.len().min(peer.room.saturating_sub(STAMP_BYTES_MAX) as usize);
            if count == 0 {
                continue;
            }
            let hashes = (self.hash, Random::new(self.hash ^ self.time_ns ^ id).next_u64());
            self.hash = hashes.1;
            self.replies += 1;
            let rest = peer.unread.split_off(count);
            let echo = Vec::from(std::mem::replace(&mut peer.unread, rest)).into();
            let reply = Reply { run: self.run, number: self.replies, hashes, echo }.encoded();
            peer.room -= reply.len() as u64;
            out.push(Output::Consumed(ConnectionId(*id), count as u32));
            out.push(Output::Send(ConnectionId(*id), reply.into()));
        }
    }
}
