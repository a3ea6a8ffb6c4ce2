//! A replica with its links. Whichever thread holds the lock on this state does the I/O.

use std::io;
use std::path::PathBuf;
use std::sync::mpsc::Sender;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::Time;
use quorate_guests::{Export, Hash, Order, ReplicaStats, Report};
use quorate_machine::{Origin, Pause, Turn};
use quorate_replication::{Effect, Poll, Replica};
use rustix::time::ClockId;

use crate::control::{self, Update};
use crate::disk::{Completion, Disk};
use crate::exports::Exports;
use crate::links::Links;
use crate::reserve::Reserve;
use crate::system::{Event, Mailbox, Poller, Ticker, Token, now, read_clock};

/// How a replica's guest starts.
#[derive(Debug)]
pub enum Launch {
    /// From scratch.
    Boot(Origin),
    /// From a captured state.
    Restore(Bytes),
}

/// The hash of a module's machine code, or the reason why the guest cannot change to that module.
pub type Compiled = Result<u64, String>;

/// A result from another thread.
pub(crate) enum Mail {
    Disk(Completion),
    Compiled(Hash, Compiled),
}

pub(crate) struct ReplicaIo {
    pub(crate) mailbox: Mailbox<Mail>,
    /// The guest's module, and that of its upgrade.
    pub(crate) modules: [Option<Hash>; 2],
    compiler: Sender<Hash>,
    disk: Option<Disk>,
    exports: Exports,
    pub(crate) replica: Replica,
    pub(crate) launch: Option<Launch>,
    pub(crate) reserve: Reserve,
    pub(crate) polled_at: Time,
    /// Whether the guest's thread is waiting for a notification.
    pub(crate) is_guest_asleep: bool,
    poller: Poller,
    ticker: Ticker,
    links: Links,
    events: Vec<Event>,
    reported: ReplicaStats,
}

impl ReplicaIo {
    pub(crate) fn new(
        replica: Replica,
        poller: Poller,
        compiler: Sender<Hash>,
    ) -> io::Result<Self> {
        Ok(Self {
            mailbox: Mailbox::new(&poller)?,
            modules: [None; 2],
            compiler,
            disk: None,
            exports: Exports::default(),
            replica,
            launch: None,
            reserve: Reserve::default(),
            polled_at: Time::ZERO,
            ticker: Ticker::start(&poller)?,
            is_guest_asleep: true,
            links: Links::new(poller.clone()),
            poller,
            events: Vec::new(),
            reported: ReplicaStats::default(),
        })
    }

    pub(crate) fn use_disk(&mut self, path: PathBuf) -> io::Result<()> {
        let send = self.mailbox.sender();
        let disk = self.disk.insert(Disk::open(path, move |it| send(Mail::Disk(it)))?);
        self.replica.use_disk(disk.epoch()?);
        Ok(())
    }

    fn take_order(&mut self) {
        match control::poll(&mut self.links) {
            Some((Order::Update(record, nodes), _)) => self.update((*record, nodes)),
            Some((Order::Stop, _)) => self.replica.stop(),
            Some((Order::Export(what), Some(socket))) if self.replica.is_primary() => {
                if what == Export::State {
                    self.replica.request_export();
                }
                self.exports.add(what, self.polled_at, socket);
            }
            _ => {}
        }
    }

    fn read_mail(&mut self) {
        for mail in self.mailbox.take() {
            match mail {
                Mail::Disk(Completion::Synced) => self.replica.synced(),
                Mail::Disk(Completion::Compacted) => self.replica.compacted(),
                Mail::Disk(Completion::Failed(error)) => {
                    halt(Some(format!("cannot write the guest to disk: {error}")))
                }
                Mail::Compiled(module, code) => {
                    let [is_current, is_next] = self.modules.map(|it| it == Some(module));
                    if is_current && let Ok(code) = &code {
                        self.replica.compiled(*code);
                    }
                    if is_next {
                        self.replica.prepared(module, code);
                    }
                }
            }
        }
    }

    pub(crate) fn update(&mut self, (record, nodes): Update) {
        let modules = [Some(record.spec.module), record.supervision.upgrade.map(|it| it.1)];
        if std::mem::replace(&mut self.modules, modules) != modules {
            modules.into_iter().flatten().for_each(|module| _ = self.compiler.send(module));
        }
        self.replica.update(record, nodes, read_clock(ClockId::Realtime).as_nanos());
    }

    /// Decides how a paused guest continues. The guest keeps running while the memory for its
    /// capture is being prepared.
    pub(crate) fn pause(&mut self, time: Time, pause: &mut Pause<'_>, turn: &mut Turn) -> Poll {
        self.replica.set_time(time);
        self.exports.send_files(time, pause);
        let mut poll = self.replica.pause(pause, turn);
        if poll == Poll::Capture && self.replica.can_postpone_capture() && !self.reserve.prepare() {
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
            match *event {
                (Token::Link(link), flags) => self.links.ready(link, flags),
                (Token::Control, _) => self.take_order(),
                (Token::Mailbox, _) => self.read_mail(),
                _ => {}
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
            let mut load = None;
            for effect in self.replica.effects() {
                match effect {
                    Effect::Store(write) => self.disk.as_ref().expect("it is in use").submit(write),
                    Effect::Load(epoch) => load = self.disk.as_ref().zip(Some(epoch)),
                    Effect::Export(checkpoint) => self.exports.send_state(&checkpoint),
                    Effect::Send(link, message) => self.links.send(link, &message),
                    Effect::Close(link) => self.links.close(link),
                    Effect::Dial(node) => control::report(&Report::Dial(node)),
                    Effect::Propose(action) => control::report(&Report::Propose(action)),
                    Effect::Warn(text) => control::report(&Report::Problem(text)),
                    Effect::Boot(origin) => self.launch = Some(Launch::Boot(origin)),
                    Effect::Restore(state) => self.launch = Some(Launch::Restore(state)),
                    Effect::Halt(fault) => {
                        self.links.flush();
                        halt(fault)
                    }
                }
            }
            self.links.flush();
            if let Some((disk, epoch)) = load {
                let stored = disk.load().unwrap_or_else(|error| {
                    halt(Some(format!("cannot read the guest from disk: {error}")))
                });
                self.replica.recover(epoch, stored);
            } else if self.links.events.is_empty() {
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
