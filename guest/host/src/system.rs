//! Epoll, clocks and random numbers.

use std::fs::File;
use std::io::{self, Read};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryIter, channel};
use std::time::Duration;

use quorate_contracts::Time;
use quorate_replication::{LinkId, Socket, TICK};
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{EventfdFlags, eventfd};
use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, clock_gettime,
    timerfd_create, timerfd_settime,
};

const EVENTS_MAX: usize = 256;

pub(crate) type Event = (Token, EventFlags);

/// Identifies a descriptor in epoll events.
#[derive(Clone, Copy)]
pub(crate) enum Token {
    Control,
    Listener,
    Mailbox,
    Ticker,
    Link(LinkId),
    Socket(Socket),
    Handshake(u64),
}

impl Token {
    fn pack(self) -> EventData {
        EventData::new_u64(match self {
            Self::Control => 0,
            Self::Listener => 1,
            Self::Mailbox => 2,
            Self::Ticker => 5,
            Self::Handshake(number) => number << 3 | 6,
            Self::Link(link) => link.0 << 3 | 3,
            Self::Socket(socket) => socket.0 << 3 | 4,
        })
    }

    fn unpack(data: EventData) -> Self {
        let word = data.u64();
        match word & 7 {
            0 => Self::Control,
            1 => Self::Listener,
            2 => Self::Mailbox,
            5 => Self::Ticker,
            6 => Self::Handshake(word >> 3),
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

    /// Changes a descriptor's interest set. If the set is empty, the descriptor is removed, because
    /// epoll would still report hang-ups.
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
    pub(crate) fn wait(&self, timeout: Option<Duration>, events: &mut Vec<Event>) {
        events.clear();
        let timeout = timeout.and_then(|it| Timespec::try_from(it).ok());
        let mut buffer = [MaybeUninit::<epoll::Event>::uninit(); EVENTS_MAX];
        if let Ok((ready, _)) = epoll::wait(&self.0, &mut buffer, timeout.as_ref()) {
            events.extend(ready.iter().map(|event| (Token::unpack(event.data), event.flags)));
        }
    }
}

/// Carries results from other threads to the event loop.
pub(crate) struct Mailbox<T> {
    receiver: Receiver<T>,
    sender: Sender<T>,
    waker: Arc<OwnedFd>,
}

impl<T> Mailbox<T> {
    pub(crate) fn new(poller: &Poller) -> io::Result<Self> {
        let waker = Arc::new(eventfd(0, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC)?);
        poller.add(&waker, Token::Mailbox)?;
        let (sender, receiver) = channel();
        Ok(Self { receiver, sender, waker })
    }

    pub(crate) fn sender(&self) -> impl Fn(T) + Clone + use<T> {
        let sender = self.sender.clone();
        let waker = self.waker.clone();
        move |result| {
            _ = sender.send(result);
            _ = rustix::io::write(&waker, &1_u64.to_ne_bytes());
        }
    }

    pub(crate) fn take(&self) -> TryIter<'_, T> {
        _ = rustix::io::read(&self.waker, &mut [0; 8]);
        self.receiver.try_iter()
    }
}

/// A periodic timer. A timeout on each wait would start and cancel a kernel timer for every request.
pub(crate) struct Ticker(OwnedFd);

impl Ticker {
    pub(crate) fn start(poller: &Poller) -> io::Result<Self> {
        let timer = timerfd_create(
            TimerfdClockId::Monotonic,
            TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC,
        )?;
        let it_value = Timespec { tv_sec: 0, tv_nsec: 1 };
        let it_interval = TICK.try_into().map_err(io::Error::other)?;
        timerfd_settime(&timer, TimerfdTimerFlags::empty(), &Itimerspec { it_interval, it_value })?;
        poller.add(&timer, Token::Ticker)?;
        Ok(Self(timer))
    }

    /// Returns whether a tick is due. Missed ticks count as one.
    pub(crate) fn take(&self, events: &[Event]) -> bool {
        events.iter().any(|event| matches!(event.0, Token::Ticker))
            && rustix::io::read(&self.0, &mut [0; 8]).is_ok()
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
