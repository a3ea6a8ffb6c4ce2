//! Dispatches the requests of one HTTP/2 connection.
//!
//! A small KV call takes the fast path if its whole request arrives at once. The call is submitted
//! to the group immediately, and the reply is written directly to the connection (see `direct_reply`).
//! Every other request is handled by a separate task.

use std::rc::Rc;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use hyper::header::HOST;
use hyper::{Request as HttpRequest, Response as HttpResponse};
use quorate_etcd::Refusal;
use quorate_etcd::grpc::only_message;
use quorate_etcd::http2::{ErrorCode, Event, Field, Fields, StreamId};
use quorate_etcd::methods::{decode_request, decoding_bytes};
use quorate_etcd::server::{Context, Request};
use quorate_runtime::threads::tasks::spawn_local;
use tokio::sync::Notify;

use super::api::{Api, kib};
use super::body::Body;
use super::connection_state::{ConnectionState, Disconnected};
use super::connections::Client;
use super::counters::{CallInFlight, Counters, Method};
use super::direct_reply::DirectReply;
use super::incoming::{Bodies, RequestBody};
use super::message::Caller;
use super::outgoing::{Outgoing, reply};
use super::reply_limit::may_be_large;
use super::upload::Upload;
use super::{grpc, pages};

/// The path prefix of the KV service.
const KEYS: &str = "/etcdserverpb.KV/";
/// The maximum amount of reply data that flow control may hold back on one connection. Above this
/// limit, the server refuses new streams, and clients retry them.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// The maximum number of in-flight calls per connection. The HTTP/2 stream limit does not bound
/// this number, because a cancelled call frees its stream immediately while the group is still
/// processing it.
const UNDER_WAY_MAX: usize = 20_000;
/// The same limit for a connection on which no user has logged in. Such a connection can only log in.
const UNAUTHENTICATED_CALLS_MAX: usize = 16;
/// The memory of a stream and its task, besides its headers.
const STREAM_BYTES: usize = 4 << 10;

/// Dispatches the requests that arrive on one connection.
pub(super) struct Calls {
    api: Rc<Api>,
    wire: Rc<ConnectionState>,
    user: Option<CertifiedUser>,
    client: Rc<Client>,
    /// Request bodies that are still arriving.
    arriving: Rc<Bodies>,
    /// A call whose headers have arrived. Its body usually follows in the same read.
    begun: Option<(StreamId, Arc<Fields>)>,
    /// The parsed headers of the last KV call. They are cached because the next call usually has
    /// the same headers.
    known: Option<CachedHead>,
}

/// The parsed headers of a KV call.
struct CachedHead {
    /// Identical header blocks share one allocation. The reference is weak so that this cache does
    /// not keep large headers alive.
    fields: Weak<Fields>,
    method: Rc<Method>,
    context: Context,
    /// The size of the headers. Each call copies the credentials among them.
    bytes: usize,
}

impl Calls {
    pub(super) fn new(
        api: Rc<Api>,
        wire: Rc<ConnectionState>,
        user: Option<CertifiedUser>,
        client: Rc<Client>,
    ) -> Self {
        Self { api, wire, user, client, arriving: Rc::default(), begun: None, known: None }
    }

    /// The statistics of this connection.
    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// The counters shared by all etcd connections on this thread.
    pub(super) fn counts(&self) -> &Counters {
        &self.api.counts
    }

    /// Handles one HTTP/2 event.
    pub(super) fn take(&mut self, event: Event) {
        match event {
            Event::Head { stream, fields, end } => self.handle_headers(stream, fields, end),
            Event::Data { stream, data, end } => self.handle_data(stream, data, end),
            Event::Trailers { stream, .. } => self.end_body(stream),
            Event::Reset { stream, .. } => self.reset(stream),
            Event::Room { .. } | Event::GoAway { .. } => {}
        }
    }

    /// Spawns a task for the call that is still waiting for its body, if there is one.
    pub(super) fn spawn_pending(&mut self) {
        if let Some((stream, fields)) = self.begun.take() {
            self.spawn_task(stream, fields, false);
        }
    }

    /// Aborts all streams after the connection has ended.
    pub(super) fn end(&mut self) {
        self.arriving.take().values().for_each(|body| body.abort());
        self.wire.close();
    }

