//! Streams one subtree or key prefix of a service, page by page. The group serves other requests between
//! pages.

use std::io;

use axum::body::Body;
use axum::extract::{Path, State};
use quorate_contracts::load::{Page, Read, Rest};
use quorate_contracts::{GroupId, WireFormat, WireReader};
use quorate_runtime::catalog::Backup;
use tokio::sync::mpsc;

use crate::bodies::StreamedBody;
use crate::{AdminHandle, ApiError, read_body};

const BODY_BYTES_MAX: usize = 1 << 20;

pub(super) async fn give(
    State(admin): State<AdminHandle>,
    Path(name): Path<String>,
    body: Body,
) -> Result<Body, ApiError> {
    let service = admin.catalog.services().find(|service| service.name == name);
    let Some((name, Backup::Group(group, _))) = service.map(|it| (it.name, it.backup)) else {
        return Err(ApiError::not_found("no service of this name has parts"));
    };
    let body = read_body(body, BODY_BYTES_MAX).await;
    let body = body.map_err(|_| ApiError::invalid("the body is incomplete, or too large"))?;
    let read: Read = WireReader::new(&body).get().map_err(ApiError::invalid)?;
    admin.catch_up(name).await?;
    let first = admin.query(group, read.clone()).await?;
    let first = first.ok_or_else(|| ApiError::unavailable(format!("{name} has not answered")))?;
    let (sender, pieces) = mpsc::channel(1);
    tokio::spawn(send(admin, group, read, first, sender));
    Ok(Body::new(StreamedBody { pieces, left: None }))
}

/// Streams the pages. If the group stops answering, the stream just ends, and the client detects that the
/// last page is missing.
async fn send(
    admin: AdminHandle,
    group: GroupId,
    read: Read,
    mut page: Page,
    sender: mpsc::Sender<io::Result<bytes::Bytes>>,
) {
    while sender.send(Ok(page.encoded().into())).await.is_ok()
        && let Rest::More(cursor) = page.rest
        && let Ok(Some(next)) = admin.query(group, Read { cursor, ..read.clone() }).await
    {
        page = next;
    }
}
