//! A child process `quorate-guest`, with the packet socket that is its standard input.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::process::Stdio;

use quorate_contracts::NodeId;
use quorate_guests::codec::Codec;
use quorate_guests::{CONTROL_VERSION, Order, Peer, Report};
use rustix::net::{
    AddressFamily, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketFlags, SocketType,
    sendmsg, socketpair,
};
use tokio::net::UnixDatagram;
use tokio::process::{Child, Command};

pub(super) struct Process {
    pub(super) id: Option<u32>,
    /// The nodes that are being dialled for it.
    pub(super) dialling: RefCell<BTreeSet<NodeId>>,
    socket: UnixDatagram,
}

impl Process {
    /// The child's first order is `first`. Dropping the child kills it.
    pub(super) fn start(mut command: Command, first: &Order) -> io::Result<(Self, Child)> {
        let (own, theirs) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        let own = std::os::unix::net::UnixDatagram::from(own);
        own.set_nonblocking(true)?;
        own.send(&first.encoded())?;
        command.arg(format!("--control={CONTROL_VERSION}"));
        let child = command.stdin(theirs).stdout(Stdio::null()).kill_on_drop(true).spawn()?;
        let socket = UnixDatagram::from_std(own)?;
        Ok((Self { id: child.id(), dialling: RefCell::default(), socket }, child))
    }

    pub(super) async fn order(&self, order: &Order) {
        // If the process has ended, `report` says so.
        _ = self.socket.send(&order.encoded()).await;
    }

    /// `None` once the process has ended.
    pub(super) async fn report(&self, buffer: &mut [u8]) -> Option<Report> {
        let length = match self.socket.recv(buffer).await {
            // A process that leaves orders unread causes one error, which precedes its last reports.
            Err(_) => self.socket.recv(buffer).await.ok()?,
            Ok(length) => length,
        };
        Report::parse(&buffer[..length]).ok()
    }

    /// Closes the connection if the process is not reading. Its other end will dial again.
    pub(super) fn pass(&self, peer: Peer, link: &OwnedFd) {
        let (packet, fds) = (Order::Link(peer).encoded(), [link.as_fd()]);
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        ancillary.push(SendAncillaryMessage::ScmRights(&fds));
        _ = sendmsg(&self.socket, &[IoSlice::new(&packet)], &mut ancillary, SendFlags::NOSIGNAL);
    }
}
