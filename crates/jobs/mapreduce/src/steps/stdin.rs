//! Writes to a command's stdin, and counts it as progress whenever the command reads.
//!
//! The pipe holds thousands of lines, so a slow command can read for a long time while no write
//! completes, and also after the last write.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::process::ChildStdin;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags};

use crate::context::Progress;

const PERIOD: Duration = Duration::from_millis(100);

pub(super) struct Stdin<'a> {
    pipe: ChildStdin,
    progress: &'a Progress,
}

impl<'a> Stdin<'a> {
    pub(super) fn new(pipe: ChildStdin, progress: &'a Progress) -> io::Result<Self> {
        rustix::io::ioctl_fionbio(&pipe, true)?;
        Ok(Self { pipe, progress })
    }

    /// Discards the bytes if the command has closed its stdin.
    pub(super) fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        self.progress.touch();
        while !bytes.is_empty() {
            match self.pipe.write(bytes) {
                Ok(count) => bytes = &bytes[count..],
                Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.wait_for_room(),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn wait_for_room(&self) {
        let before = unread(&self.pipe);
        let period = Timespec::try_from(PERIOD).ok();
        // The next write reports any error.
        _ = poll(&mut [PollFd::new(&self.pipe, PollFlags::OUT)], period.as_ref());
        if unread(&self.pipe) < before {
            self.progress.touch();
        }
    }

    /// Closes the pipe, and watches it until it is empty or the sender of `ended` is dropped.
    pub(super) fn close(self, ended: &Receiver<()>) {
        let Self { pipe, progress } = self;
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let reading_end =
            rustix::fs::open(format!("/proc/self/fd/{}", pipe.as_raw_fd()), flags, Mode::empty());
        drop(pipe);
        let Ok(pipe) = reading_end.map(File::from) else { return };
        let mut before = unread(&pipe);
        while before > 0 && ended.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout) {
            if std::mem::replace(&mut before, unread(&pipe)) > before {
                progress.touch();
            }
        }
    }
}

fn unread(pipe: impl AsFd) -> u64 {
    rustix::io::ioctl_fionread(pipe).unwrap_or(0)
}
