//! Incoming connections from other members.

use std::cell::{Cell, RefCell};
use std::mem::{Discriminant, discriminant};
use std::net::IpAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use quorate_contracts::{GroupId, Malformed, NodeId, WireFormat, WireReader};
use quorate_node::Detector;
use tokio::net::TcpStream;
use tokio::sync::Notify;

use super::frame_progress::FrameProgress;
use super::handshake::{self, Refused};
use super::introduction::Introduction;
use super::keepalive::Keepalive;
use super::{
    Certified, HELLO_TIMEOUT, KEEPALIVE_GROUP, KEEPALIVES, KnownMembers, Lane, Lanes, MemberAuth,
    Traffic,
};
use crate::disk::DataDir;
use crate::net::{Accepted, Channel, Port, Slot};
use crate::os::boot_clock;
use crate::os::log_rate_limit::LogRateLimit;
use crate::threads::event_loop::Queue;
use crate::threads::supervision::{catch_panic, restart_owner};
use crate::threads::tasks::{spawn_essential, spawn_local};

const FRAME_HEADER_BYTES: usize = 16;
/// The maximum size of a frame. It is large enough for any append message, even one that contains
/// an entry of the maximum size.
const FRAME_BYTES_MAX: usize = 64 << 20;
const READ_BYTES: usize = 64 << 10;

/// An event that an incoming connection sends to an event loop.
pub enum MemberEvent {
    /// A member's encoded message, which its group will decode.
    Message {
        /// The connection.
        inbound: Rc<Inbound>,
        /// The group that it is for.
        group: GroupId,
        /// The message.
        body: Bytes,
    },
    /// Another part of a slow, large message has arrived from a member.
    Arriving {
        /// The sender.
        member: NodeId,
        /// The speed of that part.
        bytes_per_second: u64,
    },
    /// A member's connection was lost.
    Lost(NodeId),
    /// A member has been silent for too long, although its connection is open.
    Suspected(NodeId),
}

/// The queue of events from the members' connections to an event loop.
pub type MemberEvents = Queue<MemberEvent>;

/// The event loop's handle to an incoming connection.
#[derive(Debug, Default)]
pub struct Inbound {
    member: NodeId,
    /// Whether this is a group's own connection.
    pub(crate) is_of_group: bool,
    refused: Cell<Option<Malformed>>,
    over: Notify,
    /// Whether any data has arrived since the last check.
    heard: Cell<bool>,
    /// The failure detector, which is created when the member sends its first adaptive keepalive.
    detector: RefCell<Option<Detector>>,
}

impl Inbound {
    /// Creates the handle for a new connection from this member.
    pub fn new(member: NodeId) -> Self {
        Self { member, ..Self::default() }
    }

    /// Records that data has arrived, so that the connection does not time out.
    pub fn record_arrival(&self) {
        self.heard.set(true);
        if let Some(detector) = &mut *self.detector.borrow_mut() {
            detector.record_arrival(boot_clock());
        }
    }

    fn record_keepalive(&self, keepalive: &Keepalive, traffic: &Traffic) {
        let now = boot_clock();
        let mut detector = self.detector.borrow_mut();
        let detector = detector.get_or_insert_with(|| Detector::new(now, keepalive.interval));
        detector.record_delay(keepalive.delay);
        if let Some(echo) = keepalive.echo {
            detector.record_round_trip(now.since(echo));
        }
        traffic.record_timestamp(self.member, keepalive.timestamp, now);
    }

    /// The member at the other end.
    pub fn member(&self) -> NodeId {
        self.member
    }

    /// Closes the connection after a malformed message. The rest of the node is unaffected (RPC-7).
    pub fn refuse(&self, reason: Malformed) {
        self.refused.set(Some(reason));
        self.over.notify_one();
    }
}

type Refusals = Rc<RefCell<LogRateLimit<Discriminant<Refused>>>>;

