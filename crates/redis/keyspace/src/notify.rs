//! Keyspace notifications, and the setting `notify-keyspace-events` that selects them.

use std::fmt::{self, Display, Write};

use crate::Event;

/// The kinds of notification, in the order of [`LETTERS`].
#[derive(Clone, Copy)]
pub(crate) enum Class {
    Generic,
    String,
    List,
    Set,
    Hash,
    SortedSet,
    Expired,
    Evicted,
    Stream,
    New = 10,
    Miss = 13,
}

/// The letter for each bit.
const LETTERS: &str = "g$lshzxetdnKEm";
/// The classes that `A` selects: `g` through `d`.
const ALL: u16 = (1 << 10) - 1;
const KEYSPACE: u16 = 1 << 11;
const KEYEVENT: u16 = 1 << 12;

#[derive(Clone, Copy, Default)]
pub(crate) struct Notifications(u16);

impl Notifications {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let bits = |letter| {
            if letter == 'A' { Some(ALL) } else { LETTERS.find(letter).map(|bit| 1 << bit) }
        };
        text.chars().try_fold(0, |all, letter| Some(all | bits(letter)?)).map(Self)
    }

    pub(crate) fn includes(self, class: Class) -> bool {
        self.0 & (1 << class as u16) != 0
    }

    pub(crate) fn send(
        self,
        class: Class,
        event: &str,
        db: usize,
        key: &[u8],
        events: &mut Vec<Event>,
    ) {
        if self.includes(class) && self.0 & KEYSPACE != 0 {
            events.push(message("keyspace", db, key, event.as_bytes()));
        }
        if self.includes(class) && self.0 & KEYEVENT != 0 {
            events.push(message("keyevent", db, event.as_bytes(), key));
        }
    }
}

fn message(kind: &str, db: usize, subject: &[u8], payload: &[u8]) -> Event {
    let channel = [format!("__{kind}@{db}__:").as_bytes(), subject].concat();
    Event::Message { channel, payload: payload.to_vec(), sharded: false }
}

impl Display for Notifications {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (prefix, bits) = if self.0 & ALL == ALL { ("A", self.0 & !ALL) } else { ("", self.0) };
        out.write_str(prefix)?;
        LETTERS
            .char_indices()
            .filter(|(bit, _)| bits & (1 << bit) != 0)
            .try_for_each(|(_, letter)| out.write_char(letter))
    }
}