    fn handle_headers(&mut self, stream: StreamId, fields: Arc<Fields>, end: bool) {
        self.spawn_pending();
        let queued = self.wire.state().queued_bytes();
        let under_way = self.client.under_way();
        if queued > QUEUED_BYTES_MAX
            || under_way >= UNDER_WAY_MAX
            || under_way >= UNAUTHENTICATED_CALLS_MAX && self.client.is_unauthenticated()
        {
            return self.wire.output().reset(stream, ErrorCode::REFUSED_STREAM);
        }
        // Small replies never wait for memory. If unsent replies reach twice their limit, refuse further
        // calls from clients that are not reading theirs.
        let replies = &self.wire.replies;
        if queued > 0 && replies.used() / 2 >= replies.limit() {
            replies.count_refusal();
            return self.refuse(stream, &fields, Refusal::RepliesFull);
        }
        if end {
            self.spawn_task(stream, fields, true);
        } else {
            self.begun = Some((stream, fields));
        }
    }

    fn refuse(&self, stream: StreamId, fields: &Fields, refusal: Refusal) {
        if is_grpc(fields) {
            reply(&self.wire, stream, Err(refusal.into()));
        } else {
            self.wire.output().reset(stream, ErrorCode::REFUSED_STREAM);
        }
    }

    fn handle_data(&mut self, stream: StreamId, data: Bytes, end: bool) {
        if let Some((_, fields)) = self.begun.take_if(|(begun, _)| *begun == stream) {
            if end && self.try_fast_path(stream, &fields, &data) {
                return;
            }
            self.spawn_task(stream, fields, false);
        }
        if let Some(body) = self.arriving.borrow().get(&stream) {
            body.push(data);
        }
        if end {
            self.end_body(stream);
        }
    }

    fn end_body(&mut self, stream: StreamId) {
        if let Some((_, fields)) = self.begun.take_if(|(begun, _)| *begun == stream) {
            self.spawn_task(stream, fields, false);
        }
        if let Some(body) = self.arriving.borrow_mut().remove(&stream) {
            body.end();
        }
    }

    fn reset(&mut self, stream: StreamId) {
        self.begun.take_if(|(begun, _)| *begun == stream);
        if let Some(body) = self.arriving.borrow_mut().remove(&stream) {
            body.abort();
        }
    }

    /// Submits a small KV call without spawning a task. Returns false if the call is not eligible
    /// for this fast path.
    fn try_fast_path(&mut self, stream: StreamId, fields: &Arc<Fields>, data: &Bytes) -> bool {
        if self.client.admission.borrow().as_ref().is_some_and(|it| !it.is_confirmed()) {
            return false;
        }
        if self.known.as_ref().is_none_or(|known| known.fields.as_ptr() != Arc::as_ptr(fields)) {
            self.known = self.parse_kv_headers(fields);
        }
        let (Some(known), Some(message)) = (&self.known, only_message(data)) else { return false };
        let kib = kib(message.len() + known.bytes + decoding_bytes(known.method.path, &message));
        let request = match decode_request(known.method.path, message) {
            // A multi-key range needs a task, because its reply may have to be sent in chunks.
            Some(Ok(Request::Range(range))) if !range.range_end.is_empty() => return false,
            // A call with a potentially large reply needs a task, because it must wait for a
            // permit.
            Some(Ok(request)) if may_be_large(&request) => return false,
            Some(Ok(request)) => request,
            _ => return false, // the task reports the decoding error
        };
        let Ok(permit) = self.api.shared.room.try_acquire_many(kib) else { return false };
        permit.forget();
        self.client.record_credentials(&known.context);
        let room = self.api.shared.room.clone();
        let wire = self.wire.clone();
        let counted = CallInFlight::begin(Some(known.method.clone())).attach_to(&self.client);
        let caller = Caller::DirectReply(DirectReply::new(room, kib, wire, stream, counted));
        self.api.group_handle.submit(known.context.clone(), request, caller);
        true
    }

    /// Parses the headers if they belong to a valid KV call.
    fn parse_kv_headers(&self, fields: &Arc<Fields>) -> Option<CachedHead> {
        let path = fields.text(":path").filter(|path| path.starts_with(KEYS) && is_grpc(fields))?;
        let method = self.api.counts.method(path)?;
        let context = self.identify_caller(fields).ok()?;
        Some(CachedHead { fields: Arc::downgrade(fields), method, context, bytes: size(fields) })
    }

