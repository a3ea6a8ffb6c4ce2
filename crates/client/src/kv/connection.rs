//! One gRPC connection, without a task of its own. Its owner starts calls and polls for their results.
//!
//! A `Channel` shares a connection among tasks. A load generator uses it directly, because it
//! shares cores with the servers and must use little CPU time.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use prost::Message;
use quorate_etcd::Code;
use quorate_etcd::grpc::{Status, Unframer, frame, only_message, unescape};
use quorate_etcd::http2::{Event, Field, FieldList, Fields, Limits, StreamId};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::CallError;
use crate::Tls;
use crate::stream::Stream;

/// The maximum size of a received message.
pub(super) const MESSAGE_BYTES_MAX: usize = 1 << 30;
pub(super) const LIMITS: Limits =
    Limits { streams: 0, stream_window_bytes: 2 << 20, connection_window_bytes: 16 << 20 };
/// The size of each read.
const READ_BYTES: usize = 64 << 10;

thread_local! {
    static READ: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES].into());
}

/// An event received on a call's stream.
#[derive(Debug)]
pub enum StreamEvent {
    /// A message.
    Message(StreamId, Bytes),
    /// The end of the call, with its status.
    End(StreamId, Result<(), CallError>),
}

/// A connection to one server. It does not retry calls or reconnect.
pub struct Connection {
    stream: Stream,
    pub(super) http: quorate_etcd::http2::Connection,
    authority: String,
    /// Request headers, cached per method.
    heads: Vec<(&'static str, &'static [Field<'static>])>,
    /// Partly received messages.
    partial: BTreeMap<StreamId, Unframer>,
    arrived: VecDeque<StreamEvent>,
}

impl Connection {
    /// Connects to `HOST:PORT`, and waits for the server's settings to learn its limits. `tls` must
    /// be [speaking](Tls::speaking) `h2`.
    pub async fn connect(address: &str, tls: Option<Tls>) -> io::Result<Self> {
        let mut connection = Self::dial(address, tls).await?;
        connection.exchange().await?;
        Ok(connection)
    }

    pub(super) async fn dial(address: &str, tls: Option<Tls>) -> io::Result<Self> {
        Ok(Self {
            stream: Stream::dial(address.to_owned(), tls).await?,
            http: quorate_etcd::http2::Connection::client(LIMITS),
            authority: address.to_owned(),
            heads: Vec::new(),
            partial: BTreeMap::new(),
            arrived: VecDeque::new(),
        })
    }

    /// Starts a call and sends its first message. Returns `None` if the server accepts no more
    /// concurrent calls.
    ///
    /// The headers of each method are leaked once per connection, so that their encoding can be cached.
    pub fn begin(
        &mut self,
        method: &'static str,
        message: &impl Message,
        last: bool,
    ) -> Option<StreamId> {
        let head = FieldList::Fixed(self.fixed_head(method));
        let stream = self.http.open(head, false)?;
        self.http.send_data(stream, frame(&message.encode_to_vec()), last);
        Some(stream)
    }

    fn fixed_head(&mut self, method: &'static str) -> &'static [Field<'static>] {
        if let Some((_, head)) = self.heads.iter().find(|(known, _)| *known == method) {
            return head;
        }
        let head = head(&self.stream, self.authority.clone().leak(), method).leak();
        self.heads.push((method, head));
        head
    }

    /// Starts a call with metadata.
    pub(super) fn open(&mut self, method: &str, metadata: &[(&str, String)]) -> Option<StreamId> {
        let mut head = head(&self.stream, &self.authority, method);
        head.extend(metadata.iter().map(|(name, value)| Field::once(name, value.as_bytes())));
        self.http.open(&head, false)
    }

    /// Sends pending output and waits for the next event. Cancel-safe.
    pub async fn next(&mut self) -> io::Result<StreamEvent> {
        loop {
            if let Some(event) = self.try_next()? {
                return Ok(event);
            }
            self.exchange().await?;
        }
    }

    /// Returns the next event if one has already arrived.
    pub fn try_next(&mut self) -> io::Result<Option<StreamEvent>> {
        while self.arrived.is_empty()
            && let Some(event) = self.http.next_event()
        {
            if let Event::Data { stream, data, .. } = &event {
                self.unframe(*stream, data).map_err(io::Error::other)?;
            }
            if let Some((stream, outcome)) = outcome(&event) {
                self.partial.remove(&stream);
                self.arrived.push_back(StreamEvent::End(stream, outcome));
            }
        }
        Ok(self.arrived.pop_front())
    }

    fn unframe(&mut self, stream: StreamId, data: &Bytes) -> Result<(), Status> {
        self.http.taken(stream, data.len());
        if self.partial.is_empty()
            && let Some(message) = only_message(data)
        {
            self.arrived.push_back(StreamEvent::Message(stream, message));
            return Ok(());
        }
        let partial =
            self.partial.entry(stream).or_insert_with(|| Unframer::new(MESSAGE_BYTES_MAX));
        partial.push(data);
        while let Some(message) = partial.next_message()? {
            self.arrived.push_back(StreamEvent::Message(stream, message));
        }
        if partial.is_empty() {
            self.partial.remove(&stream);
        }
        Ok(())
    }

    /// Writes pending output, and waits until data has arrived.
    fn exchange(&mut self) -> impl Future<Output = io::Result<()>> {
        poll_fn(|context| {
            self.send(context)?;
            self.poll_receive(context)
        })
    }

    /// Writes as much as the socket accepts. The task is woken when it accepts more.
    pub(super) fn send(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        while !self.http.pending().is_empty() {
            match Pin::new(&mut self.stream).poll_write(context, self.http.pending())? {
                Poll::Ready(bytes) => self.http.wrote(bytes),
                Poll::Pending => break,
            }
        }
        // The next poll flushes any data left in the TLS buffer.
        let _ = Pin::new(&mut self.stream).poll_flush(context)?;
        Ok(())
    }

    /// Reads from the socket once.
    pub(super) fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        READ.with_borrow_mut(|buffer| {
            let mut buffer = ReadBuf::new(buffer);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
            if buffer.filled().is_empty() {
                let closed = "the server closed the connection";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::UnexpectedEof, closed)));
            }
            self.http.receive(buffer.filled());
            Poll::Ready(self.http.is_over().map_or(Ok(()), |why| Err(io::Error::other(why))))
        })
    }
}

