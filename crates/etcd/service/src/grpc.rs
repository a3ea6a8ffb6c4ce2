//! gRPC over HTTP/2. The path names the method, and the headers carry the call's metadata. Messages
//! are framed in the body, and the trailers carry the outcome.

use std::rc::Rc;
use std::sync::Arc;

use quorate_etcd::grpc::{
    CLIENT_ID_KEY, OPEN_CLIENT, SEQUENCE_KEY, Status, parse_client_id, parse_tag,
};
use quorate_etcd::http2::Fields;
use quorate_etcd::server::{Context, Request, Token};
use quorate_etcd::{Held, Refusal};

use super::admission::{Admission, request_bytes_max};
use super::api::Api;
use super::body::Sender;
use super::incoming::RequestBody;
use super::methods::Kind;
use super::outgoing::{Outgoing, Reply};
use super::upload::Requests;
use super::{locks, ranges, streams};

/// This method is handled separately, because its response may be too large to hold in memory.
const RANGE: &str = "/etcdserverpb.KV/Range";

/// Answers one call, and holds the memory of its stream meanwhile.
pub(super) async fn answer(
    api: Rc<Api>,
    admission: Option<Arc<Admission>>,
    context: Result<Context, Refusal>,
    fields: Arc<Fields>,
    body: RequestBody,
    out: Outgoing,
    _stream: Held,
) {
    let context = match context {
        Ok(context) => context,
        Err(refusal) => return out.reply(Err(refusal.into())).await,
    };
    let method = fields.text(":path").unwrap_or_default();
    let bytes_max = request_bytes_max(&context, api.info.limits.get().request_bytes_max);
    let mut requests = Requests::new(body, bytes_max, &api.shared.memory.requests);
    let kind = Kind::of(method);
    let message = match kind.is_none() && method != OPEN_CLIENT {
        true => match requests.only().await {
            Ok(message) => Some(message),
            Err(status) => return out.reply(Err(status)).await,
        },
        false => None,
    };
    admission.iter().for_each(|admission| admission.note_login(method, message.as_ref()));
    if let Some(admission) = admission.filter(|it| !it.is_confirmed()) {
        let confirmed = tokio::select! {
            biased;
            () = out.closed() => return,
            confirmed = Box::pin(admission.confirm(method, message.as_ref(), &context)) => confirmed,
        };
        if let Err(refusal) = confirmed {
            return out.reply(Err(refusal.into())).await;
        }
    }
    if let Some(kind) = kind {
        return Box::pin(streams::serve(api, kind, context, requests, Sender::Grpc(out))).await;
    }
    let Some(message) = message else {
        return out.reply(Box::pin(open_client(&api, &fields, context)).await).await;
    };
    if method == RANGE {
        return Box::pin(ranges::answer(&api, &context, message, out)).await;
    }
    if locks::is_lock_or_election(method) {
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

/// Registers a client id for exactly-once calls (KV-4).
async fn open_client(api: &Api, fields: &Fields, context: Context) -> Result<Reply, Status> {
    let id = fields.text(CLIENT_ID_KEY).ok_or(Refusal::BadTag)?;
    let id = parse_client_id(id)?;
    api.call(&Context { tag: None, ..context }, 0, Request::OpenClient(id)).await
}

/// Reads credentials and call options from the metadata in a single pass.
pub(super) fn context<'a>(
    metadata: impl Iterator<Item = (&'a [u8], &'a [u8])>,
) -> Result<Context, Refusal> {
    let mut own_token = None;
    let mut authorization = None;
    let mut client = None;
    let mut sequence = None;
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
    Ok(Context { token, certified: None, tag, requires_leader, rights: None })
}
