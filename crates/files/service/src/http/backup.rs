//! Carries out the calls of backups and restores on the data thread.

use std::ops::ControlFlow;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bytes::{Buf, Bytes};
use quorate_admin::{ApiError, BodyReader};
use quorate_contracts::{Feature, WireReader};
use quorate_files::{Error, PIECE_BYTES_MAX};
use quorate_namespace::objects::ObjectChange;
use quorate_namespace::{Change, Edit, Extent};
use quorate_runtime::os::unix_ms;

use super::api::Api;
use crate::file_system::BackupCall;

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
    // The master's outage is the more useful cause.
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
            let mut body = Input { ready: Bytes::new(), rest: BodyReader::new(body) };
            while body.has_more().await? {
                write(api, &mut body).await?;
            }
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

/// Applies the next edit of a request.
async fn write(api: &Api, body: &mut Input) -> Result<(), Refusal> {
    let mut head = body.take(14).await?;
    let size = head.get_u32();
    let replication = head.get_u16();
    let mut left = head.get_u64();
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
    upload.commit(body.take(left).await?, edit.into()).await??;
    Ok(())
}

/// Refuses what no restore does. The client chooses an edit's time, which could otherwise end a lock.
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
