//! Serves an HTTP/1.1 connection, which may be upgraded to a WebSocket.
//!
//! If a client half-closes the connection after sending its request, as `nc -N` does, it still gets
//! the response. However, a half-close cancels calls that can wait indefinitely (watches, locks and
//! campaigns), because the client has probably disconnected.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use quorate_etcd::grpc::Status;
use quorate_etcd::{Code, Held, Refusal};
use quorate_runtime::net::http::{self, HttpOptions};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::Notify;

use super::api::Api;
use super::body::Body;
use super::connections::Client;
use super::stopping::OpenResponse;
use super::upload::Upload;
use super::websocket::{self, Upgrade};
use super::{gateway, pages};

/// A connection may buffer this much of an incomplete message without counting it.
const UNCOUNTED_BYTES: usize = 16 << 10;
/// The size of hyper's read buffer. Request bodies are counted as they leave it.
const HEAD_BYTES_MAX: usize = 408 << 10;

/// Serves a connection until it ends. `first` holds the bytes already read from it.
pub(super) async fn serve<S>(api: Rc<Api>, client: Rc<Client>, first: Bytes, stream: S)
where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let answering = Rc::<ResponseTracker>::default();
    let upgrade = RefCell::<Option<Upgrade>>::default();
    let input = Input {
        client: client.clone(),
        held: api.shared.memory.requests.hold(0),
        max: HEAD_BYTES_MAX,
    };
    let socket = Socket { first, stream, answering: answering.clone(), has_ended: false, input };
    let service = service_fn(|request: Request<Incoming>| {
        // Mark the response as in progress now, because the next read from the socket may already
        // return EOF.
        let has_length = request.body().size_hint().exact().is_some();
        let may_wait = gateway::may_wait(request.uri().path(), has_length);
        let answered = (!may_wait).then(|| answering.begin());
        let response = answer(&api, &client, answered, &upgrade, request);
        async { Ok::<_, Infallible>(response.await) }
    });
    // As in etcd, there is no idle timeout. Closing a pooled connection would make the client's
    // next call fail.
    let options = HttpOptions { eof_cancels: true, ..HttpOptions::default() };
    let served = http::serve(socket, options, service).without_shutdown().await;
    let (mut socket, rest) = match served {
        Ok(parts) => (parts.io.into_inner(), parts.read_buf),
        Err(error) => return tracing::debug!(%error, "an etcd client's connection ended"),
    };
    match upgrade.take() {
        Some(upgrade) => {
            socket.input.max = usize::MAX;
            websocket::serve(api, &client, upgrade, socket, rest).await;
        }
        None => drop(socket.shutdown().await), // the client may have gone
    }
}

async fn answer(
    api: &Rc<Api>,
    client: &Rc<Client>,
    answered: Option<ResponseGuard>,
    upgrade: &RefCell<Option<Upgrade>>,
    request: Request<Incoming>,
) -> Response<Answer> {
    client.record_activity();
    let _call = client.begin_call("HTTP", false);
    let (head, body) = request.into_parts();
    let open = api.stopping.open_response();
    let upload = match &answered {
        // Do not buffer the body of an unauthenticated client. The gateway reads it later, and only if it
        // is a short login request.
        Some(answered) if !client.is_unauthenticated() => {
            answered.whole(Upload::Http1(body), api).await
        }
        _ => Ok(Upload::Http1(body)),
    };
    let response = match upload {
        Ok(upload) => {
            respond(api, upgrade, client.confine(Request::from_parts(head, upload))).await
        }
        Err(status) => gateway::refused(&status),
    };
    response.map(|body| Answer { body, _answered: answered, _open: open })
}

async fn respond(
    api: &Rc<Api>,
    upgrade: &RefCell<Option<Upgrade>>,
    request: Request<Upload>,
) -> Response<Body> {
    if let Some(response) = pages::early(api, &request) {
        return response;
    }
    let Some((accepted, response)) = websocket::upgrade(&request) else {
        return pages::route(api.clone(), request).await;
    };
    upgrade.replace(Some(accepted));
    response
}

/// Tracks the response in progress. EOF is hidden from hyper until that response is sent.
#[derive(Default)]
struct ResponseTracker {
    is_under_way: Cell<bool>,
    /// Whether the response is complete and will be sent by the next flush.
    is_leaving: Cell<bool>,
    /// Wakes the reader once a delayed EOF can be delivered.
    reader: RefCell<Option<Waker>>,
    /// Notified when the client half-closes.
    ended: Notify,
}

impl ResponseTracker {
    fn begin(self: &Rc<Self>) -> ResponseGuard {
        self.is_under_way.set(true);
        ResponseGuard(self.clone())
    }

    /// Delivers any delayed EOF to the reader if this flush completed the response.
    fn record_flush(&self) {
        if self.is_leaving.take() {
            self.is_under_way.set(false);
            if let Some(reader) = self.reader.take() {
                reader.wake();
            }
        }
    }
}

/// Marks the response as complete when dropped.
struct ResponseGuard(Rc<ResponseTracker>);

impl ResponseGuard {
    /// Reads the whole request body. Fails if the client half-closes first.
    async fn whole(&self, upload: Upload, api: &Api) -> Result<Upload, Status> {
        tokio::select! {
            biased;
            whole = upload.whole(gateway::text_bytes_max(api), &api.shared.memory.requests) => Ok(whole?.into()),
            () = self.0.ended.notified() => Err(Status::new(Code::InvalidArgument, "unexpected EOF")),
        }
    }
}

impl Drop for ResponseGuard {
    fn drop(&mut self) {
        self.0.is_leaving.set(true);
    }
}