fn head<'a>(stream: &Stream, authority: &'a str, method: &'a str) -> Vec<Field<'a>> {
    let scheme = if matches!(stream, Stream::Tls(_)) { "https" } else { "http" };
    vec![
        Field::new(":method", b"POST"),
        Field::new(":scheme", scheme.as_bytes()),
        Field::new(":path", method.as_bytes()),
        Field::new(":authority", authority.as_bytes()),
        Field::new("content-type", b"application/grpc"),
        Field::new("te", b"trailers"),
    ]
}

/// If the event ends a call, returns its stream and its status.
pub(super) fn outcome(event: &Event) -> Option<(StreamId, Result<(), CallError>)> {
    match event {
        Event::Head { stream, fields, end: true } | Event::Trailers { stream, fields } => {
            Some((*stream, status(fields)))
        }
        Event::Data { stream, end: true, .. } => Some((*stream, status(&Fields::default()))),
        Event::Reset { stream, code } => {
            let cause = format!("the server ended the call (code {})", code.0);
            Some((*stream, Err(CallError::Lost(cause))))
        }
        _ => None,
    }
}

/// Extracts the gRPC status from a call's last header block.
pub(super) fn status(fields: &Fields) -> Result<(), CallError> {
    let Some(code) = fields.text("grpc-status") else {
        return Err(CallError::Lost(match fields.text(":status") {
            None | Some("200") => "the stream ended without a status".to_owned(),
            Some(status) => format!("the server answers with HTTP status {status}"),
        }));
    };
    match code.parse().unwrap_or(Code::Unknown as u8) {
        0 => Ok(()),
        code => {
            let message = unescape(fields.text("grpc-message").unwrap_or_default());
            Err(CallError::Refused(Status::new(Code::from_number(code), message)))
        }
    }
}