/// Accepts connections from other members.
pub struct Acceptor {
    /// The data directory, which stores this node's identity and the incarnations of the other members.
    pub data_dir: Rc<DataDir>,
    /// The nodes that may connect.
    pub members: KnownMembers,
    /// The credentials with which nodes prove that they belong to the cluster.
    pub auth: MemberAuth,
    /// Set if the cluster's own authority issues the certificates.
    pub certified: Option<Rc<Certified>>,
    /// The queue for the groups' incoming messages.
    pub events: MemberEvents,
    /// The handlers for connections on all other lanes.
    pub lanes: Lanes,
    /// A member is considered unreachable if it sends nothing for this long.
    pub silence: Duration,
    /// The counters of received bytes.
    pub traffic: Traffic,
}

impl Acceptor {
    /// Serves the member port until the node stops.
    pub fn start(self, port: Port) {
        let acceptor = Rc::new(self);
        let refusals = Refusals::default();
        spawn_essential(
            "member port",
            port.accept(move |accepted| {
                drop(spawn_local(acceptor.clone().serve(accepted, refusals.clone())))
            }),
        );
    }

    async fn serve(self: Rc<Self>, accepted: Accepted, refusals: Refusals) {
        let peer = accepted.peer.ip();
        let activity = accepted.activity();
        let Ok((stream, slot)) = accepted.into_socket() else { return };
        let Some(handshake) = activity.unless_evicted(self.handshake(stream, &slot)).await else {
            return;
        };
        drop(slot);
        let ended = match handshake {
            Ok((channel, (member, Lane::CONTROL))) => {
                let inbound = Rc::new(Inbound::new(member));
                let frames = listen(&channel, inbound, &self.events, &self.traffic, self.silence);
                // Catch a panic and restart, because the groups would otherwise never learn that the
                // connection has ended.
                let ended = catch_panic(self.members.while_connected(member, frames)).await;
                let Ok(ended) = ended.map_err(|it| restart_owner("connection from a member", it))
                else {
                    return;
                };
                self.events.push(MemberEvent::Lost(member));
                ended
            }
            Ok((channel, (member, Lane::GROUP))) => {
                let inbound = Rc::new(Inbound { is_of_group: true, ..Inbound::new(member) });
                let frames = listen(&channel, inbound, &self.events, &self.traffic, self.silence);
                // A timeout is no error here, because only the control connection is used for failure
                // detection.
                frames
                    .await
                    .or_else(|it| if let Refused::IdleTimeout(_) = it { Ok(()) } else { Err(it) })
            }
            Ok((channel, (node, Lane::INTRODUCTION))) => {
                Introduction::receive(&channel).await.map(|it| self.members.introduce(node, it))
            }
            Ok((channel, (member, lane))) => return self.lanes.hand_over(lane, member, channel),
            Err(reason) => Err(reason),
        };
        ended.unwrap_or_else(|reason| Self::log_refusal(&refusals, peer, &reason));
    }

    fn log_refusal(refusals: &Refusals, peer: IpAddr, reason: &Refused) {
        // Log this only at debug level, because it is normal for a node to keep connecting before
        // it is added or after it is removed.
        if let Refused::NotAMember(_) = reason {
            return tracing::debug!(%peer, %reason, "a member's connection is closed");
        }
        if let Some(more) = refusals.borrow_mut().admit(Instant::now(), peer, discriminant(reason))
        {
            let more = std::num::NonZero::new(more);
            tracing::warn!(%peer, %reason, more, "a member's connection is closed");
        }
    }

    /// Runs the handshakes and identifies the member.
    async fn handshake(
        &self,
        stream: TcpStream,
        slot: &Slot,
    ) -> Result<(Channel, (NodeId, Lane)), Refused> {
        let hello = async {
            slot.wait_for_input(&stream).await.map_err(Refused::HandshakeIo)?;
            let channel = match &self.auth.tls {
                None => Channel::plain(stream),
                Some((tls, _)) => {
                    Channel::accept(stream, tls.current()).await.map_err(Refused::Tls)?
                }
            };
            let member = handshake::receive_hello(
                &channel,
                &self.data_dir,
                &self.members,
                self.auth.secret.as_ref(),
                self.certified.as_deref(),
            )
            .await?;
            Ok((channel, member))
        };
        let heard = tokio::time::timeout(HELLO_TIMEOUT, hello).await;
        heard.unwrap_or_else(|_| Err(Refused::HandshakeIo(std::io::ErrorKind::TimedOut.into())))
    }
}

