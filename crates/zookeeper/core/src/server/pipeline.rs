//! The states that decide whether a connection's queued requests can proceed.
//!
//! [`Pipeline`] tracks delays caused by earlier requests on the connection. [`Proposing`] tracks
//! delays caused by the leader. A write is proposed only if both states allow it.

/// Whether requests are waiting behind a read or a reconfig.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pipeline {
    /// All queued writes have been proposed.
    Open,
    /// Some queued writes have not been proposed yet.
    Deferring,
    /// The connection is waiting for a slow client or a reconfig. In the meantime, no reads are
    /// answered and no writes are proposed.
    Stalled {
        /// Whether some queued writes have not been proposed yet.
        deferring: bool,
    },
}

impl Pipeline {
    pub(super) fn is_stalled(self) -> bool {
        matches!(self, Self::Stalled { .. })
    }

    fn is_deferring(self) -> bool {
        matches!(self, Self::Deferring | Self::Stalled { deferring: true })
    }

    /// Stops answering reads and proposing writes.
    pub(super) fn stall(&mut self) {
        *self = Self::Stalled { deferring: self.is_deferring() };
    }

    /// Records that a write was queued without being proposed.
    pub(super) fn defer_write(&mut self) {
        *self = match self {
            Self::Open | Self::Deferring => Self::Deferring,
            Self::Stalled { .. } => Self::Stalled { deferring: true },
        };
    }

    /// Resumes a stalled pipeline. Writes remain deferred if a queued request still blocks them.
    pub(super) fn resume(&mut self, gated: bool) {
        *self = if gated && self.is_deferring() { Self::Deferring } else { Self::Open };
    }
}

/// How proposals are sent to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proposing {
    /// Proposals are sent without waiting for earlier ones.
    Streaming,
    /// A proposal was refused. Only the oldest proposal is retried, because sending later ones
    /// would leave a gap in the sequence numbers.
    Probing,
}
