//! Gets a chain's snapshot for a backup. A node without a replica fetches it from one that has one.
//!
//! ```text
//! answer   is a snapshot 1 | bytes 8 | the snapshot's file, or the text of an error
//! ```

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::NodeId;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::Chain;
use super::supervisor::Supervisor;
use crate::members::{Connector, Lane};
use crate::net::Channel;
use crate::service::StartContext;
use crate::status::NodeStatus;
use crate::tasks::{spawn_blocking, spawn_local};

const PIECE_BYTES: u64 = 256 << 10;
const ERROR_BYTES_MAX: u64 = 4 << 10;
/// The time limit for one piece. The admin port limits the wait for the snapshot.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);

/// Limits the snapshots that a node sends at once. Further connections are closed.
static SENDS: Semaphore = Semaphore::const_new(4);

impl Chain {
    /// Returns a snapshot that contains every acknowledged write, or `None` if the chain was never
    /// used.
    pub async fn back_up(&self, status: &NodeStatus) -> io::Result<Option<File>> {
        let supervisor = &self.supervisor;
        let name = supervisor.name.name;
        if !supervisor.directory.exists() && status.views.iter().all(|view| view.name != name) {
            return Ok(None);
        }
        supervisor.snapshot(&self.backups).await.map(Some)
    }
}

impl Supervisor {
    /// Takes a snapshot, or fetches one through `connector`.
    pub(super) async fn snapshot(&self, connector: &Connector) -> io::Result<File> {
        let name = &self.chain;
        let route = self.route.borrow().clone();
        if self.has_replica() && (route.is_local || route.replicas.is_empty()) {
            return take_snapshot(self).await;
        }
        let mut message =
            format!("this node has no replica of {name}, and got no snapshot from one");
        for node in route.replicas {
            match self.fetch(node, connector).await {
                Ok(file) => return Ok(file),
                Err(error) => message += &format!("; {node}: {error}"),
            }
        }
        Err(io::Error::other(message))
    }

    async fn fetch(&self, node: NodeId, connector: &Connector) -> io::Result<File> {
        let address = self.state.borrow().members.get(&node).cloned();
        let channel = connector.connect(node, &address.ok_or(io::ErrorKind::NotFound)?).await?;
        let mut is_snapshot = [0];
        let mut length = [0; 8];
        channel.read_exact(&mut is_snapshot).await?;
        channel.read_exact(&mut length).await?;
        let length = u64::from_be_bytes(length);
        if is_snapshot != [1] {
            let text = read(&channel, length.min(ERROR_BYTES_MAX)).await?;
            return Err(io::Error::other(String::from_utf8_lossy(&text)));
        }
        let file = Arc::new(self.directory.create_unnamed()?);
        for offset in (0..length).step_by(PIECE_BYTES as usize) {
            let piece = read(&channel, PIECE_BYTES.min(length - offset)).await?;
            let file = file.clone();
            spawn_blocking(move || {
                file.write_all_at(&piece, offset)?;
                quorate_bulk::sync_behind(&file, offset..offset + piece.len() as u64)
            })
            .await??;
        }
        file.try_clone()
    }
}

/// Sends a snapshot to each node that connects on `lane`.
pub(super) fn open_lane(
    node: &mut StartContext<'_>,
    lane: Lane,
    supervisor: Rc<Supervisor>,
) -> Connector {
    node.open_lane(lane, move |peer, channel| {
        if let Ok(channel) = channel.attach() {
            spawn_local(serve(supervisor.clone(), peer, channel));
        }
    })
}

/// Sends a snapshot to a node that has connected for one.
pub(super) async fn serve(supervisor: Rc<Supervisor>, peer: NodeId, channel: Channel) {
    let Ok(_permit) = SENDS.try_acquire() else { return };
    if let Err(error) = send(&channel, take_snapshot(&supervisor).await).await {
        tracing::warn!(%peer, %error, "could not send a snapshot for a backup");
    }
}

async fn take_snapshot(supervisor: &Supervisor) -> io::Result<File> {
    let name = &supervisor.chain;
    let (answer, file) = oneshot::channel();
    if !supervisor.has_replica() {
        return Err(io::Error::other(format!("this node has no replica of {name}")));
    }
    supervisor.back_up(answer);
    file.await.map_err(|_| io::Error::other(format!("the process of {name} ended on this node")))?
}

async fn send(channel: &Channel, snapshot: io::Result<File>) -> io::Result<()> {
    let header =
        |is_snapshot: u8, length: u64| [&[is_snapshot][..], &length.to_be_bytes()].concat();
    let file = match snapshot {
        Ok(file) => Arc::new(file),
        Err(error) => {
            let mut answer = header(0, error.to_string().len() as u64);
            write!(answer, "{error}")?;
            return write(channel, &answer).await;
        }
    };
    let length = file.metadata()?.len();
    write(channel, &header(1, length)).await?;
    for offset in (0..length).step_by(PIECE_BYTES as usize) {
        let mut piece = vec![0; PIECE_BYTES.min(length - offset) as usize];
        let file = file.clone();
        let read = spawn_blocking(move || file.read_exact_at(&mut piece, offset).map(|()| piece));
        write(channel, &read.await??).await?;
    }
    Ok(())
}

async fn write(channel: &Channel, bytes: &[u8]) -> io::Result<()> {
    timeout(PIECE_TIMEOUT, channel.write_all(bytes)).await?
}

async fn read(channel: &Channel, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    timeout(PIECE_TIMEOUT, channel.read_exact(&mut bytes)).await??;
    Ok(bytes)
}
