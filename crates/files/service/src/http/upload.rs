//! Writes a request body to a file. The file is updated only after the whole body has been received
//! and stored durably.

use std::ops::{ControlFlow, RangeInclusive};

use quorate_files::webhdfs::Response;
use quorate_files::{PIECE_BYTES_MAX, RECORD_BYTES_MAX};
use quorate_namespace::{Answer, Change, Edit, Outcome, Query};
use quorate_runtime::os::unix_ms;

use super::api::{Api, HandlerResult, error_response};
use super::pieces::Pieces;
use super::request_body::RequestBody;

/// Files up to this size are written without checking with the master first. For such small files,
/// the check costs more than a wasted write.
const UNCHECKED_BYTES_MAX: u64 = 64 << 10;

pub(super) async fn stream(
    api: &Api,
    edit: Edit,
    body: &mut RequestBody,
) -> HandlerResult<Outcome> {
    if body.length() == Some(0) {
        return api.edit(edit).await;
    }
    // Submit an append in one piece if possible, so that it is added to the file's open chunk.
    let is_whole = matches!(edit.change, Change::Append { .. })
        && body.length().is_some_and(|length| length <= RECORD_BYTES_MAX.into());
    let first_bytes_max = if is_whole { RECORD_BYTES_MAX } else { PIECE_BYTES_MAX };
    store(api, edit, body, first_bytes_max, 0..=u64::MAX).await
}

pub(super) async fn record(
    api: &Api,
    edit: Edit,
    body: &mut RequestBody,
) -> HandlerResult<Outcome> {
    if body.length() > Some(RECORD_BYTES_MAX.into()) {
        return Err(wrong_record_size());
    }
    store(api, edit, body, RECORD_BYTES_MAX, 1..=RECORD_BYTES_MAX.into()).await
}

fn wrong_record_size() -> Response {
    Response::bad_request(&format!("a record must have 1 to {RECORD_BYTES_MAX} bytes"))
}

/// Writes the body, and then applies the edit. Only a record has limited `lengths`.
async fn store(
    api: &Api,
    edit: Edit,
    body: &mut RequestBody,
    first_bytes_max: u32,
    lengths: RangeInclusive<u64>,
) -> HandlerResult<Outcome> {
    let mut upload = match admit(api, &edit, body).await? {
        ControlFlow::Continue(replication) => api.data_path.upload(replication),
        ControlFlow::Break(outcome) => return Ok(outcome),
    };
    let mut pieces = Pieces::new(body.length().unwrap_or(u64::MAX), first_bytes_max);
    let mut length = 0;
    loop {
        let piece = match pieces.wait(body.wait_for_bytes()).await {
            Ok(Ok(true)) => pieces.fill(api, &mut body.ready),
            Ok(Ok(false)) => break,
            Ok(Err(_)) => {
                return Err(Response::bad_request("the upload broke off; the file is unchanged"));
            }
            Err(overdue) => Some(overdue),
        };
        let Some(piece) = piece else { continue };
        length += piece.bytes.len() as u64;
        if length > *lengths.end() {
            return Err(wrong_record_size());
        }
        if let ControlFlow::Break(ended) = upload.write(piece.bytes.clone()).await {
            return ended.map_err(error_response);
        }
    }
    let last = pieces.finish();
    if !lengths.contains(&(length + last.bytes.len() as u64)) {
        return Err(wrong_record_size());
    }
    let edit = Box::new(Edit { unix_ms: unix_ms().cast_signed(), ..edit });
    upload.commit(last.bytes.clone(), edit).await.map_err(error_response)
}

/// Returns the number of replicas to write. If the request can be decided without reading the body,
/// returns its outcome instead.
async fn admit(
    api: &Api,
    edit: &Edit,
    body: &RequestBody,
) -> HandlerResult<ControlFlow<Outcome, u16>> {
    let is_small = body.length().is_some_and(|length| length <= UNCHECKED_BYTES_MAX);
    let replication = match &edit.change {
        Change::Create { options, .. } if is_small => options.replication,
        _ => match api.query(Query::admit(edit)).await? {
            Ok(Answer::Admitted { replication }) => replication,
            Ok(Answer::Repeated(done)) => return Ok(ControlFlow::Break(Ok(done))),
            Ok(other) => unreachable!("an answer of the wrong kind: {other:?}"),
            Err(refusal) => return Ok(ControlFlow::Break(Err(refusal))),
        },
    };
    Ok(ControlFlow::Continue(replication))
}
