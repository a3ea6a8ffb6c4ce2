//! The tasks that read and write data connections between members. The data driver decides when a
//! connection is opened or closed.

use std::cell::RefCell;
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_files::{Input, Message};
use quorate_runtime::members::Connector;
use quorate_runtime::net::{Channel, Detached};
use quorate_runtime::threads::tasks::spawn_local;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::data_path::DataPath;
use super::frames::{Frame, FrameReader, SendQueue};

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
    loop {
        let Frame { header, payload } = frames.next().await?;
        let is_bulk = payload.len() >= 256 << 10;
        let message = Message::decode(&header, payload);
        let message = message.map_err(|reason| io::Error::new(ErrorKind::InvalidData, reason.0))?;
        data_path.wake().input(Input::Received(member, message));
        if is_bulk {
            // Yield so that the payload is verified and forwarded while it is still in the CPU
            // cache.
            tokio::task::yield_now().await;
        }
        tokio::task::coop::consume_budget().await;
    }
}

/// The outgoing connection to one member.
pub(super) struct Writer {
    link: Rc<Link>,
    _task: Task,
}

#[derive(Default)]
struct Link {
    queue: RefCell<SendQueue>,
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
        let link = Rc::new(Link::default());
        let sending = link.clone();
        let task = spawn_local(async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            if let Ok(channel) = connector.connect_to_send(to, &address).await {
                // The only thing that the member can send on this connection is a rejection. It is
                // not reported here, because the control connection already reports it.
                let mut rejection = [0];
                tokio::select! {
                    _ = channel.read_exact(&mut rejection) => {}
                    _ = sending.write(&channel) => {}
                }
            }
            data_path.wake().writer_closed(to);
        });
        Self { link, _task: Task(task) }
    }

    pub(super) fn backlog(&self) -> usize {
        self.link.queue.borrow().bytes()
    }

    pub(super) fn push(&self, message: &Message) {
        let (header, payload) = message.encode();
        self.link.queue.borrow_mut().push(Frame { header, payload });
        self.link.queued.notify_one();
    }
}

impl Link {
    async fn write(&self, channel: &Channel) -> io::Result<Infallible> {
        loop {
            let is_sent = self.queue.borrow_mut().write_to(channel)?;
            if is_sent { self.queued.notified().await } else { channel.writable().await? }
        }
    }
}
