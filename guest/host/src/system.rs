//! Epoll, clocks and random numbers.

use std::fs::File;
use std::io::{self, Read};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::Time;
use quorate_replication::{LinkId, Socket};
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::time::{ClockId, Timespec, clock_gettime};

const EVENTS_MAX: usize = 256;

pub(crate) type Event = (Token, EventFlags);

/// What a descriptor is.
#[derive(Clone, Copy)]
pub(crate) enum Token {
    Control,
    Listener,
    Dialler,
    Link(LinkId),
    Socket(Socket),
}

impl Token {
    fn pack(self) -> EventData {
        EventData::new_u64(match self {
            Self::Control => 0,
            Self::Listener => 1,
            Self::Dialler => 2,
            Self::Link(link) => link.0 << 3 | 3,
            Self::Socket(socket) => socket.0 << 3 | 4,
        })
    }

    fn unpack(data: EventData) -> Self {
        let word = data.u64();
        match word & 7 {
            0 => Self::Control,
            1 => Self::Listener,
            2 => Self::Dialler,
            3 => Self::Link(LinkId(word >> 3)),
            _ => Self::Socket(Socket(word >> 3)),
        }
    }
}

/// A level-triggered epoll instance.
#[derive(Clone)]
pub(crate) struct Poller(Arc<OwnedFd>);

impl Poller {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self(Arc::new(epoll::create(CreateFlags::CLOEXEC)?)))
    }

    pub(crate) fn add(&self, fd: impl AsFd, token: Token) -> io::Result<()> {
        self.change(fd, token, EventFlags::empty(), EventFlags::IN)
    }

    /// A descriptor without interest is removed, because epoll would still report its hang-up.
    pub(crate) fn change(
        &self,
        fd: impl AsFd,
        token: Token,
        old: EventFlags,
        new: EventFlags,
    ) -> io::Result<()> {
        match (old.is_empty(), new.is_empty()) {
            _ if old == new => {}
            (true, _) => epoll::add(&self.0, fd, token.pack(), new)?,
            (_, true) => epoll::delete(&self.0, fd)?,
            _ => epoll::modify(&self.0, fd, token.pack(), new)?,
        }
        Ok(())
    }

    /// An interrupted wait yields no events.
    pub(crate) fn wait(&self, timeout: Duration, events: &mut Vec<Event>) {
        events.clear();
        let mut buffer = [MaybeUninit::<epoll::Event>::uninit(); EVENTS_MAX];
        if let Ok((ready, _)) =
            epoll::wait(&self.0, &mut buffer, Timespec::try_from(timeout).ok().as_ref())
        {
            events.extend(ready.iter().map(|event| (Token::unpack(event.data), event.flags)));
        }
    }
}

pub(crate) fn read_clock(clock: ClockId) -> Time {
    let time = clock_gettime(clock);
    Time::from_nanos(time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64)
}

pub(crate) fn now() -> Time {
    read_clock(ClockId::Monotonic)
}

pub(crate) fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}
