//! Gets a chain's snapshot for a backup. A node without a replica fetches it from one that has one. A
//! snapshot may take minutes, but only while its replica serves and its node sends heartbeats.
//!
//! ```text
//! answer   heartbeats, each the byte 2 | is a snapshot 1 | bytes 8 | the snapshot's file, or the text of an error
//! ```

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::NodeId;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::Chain;
use super::supervisor::ReplicaSupervisor;
use quorate_runtime::members::{Connector, Lane};
use quorate_runtime::net::Channel;
use quorate_runtime::service::StartContext;
use quorate_runtime::status::NodeStatus;
use quorate_runtime::threads::bulk::spawn_bulk;
use quorate_runtime::threads::tasks::{spawn_blocking, spawn_local};

const PIECE_BYTES: u64 = 256 << 10;
const ERROR_BYTES_MAX: u64 = 4 << 10;
/// The time limit for one piece.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a replica is checked, and a heartbeat is sent, while a snapshot is taken.
const TICK: Duration = Duration::from_secs(1);
/// A snapshot fails if its replica does not serve, or its node is silent, for this many ticks in a row.
const TICKS_MAX: u32 = 15;
const HEARTBEAT: u8 = 2;

/// Limits the snapshots that a node sends at once. Further connections are closed.
static SENDS: Semaphore = Semaphore::const_new(4);

/// A snapshot that the replica's process has been asked for.
pub(super) struct SnapshotRequest {
    /// Whether the replica has caught up.
    pub(super) has_begun: Rc<Cell<bool>>,
    pub(super) answer: oneshot::Sender<io::Result<File>>,
}

impl Chain {
    /// Returns a snapshot that contains every acknowledged write, or `None` if the chain was never
    /// used.
    pub(crate) async fn back_up(&self, status: &NodeStatus) -> io::Result<Option<File>> {
        let supervisor = &self.supervisor;
        let name = supervisor.name.name;
        if !supervisor.directory.exists() && status.views.iter().all(|view| view.name != name) {
            return Ok(None);
        }
        supervisor.snapshot(&self.backups).await.map(Some)
    }
}

impl ReplicaSupervisor {
    /// Takes a snapshot, or fetches one through `connector`.
    pub(super) async fn snapshot(&self, connector: &Connector) -> io::Result<File> {
        let name = &self.chain;
        let route = self.route.borrow().clone();
        let mut message =
            format!("this node has no replica of {name}, and got no snapshot from one");
        if self.has_replica() && (route.is_local || route.replicas.is_empty()) {
            match take_snapshot(self).await {
                Ok(file) => return Ok(file),
                Err(error) => message = error.to_string(),
            }
        }
        let others = self.route.borrow().replicas.clone();
        for node in others {
            match self.fetch(node, connector).await {
                Ok(file) => return Ok(file),
                Err(error) => message += &format!("; {node}: {error}"),
            }
        }
        Err(io::Error::other(message))
    }

    fn is_out_of_view(&self) -> bool {
        let own = self.start.borrow().credentials.node;
        self.view().is_some_and(|view| view.serving().all(|it| it.node != own))
    }

