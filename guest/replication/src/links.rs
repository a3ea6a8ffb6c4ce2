//! Links are reliable, ordered connections that may break or fall silent.

use std::time::Duration;

use quorate_guests::Peer;

use crate::message::Message;

/// How often the driver calls `tick`. Timeouts count ticks, so a process that was paused reads any
/// pending messages before its links time out.
pub const TICK: Duration = Duration::from_millis(100);

/// A link is closed if it is silent for more than this many ticks.
const SILENCE_TICKS: u32 = 10;

/// The id that the driver assigns to a link. Ids start at 1, and are never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LinkId(pub u64);

/// An event on a link.
#[derive(Clone, Debug)]
pub enum LinkEvent {
    /// The link has been opened.
    Opened(Peer),
    /// A message has arrived.
    Received(Message),
    /// The link is broken.
    Closed,
}

/// The number of ticks since a link's last message.
#[derive(Default, Debug)]
pub(crate) struct Silence(u32);

impl Silence {
    /// Returns whether the link has timed out.
    pub(crate) fn tick(&mut self) -> bool {
        self.0 += 1;
        self.0 > SILENCE_TICKS
    }
}
