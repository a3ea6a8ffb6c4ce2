//! The tasks that read and write data connections between members. The data driver decides when a connection
//! is opened or closed. While the node also serves small requests, bulk threads read and write the large
//! frames.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_files::{Input, Message};
use quorate_runtime::members::Connector;
use quorate_runtime::net::{Channel, Detached};
use quorate_runtime::threads::bulk::spawn_bulk;
use quorate_runtime::threads::tasks::spawn_local;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::data_path::DataPath;
use super::frames::{Frame, FrameReader, SendQueue};
use super::neighbours::Neighbours;

/// A task that is aborted when this handle is dropped.
pub(super) struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Starts to read a member's connection.
pub(super) fn read(data_path: Rc<DataPath>, member: NodeId, channel: Detached) -> Task {
    Task(spawn_local(async move {
        let Err(error) = receive(&data_path, member, channel).await;
        if error.kind() == ErrorKind::InvalidData {
            tracing::warn!(%member, %error, "closed a member's connection for files");
        }
        data_path.wake().reader_closed(member);
    }))
}

async fn receive(
    data_path: &DataPath,
    member: NodeId,
    channel: Detached,
) -> io::Result<Infallible> {
    let mut frames = FrameReader::new(channel.attach()?, data_path.buffers.clone());
    let offloads = |bytes| data_path.neighbours.should_offload(bytes);
    loop {
        let Frame { header, payload } = frames.next(&offloads).await?;
        let is_large = payload.len() >= 256 << 10;
        let message = Message::decode(&header, payload);
        let message = message.map_err(|reason| io::Error::new(ErrorKind::InvalidData, reason.0))?;
        data_path.wake().input(Input::Received(member, message));
        if is_large {
            // Yield so that the payload is verified and forwarded while it is still in the CPU
            // cache.
            tokio::task::yield_now().await;
        }
        tokio::task::coop::consume_budget().await;
    }
}

/// The outgoing connection to one member.
pub(super) struct Writer {
    link: Rc<OutboundQueue>,
    _task: Task,
}

#[derive(Default)]
struct OutboundQueue {
    queue: RefCell<SendQueue>,
    /// The bytes that a bulk thread has taken from the queue.
    lent_bytes: Cell<usize>,
    queued: Notify,
}

impl Writer {
    pub(super) fn connect(
        data_path: Rc<DataPath>,
        connector: Connector,
        to: NodeId,
        address: String,
        delay: Duration,
    ) -> Self {
        let link = Rc::new(OutboundQueue::default());
        let sending = link.clone();
        let task = spawn_local(async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            if let Ok(channel) = connector.connect_to_send(to, &address).await {
                _ = sending.write(channel, &data_path.neighbours).await;
            }
            data_path.wake().writer_closed(to);
        });
        Self { link, _task: Task(task) }
    }

    pub(super) fn backlog(&self) -> usize {
        self.link.queue.borrow().bytes() + self.link.lent_bytes.get()
    }

    pub(super) fn push(&self, message: &Message) {
        let (header, payload) = message.encode();
        self.link.queue.borrow_mut().push(Frame { header, payload });
        self.link.queued.notify_one();
    }
}

impl OutboundQueue {
    async fn write(&self, mut channel: Channel, neighbours: &Neighbours) -> io::Result<()> {
        loop {
            let is_sent;
            (channel, is_sent) = self.write_some(channel, neighbours).await?;
            // The only thing that the member can send on this connection is a rejection. It is
            // not reported here, because the control connection already reports it.
            let mut rejection = [0];
            tokio::select! {
                ended = channel.read_exact(&mut rejection) => return ended,
                () = self.queued.notified(), if is_sent => {}
                ready = channel.writable(), if !is_sent => ready?,
            }
        }
    }

    /// Writes as much as the socket accepts, and says whether that was all.
    async fn write_some(
        &self,
        channel: Channel,
        neighbours: &Neighbours,
    ) -> io::Result<(Channel, bool)> {
        if !neighbours.should_offload(self.queue.borrow().bytes()) {
            let is_sent = self.queue.borrow_mut().write_to(&channel)?;
            return Ok((channel, is_sent));
        }
        let mut lent = self.queue.take();
        self.lent_bytes.set(lent.bytes());
        let (is_sent, channel, mut rest) =
            spawn_bulk(move || (lent.write_to(&channel), channel, lent)).await?;
        self.lent_bytes.set(0);
        rest.append(self.queue.take());
        self.queue.replace(rest);
        Ok((channel, is_sent?))
    }
}
