//! A replica with its links. Whichever thread holds the lock on this state does the I/O.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::Time;
use quorate_guests::{ReplicaStats, Report};
use quorate_machine::{Origin, Pause, Turn};
use quorate_replication::{Effect, Poll, Replica};
use rustix::time::ClockId;

use crate::control::{self, Update};
use crate::links::Links;
use crate::reserve::Reserve;
use crate::system::{Event, Poller, Ticker, Token, now, read_clock};

/// How a replica's guest starts.
#[derive(Debug)]
pub enum Launch {
    /// From scratch.
    Boot(Origin),
    /// From a captured state.
    Restore(Bytes),
}

pub(crate) struct ReplicaIo {
    pub(crate) replica: Replica,
    pub(crate) launch: Option<Launch>,
    pub(crate) reserve: Reserve,
    pub(crate) polled_at: Time,
    /// Counts the guest's waits and events, for the watchdog.
    pub(crate) progress: u64,
    /// Whether the guest's thread is waiting for a notification.
    pub(crate) is_guest_asleep: bool,
    poller: Poller,
    ticker: Ticker,
    links: Links,
    events: Vec<Event>,
    reported: ReplicaStats,
}

impl ReplicaIo {
    pub(crate) fn new(replica: Replica, poller: Poller, ticker: Ticker) -> Self {
        Self {
            replica,
            launch: None,
            reserve: Reserve::default(),
            polled_at: Time::ZERO,
            ticker,
            progress: 0,
            is_guest_asleep: true,
            links: Links::new(poller.clone()),
            poller,
            events: Vec::new(),
            reported: ReplicaStats::default(),
        }
    }

    pub(crate) fn update(&mut self, (record, nodes): Update) {
        self.replica.update(record, nodes, read_clock(ClockId::Realtime).as_nanos());
    }

    /// Decides how a paused guest continues. The guest keeps running while the memory for its
    /// capture is being prepared.
    pub(crate) fn pause(&mut self, time: Time, pause: &mut Pause<'_>, turn: &mut Turn) -> Poll {
        self.replica.set_time(time);
        let mut poll = self.replica.pause(pause, turn);
        if poll == Poll::Capture && !self.reserve.prepare() {
            pause.can_capture = false;
            poll = self.replica.pause(pause, turn);
            pause.can_capture = true;
        }
        self.act();
        poll
    }

    /// Waits for events and handles them.
    pub(crate) fn poll(&mut self, timeout: Option<Duration>) {
        let mut events = std::mem::take(&mut self.events);
        self.poller.wait(timeout, &mut events);
        self.handle(&events);
        self.events = events;
    }

    pub(crate) fn handle(&mut self, events: &[Event]) {
        self.polled_at = now();
        self.replica.set_time(self.polled_at);
        for event in events {
            if let (Token::Link(link), flags) = *event {
                self.links.ready(link, flags);
            } else if let Token::Control = event.0
                && let Some(update) = control::poll(&mut self.links)
            {
                self.update(update);
            }
        }
        self.act();
        if self.ticker.take(events) {
            self.tick();
        }
    }

    fn tick(&mut self) {
        let stats = self.replica.stats();
        if stats != self.reported {
            self.reported = stats.clone();
            control::report(&Report::Figures(stats));
        }
        self.replica.tick();
        self.act();
    }

    /// Passes the links' events to the replica and carries out its effects, until no events or
    /// effects remain.
    pub(crate) fn act(&mut self) {
        loop {
            while let Some((link, event)) = self.links.events.pop_front() {
                self.replica.link(link, event);
            }
            for effect in self.replica.effects() {
                match effect {
                    Effect::Send(link, message) => self.links.send(link, &message),
                    Effect::Close(link) => self.links.close(link),
                    Effect::Dial(node) => control::report(&Report::Dial(node)),
                    Effect::Propose(action) => control::report(&Report::Propose(action)),
                    Effect::Warn(text) => control::report(&Report::Problem(text)),
                    Effect::Boot(origin) => self.launch = Some(Launch::Boot(origin)),
                    Effect::Restore(state) => self.launch = Some(Launch::Restore(state)),
                    Effect::Halt(fault) => halt(fault),
                }
            }
            self.links.flush();
            if self.links.events.is_empty() {
                return;
            }
        }
    }
}

/// Exits the process. The node then starts a new one as a spare.
fn halt(fault: Option<String>) -> ! {
    let code = i32::from(fault.is_some());
    fault.map(Report::Problem).iter().for_each(control::report);
    std::process::exit(code)
}
