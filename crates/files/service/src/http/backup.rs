//! Carries out the calls of backups and restores on the data thread.

use std::ops::ControlFlow;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bytes::{Buf, Bytes};
use futures_util::future::join_all;
use quorate_admin::{ApiError, BodyReader};
use quorate_contracts::{Feature, WireReader};
use quorate_files::{Error, PIECE_BYTES_MAX};
use quorate_namespace::objects::ObjectChange;
use quorate_namespace::{Change, Edit, Extent};
use quorate_runtime::os::unix_ms;

use super::api::Api;
use crate::data_path::Upload;
use crate::file_system::BackupCall;

/// The maximum number of edits that a request commits at once. A batch is also committed once its data fills
/// a piece.
const BATCH_EDITS: usize = 64;

/// The status and the cause. A client may repeat a call after status 503.
struct Refusal(StatusCode, String);

fn unavailable(cause: &str) -> Refusal {
    Refusal(StatusCode::SERVICE_UNAVAILABLE, cause.into())
}

fn malformed() -> Refusal {
    Refusal(StatusCode::BAD_REQUEST, "the body is not a list of edits".into())
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        let status = match error {
            Error::Unreadable(_) => StatusCode::GONE,
            Error::TooLarge | Error::NoSpace => StatusCode::CONFLICT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self(status, error.to_string())
    }
}

impl From<quorate_namespace::Error> for Refusal {
    fn from(error: quorate_namespace::Error) -> Self {
        Self(StatusCode::CONFLICT, error.message)
    }
}

pub(super) async fn answer(api: &Api, call: BackupCall) -> Response {
    // If the master has an outage, report that as the cause, because it is more useful.
    let explain = |refusal| {
        let outage = api.data_path.shared.outage();
        outage.map_or(refusal, |why| Refusal(StatusCode::SERVICE_UNAVAILABLE, why))
    };
    let result = execute(api, call).await.map_err(explain);
    result.map_err(|Refusal(status, cause)| ApiError::new(status, cause)).into_response()
}

async fn execute(api: &Api, call: BackupCall) -> Result<Bytes, Refusal> {
    match call {
        BackupCall::Read(extents) => return read(api, extents).await,
        BackupCall::Change(command) => _ = api.data_path.change(command).await??,
        BackupCall::Write(body) => {
            write_all(api, Input { ready: Bytes::new(), rest: BodyReader::new(body) }).await?
        }
    }
    Ok(Bytes::new())
}

async fn read(api: &Api, extents: Vec<Extent>) -> Result<Bytes, Refusal> {
    let length = Extent::total(&extents) as usize;
    let reserved = api.reserve(length).await;
    let reserved = reserved.map_err(|_| unavailable("other transfers use all memory"))?;
    let mut download = api.data_path.download(extents);
    let mut bytes = Vec::with_capacity(length);
    while download.bytes_left > 0 {
        bytes.extend_from_slice(&download.next(PIECE_BYTES_MAX).await?);
    }
    Ok(reserved.into_iter().fold(bytes.into(), |bytes, reserved| reserved.attach(bytes)))
}

/// An edit with the last piece of its bytes. The others have been written.
struct Uncommitted {
    upload: Upload,
    last_piece: Bytes,
    edit: Edit,
}

/// Applies the edits of a request. They do not depend on each other, so small ones share their syncs.
async fn write_all(api: &Api, mut body: Input) -> Result<(), Refusal> {
    let mut batch = Vec::new();
    let mut batch_bytes = 0;
    while body.has_more().await? {
        let (next, bytes) = match receive(api, &mut body).await {
            Ok(received) => received,
            // The client aborts a request when it reaches damaged data in the backup repository. Still commit
            // the edits before that point.
            Err(refusal) => {
                commit(batch).await?;
                return Err(refusal);
            }
        };
        batch.push(next);
        batch_bytes += bytes;
        if batch.len() >= BATCH_EDITS || batch_bytes >= PIECE_BYTES_MAX.into() {
            commit(std::mem::take(&mut batch)).await?;
            batch_bytes = 0;
        }
    }
    commit(batch).await
}

async fn commit(batch: Vec<Uncommitted>) -> Result<(), Refusal> {
    let commits = batch.into_iter().map(|it| it.upload.commit(it.last_piece, it.edit.into()));
    for outcome in join_all(commits).await {
        outcome??;
    }
    Ok(())
}

/// Reads the next edit of a request. Also returns its size with its bytes.
async fn receive(api: &Api, body: &mut Input) -> Result<(Uncommitted, u64), Refusal> {
    let mut head = body.take(14).await?;
    let size = head.get_u32();
    let replication = head.get_u16();
    let mut left = head.get_u64();
    let bytes = left.saturating_add(size.into());
    let edit = body.take(size.min(PIECE_BYTES_MAX).into()).await?;
    let edit = Edit::read_versioned(&mut WireReader::new(&edit)).map_err(|_| malformed())?;
    check_restores(api, &edit.change).await?;
    api.protect(unix_ms().cast_signed()).await?;
    let mut upload = api.data_path.upload(replication);
    while left > PIECE_BYTES_MAX.into() {
        left -= u64::from(PIECE_BYTES_MAX);
        if let ControlFlow::Break(result) =
            upload.write(body.take(PIECE_BYTES_MAX.into()).await?).await
        {
            return Err(result.err().unwrap_or(Error::Interrupted).into());
        }
    }
    Ok((Uncommitted { upload, last_piece: body.take(left).await?, edit }, bytes))
}

/// Refuses any change that a restore does not need. The client chooses an edit's time, so arbitrary changes
/// would let it end an object lock early.
async fn check_restores(api: &Api, change: &Change) -> Result<(), Refusal> {
    match change {
        Change::Import { inode, .. }
            if inode.arrived_ms().is_some() && !api.reaches(Feature::SixthRelease).await =>
        {
            let cause = "this backup needs all members to run this release; finish the upgrade";
            Err(Refusal(StatusCode::CONFLICT, cause.into()))
        }
        Change::Import { inode, .. } => Ok(inode.check_stored()?),
        Change::Refill { .. }
        | Change::MakeDirectory { .. }
        | Change::Rename { .. }
        | Change::Delete { .. } => Ok(()),
        Change::Object(change) if matches!(**change, ObjectChange::Configure { .. }) => Ok(()),
        _ => Err(Refusal(StatusCode::FORBIDDEN, "a restore does not make such a change".into())),
    }
}

struct Input {
    ready: Bytes,
    rest: BodyReader,
}

impl Input {
    async fn has_more(&mut self) -> Result<bool, Refusal> {
        while self.ready.is_empty() {
            match self.rest.next().await {
                Ok(Some(bytes)) => self.ready = bytes,
                Ok(None) => return Ok(false),
                Err(_) => return Err(unavailable("the request broke off")),
            }
        }
        Ok(true)
    }

    async fn take(&mut self, length: u64) -> Result<Bytes, Refusal> {
        let mut bytes = Vec::with_capacity(length as usize);
        while let wanted @ 1.. = length as usize - bytes.len() {
            if !self.has_more().await? {
                return Err(malformed());
            }
            bytes.extend_from_slice(&self.ready.split_to(wanted.min(self.ready.len())));
        }
        Ok(bytes.into())
    }
}