    fn identify_caller(&self, fields: &Fields) -> Result<Context, Refusal> {
        let certified = self.user.as_ref().map(|CertifiedUser(name)| name.to_string());
        let mut context = Context { certified, ..grpc::context(fields.iter())? };
        if let Some(admission) = &*self.client.admission.borrow() {
            context = admission.identify(fields.text(":path").unwrap_or_default(), context)?;
        }
        self.client.record_credentials(&context);
        Ok(context)
    }

    /// Spawns a task to handle a request.
    fn spawn_task(&mut self, stream: StreamId, fields: Arc<Fields>, ended: bool) {
        let memory = &self.api.shared.memory.requests;
        let Some(held) = memory.try_hold(STREAM_BYTES + 2 * size(&fields)) else {
            return self.refuse(stream, &fields, Refusal::RequestsFull);
        };
        let wire = self.wire.clone();
        let arriving = self.arriving.clone();
        let body = RequestBody::new(wire, stream, arriving, ended, memory.hold(0));
        if is_grpc(&fields) {
            let method = fields.text(":path").unwrap_or_default();
            let counted = self.api.counts.begin(method).attach_to(&self.client);
            let out = Outgoing::new(self.wire.clone(), stream, counted);
            let context = self.identify_caller(&fields);
            let api = self.api.clone();
            let admission = self.client.admission.borrow().clone();
            spawn_local(grpc::answer(api, admission, context, fields, body, out, held));
        } else {
            let api = self.api.clone();
            let client = self.client.clone();
            let page = serve_page(api, client, self.wire.clone(), stream, fields, body);
            let under_way = self.client.begin_call("HTTP", false);
            spawn_local(async move {
                page.await;
                drop((under_way, held));
            });
        }
    }
}

fn size(fields: &Fields) -> usize {
    fields.iter().map(|(name, value)| name.len() + value.len()).sum()
}

fn is_grpc(fields: &Fields) -> bool {
    fields.get("content-type").is_some_and(|kind| kind.starts_with(b"application/grpc"))
}

/// Answers a plain HTTP request.
async fn serve_page(
    api: Rc<Api>,
    client: Rc<Client>,
    wire: Rc<ConnectionState>,
    stream: StreamId,
    fields: Arc<Fields>,
    body: RequestBody,
) {
    let waker = wire.subscribe(stream);
    let is_head = fields.text(":method") == Some("HEAD");
    let answered = async {
        match request(&fields, body) {
            Ok(request) => pages::answer(api, client.confine(request)).await,
            Err(error) => pages::bad_request(&error),
        }
    };
    tokio::select! {
        biased;
        response = answered => {
            let _ = send(&wire, stream, &waker, response, is_head).await; // the client may have gone
        }
        () = wire.wait_closed(stream, &waker) => {}
    }
    wire.unsubscribe(stream);
}

/// Converts HTTP/2 headers and a body into the request type that `pages` takes.
fn request(fields: &Fields, body: RequestBody) -> hyper::http::Result<HttpRequest<Upload>> {
    let text = |name| fields.text(name).unwrap_or_default();
    let mut request = HttpRequest::builder().method(text(":method")).uri(text(":path"));
    // RFC 9113, 8.3.1: `:authority` replaces the Host header.
    if fields.get("host").is_none() {
        request = request.header(HOST, text(":authority"));
    }
    for (name, value) in fields.iter().filter(|(name, _)| !name.starts_with(b":")) {
        request = request.header(name, value);
    }
    request.body(Upload::Http2(body))
}

async fn send(
    wire: &ConnectionState,
    stream: StreamId,
    waker: &Notify,
    response: HttpResponse<Body>,
    is_head: bool,
) -> Result<(), Disconnected> {
    let (head, body) = response.into_parts();
    let status = head.status.as_str().to_string();
    let mut fields = vec![Field::new(":status", status.as_bytes())];
    fields.extend(
        head.headers.iter().map(|(name, value)| Field::new(name.as_str(), value.as_bytes())),
    );
    wire.output().send_head(stream, &fields, is_head);
    let mut written = match body {
        _ if is_head => return Ok(()),
        Body::Whole(data) => {
            wire.send_data(stream, data.unwrap_or_default(), true);
            return wire.wait_sent(stream, waker).await;
        }
        Body::Stream(written) => written,
    };
    loop {
        let piece = tokio::select! {
            piece = written.next() => piece,
            () = wire.wait_closed(stream, waker) => return Err(Disconnected),
        };
        let Some(piece) = piece else { break };
        wire.output().send_data(stream, piece, false);
        wire.wait_sent(stream, waker).await?;
    }
    wire.output().send_data(stream, Bytes::new(), true);
    Ok(())
}

