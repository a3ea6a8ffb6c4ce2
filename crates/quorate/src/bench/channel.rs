//! A minimal gRPC client. It must use little CPU time, because the load generator shares cores with
//! the servers.
//!
//! Each channel wraps a single connection. The caller starts calls and polls for their results, so
//! no background tasks or queues are needed.
//!
//! Unlike the Clerk in the client library, this client does not retry calls or fail over.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use prost::Message;
use quorate_client::Stream;
use quorate_etcd::grpc::{Unframer, frame, only_message, unescape};
use quorate_http2::{Connection, Event, Field, FieldList, Fields, Limits, StreamId};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::servers::Endpoints;

const MESSAGE_BYTES_MAX: usize = 64 << 20;
const LIMITS: Limits =
    Limits { streams: 0, stream_window_bytes: 1 << 20, connection_window_bytes: 16 << 20 };
/// The size of each read.
const READ_BYTES: usize = 64 << 10;

thread_local! {
    static READ: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES].into());
}

/// An event received on a call's stream.
#[derive(Debug)]
pub(super) enum StreamEvent {
    /// A message.
    Message(StreamId, Bytes),
    /// The end of the call, with its status.
    End(StreamId, Result<(), String>),
}

/// One connection.
pub(super) struct Channel {
    stream: Stream,
    http: Connection,
    scheme: &'static str,
    authority: &'static str,
    /// Request headers, cached per method. They are deliberately leaked, because they are needed
    /// until the process exits.
    heads: Vec<(&'static str, &'static [Field<'static>])>,
    /// Partly received messages.
    partial: BTreeMap<StreamId, Unframer>,
}

impl Channel {
    /// Connects a client to its assigned server.
    pub(super) async fn connect(servers: &Endpoints, client: usize) -> io::Result<Self> {
        let stream = servers.dial(client).await?;
        let scheme = if servers.tls.is_some() { "https" } else { "http" };
        let (http, authority) = (Connection::client(LIMITS), servers.address(client).to_string());
        let (authority, heads) = (authority.leak(), Vec::new());
        let mut channel = Self { stream, http, scheme, authority, heads, partial: BTreeMap::new() };
        // Wait for the server's HTTP/2 settings to learn its limits.
        poll_fn(|context| channel.exchange(context)).await?;
        Ok(channel)
    }

    /// Starts a call and sends its first message. Returns `None` if the server's limit on
    /// concurrent streams has been reached.
    pub(super) fn begin(
        &mut self,
        method: &'static str,
        message: &impl Message,
        last: bool,
    ) -> Option<StreamId> {
        let head = FieldList::Fixed(self.head(method));
        let stream = self.http.open(head, false)?;
        self.http.send_data(stream, frame(&message.encode_to_vec()), last);
        Some(stream)
    }

    fn head(&mut self, method: &'static str) -> &'static [Field<'static>] {
        if let Some((_, head)) = self.heads.iter().find(|(known, _)| *known == method) {
            return head;
        }
        let head = Box::leak(Box::new([
            Field::new(":method", b"POST"),
            Field::new(":scheme", self.scheme.as_bytes()),
            Field::new(":path", method.as_bytes()),
            Field::new(":authority", self.authority.as_bytes()),
            Field::new("content-type", b"application/grpc"),
            Field::new("te", b"trailers"),
        ]));
        self.heads.push((method, head));
        head
    }

    /// Sends pending output and waits for the next event. Cancel-safe.
    pub(super) async fn next(&mut self) -> io::Result<StreamEvent> {
        loop {
            if let Some(came) = self.at_hand()? {
                return Ok(came);
            }
            poll_fn(|context| self.exchange(context)).await?;
        }
    }

    /// Returns the next event if one has already arrived.
    pub(super) fn at_hand(&mut self) -> io::Result<Option<StreamEvent>> {
        while let Some(event) = self.http.next_event() {
            let came = match event {
                Event::Head { stream, fields, end } => {
                    end.then(|| StreamEvent::End(stream, outcome(&fields)))
                }
                Event::Trailers { stream, fields } => {
                    Some(StreamEvent::End(stream, outcome(&fields)))
                }
                Event::Reset { stream, code } => Some(StreamEvent::End(
                    stream,
                    Err(format!("the server ended the call (code {})", code.0)),
                )),
                Event::Data { stream, data, .. } => {
                    self.data(stream, &data)?.map(|message| StreamEvent::Message(stream, message))
                }
                Event::Room { .. } | Event::GoAway { .. } => None,
            };
            if let Some(StreamEvent::End(stream, _)) = &came {
                self.partial.remove(stream);
            }
            if came.is_some() {
                return Ok(came);
            }
        }
        Ok(None)
    }

    /// Decodes at most one message from a DATA frame. This is sufficient because servers send each
    /// message in a separate frame.
    fn data(&mut self, stream: StreamId, data: &Bytes) -> io::Result<Option<Bytes>> {
        self.http.taken(stream, data.len());
        if self.partial.is_empty()
            && let Some(message) = only_message(data)
        {
            return Ok(Some(message));
        }
        let partial =
            self.partial.entry(stream).or_insert_with(|| Unframer::new(MESSAGE_BYTES_MAX));
        partial.push(data);
        let message = partial.next_message().map_err(io::Error::other)?;
        if partial.is_empty() {
            self.partial.remove(&stream);
        }
        Ok(message)
    }

    /// Makes a unary call. No other call may use the channel until this one completes.
    pub(super) async fn call(
        &mut self,
        method: &'static str,
        request: &impl Message,
    ) -> io::Result<Bytes> {
        let full = || io::Error::other("the server accepts no calls");
        let own = self.begin(method, request, true).ok_or_else(full)?;
        let mut answer = None;
        loop {
            match self.next().await? {
                StreamEvent::Message(stream, message) if stream == own => answer = Some(message),
                StreamEvent::End(stream, outcome) if stream == own => {
                    outcome.map_err(io::Error::other)?;
                    return answer.ok_or_else(|| io::Error::other("no answer"));
                }
                _ => {} // from a cancelled call
            }
        }
    }

    /// Writes pending output and then reads from the socket. Returns `Ready` once data has arrived.
    fn exchange(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.http.pending().is_empty() {
            match Pin::new(&mut self.stream).poll_write(context, self.http.pending())? {
                Poll::Ready(bytes) => self.http.wrote(bytes),
                Poll::Pending => break,
            }
        }
        // The next poll flushes any data left in the TLS buffer.
        let _ = Pin::new(&mut self.stream).poll_flush(context)?;
        if let Some(why) = self.http.is_over() {
            return Poll::Ready(Err(io::Error::other(why)));
        }
        READ.with_borrow_mut(|buffer| {
            let mut buffer = ReadBuf::new(buffer);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
            if buffer.filled().is_empty() {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            self.http.receive(buffer.filled());
            Poll::Ready(Ok(()))
        })
    }
}

/// Extracts the gRPC status from a call's trailers.
fn outcome(fields: &Fields) -> Result<(), String> {
    match fields.text("grpc-status") {
        Some("0") => Ok(()),
        Some(code) => {
            let why = unescape(fields.text("grpc-message").unwrap_or_default());
            Err(format!("refused: {why} (code {code})"))
        }
        None => Err("the call ended without a status".to_string()),
    }
}
