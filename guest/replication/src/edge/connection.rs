//! One connection at an edge.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_machine::{Address, WINDOW_BYTES};

use super::effect::EdgeEffect;
use crate::message::{CONFIRM_BYTES, Signal, Socket, Up};
use crate::retained::{Retained, continuation};

#[derive(Default)]
pub(super) struct EdgeConnection {
    socket: Socket,
    is_upstream: bool,
    pub(super) peer: Option<Address>,
    /// Input that a new primary may not have received.
    input: Retained,
    is_input_finished: bool,
    /// The number of contiguous output bytes received, and the number written to the socket.
    received: u64,
    written: u64,
    /// Output that arrived out of order. This can happen because output travels either through the
    /// backup or through the gate.
    early: BTreeMap<u64, Bytes>,
    finish_at: Option<u64>,
    close_at: Option<u64>,
}

impl EdgeConnection {
    pub(super) fn new(socket: Socket, is_upstream: bool) -> Self {
        Self { socket, is_upstream, ..Self::default() }
    }

    pub(super) fn announce(&self) -> Up {
        let Self { socket, is_upstream, peer, .. } = *self;
        peer.map_or(Up::Open { socket, is_upstream }, |peer| Up::OpenFrom(socket, peer))
    }

    pub(super) fn received(&self) -> u64 {
        self.received
    }

    pub(super) fn room(&self) -> usize {
        if self.is_input_finished { 0 } else { WINDOW_BYTES - self.input.len() }
    }

    pub(super) fn read(&mut self, bytes: &[u8]) -> Up {
        let offset = self.input.push(bytes);
        self.is_input_finished = bytes.is_empty();
        let signal = match bytes {
            [] => Signal::Finish(offset),
            _ => Signal::Data(offset, Bytes::copy_from_slice(bytes)),
        };
        Up::Stream(self.socket, signal)
    }

    pub(super) fn written(&mut self, count: usize) -> Option<Up> {
        let step = self.written / CONFIRM_BYTES;
        self.written += count as u64;
        // Both replicas drop confirmed output.
        let Self { socket, received, written, .. } = *self;
        assert!(
            written <= received,
            "Safe confirmation: {socket:?} received {received} bytes, and wrote {written}"
        );
        (self.written / CONFIRM_BYTES > step)
            .then_some(Up::Stream(self.socket, Signal::Confirm(self.written)))
    }

    /// Resends everything that a primary may have missed.
    pub(super) fn repeat(&mut self, out: &mut Vec<Up>) {
        out.push(self.announce());
        let data = self.input.since(0).map(|(offset, bytes)| Signal::Data(offset, bytes));
        let finish = self.is_input_finished.then_some(Signal::Finish(self.input.end()));
        let signals = [data, finish, Some(Signal::Confirm(self.written))];
        out.extend(signals.into_iter().flatten().map(|signal| Up::Stream(self.socket, signal)));
    }

    pub(super) fn deliver(&mut self, signal: Signal, effects: &mut Vec<EdgeEffect>) {
        match signal {
            Signal::Data(offset, bytes) => self.reassemble(offset, bytes, effects),
            Signal::Finish(offset) => self.finish_at = Some(offset),
            Signal::Close(offset) => self.close_at = Some(offset),
            Signal::Confirm(offset) => {
                let was_full = self.room() == 0;
                self.input.confirm(offset);
                effects
                    .extend((was_full && self.room() > 0).then_some(EdgeEffect::Read(self.socket)));
            }
            Signal::Reset => {}
        }
    }

    fn reassemble(&mut self, offset: u64, bytes: Bytes, effects: &mut Vec<EdgeEffect>) {
        if self.early.get(&offset).is_none_or(|known| known.len() < bytes.len()) {
            self.early.insert(offset, bytes);
        }
        while let Some(first) =
            self.early.first_entry().filter(|first| *first.key() <= self.received)
        {
            let (offset, bytes) = first.remove_entry();
            if let Some(new) = continuation(self.received, offset, &bytes) {
                self.received += new.len() as u64;
                effects.push(EdgeEffect::Write(self.socket, new));
            }
        }
    }

    /// Returns the effect that closes or half-closes the socket, once all output has been written.
    pub(super) fn take_end(&mut self) -> Option<EdgeEffect> {
        if self.close_at == Some(self.written) {
            return Some(EdgeEffect::Release(self.socket));
        }
        self.finish_at.take_if(|at| *at == self.written).map(|_| EdgeEffect::Finish(self.socket))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "Safe confirmation: Socket(1) received 4 bytes, and wrote 5")]
    fn confirming_output_that_has_not_arrived_panics() {
        let mut carried = EdgeConnection::new(Socket(1), false);
        carried.deliver(Signal::Data(0, "pong".into()), &mut Vec::new());
        carried.written(5);
    }
}
