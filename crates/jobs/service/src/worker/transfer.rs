//! Sends map output and logs between nodes, using one request per connection. The connections are
//! authenticated and encrypted in the same way as all other connections between nodes. Map output
//! carries its own checksums, which the reduce task verifies.
//!
//! ```text
//! request   length 8 | JSON
//! reply     (length 8 | bytes) for each item; the connection closes at the first that is missing
//! busy      a length of all ones, in place of the reply
//! ```

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use quorate_contracts::NodeId;
use quorate_jobs::AttemptId;
use quorate_jobs::task::Segment;
use quorate_runtime::net::{Channel, Detached};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::timeout;

use super::setup::Setup;
use super::usage::check_disk;

const PIECE_BYTES: usize = 256 << 10;
/// The maximum size of a request or a log.
const MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// A transfer fails if it makes no progress for this long.
const STALL: Duration = Duration::from_secs(5);
/// The maximum number of reduce tasks to which a node sends map output at once.
pub(super) const SERVED_MAX: usize = 16;
const BUSY: u64 = u64::MAX;

#[derive(Serialize, Deserialize)]
enum TransferRequest {
    Segments {
        partition: u32,
        maps: Vec<AttemptId>,
        /// Whether the sender understands the reply `BUSY`.
        #[serde(default)]
        may_defer: bool,
    },
    Log(AttemptId),
}

/// An error during a fetch. The variant indicates which side of the transfer caused it.
pub(super) enum FetchError {
    Source(io::Error),
    Here(String),
    /// The source is serving too many others.
    Busy,
}

struct Connection {
    channel: Channel,
    buffer: BytesMut,
}

impl Connection {
    async fn ask(setup: &Setup, node: NodeId, wanted: &TransferRequest) -> io::Result<Self> {
        let connection = Self { channel: setup.dial(node).await?, buffer: BytesMut::new() };
        connection.write_message(&serde_json::to_vec(wanted)?).await?;
        Ok(connection)
    }

    async fn write(&self, bytes: &[u8]) -> io::Result<()> {
        yield_now().await;
        timeout(STALL, self.channel.write_all(bytes)).await?
    }

    async fn write_message(&self, bytes: &[u8]) -> io::Result<()> {
        self.write(&[&(bytes.len() as u64).to_be_bytes()[..], bytes].concat()).await
    }

    async fn read(&mut self, count: usize) -> io::Result<BytesMut> {
        yield_now().await;
        while self.buffer.len() < count {
            self.buffer.reserve(count - self.buffer.len());
            match self.channel.try_read(&mut self.buffer) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    timeout(STALL, self.channel.readable()).await??
                }
                read => _ = read?,
            }
        }
        Ok(self.buffer.split_to(count))
    }

    async fn read_message(&mut self) -> io::Result<BytesMut> {
        match self.read(8).await?.get_u64() {
            length @ ..=MESSAGE_BYTES_MAX => self.read(length as usize).await,
            _ => Err(ErrorKind::InvalidData.into()),
        }
    }

    async fn write_segment(&self, segment: &Segment, buffer: &mut [u8]) -> io::Result<()> {
        self.write(&segment.length.to_be_bytes()).await?;
        if segment.length > 0 {
            let file = File::open(&segment.path)?;
            for (at, count) in pieces(segment.length) {
                file.read_exact_at(&mut buffer[..count], segment.offset + at)?;
                self.write(&buffer[..count]).await?;
            }
        }
        Ok(())
    }
}

/// Splits `length` bytes into pieces, and returns the offset and size of each.
fn pieces(length: u64) -> impl Iterator<Item = (u64, usize)> {
    (0..length)
        .step_by(PIECE_BYTES)
        .map(move |at| (at, (length - at).min(PIECE_BYTES as u64) as usize))
}

pub(super) async fn serve(setup: &Setup, turns: &Semaphore, channel: Detached) -> io::Result<()> {
    let mut connection = Connection { channel: channel.attach()?, buffer: BytesMut::new() };
    match serde_json::from_slice(&connection.read_message().await?)? {
        TransferRequest::Log(id) => connection.write_message(&setup.folders.read_log(id)?).await,
        TransferRequest::Segments { partition, maps, may_defer } => {
            let turn = turns.try_acquire();
            if turn.is_err() && may_defer {
                return connection.write(&BUSY.to_be_bytes()).await;
            }
            let mut buffer = vec![0; PIECE_BYTES];
            for map in maps {
                connection
                    .write_segment(&setup.folders.segment(map, partition)?, &mut buffer)
                    .await?;
            }
            Ok(())
        }
    }
}

pub(super) async fn fetch_log(setup: &Setup, node: NodeId, id: AttemptId) -> io::Result<Vec<u8>> {
    if node == setup.node {
        return setup.folders.read_log(id);
    }
    Ok(Connection::ask(setup, node, &TransferRequest::Log(id)).await?.read_message().await?.into())
}

/// Fetches the segments that a reduce task needs, one from each map output, and adds them to `out`.
/// Stops at the first failure. Output that is already on this node is not copied.
pub(super) async fn fetch_segments(
    setup: &Setup,
    reduce: AttemptId,
    node: NodeId,
    maps: Vec<AttemptId>,
    out: &mut Vec<Segment>,
) -> Result<(), FetchError> {
    use FetchError::{Busy, Here, Source};
    if node == setup.node {
        let mut found = maps.into_iter().map(|map| setup.folders.segment(map, reduce.task));
        return found.try_for_each(|segment| segment.map(|it| out.push(it))).map_err(Source);
    }
    let here = |error| Here(format!("node {} cannot store map output: {error}", setup.node.0));
    let folder = setup.folders.attempt(reduce);
    let path = folder.join(format!("from-{}", node.0));
    fs::create_dir_all(&folder).map_err(here)?;
    let mut file = File::options().create(true).append(true).open(&path).map_err(here)?;
    let wanted =
        TransferRequest::Segments { partition: reduce.task, maps: maps.clone(), may_defer: true };
    let mut connection = Connection::ask(setup, node, &wanted).await.map_err(Source)?;
    for map in maps {
        let length = connection.read(8).await.map_err(Source)?.get_u64();
        if length == BUSY && out.is_empty() {
            return Err(Busy);
        }
        let offset = file.metadata().map_err(here)?.len();
        check_disk(setup, &folder, length).map_err(Here)?;
        for (at, count) in pieces(length) {
            file.write_all(&connection.read(count).await.map_err(Source)?).map_err(here)?;
            let appended = offset + at..offset + at + count as u64;
            setup.folders.write_back.add(&path, appended, setup.limits().unwritten_bytes()).await;
        }
        out.push(Segment { map, path: path.clone(), offset, length });
    }
    Ok(())
}