/// Puts a member's messages into the queue until its connection ends.
pub(super) async fn listen(
    channel: &Channel,
    inbound: Rc<Inbound>,
    events: &MemberEvents,
    traffic: &Traffic,
    silence: Duration,
) -> Result<(), Refused> {
    // Run the detector in a separate task, so that its timer is not polled for every packet.
    let detector = spawn_essential(
        "failure detector",
        report_suspicions(inbound.clone(), events.clone(), silence),
    );
    let result = tokio::select! {
        result = read_frames(channel, &inbound, events, traffic) => result,
        () = inbound.over.notified() => Ok(()),
        () = wait_for_silence(&inbound, silence) => Err(Refused::IdleTimeout(silence)),
    };
    detector.abort();
    match inbound.refused.get() {
        Some(Malformed(reason)) => Err(Refused::Malformed(reason)),
        None => result,
    }
}

/// Runs the adaptive failure detector. The connection stays open when the detector suspects a
/// failure, because the member may still be alive.
async fn report_suspicions(inbound: Rc<Inbound>, events: MemberEvents, silence: Duration) {
    loop {
        let deadline = inbound.detector.borrow().as_ref().and_then(Detector::deadline);
        tokio::time::sleep(deadline.map_or(silence / KEEPALIVES, |at| at.since(boot_clock())))
            .await;
        if let Some(detector) = &mut *inbound.detector.borrow_mut()
            && detector.check(boot_clock())
        {
            let timeout_ms = detector.timeout().as_millis();
            tracing::info!(member = %inbound.member, timeout_ms, "a member has stopped responding");
            events.push(MemberEvent::Suspected(inbound.member));
        }
    }
}

/// Returns once no data has arrived for `silence`. The function counts timer ticks rather than
/// elapsed time. If this process was paused, it therefore reads the socket before it gives up on
/// the member.
async fn wait_for_silence(inbound: &Inbound, silence: Duration) {
    let mut silent = 0;
    while silent <= KEEPALIVES {
        tokio::time::sleep(silence / KEEPALIVES).await;
        silent = if inbound.heard.replace(false) { 0 } else { silent + 1 };
    }
}

/// Reads frames until the connection closes or a frame is malformed.
async fn read_frames(
    channel: &Channel,
    inbound: &Rc<Inbound>,
    events: &MemberEvents,
    traffic: &Traffic,
) -> Result<(), Refused> {
    let mut buffer = BytesMut::with_capacity(READ_BYTES);
    let mut more = channel.may_hold_more();
    let mut progress = FrameProgress::default();
    loop {
        if more {
            tokio::task::coop::consume_budget().await;
        } else if channel.readable().await.is_err() {
            return Ok(());
        }
        buffer.reserve(READ_BYTES / 8);
        match channel.try_read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(read) => {
                inbound.record_arrival();
                traffic.received(inbound.member, read);
                more = channel.may_hold_more();
                let buffered = buffer.len();
                take_frames(&mut buffer, inbound, events, traffic)?;
                if buffer.len() < buffered {
                    progress = FrameProgress::default();
                }
                if let Some(bytes_per_second) = progress.report(boot_clock, buffer.len()) {
                    events.push(MemberEvent::Arriving { member: inbound.member, bytes_per_second });
                }
            }
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => more = false,
            Err(_) => return Ok(()),
        }
    }
}

