//! A stream socket with a send buffer. No call blocks.

use std::io;
use std::os::fd::OwnedFd;

use rustix::event::epoll::EventFlags;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, recv, send};

use crate::system::{Poller, Token};

pub(crate) struct Stream {
    pub(crate) fd: OwnedFd,
    /// Append here, then call `flush`.
    pub(crate) output: Vec<u8>,
    sent: usize,
    poller: Poller,
    token: Token,
    interest: EventFlags,
}

impl Stream {
    pub(crate) fn new(fd: OwnedFd, poller: &Poller, token: Token) -> io::Result<Self> {
        // This fails on a Unix socket, which does not use Nagle's algorithm anyway.
        _ = rustix::net::sockopt::set_tcp_nodelay(&fd, true);
        poller.add(&fd, token)?;
        Ok(Self {
            fd,
            output: Vec::new(),
            sent: 0,
            poller: poller.clone(),
            token,
            interest: EventFlags::IN,
        })
    }

    pub(crate) fn set_token(&mut self, token: Token) -> io::Result<()> {
        let interest = self.interest;
        self.watch(interest, false)?;
        self.token = token;
        self.watch(interest, true)
    }

    pub(crate) fn backlog(&self) -> usize {
        self.output.len() - self.sent
    }

    /// Returns `None` if no data is available, or an empty slice at the end of the stream.
    pub(crate) fn read<'b>(&self, buffer: &'b mut [u8]) -> io::Result<Option<&'b [u8]>> {
        match recv(&self.fd, &mut *buffer, RecvFlags::DONTWAIT) {
            Ok((count, _)) => Ok(Some(&buffer[..count])),
            Err(Errno::AGAIN | Errno::INTR) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the number of bytes that the socket accepted.
    pub(crate) fn flush(&mut self) -> io::Result<usize> {
        if self.backlog() == 0 {
            return Ok(0);
        }
        let count = match send(
            &self.fd,
            &self.output[self.sent..],
            SendFlags::DONTWAIT | SendFlags::NOSIGNAL,
        ) {
            Err(Errno::AGAIN | Errno::INTR) => 0,
            result => result?,
        };
        self.sent += count;
        if self.sent >= self.backlog() {
            self.output.drain(..std::mem::take(&mut self.sent));
        }
        self.watch(EventFlags::OUT, self.backlog() > 0)?;
        Ok(count)
    }

    pub(crate) fn watch(&mut self, flags: EventFlags, is_wanted: bool) -> io::Result<()> {
        let old = self.interest;
        self.interest.set(flags, is_wanted);
        self.poller.change(&self.fd, self.token, old, self.interest)
    }
}

/// Deregisters the socket from epoll. Closing it is not enough while the node still holds a copy of
/// the descriptor.
impl Drop for Stream {
    fn drop(&mut self) {
        _ = self.watch(self.interest, false);
    }
}
