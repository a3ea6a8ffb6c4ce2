//! The packet socket to the node, which is this process's standard input. The process exits when
//! the node exits.

use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;

use quorate_contracts::{NodeId, WireFormat};
use quorate_guests::{CONTROL_BYTES_MAX, Order, Record, Report};
use rustix::io::Errno;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendFlags, recvmsg, send,
};

use crate::links::Links;
use crate::system::{Poller, Token};

/// The guest's record and the cluster's members.
pub(crate) type Update = (Record, Vec<NodeId>);

/// Waits for the first order.
pub(crate) fn connect(poller: &Poller) -> io::Result<Update> {
    let Ok((Order::Update(record, nodes), _)) = receive(RecvFlags::empty()) else {
        return Err(io::Error::other(
            "only a node can start this command; use `quorate guest run`",
        ));
    };
    poller.add(io::stdin(), Token::Control)?;
    Ok((*record, nodes))
}

/// Takes the next order and its descriptor, if there is one. New connections are added to `links`.
pub(crate) fn poll(links: &mut Links) -> Option<(Order, Option<OwnedFd>)> {
    match receive(RecvFlags::DONTWAIT) {
        Ok((Order::Link(peer), fds)) => {
            let mut fds = fds.into_iter();
            links.open(fds.next()?, fds.next().map(Into::into), peer);
        }
        Ok((order, mut fds)) => return Some((order, fds.pop())),
        Err(Errno::AGAIN | Errno::INTR) => {}
        Err(_) => std::process::exit(0),
    }
    None
}

/// Sends a report, or drops it if the node is not reading. The protocol resends important reports.
pub(crate) fn report(report: &Report) {
    _ = send(io::stdin(), &report.encoded(), SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
}

fn receive(flags: RecvFlags) -> Result<(Order, Vec<OwnedFd>), Errno> {
    let mut packet = vec![0; CONTROL_BYTES_MAX];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let received =
        recvmsg(io::stdin(), &mut [IoSliceMut::new(&mut packet)], &mut ancillary, flags)?;
    let mut fds = Vec::new();
    for message in ancillary.drain() {
        if let RecvAncillaryMessage::ScmRights(passed) = message {
            fds.extend(passed);
        }
    }
    // At the limit of open files, a socket can arrive without its key. It must not be mistaken for a plain
    // link.
    if received.flags.contains(ReturnFlags::CTRUNC) {
        fds.clear();
    }
    Ok((Order::from_slice(&packet[..received.bytes]).map_err(|_| Errno::PIPE)?, fds))
}