fn take_frames(
    buffer: &mut BytesMut,
    inbound: &Rc<Inbound>,
    events: &MemberEvents,
    traffic: &Traffic,
) -> Result<(), Refused> {
    while let Some(head) = buffer.first_chunk::<FRAME_HEADER_BYTES>() {
        let mut input = WireReader::from_slice(head);
        let (Ok(length), Ok(checksum)) = (input.u32(), input.u32()) else { return Ok(()) };
        let length = length as usize;
        if !(8..=FRAME_BYTES_MAX).contains(&length) {
            return Err(Refused::Malformed("its length is out of range"));
        }
        if buffer.len() < 8 + length {
            buffer.reserve(8 + length - buffer.len());
            return Ok(());
        }
        buffer.advance(8);
        let mut body = take_body(buffer, length);
        if crc32c::crc32c(&body) != checksum {
            return Err(Refused::Malformed("it fails its checksum"));
        }
        let group = GroupId(body.get_u64());
        if group == KEEPALIVE_GROUP {
            if let Ok(keepalive) = Keepalive::decode(&mut WireReader::from_slice(&body)) {
                inbound.record_keepalive(&keepalive, traffic);
            }
            continue;
        }
        events.push(MemberEvent::Message { inbound: inbound.clone(), group, body });
    }
    Ok(())
}

/// A small frame is copied. Otherwise each entry that a quiet group keeps in memory would hold on to a
/// whole buffer of a busy group's traffic.
fn take_body(buffer: &mut BytesMut, length: usize) -> Bytes {
    if length >= READ_BYTES / 4 {
        return buffer.split_to(length).freeze();
    }
    let body = Bytes::copy_from_slice(&buffer[..length]);
    buffer.advance(length);
    body
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn passes(speaks_every: Option<u64>, within: u64) -> bool {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let inbound = Inbound::new(NodeId(2));
            let speaks = async {
                loop {
                    tokio::time::sleep(Duration::from_millis(speaks_every.unwrap_or(60_000))).await;
                    inbound.heard.set(true);
                }
            };
            tokio::select! {
                () = wait_for_silence(&inbound, Duration::from_millis(40)) => false,
                () = speaks => unreachable!(),
                () = tokio::time::sleep(Duration::from_millis(within)) => true,
            }
        })
    }

    #[test]
    fn a_small_frame_does_not_keep_the_read_buffer_alive() {
        for (length, is_shared) in [(100, false), (READ_BYTES / 2, true)] {
            let mut buffer = BytesMut::zeroed(READ_BYTES);
            let memory = buffer.as_ptr_range();
            let body = take_body(&mut buffer, length);
            assert_eq!((body.len(), buffer.len()), (length, READ_BYTES - length));
            assert_eq!(memory.contains(&body.as_ptr()), is_shared);
        }
    }

    /// RAFT-23: an idle connection times out unless it receives keepalives.
    #[test]
    fn a_silent_connection_times_out() {
        assert!(!passes(None, 60_000));
        assert!(passes(Some(1), 500));
    }

    /// RPC-7: the connection is closed if a frame has an invalid checksum or length. Keepalives are
    /// not delivered to any group.
    #[test]
    fn frames_with_a_bad_length_or_checksum_are_rejected() {
        let events = MemberEvents::new(Arc::new(Notify::new()));
        let inbound = Rc::new(Inbound::new(NodeId(2)));
        let take = |bytes: &[u8]| {
            let mut buffer = BytesMut::from(bytes);
            let taken = take_frames(&mut buffer, &inbound, &events, &Traffic::default());
            (taken.map_err(|refused| refused.to_string()), events.take().len())
        };
        let good = super::super::with_frame(GroupId(7), |_| {}, Bytes::copy_from_slice);
        let sign = super::super::with_frame(KEEPALIVE_GROUP, |_| {}, Bytes::copy_from_slice);
        assert_eq!(take(&good), (Ok(()), 1));
        assert_eq!(take(&[&good[..], &sign, &good].concat()), (Ok(()), 2));
        assert_eq!(take(&good[..good.len() - 1]), (Ok(()), 0));
        let mut damaged = good.to_vec();
        damaged[9] ^= 1;
        assert!(take(&damaged).0.is_err_and(|refused| refused.contains("checksum")));
        for length in [0_u32, 7, u32::MAX] {
            let mut wrong = good.to_vec();
            wrong[..4].copy_from_slice(&length.to_be_bytes());
            assert!(take(&wrong).0.is_err_and(|refused| refused.contains("length")), "{length}");
        }
    }
}
