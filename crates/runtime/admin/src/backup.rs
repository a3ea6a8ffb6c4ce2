//! Online backups (ZK-19, KV-8). The node takes a snapshot of each service and sends the snapshot files, checksums
//! included.
//!
//! The snapshots are ordered by service, starting with the service that was added to Quorate most
//! recently. This order makes it possible to tell a truncated backup from a complete one that an
//! older build wrote.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use quorate_contracts::GroupId;
use quorate_runtime::disk::open_pinned;
use quorate_runtime::records::for_backup;
use quorate_storage::finished_name;
use tokio::sync::mpsc;

use super::{AdminHandle, Unavailable, error_response};

/// How long to wait for a snapshot. The timeout is long because snapshot writes are throttled to
/// leave disk bandwidth for the log.
const TIMEOUT: Duration = Duration::from_secs(600);
const PIECE_BYTES: usize = 256 << 10;
/// How many chunks to read ahead when the client is slower than the disk.
const PIECES_AHEAD: usize = 4;

/// Takes a snapshot of each service and streams the snapshot files to the client.
pub(super) async fn give(State(admin): State<AdminHandle>) -> Result<Response, Unavailable> {
    if let Err(behind) = admin.catch_up().await? {
        return Ok(behind.into_response());
    }
    let status = admin.status().await?;
    let groups = admin.catalog.groups().map(|group| group.id).rev();
    let groups = groups.filter(|group| status.groups.iter().any(|running| running.id == group.0));
    // Start all snapshots together, so that they are taken at nearly the same time.
    let taken: Vec<_> = groups.map(|group| tokio::spawn(admin.clone().snapshot(group))).collect();
    let client = admin.ask(TIMEOUT, async move |node| node.services.back_up(&status).await);
    let mut files = match client.await? {
        Ok(files) => files,
        Err(error) => {
            return Ok(error_response(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()));
        }
    };
    let records = for_backup(&admin.records().current()).map_err(|_| Unavailable)?;
    files.splice(..0, records);
    for snapshot in taken {
        files.push(snapshot.await.map_err(|_| Unavailable)??);
    }
    let Ok(body) = FileStream::begin(files) else { return Err(Unavailable) };
    Ok(Body::new(body).into_response())
}

impl AdminHandle {
    /// Takes a new snapshot of a group and opens the file.
    async fn snapshot(self, group: GroupId) -> Result<File, Unavailable> {
        open_pinned(&self.take_snapshot(group).await?).map_err(|_| Unavailable)
    }

    /// Takes a snapshot of a group and returns its path. The snapshot file stays on disk.
    pub async fn take_snapshot(&self, group: GroupId) -> Result<PathBuf, Unavailable> {
        let taken = self
            .ask(TIMEOUT, async move |node| node.reporter.client().inbox.take_snapshot(group).await)
            .await?;
        Ok(self.log.join(finished_name(group, taken.ok_or(Unavailable)?)))
    }
}

/// Refuses a backup request. This handler is used when the admin port listens on a non-loopback
/// address without authentication.
pub async fn refuse() -> Response {
    let cause = "a backup bypasses all access control lists, so it is sent only on loopback, or to an admin of `admin_access`";
    error_response(StatusCode::FORBIDDEN, cause)
}

/// A response body that streams files. The files are read on a separate thread.
struct FileStream {
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    left: u64,
}

impl FileStream {
    fn begin(files: Vec<File>) -> io::Result<Self> {
        let mut left = 0;
        for file in &files {
            left += file.metadata()?.len();
        }
        let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
        let read = move || files.into_iter().all(|file| read(file, &sender));
        std::thread::Builder::new().name("backup".to_owned()).spawn(read)?;
        Ok(Self { pieces, left })
    }
}

/// Sends a whole file. Returns false if reading failed or the receiver is gone.
fn read(mut file: File, sender: &mpsc::Sender<io::Result<Bytes>>) -> bool {
    loop {
        let mut piece = Vec::new();
        let read = file.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut piece);
        let (ended, failed) = (matches!(read, Ok(0)), read.is_err());
        if ended || sender.blocking_send(read.map(|_| Bytes::from(piece))).is_err() || failed {
            return ended;
        }
    }
}

impl HttpBody for FileStream {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        self.pieces.poll_recv(context).map(|piece| {
            let piece = piece?;
            let read = piece.as_ref().map_or(0, |piece| piece.len() as u64);
            self.left = self.left.saturating_sub(read);
            Some(piece.map(Frame::data))
        })
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}
