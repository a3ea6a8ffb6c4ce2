//! Serves the gateway's streaming calls over WebSockets (RFC 6455). Each WebSocket message carries
//! one JSON message.
//!
//! As in etcd, unary calls are also supported, and use the first message as their request. Framing
//! is handled by `tungstenite`.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use hyper::header::{
    AUTHORIZATION, CONNECTION, COOKIE, HOST, HeaderMap, HeaderName, HeaderValue, ORIGIN,
    SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION,
    UPGRADE, USER_AGENT,
};
use hyper::{Method, Request, Response, StatusCode};
use quorate_etcd::grpc::unescape;
use ring::digest;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message, Utf8Bytes};

use super::api::Api;
use super::body::Body;
use super::connections::Client;
use super::gateway;
use super::upload::Upload;

/// The GUID that is appended to the client's key during the handshake (RFC 6455, section 1.3).
const ACCEPT_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const VERSION: &str = "13";
/// Browsers cannot set WebSocket headers, so they pass a token as the subprotocol list `Bearer, TOKEN`.
const BEARER: &str = "Bearer";
/// Browsers can also pass the token in this cookie.
const TOKEN_COOKIE: &str = "token=";
/// The read buffer is small because there can be thousands of connections.
const READ_BYTES: usize = 4096;
/// How long to wait for the client's close frame.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// An accepted WebSocket handshake.
pub(super) struct Upgrade {
    method: &'static str,
    headers: HeaderMap,
}

/// Accepts the request if it is a WebSocket handshake for a gateway path.
pub(super) fn upgrade<B>(request: &Request<B>) -> Option<(Upgrade, Response<Body>)> {
    let headers = request.headers();
    let method = gateway::method(&unescape(request.uri().path()))?;
    let key = headers.get(SEC_WEBSOCKET_KEY)?;
    let is_known = headers.get(SEC_WEBSOCKET_VERSION).is_some_and(|version| version == VERSION);
    if request.method() != Method::GET || !is_known || !is_wanted(headers) {
        return None;
    }
    let mut response = Response::new(Body::Whole(None));
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let answers = response.headers_mut();
    answers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    answers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    answers.insert(SEC_WEBSOCKET_ACCEPT, accept_key(key));
    let mut headers = headers.clone();
    if let Some(token) = bearer(&headers) {
        answers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
        headers.insert(AUTHORIZATION, token);
    }
    if let Some(token) = cookie(&headers) {
        headers.insert(AUTHORIZATION, token);
    }
    Some((Upgrade { method, headers }, response))
}

fn is_wanted(headers: &HeaderMap) -> bool {
    has_word(headers, &CONNECTION, "upgrade") && has_word(headers, &UPGRADE, "websocket")
}

/// Whether a WebSocket handshake comes from a client library rather than a browser. Libraries send
/// the server's own name as the origin. They are exempt from the cross-site check, which is needed
/// only for browsers.
pub(super) fn is_from_client_library(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let origin = text(ORIGIN).split("//").last().unwrap_or_default();
    is_wanted(headers) && origin == text(HOST) && !text(USER_AGENT).contains("Mozilla/")
}

fn has_word(headers: &HeaderMap, name: &HeaderName, word: &str) -> bool {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|found| found.trim().eq_ignore_ascii_case(word))
}

fn accept_key(key: &HeaderValue) -> HeaderValue {
    let text = [key.as_bytes(), ACCEPT_GUID.as_bytes()].concat();
    let hash = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &text);
    HeaderValue::try_from(BASE64_STANDARD.encode(hash)).expect("base64 is visible ASCII")
}

/// Extracts the bearer token from the subprotocol list.
fn bearer(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocols = headers.get(SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?;
    let token = protocols.strip_prefix(BEARER)?.trim_start_matches([',', ' ']);
    HeaderValue::from_str(token).ok()
}

fn cookie(headers: &HeaderMap) -> Option<HeaderValue> {
    let cookies = headers.get(COOKIE)?.to_str().ok()?;
    let token = cookies.split(';').find_map(|cookie| cookie.trim().strip_prefix(TOKEN_COOKIE))?;
    HeaderValue::from_str(token).ok()
}

/// Serves a call until either side closes. `rest` holds the bytes read after the handshake.
pub(super) async fn serve<S>(
    api: Rc<Api>,
    client: &Rc<Client>,
    upgrade: Upgrade,
    stream: S,
    rest: Bytes,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let _call = client.begin_call("WebSocket", true);
    let (pieces, upload) = mpsc::channel(1);
    let mut request = client.confine(Request::new(Upload::WebSocket(upload)));
    *request.headers_mut() = upgrade.headers;
    let message_bytes_max = Some(match gateway::check_user(&request) {
        Ok(()) => gateway::text_bytes_max(&api),
        Err(_) => super::admission::ANONYMOUS_BYTES_MAX,
    });
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BYTES)
        .write_buffer_size(0)
        .max_message_size(message_bytes_max)
        .max_frame_size(message_bytes_max);
    let socket =
        WebSocketStream::from_partially_read(stream, rest.to_vec(), Role::Server, Some(config));
    let (mut sink, source) = socket.await.split();
    let mut reading = pin!(read_messages(source, client, pieces));
    let sending = async {
        let response = gateway::answer(api, upgrade.method, request).await;
        send_chunks(&mut sink, response.into_body()).await?;
        sink.close().await
    };
    let sent = tokio::select! {
        biased;
        sent = sending => sent,
        () = &mut reading => return, // the client has gone
    };
    if sent.is_ok() {
        // Drain the input first. Closing a socket that has unread input resets the connection, and
        // the client could lose the last message.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, reading).await;
    }
}

/// Forwards the client's messages until it disconnects.
async fn read_messages<S>(
    mut source: SplitStream<WebSocketStream<S>>,
    client: &Client,
    pieces: mpsc::Sender<Bytes>,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    while let Some(Ok(message)) = source.next().await {
        // A ping can arrive in the middle of a message.
        if message.is_text() || message.is_binary() {
            client.record_activity();
            // Append a newline, so that JSON tokens from consecutive messages cannot run together.
            let line = [&message.into_data()[..], b"\n"].concat();
            let _ = pieces.send(line.into()).await; // the call may have ended
        }
    }
}

/// Sends each chunk of the response as a WebSocket message.
async fn send_chunks<S>(
    sink: &mut SplitSink<WebSocketStream<S>, Message>,
    answer: Body,
) -> Result<(), Error>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut written = match answer {
        Body::Whole(text) => return sink.send(as_text(text.unwrap_or_default())?).await,
        Body::Stream(written) => written,
    };
    while let Some(line) = written.next().await {
        sink.send(as_text(line)?).await?;
    }
    Ok(())
}

fn as_text(line: Bytes) -> Result<Message, Error> {
    let text = line.strip_suffix(b"\n").map_or(line.len(), <[u8]>::len);
    let text = Utf8Bytes::try_from(line.slice(..text));
    text.map(Message::Text).map_err(|error| Error::Utf8(error.to_string()))
}