/// The common name in the client's certificate. It is used as the user name for calls that carry no
/// token.
#[derive(Clone)]
pub(super) struct CertifiedUser(pub(super) Arc<str>);

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use prost::Message;
    use quorate_etcd::grpc::frame;
    use quorate_etcd::http2::{Connection, Limits};
    use quorate_etcd::messages::etcdserverpb::PutRequest;

    use super::super::connection_state::tests::carry;
    use super::super::connections::Connections;
    use super::super::reply_limit::tests::api;
    use super::*;

    /// ZK-20 (applied to etcd): cancelled calls keep running, so they count against the
    /// connection's limit.
    #[test]
    fn cancelled_calls_still_count_toward_the_in_flight_limit() {
        let (api, queue) = api();
        let wire = ConnectionState::new(Duration::MAX, Default::default());
        let connected = Rc::<Connections>::default();
        let connection = connected.register("10.0.0.7:4711".parse().unwrap());
        let mut calls = Calls::new(api, wire.clone(), None, connection.client());
        let limits =
            Limits { streams: 0, stream_window_bytes: 1 << 16, connection_window_bytes: 1 << 16 };
        let mut client = Connection::client(limits);
        let head = [
            Field::new(":method", b"POST"),
            Field::new(":scheme", b"http"),
            Field::new(":path", b"/etcdserverpb.KV/Put"),
            Field::new("content-type", b"application/grpc"),
        ];
        let put = frame(&PutRequest { key: "k".into(), ..Default::default() }.encode_to_vec());
        for _ in 0..UNDER_WAY_MAX + 10 {
            let stream = client.open(&head, false).expect("there is room for a stream");
            client.send_data(stream, put.clone(), true);
            client.reset(stream, ErrorCode::CANCEL);
            carry(&mut client, &mut wire.state());
            loop {
                let Some(event) = wire.state().next_event() else { break };
                calls.take(event);
            }
            carry(&mut wire.state(), &mut client);
        }
        assert_eq!(queue.take().len(), UNDER_WAY_MAX);
    }

    /// Idle streams count against `request_memory_bytes`.
    #[tokio::test]
    async fn idle_streams_beyond_the_request_memory_are_refused_by_name() {
        let (api, _queue) = api();
        let _others =
            api.shared.memory.requests.hold(api.shared.memory.requests.limit() as usize - 100_000);
        let wire = ConnectionState::new(Duration::MAX, Default::default());
        let connection = api.connected.register("10.0.0.7:4711".parse().unwrap());
        let mut calls = Calls::new(api.clone(), wire.clone(), None, connection.client());
        let limits =
            Limits { streams: 0, stream_window_bytes: 1 << 16, connection_window_bytes: 1 << 16 };
        let mut client = Connection::client(limits);
        let head = [
            Field::new(":method", b"POST"),
            Field::new(":scheme", b"http"),
            Field::new(":path", b"/etcdserverpb.Watch/Watch"),
            Field::new("content-type", b"application/grpc"),
        ];
        (0..50).for_each(|_| _ = client.open(&head, false));
        carry(&mut client, &mut wire.state());
        let tasks = tokio::task::LocalSet::new();
        let _inside = tasks.enter();
        while let Some(event) = { wire.state().next_event() } {
            calls.take(event);
        }
        calls.spawn_pending();
        carry(&mut wire.state(), &mut client);
        let refused = std::iter::from_fn(|| client.next_event()).filter(|event| {
            let Event::Head { fields, .. } = event else { return false };
            fields.text("grpc-message") == Some(Refusal::RequestsFull.text())
        });
        assert_eq!((refused.count(), api.shared.memory.requests.refusals()), (27, 27));
    }
}
