//! Implements links over sockets. Each message is preceded by its length.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use bytes::{Buf, BytesMut};
use quorate_contracts::WireFormat;
use quorate_guests::Peer;
use quorate_machine::WINDOW_BYTES;
use quorate_replication::{CONNECTIONS_MAX, LinkEvent, LinkId, Message};
use rustix::event::epoll::EventFlags;

use crate::link_cipher::{KEY_BYTES, LinkCipher, TAG_BYTES};
use crate::stream::Stream;
use crate::system::{Poller, Token};

const HEADER_BYTES: usize = 4;
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// How many reads pass before delayed TCP ACKs are enabled again. Small messages flow in one
/// direction, from edge to primary to backup, so there are no replies on which to piggyback ACKs.
/// Linux then sends a separate ACK for each message unless delayed ACKs are enabled, and that
/// setting does not persist.
const DELAY_ACKS_EVERY: u64 = 32;
const READ_BYTES: usize = 256 << 10;
/// Non-urgent messages are buffered until their total size reaches this limit.
const DEFERRED_BYTES_MAX: usize = 16 << 10;
/// The limits of a link's send buffer. The limit for a member's edge allows every connection to
/// fill its window.
const MEMBER_BACKLOG_BYTES_MAX: usize = 2 * CONNECTIONS_MAX * WINDOW_BYTES;
const REMOTE_BACKLOG_BYTES_MAX: usize = 32 << 20;

struct LinkSocket {
    stream: Stream,
    input: BytesMut,
    backlog_max: usize,
    reads: u64,
    cipher: Option<LinkCipher>,
    /// A socket to the node. While it is open, the node can end the link, for example after a revocation.
    _lifeline: Option<UnixStream>,
}

pub(crate) struct Links {
    /// The link events that have not yet been passed to the protocol.
    pub(crate) events: VecDeque<(LinkId, LinkEvent)>,
    poller: Poller,
    links: BTreeMap<LinkId, LinkSocket>,
    unflushed: Vec<LinkId>,
    last: LinkId,
    buffer: Vec<u8>,
}

impl Links {
    pub(crate) fn new(poller: Poller) -> Self {
        let (events, links, unflushed) = Default::default();
        Self { events, poller, links, unflushed, last: LinkId(0), buffer: vec![0; READ_BYTES] }
    }

    /// A link with a `lifeline` is encrypted, with the key that the node has written to that socket.
    pub(crate) fn open(&mut self, fd: OwnedFd, lifeline: Option<UnixStream>, peer: Peer) {
        let mut cipher = None;
        if let Some(mut lifeline) = lifeline.as_ref() {
            let mut key = [0; KEY_BYTES];
            if lifeline.read_exact(&mut key).is_err() {
                return;
            }
            cipher = Some(LinkCipher::new(&key, matches!(peer, Peer::Dialled(_))));
        }
        self.last.0 += 1;
        let Ok(stream) = Stream::new(fd, &self.poller, Token::Link(self.last)) else { return };
        let backlog_max =
            if peer == Peer::Remote { REMOTE_BACKLOG_BYTES_MAX } else { MEMBER_BACKLOG_BYTES_MAX };
        let link = LinkSocket {
            stream,
            input: BytesMut::new(),
            backlog_max,
            reads: 0,
            cipher,
            _lifeline: lifeline,
        };
        self.links.insert(self.last, link);
        self.events.push_back((self.last, LinkEvent::Opened(peer)));
    }

    pub(crate) fn close(&mut self, id: LinkId) {
        self.links.remove(&id);
    }

    pub(crate) fn send(&mut self, id: LinkId, message: &Message) {
        let Some(LinkSocket { stream, cipher, .. }) = self.links.get_mut(&id) else { return };
        let start = stream.output.len() + HEADER_BYTES;
        stream.output.resize(start, 0);
        message.append_to(&mut stream.output);
        if let Some(cipher) = cipher {
            cipher.seal(&mut stream.output, start);
        }
        let length = (stream.output.len() - start) as u32;
        stream.output[start - HEADER_BYTES..start].copy_from_slice(&length.to_be_bytes());
        let is_due = !message.can_wait() || stream.backlog() >= DEFERRED_BYTES_MAX;
        if is_due && !self.unflushed.contains(&id) {
            self.unflushed.push(id);
        }
    }

    pub(crate) fn flush(&mut self) {
        while let Some(id) = self.unflushed.pop() {
            let fails = |it: &mut LinkSocket| {
                it.stream.flush().is_err() || it.stream.backlog() > it.backlog_max
            };
            if self.links.get_mut(&id).is_some_and(fails) {
                self.fail(id);
            }
        }
    }

    pub(crate) fn ready(&mut self, id: LinkId, flags: EventFlags) {
        if flags.contains(EventFlags::OUT) {
            self.unflushed.push(id);
        }
        if flags != EventFlags::OUT && self.read(id).is_err() {
            self.fail(id);
        }
    }

    fn read(&mut self, id: LinkId) -> io::Result<()> {
        let Some(LinkSocket { stream, input, reads, cipher, .. }) = self.links.get_mut(&id) else {
            return Ok(());
        };
        *reads += 1;
        if reads.is_multiple_of(DELAY_ACKS_EVERY) {
            _ = rustix::net::sockopt::set_tcp_quickack(&stream.fd, false);
        }
        match stream.read(&mut self.buffer)? {
            Some([]) => return Err(ErrorKind::UnexpectedEof.into()),
            bytes => input.extend_from_slice(bytes.unwrap_or_default()),
        }
        while let Some((header, rest)) = input.split_first_chunk_mut::<HEADER_BYTES>() {
            let length = u32::from_be_bytes(*header) as usize;
            if length > MESSAGE_BYTES_MAX + TAG_BYTES {
                return Err(ErrorKind::InvalidData.into());
            }
            let Some(mut body) = rest.get_mut(..length) else { break };
            if let Some(cipher) = cipher {
                body = cipher.open(body)?;
            }
            let message = Message::from_slice(body).map_err(io::Error::other)?;
            self.events.push_back((id, LinkEvent::Received(message)));
            input.advance(HEADER_BYTES + length);
        }
        Ok(())
    }

    fn fail(&mut self, id: LinkId) {
        self.close(id);
        self.events.push_back((id, LinkEvent::Closed));
    }
}
