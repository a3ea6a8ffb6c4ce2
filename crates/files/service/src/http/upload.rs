//! Writes a request body to a file. The file is updated only after the whole body has been received
//! and stored durably.

use std::future::poll_fn;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::time::Duration;

use bytes::{Buf, Bytes};
use http_body::Body;
use hyper::body::Incoming;
use quorate_files::{PIECE_BYTES_MAX, RECORD_BYTES_MAX};
use quorate_namespace::{Answer, Change, Edit, Outcome, Query};
use quorate_runtime::net::{Eviction, Reserved};
use quorate_runtime::os::unix_ms;
use quorate_webhdfs::Response;
use tokio::time::timeout;

use super::api::{Api, HandlerResult, QUEUE_TIME_MAX, RESUME_TIME_MAX, error_response};
use crate::data_path::Upload;

/// How long a client may pause while sending a request body.
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// Files up to this size are written without checking with the master first. For such small files,
/// the check costs more than a wasted write.
const UNCHECKED_BYTES_MAX: u64 = 64 << 10;

/// The unread part of a request's body.
pub(super) struct RequestBody {
    pub(super) ready: Bytes,
    pub(super) rest: Option<Incoming>,
    /// Drops the client's connection if it holds memory for too long.
    pub(super) client: Eviction,
}

impl RequestBody {
    /// Returns the number of bytes remaining, or `None` if the body uses chunked encoding.
    pub(super) fn length(&self) -> Option<u64> {
        let rest = self.rest.as_ref().map_or(Some(0), |rest| rest.size_hint().exact());
        Some(self.ready.len() as u64 + rest?)
    }

    /// Waits until more data is available. Returns false at the end of the body.
    pub(super) async fn wait_for_bytes(&mut self) -> HandlerResult<bool> {
        while self.ready.is_empty() {
            let Some(rest) = self.rest.as_mut().filter(|rest| !rest.is_end_stream()) else {
                return Ok(false);
            };
            match timeout(PAUSE_MAX, poll_fn(|context| Pin::new(&mut *rest).poll_frame(context)))
                .await
            {
                Ok(Some(Ok(frame))) => self.ready = frame.into_data().unwrap_or_default(),
                Ok(None) => self.rest = None,
                Ok(Some(Err(_))) | Err(_) => {
                    self.rest = None;
                    return Err(Response::bad_request(
                        "the upload broke off; the file is unchanged",
                    ));
                }
            }
        }
        Ok(true)
    }

    /// Reads the next `limit` bytes, or fewer if the body ends first. Also returns the memory that is
    /// reserved for those bytes.
    async fn take(
        &mut self,
        api: &Api,
        limit: u32,
        wait_max: Duration,
    ) -> HandlerResult<(Bytes, Option<Reserved>)> {
        let wanted = self.length().unwrap_or(u64::MAX).min(limit.into()) as usize;
        let mut reserved = api.reserve(wanted, wait_max).await?;
        reserved.iter_mut().for_each(|reserved| reserved.await_client(&self.client));
        let (mut buffer, mut filled) = (api.data_path.buffers.take(wanted), 0);
        while filled < wanted && self.wait_for_bytes().await? {
            let count = self.ready.len().min(wanted - filled);
            self.ready.copy_to_slice(&mut buffer.as_mut()[filled..][..count]);
            filled += count;
            if self.ready.is_empty() {
                // Release the connection's buffer, so that the next read can reuse it.
                self.ready = Bytes::new();
            }
        }
        // Find out whether the body goes on while the client is still to blame for a delay.
        self.wait_for_bytes().await?;
        reserved.iter_mut().for_each(Reserved::client_is_done);
        Ok((buffer.freeze().slice(..filled), reserved))
    }

    /// Reads and discards the rest of the body, because many clients send the whole body before
    /// they read the reply.
    pub(super) async fn discard(mut self) {
        while matches!(self.wait_for_bytes().await, Ok(true)) {
            self.ready = Bytes::new();
        }
    }
}

pub(super) async fn stream(
    api: &Api,
    edit: Edit,
    body: &mut RequestBody,
) -> HandlerResult<Outcome> {
    if body.length() == Some(0) {
        return api.edit(edit).await;
    }
    let replication = match admit(api, &edit, body).await? {
        ControlFlow::Continue(replication) => replication,
        ControlFlow::Break(outcome) => return Ok(outcome),
    };
    // Submit an append in one piece if possible, so that it is added to the file's open chunk.
    let is_whole = matches!(edit.change, Change::Append { .. })
        && body.length().is_some_and(|length| length <= RECORD_BYTES_MAX.into());
    let step_bytes = if is_whole { RECORD_BYTES_MAX } else { PIECE_BYTES_MAX };
    let mut upload = api.data_path.upload(replication);
    let mut wait_max = QUEUE_TIME_MAX;
    loop {
        let (bytes, _memory) = body.take(api, step_bytes, wait_max).await?;
        wait_max = RESUME_TIME_MAX;
        if !body.wait_for_bytes().await? {
            return commit(upload, bytes, edit).await;
        }
        if let ControlFlow::Break(ended) = upload.write(bytes).await {
            return ended.map_err(error_response);
        }
    }
}

pub(super) async fn record(
    api: &Api,
    edit: Edit,
    body: &mut RequestBody,
) -> HandlerResult<Outcome> {
    let wrong_size =
        || Response::bad_request(&format!("a record must have 1 to {RECORD_BYTES_MAX} bytes"));
    if body.length() > Some(RECORD_BYTES_MAX.into()) {
        return Err(wrong_size());
    }
    let replication = match admit(api, &edit, body).await? {
        ControlFlow::Continue(replication) => replication,
        ControlFlow::Break(outcome) => return Ok(outcome),
    };
    let (bytes, _memory) = body.take(api, RECORD_BYTES_MAX, QUEUE_TIME_MAX).await?;
    if bytes.is_empty() || body.wait_for_bytes().await? {
        return Err(wrong_size());
    }
    commit(api.data_path.upload(replication), bytes, edit).await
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

async fn commit(upload: Upload, bytes: Bytes, edit: Edit) -> HandlerResult<Outcome> {
    let edit = Box::new(Edit { unix_ms: unix_ms().cast_signed(), ..edit });
    upload.commit(bytes, edit).await.map_err(error_response)
}
