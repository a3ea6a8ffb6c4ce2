//! The ID of a stream entry.

use quorate_contracts::wire_format;

/// An entry ID, written as `ms-sequence`. The ID 0-0 is never assigned to an entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct StreamId {
    pub(crate) ms: u64,
    pub(crate) sequence: u64,
}

impl StreamId {
    pub(crate) const MIN: Self = Self { ms: 0, sequence: 0 };
    pub(crate) const MAX: Self = Self { ms: u64::MAX, sequence: u64::MAX };

    /// Parses `ms-sequence` or just `ms`. If the sequence number is omitted, `default_sequence` is
    /// used.
    pub(crate) fn parse(text: &[u8], default_sequence: u64) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        Some(match text.split_once('-') {
            Some((ms, sequence)) => Self { ms: ms.parse().ok()?, sequence: sequence.parse().ok()? },
            None => Self { ms: text.parse().ok()?, sequence: default_sequence },
        })
    }

    pub(crate) fn text(self) -> Vec<u8> {
        [itoa::Buffer::new().format(self.ms), "-", itoa::Buffer::new().format(self.sequence)]
            .concat()
            .into_bytes()
    }

    pub(crate) fn next(self) -> Option<Self> {
        let (sequence, carry) = self.sequence.overflowing_add(1);
        Some(Self { ms: self.ms.checked_add(carry.into())?, sequence })
    }

    pub(crate) fn previous(self) -> Option<Self> {
        let (sequence, borrow) = self.sequence.overflowing_sub(1);
        Some(Self { ms: self.ms.checked_sub(borrow.into())?, sequence })
    }
}

wire_format!(struct StreamId { ms, sequence });
