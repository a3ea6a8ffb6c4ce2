//! gRPC over HTTP/2: the method is the path, a call's metadata are headers, messages are frames, the outcome is in trailers.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_etcd::grpc::{
    CLIENT_ID_KEY, Left, OPEN_CLIENT, SEQUENCE_KEY, Status, Unframer, frame, only_message,
    parse_client_id, parse_tag,
};
use quorate_etcd::methods::frame_response;
use quorate_etcd::server::{Context, Response, Token};
use quorate_etcd::{Code, Refusal};
use quorate_http2::Fields;

use super::body::Sender;
use super::incoming::RequestBody;
use super::large::Place;
use super::listen::Api;
use super::outgoing::Outgoing;
use super::upload::JsonMessages;
use super::{locks, ranges, streams};

/// Handled separately, because its response may be too large to hold in memory.
const RANGE: &str = "/etcdserverpb.KV/Range";
/// The allowance for a gRPC message above the request size limit.
const OVERHEAD_BYTES: usize = 512 << 10;
/// How long to wait for the request message of a unary call.
const REQUEST_PATIENCE: Duration = Duration::from_secs(60);

/// The messages of a request.
pub(super) enum Requests {
    /// As gRPC frames.
    Framed { body: RequestBody, unframer: Unframer },
    /// As JSON.
    Json(JsonMessages),
}

impl Requests {
    fn new(body: RequestBody, request_bytes_max: usize) -> Self {
        Self::Framed { body, unframer: Unframer::new(request_bytes_max + OVERHEAD_BYTES) }
    }

    /// Reads the next message; `None` at the end of the request. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        let (body, unframer) = match self {
            Self::Framed { body, unframer } => (body, unframer),
            Self::Json(messages) => return messages.next().await,
        };
        loop {
            match unframer.next_message() {
                Ok(None) => {}
                complete => return complete.transpose(),
            }
            match body.next().await {
                Some(Ok(data)) => unframer.push(&data),
                Some(Err(_)) => return None,
                None if unframer.is_empty() => return None,
                None => {
                    let status = Status::new(
                        Code::Internal,
                        "grpc: the request ended in the middle of a message",
                    );
                    return Some(Err(status));
                }
            }
        }
    }

    /// Reads the message of a call that takes exactly one.
    pub(super) async fn only(&mut self) -> Result<Bytes, Status> {
        let next = tokio::time::timeout(REQUEST_PATIENCE, self.next()).await;
        let late =
            || Status::new(Code::DeadlineExceeded, "grpc: timed out waiting for the request");
        match (next.map_err(|_| late())?, self) {
            (Some(message), _) => message,
            // An empty body is an empty message.
            (None, Self::Json(_)) => Ok(Bytes::new()),
            (None, Self::Framed { .. }) => {
                Err(Status::new(Code::Internal, "grpc: the call has no request"))
            }
        }
    }
}

/// Answers one call.
pub(super) async fn answer(
    api: Rc<Api>,
    context: Result<Context, Refusal>,
    fields: Arc<Fields>,
    body: RequestBody,
    out: Outgoing,
) {
    let context = match context {
        Ok(context) => context,
        Err(refusal) => return out.reply(Err(refusal.into())).await,
    };
    let method = fields.text(":path").unwrap_or_default();
    let mut requests = Requests::new(body, api.about.request_bytes_max);
    if let Some(kind) = streams::Kind::of(method) {
        return Box::pin(streams::serve(api, kind, context, requests, Sender::Grpc(out))).await;
    }
    if method == OPEN_CLIENT {
        return out.reply(Box::pin(open_client(&api, &fields, context)).await).await;
    }
    let message = match requests.only().await {
        Ok(message) => message,
        Err(status) => return out.reply(Err(status)).await,
    };
    if method == RANGE {
        return Box::pin(ranges::answer(&api, &context, message, out)).await;
    }
    if locks::is_theirs(method) {
        // If the client disconnects, dropping the call removes it from the queue.
        let answered = tokio::select! {
            biased;
            () = out.closed() => return,
            answered = api.unary(method, &context, message) => answered,
        };
        return out.reply(answered).await;
    }
    out.reply(api.unary(method, &context, message).await).await;
}

/// The reply to a unary call. For a duplicate call whose reply was too large to cache, `left` says which part remains.
#[derive(Debug)]
pub(super) struct Reply {
    /// The message, in its frame.
    pub(super) framed: Bytes,
    pub(super) left: Option<Left>,
    /// The permit of a large reply, held until the reply is sent.
    pub(super) place: Option<Place>,
}

impl Reply {
    /// The message without its frame prefix.
    pub(super) fn message(&self) -> Bytes {
        only_message(&self.framed).unwrap_or_default()
    }
}

impl From<Vec<u8>> for Reply {
    fn from(message: Vec<u8>) -> Self {
        Self { framed: frame(&message), left: None, place: None }
    }
}

impl From<&Response> for Reply {
    fn from(response: &Response) -> Self {
        let left = match response {
            Response::DoneBefore(left) if matches!(**left, Response::Done(_)) => Some(Left::Header),
            Response::DoneBefore(_) => Some(Left::Outcome),
            _ => None,
        };
        Self { framed: frame_response(response), left, place: None }
    }
}

async fn open_client(api: &Api, fields: &Fields, context: Context) -> Result<Reply, Status> {
    let id = fields.text(CLIENT_ID_KEY).ok_or(Refusal::BadTag)?;
    let id = parse_client_id(id)?;
    api.open_client(&Context { tag: None, ..context }, id).await
}

/// Reads credentials and call options from the metadata in a single pass.
pub(super) fn context<'a>(
    metadata: impl Iterator<Item = (&'a [u8], &'a [u8])>,
) -> Result<Context, Refusal> {
    let (mut own_token, mut authorization, mut client, mut sequence) = (None, None, None, None);
    let mut requires_leader = false;
    for (name, value) in metadata {
        let first = match name {
            b"token" => &mut own_token,
            b"authorization" => &mut authorization,
            name if name == CLIENT_ID_KEY.as_bytes() => &mut client,
            name if name == SEQUENCE_KEY.as_bytes() => &mut sequence,
            b"hasleader" => {
                requires_leader = value == b"true";
                continue;
            }
            _ => continue,
        };
        *first = first.or(std::str::from_utf8(value).ok());
    }
    let token = own_token.or(authorization);
    let token = token.map(|token| token.strip_prefix("Bearer ").unwrap_or(token).to_string());
    let token = token.map(Token::Secret);
    let tag = match sequence {
        // Only `OpenClient` sends an id without a sequence number.
        None => None,
        sequence => parse_tag(client, sequence)?,
    };
    Ok(Context { token, certified: None, tag, requires_leader })
}
