//! A dedicated connection from a busy group to a member. It carries only the messages that must stay in
//! order. It closes when the control connection closes. Losing it alone does not mean that the member has
//! failed.

use std::cell::{OnceCell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId};
use tokio::time::timeout;

use super::{Connector, Lane, Outbound};
use crate::net::{Channel, Outbox};
use crate::os::boot_clock;
use crate::threads::tasks::spawn_local;

/// The connect timeout. The group's messages are held until the handshake ends, so this is well below the
/// election timeout.
const OPENS_WITHIN: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct GroupConnection {
    /// The frames that wait for the handshake.
    held: RefCell<Vec<u8>>,
    outbox: OnceCell<Rc<Outbox>>,
}

impl GroupConnection {
    /// Connects in the background. If that fails, the held frames are sent on the control connection instead.
    pub(super) fn open(
        connector: &Connector,
        (to, group): (NodeId, GroupId),
        outbound: Rc<Outbound>,
        control: Rc<Outbox>,
    ) -> Rc<Self> {
        let connection = Rc::new(Self::default());
        let own = connection.clone();
        let connector = connector.on_lane(Lane::GROUP);
        spawn_local(async move {
            let work = async {
                if let Ok(Ok(channel)) =
                    timeout(OPENS_WITHIN, connect(&connector, to, &outbound.address)).await
                {
                    own.send_until_closed(Rc::new(channel), 2 * outbound.backlog_bytes).await;
                }
            };
            tokio::select! {
                biased;
                () = control.ended() => {}
                () = work => {
                    outbound.router.borrow_mut().failed(boot_clock(), group);
                    control.push(&own.held.take());
                    control.flush();
                }
            }
            own.outbox.get().inspect(|outbox| outbox.abort());
        });
        connection
    }

    async fn send_until_closed(&self, channel: Rc<Channel>, limit: usize) {
        let outbox = self.outbox.get_or_init(|| Outbox::start(channel.clone(), limit));
        outbox.push_owned(self.held.take());
        outbox.flush();
        let mut byte = [0];
        tokio::select! {
            _ = channel.read_exact(&mut byte) => {}
            () = outbox.ended() => {}
        }
    }

    pub(super) fn push(&self, frame: &[u8]) {
        match self.outbox.get() {
            Some(outbox) => outbox.push(frame),
            None => self.held.borrow_mut().extend_from_slice(frame),
        }
    }

    pub(super) fn backlog(&self) -> usize {
        self.outbox.get().map_or_else(|| self.held.borrow().len(), |outbox| outbox.backlog())
    }

    /// The send queue, once the connection is open.
    pub(super) fn outbox(&self) -> Option<&Outbox> {
        self.outbox.get().map(|outbox| &**outbox)
    }
}

/// Connects on the group lane, and waits for the one byte with which the member accepts the connection.
async fn connect(connector: &Connector, to: NodeId, address: &str) -> io::Result<Channel> {
    let channel = connector.connect_to_send(to, address).await?;
    let mut answer = [0];
    channel.read_exact(&mut answer).await?;
    if answer == [0] { Ok(channel) } else { Err(io::ErrorKind::ConnectionRefused.into()) }
}
