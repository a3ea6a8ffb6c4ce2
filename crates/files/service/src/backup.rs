//! The routes of the admin port through which backups read chunks, and restores write them.

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use quorate_admin::{AdminHandle, ApiError, Serve};
use quorate_contracts::{Fixed, WireFormat};
use quorate_namespace::{ChunkId, Command, Extent};
use quorate_runtime::os::{file_date_ms, unix_ms};

use crate::adapter::GROUP;
use crate::api;
use crate::file_system::{BackupCall, FileSystem};
use crate::queries::IsUsed;

const LEASE_MS: i64 = 300_000;
const READ_BYTES_MAX: u64 = 4 << 20;

type Answer = Result<Response, ApiError>;

pub(super) fn routes() -> Router<AdminHandle> {
    Router::new()
        .serve(api::LEASE, lease)
        .serve(api::MARK, mark)
        .serve(api::READ, read)
        .serve(api::WRITE, write)
}

async fn lease(
    State(admin): State<AdminHandle>,
    Path((backup, below)): Path<(u64, u64)>,
) -> Answer {
    admin.catch_up(crate::DESCRIPTOR.name).await?;
    if !admin.query(GROUP, IsUsed).await?.ok_or_else(ApiError::unanswered)? {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let until_ms = file_date_ms(unix_ms().cast_signed()) + LEASE_MS;
    let below = ChunkId(below);
    call(admin, BackupCall::Change(Command::Lease { backup, until_ms, below })).await
}

async fn mark(State(admin): State<AdminHandle>, Path(backup): Path<u64>) -> Answer {
    call(admin, BackupCall::Change(Command::Mark { backup })).await
}

async fn read(State(admin): State<AdminHandle>, body: Bytes) -> Answer {
    let is_valid = |it: &Extent| it.offset.checked_add(it.length).is_some();
    match <Vec<Extent> as WireFormat<Fixed>>::from_bytes(&body) {
        Ok(extents)
            if extents.iter().all(is_valid) && Extent::total(&extents) <= READ_BYTES_MAX =>
        {
            call(admin, BackupCall::Read(extents)).await
        }
        _ => Err(ApiError::invalid("expected extents of at most 4 MiB in all")),
    }
}

async fn write(State(admin): State<AdminHandle>, body: Body) -> Answer {
    call(admin, BackupCall::Write(body)).await
}

async fn call(admin: AdminHandle, call: BackupCall) -> Answer {
    admin.export::<FileSystem>().await?.back_up(call).await.map_err(|_| ApiError::unanswered())
}
