//! Response bodies, either buffered or streamed.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::stream::{LocalBoxStream, StreamExt};
use http_body::{Body, Frame, SizeHint};
use hyper::StatusCode;
use hyper::header::{self, HeaderValue};
use quorate_files::webhdfs::Response;
use quorate_runtime::net::{Eviction, Reserved};

use super::api::HandlerResult;

pub(super) type Reply = hyper::Response<Content>;

/// The body of a reply. The first part is fetched before the headers are sent, so that most errors
/// can be reported with an HTTP status.
pub(super) struct Content {
    pub(super) first: Bytes,
    /// The rest of the body. An error in this stream closes the connection.
    pub(super) rest: Option<LocalBoxStream<'static, HandlerResult<Bytes>>>,
}

/// Keeps memory reserved until the client has read these bytes.
pub(super) fn until_read(bytes: Bytes, reserved: Option<Reserved>, client: &Eviction) -> Bytes {
    let Some(mut reserved) = reserved else { return bytes };
    reserved.await_client(client);
    reserved.attach(bytes)
}

/// Like [`buffered`], for a response whose memory has been reserved.
pub(super) fn buffered_until_read(
    response: Response,
    user_agent: &[u8],
    reserved: Option<Reserved>,
    client: &Eviction,
) -> Reply {
    let whole =
        |body: Content| Content { first: until_read(body.first, reserved, client), rest: None };
    buffered(response, user_agent).map(whole)
}

pub(super) fn buffered(response: Response, user_agent: &[u8]) -> Reply {
    let content_type = response.content_type(user_agent).map(HeaderValue::from_static);
    let location = response.location.and_then(|location| HeaderValue::try_from(location).ok());
    let retry = (response.status == 503).then(|| HeaderValue::from_static("1"));
    let mut reply = Reply::new(Content { first: response.body.into(), rest: None });
    *reply.status_mut() =
        StatusCode::from_u16(response.status).expect("WebHDFS has valid statuses");
    for (name, value) in [
        (header::CONTENT_TYPE, content_type),
        (header::LOCATION, location),
        (header::RETRY_AFTER, retry),
    ] {
        if let Some(value) = value {
            reply.headers_mut().insert(name, value);
        }
    }
    reply
}

impl Body for Content {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if !self.first.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.first)))));
        }
        let Some(rest) = &mut self.rest else { return Poll::Ready(None) };
        rest.poll_next_unpin(context).map_ok(Frame::data).map_err(|refusal| {
            let reason = String::from_utf8_lossy(&refusal.body);
            tracing::warn!(%reason, "cut off a reply");
            io::Error::other(reason)
        })
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_empty() && self.rest.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        match self.rest {
            None => SizeHint::with_exact(self.first.len() as u64),
            Some(_) => SizeHint::default(),
        }
    }
}