    async fn fetch(&self, node: NodeId, connector: &Connector) -> io::Result<File> {
        let address = self.state.borrow().members.get(&node).cloned();
        let channel = connector.connect(node, &address.ok_or(io::ErrorKind::NotFound)?).await?;
        let (is_snapshot, length) = read_header(&channel, TICK * TICKS_MAX).await?;
        if !is_snapshot {
            let text = read(&channel, length.min(ERROR_BYTES_MAX)).await?;
            return Err(io::Error::other(String::from_utf8_lossy(&text)));
        }
        let file = Arc::new(self.directory.create_unnamed()?);
        for offset in (0..length).step_by(PIECE_BYTES as usize) {
            let piece = read(&channel, PIECE_BYTES.min(length - offset)).await?;
            let file = file.clone();
            spawn_bulk(move || {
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
    supervisor: Rc<ReplicaSupervisor>,
) -> Connector {
    node.open_lane(lane, move |peer, channel| {
        if let Ok(channel) = channel.attach() {
            spawn_local(serve(supervisor.clone(), peer, channel));
        }
    })
}

/// Sends a snapshot to a node that has connected for one.
pub(super) async fn serve(supervisor: Rc<ReplicaSupervisor>, peer: NodeId, channel: Channel) {
    let Ok(_permit) = SENDS.try_acquire() else { return };
    let snapshot = with_heartbeats(&channel, TICK, take_snapshot(&supervisor)).await;
    if let Err(error) = send(&channel, snapshot).await {
        tracing::warn!(%peer, %error, "could not send a snapshot for a backup");
    }
}

async fn take_snapshot(supervisor: &ReplicaSupervisor) -> io::Result<File> {
    let name = &supervisor.chain;
    let (answer, file) = oneshot::channel();
    if !supervisor.has_replica() {
        return Err(io::Error::other(format!("this node has no replica of {name}")));
    }
    let has_begun = Rc::new(Cell::new(false));
    supervisor.back_up(SnapshotRequest { has_begun: has_begun.clone(), answer });
    match wait_while(|| has_begun.get() && !supervisor.is_out_of_view(), TICK, file).await {
        Some(Ok(file)) => file,
        Some(Err(_)) => Err(io::Error::other(format!("the process of {name} ended on this node"))),
        None => Err(io::Error::other(format!("this node is not serving {name}"))),
    }
}

/// Gives up on `work` once `is_serving` has been false for [`TICKS_MAX`] ticks in a row.
async fn wait_while<T>(
    is_serving: impl Fn() -> bool,
    tick: Duration,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    let mut misses = 0;
    while misses < TICKS_MAX {
        if let Ok(result) = timeout(tick, &mut work).await {
            return Some(result);
        }
        misses = if is_serving() { 0 } else { misses + 1 };
    }
    None
}

async fn with_heartbeats<T>(
    channel: &Channel,
    tick: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let mut work = pin!(work);
    loop {
        match timeout(tick, &mut work).await {
            Ok(result) => return result,
            Err(_) => write(channel, &[HEARTBEAT]).await?,
        }
    }
}

/// Returns whether a snapshot follows, and the length of that snapshot or of the error.
async fn read_header(channel: &Channel, silence_max: Duration) -> io::Result<(bool, u64)> {
    let mut first = [HEARTBEAT];
    while first == [HEARTBEAT] {
        timeout(silence_max, channel.read_exact(&mut first)).await??;
    }
    let mut length = [0; 8];
    timeout(PIECE_TIMEOUT, channel.read_exact(&mut length)).await??;
    Ok((first == [1], u64::from_be_bytes(length)))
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

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    const SHORT: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn a_slow_snapshot_is_awaited_only_while_its_replica_serves() {
        for (serves_every, expected) in
            [(1, Some(())), (TICKS_MAX, Some(())), (TICKS_MAX + 1, None)]
        {
            let ticks = Cell::new(0_u32);
            let is_serving = || {
                ticks.set(ticks.get() + 1);
                ticks.get().is_multiple_of(serves_every)
            };
            let snapshot = async {
                while ticks.get() < 3 * TICKS_MAX {
                    tokio::time::sleep(SHORT).await;
                }
            };
            assert_eq!(wait_while(is_serving, SHORT, snapshot).await, expected);
        }
    }

    #[tokio::test]
    async fn heartbeats_are_skipped_and_silence_ends_the_wait() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let sender =
            Channel::plain(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
        let receiver = Channel::plain(listener.accept().await.unwrap().0);
        let silence = read_header(&receiver, SHORT).await.unwrap_err();
        assert_eq!(silence.kind(), io::ErrorKind::TimedOut);
        tokio::select! {
            ended = with_heartbeats::<()>(&sender, SHORT, pending()) => panic!("{ended:?}"),
            beats = read(&receiver, 3) => assert_eq!(beats.unwrap(), [2; 3]),
        }
        for answer in [&b"\x02\x02\x01\0\0\0\0\0\0\0\x07"[..], b"\x01\0\0\0\0\0\0\0\x07"] {
            write(&sender, answer).await.unwrap();
            assert_eq!(read_header(&receiver, Duration::MAX).await.unwrap(), (true, 7));
        }
    }
}