struct Answer {
    body: Body,
    _answered: Option<ResponseGuard>,
    _open: OpenResponse,
}

impl http_body::Body for Answer {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A wrapper around the client's stream. It replays the bytes that were already read, and delays
/// EOF while a response is in progress.
struct Socket<S> {
    first: Bytes,
    stream: S,
    answering: Rc<ResponseTracker>,
    has_ended: bool,
    input: Input,
}

/// Charges the read buffer of hyper or of a WebSocket to the request memory budget. The buffer grows with
/// the largest message, and does not shrink.
struct Input {
    client: Rc<Client>,
    held: Held,
    max: usize,
}

impl Input {
    /// Charges the bytes of one read. A request body is charged by its handler instead, which can answer
    /// with an error if there is no memory.
    fn add(&mut self, bytes: usize, is_body: bool) -> io::Result<()> {
        if is_body {
            return Ok(());
        }
        let buffered = self.client.add_input(bytes).min(self.max).saturating_sub(UNCOUNTED_BYTES);
        if buffered <= self.held.bytes() || self.held.try_resize(buffered) {
            return Ok(());
        }
        Err(io::Error::other(Refusal::RequestsFull))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.first.is_empty() {
            let now = self.first.len().min(buffer.remaining());
            buffer.put_slice(&self.first.split_to(now));
            return Poll::Ready(Ok(()));
        }
        if !self.has_ended {
            let before = buffer.filled().len();
            match ready!(Pin::new(&mut self.stream).poll_read(context, buffer)) {
                // Treat this as a normal EOF, because many TLS clients close without sending
                // close_notify. HTTP's framing still detects a truncated request.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
                read => read?,
            }
            self.has_ended = buffer.filled().len() == before;
            let is_body = self.answering.is_under_way.get();
            self.input.add(buffer.filled().len() - before, is_body)?;
        }
        if self.has_ended && self.answering.is_under_way.get() {
            self.answering.reader.replace(Some(context.waker().clone()));
            self.answering.ended.notify_one();
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.answering.record_flush();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use quorate_runtime::threads::tasks::spawn_local;
    use tokio::io::AsyncReadExt;
    use tokio::task::{LocalSet, yield_now};

    use super::super::reply_limit::tests::api;
    use super::*;

    /// The different ways in which a client can half-close a connection.
    #[derive(Clone, Copy, Debug)]
    enum HalfClose {
        Tcp,
        TlsWithoutCloseNotify,
    }

    impl AsyncRead for HalfClose {
        fn poll_read(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            Poll::Ready(match *self {
                Self::Tcp => Ok(()),
                Self::TlsWithoutCloseNotify => Err(io::ErrorKind::UnexpectedEof.into()),
            })
        }
    }

    /// Makes a call, half-closes the connection before the store replies, and returns the response.
    async fn response(path: &str, end: HalfClose) -> String {
        let (api, queue) = api();
        let connection = api.connected.register("10.0.0.7:4711".parse().unwrap());
        let (mut client, writer) = tokio::io::duplex(4096);
        let request = format!("POST /v3/{path} HTTP/1.1\r\nContent-Length: 2\r\n\r\n{{}}");
        let socket = tokio::io::join(end, writer);
        let served = spawn_local(serve(api, connection.client(), request.into(), socket));
        while !served.is_finished() {
            yield_now().await;
            drop(queue.take()); // ends each call as if the node had stopped
        }
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    }

    /// KV-8: when the node stops, a call that waits gets an error and a complete response.
    #[tokio::test]
    async fn a_graceful_shutdown_ends_waiting_calls_with_an_error() {
        async fn response(path: &str, body: &str) -> String {
            let (api, _queue) = api();
            let connection = api.connected.register("10.0.0.7:4711".parse().unwrap());
            let (mut client, socket) = tokio::io::duplex(4096);
            let request =
                format!("POST /v3/{path} HTTP/1.1\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            let served =
                spawn_local(serve(api.clone(), connection.client(), request.into(), socket));
            while !api.stopping.has_open_responses() {
                yield_now().await;
            }
            api.stopping.stop();
            api.http2_connections.flush(&api.stopping).await;
            served.abort();
            let mut response = String::new();
            client.read_to_string(&mut response).await.unwrap();
            response
        }
        for (path, body) in [
            ("watch", r#"{"create_request":{"key":"YQ=="}}"#),
            ("lease/keepalive", r#"{"ID":1}"#),
            ("lock/lock", r#"{"name":"YQ==","lease":1}"#),
            ("election/campaign", r#"{"name":"YQ==","lease":1}"#),
            ("election/observe", r#"{"name":"YQ=="}"#),
        ] {
            let response = LocalSet::new().run_until(response(path, body)).await;
            assert!(
                response.ends_with(r#""message":"etcdserver: server stopped"}"#),
                "{path}: {response:?}"
            );
        }
    }

    /// KV-8: after a half-close, calls are still answered unless they can wait indefinitely.
    #[tokio::test]
    async fn a_half_close_cancels_only_calls_that_can_wait_indefinitely() {
        let finite =
            ["kv/put", "lock/unlock", "election/leader", "lease/keepalive", "maintenance/snapshot"];
        let waiting = ["lock/lock", "election/campaign", "election/observe", "watch"];
        for end in [HalfClose::Tcp, HalfClose::TlsWithoutCloseNotify] {
            for path in finite.iter().chain(&waiting) {
                let response = LocalSet::new().run_until(response(path, end)).await;
                assert_eq!(
                    response.starts_with("HTTP/1.1 "),
                    finite.contains(path),
                    "{path}, {end:?}: {response:?}"
                );
            }
        }
    }
}
