//! Answers requests for images. A thread writes each answer, so the guest pauses only for the copy.

use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::Time;
use quorate_guests::Export;
use quorate_machine::Pause;
use quorate_replication::Checkpoint;

use crate::disk::format::encode_checkpoint;

/// How long to wait for a pause in which the guest can be captured.
const CAPTURE_TIMEOUT: Duration = Duration::from_secs(5);
/// This equals the time for which the admin port waits for a client that reads the export.
const WRITE_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Exports(Vec<(Export, Time, OwnedFd)>);

impl Exports {
    pub(crate) fn add(&mut self, what: Export, now: Time, socket: OwnedFd) {
        self.0.push((what, now + CAPTURE_TIMEOUT, socket));
    }

    pub(crate) fn send_files(&mut self, now: Time, pause: &Pause<'_>) {
        let is_due = |(what, until, _): &mut (Export, Time, _)| {
            *what != Export::State || (now >= *until && !pause.can_capture)
        };
        for (what, _, socket) in self.0.extract_if(.., is_due) {
            let tree = (pause.files)(if let Export::Files(path) = &what { path } else { "/" });
            send(socket, move || tree.iter().map(|tree| tree.to_image().into()).collect());
        }
    }

    pub(crate) fn send_state(&mut self, checkpoint: &Checkpoint) {
        for (_, _, socket) in self.0.extract_if(.., |(what, ..)| *what == Export::State) {
            let checkpoint = checkpoint.clone();
            send(socket, move || encode_checkpoint(&checkpoint).into());
        }
    }
}

/// After any error, the node sees the connection end early.
fn send(socket: OwnedFd, encode: impl FnOnce() -> Vec<Bytes> + Send + 'static) {
    _ = std::thread::Builder::new().name("export".into()).spawn(move || -> io::Result<()> {
        let mut socket = UnixStream::from(socket);
        let parts = encode();
        socket.set_nonblocking(false)?;
        socket.set_write_timeout(Some(WRITE_TIMEOUT))?;
        socket.write_all(&parts.iter().map(|part| part.len() as u64).sum::<u64>().to_be_bytes())?;
        parts.iter().try_for_each(|part| socket.write_all(part))
    });
}
