//! Sends a request that does not fit into one log entry. Its long arguments go ahead in pieces, one
//! per round trip, and its commands refer to them. See `store/stages.rs`.
//!
//! Only one connection at a time can use the node's *stage*, the replicated buffer for these pieces. Its
//! request stays in its input buffer, or in its queued transaction, until the last piece has been applied.

use quorate_keyspace::{Args, Command, Route};

use super::connection::Wait;
use super::executor::{Stop, Turn};
use super::pipeline::{OpenBatch, Pending};
use super::transaction::Transaction;
use super::{ConnectionId, Server};
use crate::entry::Operation;
use crate::store::Place;

/// The largest request: a value of Redis' maximum size, with its command.
const REQUEST_BYTES_MAX: usize = 513 << 20;

/// The client that uses the node's stage, and how much of its request has been proposed.
#[derive(Clone, Copy)]
pub(super) struct Staging {
    connection: ConnectionId,
    sent: usize,
}

/// How large requests are divided. With the default size of an entry, a piece has 1 MiB, and an
/// argument is long from 64 KiB.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    pub(super) entry: usize,
}

impl Sizes {
    fn piece(self) -> usize {
        self.entry / 48
    }

    /// Whether an argument is staged if its request is large. Scripts and blocking commands keep all
    /// their arguments, because the head rewrites the former and the latter are proposed again.
    fn is_staged(self, command: &Command, arg: &[u8]) -> bool {
        arg.len() >= (self.entry / 768).max(32)
            && command.route == Route::Write
            && !command.is_blocking()
    }

    /// The room that a command takes in its entry, even if its request is staged.
    pub(super) fn unstaged_bytes(self, command: &Command, args: Args<'_>) -> usize {
        let staged = args.iter().filter(|arg| self.is_staged(command, arg));
        Transaction::bytes_of(args)
            - staged.map(|arg| arg.len() - size_of::<Place>()).sum::<usize>()
    }

    pub(super) fn refusal(self) -> Stop {
        format!(
            "ERR a request or transaction is limited to {} bytes, apart from the long values of writes \
             that are neither scripts nor blocking",
            self.entry
        )
        .into()
    }

    /// Adds a command of a staged request. `offset` is where its long arguments begin on the stage.
    pub(super) fn push(
        self,
        batch: &mut OpenBatch,
        command: &Command,
        args: Args<'_>,
        offset: &mut u32,
    ) {
        let mut places = Vec::new();
        let mut strings = vec![&[][..]];
        for (position, arg) in (0..).zip(args) {
            let is_staged = self.is_staged(command, arg);
            if is_staged {
                places.extend(
                    Place { position, offset: *offset, length: arg.len() as u32 }.to_bytes(),
                );
                *offset += arg.len() as u32;
            }
            strings.push(if is_staged { &[] } else { arg });
        }
        if places.is_empty() {
            return batch.push_command(command, args);
        }
        strings[0] = &places;
        batch.touch_keys(command, args);
        batch.push(Operation::Staged, &strings);
    }
}

impl Server {
    pub(super) fn sizes(&self) -> Sizes {
        Sizes { entry: self.config.entry_bytes }
    }

    /// Lets the next connection use the stage.
    pub(super) fn free_stage(&mut self) {
        self.staging = None;
        for id in self.select(|it| it.wait == Wait::Stage) {
            self.update(id, |connection| connection.resume(Wait::Stage));
        }
    }

    /// The maximum size of one request or transaction. It leaves some buffer space for the other clients.
    pub(super) fn request_bytes_max(&self) -> usize {
        REQUEST_BYTES_MAX.min(self.config.limits.buffer_bytes / 8 * 7)
    }
}

impl Turn<'_> {
    /// Proposes a command that is larger than an entry.
    pub(super) fn propose_staged(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
    ) -> Result<(), Stop> {
        let sizes = self.server.sizes();
        if sizes.unstaged_bytes(command, args) > sizes.entry {
            return Err(sizes.refusal());
        }
        self.require_staged(&[(command, args.to_vec())])?;
        let batch = self.server.pipeline.add(self.connection, Pending::Reply(command));
        sizes.push(batch, command, args, &mut 0);
        self.release_stage();
        Ok(())
    }

    /// Succeeds once the long arguments of these commands are on the stage.
    pub(super) fn require_staged(
        &mut self,
        commands: &[(&Command, Vec<&[u8]>)],
    ) -> Result<(), Stop> {
        self.require_answered()?;
        let id = self.connection.id;
        let sizes = self.server.sizes();
        let sent = match self.server.staging {
            Some(other) if other.connection != id => return Err(Stop::Wait(Wait::Stage)),
            own => own.map_or(0, |it| it.sent),
        };
        let long = commands.iter().flat_map(|(command, args)| {
            args.iter().filter(move |arg| sizes.is_staged(command, arg))
        });
        let mut size = 0;
        let mut piece = Vec::new();
        for arg in long {
            let unsent = arg.get((sent + piece.len()).saturating_sub(size)..).unwrap_or_default();
            piece.extend_from_slice(&unsent[..unsent.len().min(sizes.piece() - piece.len())]);
            size += arg.len();
        }
        if piece.is_empty() {
            return Ok(());
        }
        self.server.staging = Some(Staging { connection: id, sent: sent + piece.len() });
        let range = [sent as u64, size as u64].map(u64::to_be_bytes);
        let batch = self.server.pipeline.add(self.connection, Pending::Confirmation);
        batch.push(Operation::Stage, &[range.as_flattened(), &piece]);
        Err(Stop::Wait(Wait::Results))
    }

    /// Frees the stage, if the connection has it.
    pub(super) fn release_stage(&mut self) {
        if self.server.staging.take_if(|it| it.connection == self.connection.id).is_some() {
            self.server.pipeline.add(self.connection, Pending::Nothing).push(Operation::Stage, &[]);
            self.server.free_stage();
        }
    }
}
