//! The connection between a node and one of its child processes: a packet socket, which is the
//! child's standard input. A packet can carry descriptors, so bulk data bypasses the node.

mod relay;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::rc::Rc;

use quorate_contracts::WireFormat;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};
use tokio::io::Interest;
use tokio::net::UnixDatagram;
use tokio::sync::Notify;

pub use relay::descriptor;
pub use relay::into_channel;

const DESCRIPTORS_MAX: usize = 8;
/// The largest packet that fits into Linux's default send buffer.
const PACKET_BYTES_MAX: usize = 208 << 10;
/// Once this many packets are queued, optional ones are dropped.
const QUEUED_MAX: usize = 256;

/// Creates the two ends of a packet socket.
pub fn socket_pair() -> io::Result<(OwnedFd, OwnedFd)> {
    Ok(socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?)
}

/// Sends a packet with descriptors. Fails with `WouldBlock` if the other process is not reading.
pub fn try_send(socket: impl AsFd, packet: &[u8], fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() && !ancillary.push(SendAncillaryMessage::ScmRights(fds)) {
        return Err(io::Error::other("too many descriptors for one packet"));
    }
    let flags = SendFlags::NOSIGNAL | SendFlags::DONTWAIT;
    sendmsg(socket, &[IoSlice::new(packet)], &mut ancillary, flags)?;
    Ok(())
}

fn try_receive(socket: impl AsFd, buffer: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::CMSG_CLOEXEC | RecvFlags::DONTWAIT;
    let length = recvmsg(socket, &mut [IoSliceMut::new(buffer)], &mut ancillary, flags)?.bytes;
    let mut fds = Vec::new();
    for message in ancillary.drain() {
        if let RecvAncillaryMessage::ScmRights(received) = message {
            fds.extend(received);
        }
    }
    Ok((length, fds))
}

/// One end of the socket. Sending never blocks, so a stopped process cannot stall the other.
pub struct ChildSocket {
    socket: UnixDatagram,
    queue: RefCell<VecDeque<Packet>>,
    queued: Notify,
    buffer: RefCell<Vec<u8>>,
}

struct Packet {
    bytes: Vec<u8>,
    fds: Vec<Rc<OwnedFd>>,
}

impl ChildSocket {
    /// Takes one end of a socket pair.
    pub fn new(socket: OwnedFd) -> io::Result<Self> {
        let (queue, queued) = Default::default();
        let buffer = RefCell::new(vec![0; PACKET_BYTES_MAX]);
        let socket = std::os::unix::net::UnixDatagram::from(socket);
        socket.set_nonblocking(true)?;
        Ok(Self { socket: UnixDatagram::from_std(socket)?, queue, queued, buffer })
    }

    /// Sends a message, at once if the socket has room.
    pub fn send(&self, message: &impl WireFormat, fds: Vec<Rc<OwnedFd>>) {
        let mut queue = self.queue.borrow_mut();
        queue.push_back(Packet { bytes: message.encoded(), fds });
        drop(queue);
        if self.flush().is_err() {
            self.queued.notify_one();
        }
    }

    /// Sends a message, unless the other process has stopped reading.
    pub fn offer(&self, message: &impl WireFormat, fds: Vec<Rc<OwnedFd>>) {
        if self.is_being_read() {
            self.send(message, fds);
        }
    }

    /// Whether the other process keeps up with the messages.
    pub fn is_being_read(&self) -> bool {
        self.queue.borrow().len() < QUEUED_MAX
    }

    /// Sends the queued packets. Fails only with `WouldBlock`.
    fn flush(&self) -> io::Result<()> {
        let mut queue = self.queue.borrow_mut();
        while let Some(Packet { bytes, fds }) = queue.front() {
            let fds: Vec<_> = fds.iter().map(|fd| fd.as_fd()).collect();
            match try_send(&self.socket, bytes, &fds) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(error),
                Err(error) if !has_exited(&error) => {
                    tracing::warn!(%error, "lost a message between the node and its child process");
                }
                _ => {}
            }
            queue.pop_front();
        }
        Ok(())
    }

    /// Receives a message with its descriptors, and meanwhile sends what is queued. Returns `None`
    /// once the other process has exited. Descriptors are missing if this process has too many.
    pub async fn receive<M: WireFormat>(&self) -> Option<(M, Vec<OwnedFd>)> {
        let read = || {
            let socket = &self.socket;
            let mut buffer = self.buffer.borrow_mut();
            let (length, fds) = match try_receive(socket, &mut buffer) {
                // If the peer exited without reading all packets, one read fails. The packets that it sent
                // can still be read afterwards, so try again.
                Err(error) if has_exited(&error) => try_receive(socket, &mut buffer)?,
                other => other?,
            };
            Ok(M::from_slice(&buffer[..length]).ok().map(|message| (message, fds)))
        };
        let write = async {
            while self.socket.async_io(Interest::WRITABLE, || self.flush()).await.is_ok() {
                self.queued.notified().await;
            }
        };
        tokio::select! {
            biased;
            () = write => None,
            read = self.socket.async_io(Interest::READABLE, read) => read.ok()?,
        }
    }
}

fn has_exited(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset)
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    fn pair() -> (ChildSocket, ChildSocket) {
        let (near, far) = socket_pair().unwrap();
        (ChildSocket::new(near).unwrap(), ChildSocket::new(far).unwrap())
    }

    #[tokio::test]
    async fn messages_wait_for_a_stopped_process_and_offers_do_not() {
        let (near, far) = pair();
        (0..5_000_u32).for_each(|number| near.send(&number, Vec::new()));
        near.offer(&u32::MAX, Vec::new());
        near.send(&5_000_u32, vec![Rc::new(File::open("/dev/null").unwrap().into())]);
        let read = async {
            for expected in 0..=5_000 {
                let (number, fds) = far.receive::<u32>().await.unwrap();
                assert_eq!((number, fds.len()), (expected, usize::from(expected == 5_000)));
            }
        };
        tokio::select! {
            () = read => {}
            _ = near.receive::<u32>() => panic!("nothing was sent to this end"),
        }
    }

    #[tokio::test]
    async fn the_last_message_of_a_process_arrives_although_it_left_others_unread() {
        let (near, far) = pair();
        near.send(&1_u32, Vec::new());
        far.send(&2_u32, Vec::new());
        drop(far);
        assert_eq!(near.receive::<u32>().await.map(|(number, _)| number), Some(2));
        assert!(near.receive::<u32>().await.is_none());
    }
}
