//! One request to a node's admin port. This module decides whether a request that has failed was not
//! sent, was refused, or has an unknown outcome.

use std::cell::Cell;
use std::fmt;
use std::io::{self, ErrorKind, Read};
use std::time::Duration;

use http::uri::PathAndQuery;
use quorate_client::is_distrust;
use quorate_contracts::admin::{Call, Effect, ErrorCode, ErrorReply, Request};
use quorate_http1::{Client, Head, Response, SendError, Server, is_malformed};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::admin::{self, Address};
use crate::failure::{Failure, Kind};
use crate::waiting::announce_if_slow;

const TIMEOUT: Duration = Duration::from_secs(30);
/// The usual advice after a refusal.
pub const UNCHANGED: &str = "nothing was changed";
const SEE_CREDENTIALS: &str = "see `quorate help credentials`";

/// Gives a call its body.
pub trait WithJson<R, B> {
    /// Encodes the body as JSON.
    fn json(self, body: &B) -> Call<R>;
}

impl<R, B: Serialize> WithJson<R, B> for Call<R, B> {
    fn json(self, body: &B) -> Call<R> {
        self.body(serde_json::to_vec(body).expect("a request's body is valid JSON"))
    }
}

/// Why a request has failed.
#[derive(Clone, Debug)]
pub struct RequestError {
    /// `Unreachable` or `Refused` if nothing has changed, and otherwise `Unknown`.
    pub kind: Kind,
    /// The status, if the node has answered with an error.
    pub status: Option<u16>,
    /// That error's code.
    pub code: Option<ErrorCode>,
    /// Whether the request may have reached a node.
    pub is_sent: bool,
    /// Whether one side rejects the other's credentials.
    pub is_failed_login: bool,
    io_kind: ErrorKind,
    cause: String,
}

impl fmt::Display for RequestError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.cause)
    }
}

impl From<RequestError> for io::Error {
    fn from(error: RequestError) -> Self {
        Self::new(error.io_kind, error.cause)
    }
}

/// The outcome of a request that reached the node but got no usable reply.
fn without_reply(request: &Request) -> Kind {
    if request.route.effect == Effect::Change { Kind::Unknown } else { Kind::Unreachable }
}

impl RequestError {
    fn of_reply(request: &Request, status: u16, body: &[u8]) -> Self {
        let reply = match serde_json::from_slice(body) {
            Ok(reply) => reply,
            Err(_) => {
                let text = String::from_utf8_lossy(body);
                let error = format!("HTTP status {status} {:.200}", text.trim());
                ErrorReply { error, ..ErrorReply::default() }
            }
        };
        let kind = match (status, reply.exact_status) {
            (504, _) | (500.., None) => without_reply(request),
            (503, _) => Kind::Unreachable,
            _ => Kind::Refused,
        };
        let is_failed_login = matches!(status, 401 | 403);
        let io_kind = if is_failed_login { ErrorKind::PermissionDenied } else { ErrorKind::Other };
        let code = reply.error_code;
        let cause = reply.error;
        Self { kind, status: Some(status), code, is_sent: true, is_failed_login, io_kind, cause }
    }

    /// The connection has failed, or the reply cannot be read.
    pub fn of_io(via: &Address, request: &Request, is_written: bool, error: &io::Error) -> Self {
        let cause = match admin::is_timeout(error) && error.get_ref().is_none() {
            true => format!("{via}: it did not answer in time"),
            false => format!("{via}: {error}"),
        };
        // A port with TLS answers plain HTTP with an alert, and executes nothing.
        let is_other_protocol = is_malformed(error) && !admin::speaks_tls();
        let is_failed_login = is_distrust(error);
        let is_sent = is_written && !is_other_protocol && !is_failed_login;
        let kind = if is_sent { without_reply(request) } else { Kind::Unreachable };
        let io_kind = error.kind();
        Self { kind, status: None, code: None, is_sent, is_failed_login, io_kind, cause }
    }

    /// Combines this error with that of an earlier attempt. If the earlier attempt may have taken effect, the
    /// outcome stays unknown even if this one was refused.
    pub fn after(self, earlier: Option<&Self>) -> Self {
        let is_unknown = earlier.is_some_and(|it| it.kind == Kind::Unknown);
        Self { kind: if is_unknown { Kind::Unknown } else { self.kind }, ..self }
    }

    /// Whether another node, or a later attempt, may succeed. A worker answers with 421.
    pub fn is_transient(&self) -> bool {
        matches!(self.status, None | Some(421 | 500..))
    }

    /// Adds the node's address to the cause. An error without an HTTP status already includes it.
    pub fn naming(self, via: &Address) -> Self {
        if self.status.is_some() { Self { cause: format!("{via}: {self}"), ..self } } else { self }
    }

    /// The command's failure. `help` is the advice after a refusal, and `check` is the command that
    /// shows whether a change has been made.
    pub fn explain(&self, what: &str, help: &str, check: &str) -> Failure {
        let help = match self.kind {
            Kind::Unknown => format!("the change may have taken effect: check with `{check}`"),
            _ if self.is_failed_login => SEE_CREDENTIALS.into(),
            Kind::Refused => help.into(),
            _ => "see `quorate status`".into(),
        };
        Failure::new(self.kind, what, self, help).with_failed_login(self.is_failed_login)
    }
}

/// Sends a call once. `check` is the command that shows whether a change has been made.
pub fn ask<R: DeserializeOwned>(
    via: &Address,
    what: &str,
    call: Call<R>,
    check: &str,
) -> Result<R, Failure> {
    send(via, &call, TIMEOUT).map_err(|error| error.explain(what, UNCHANGED, check))
}

/// Sends a call once, and decodes its reply.
pub fn send<R: DeserializeOwned>(
    via: &Address,
    call: &Call<R>,
    timeout: Duration,
) -> Result<R, RequestError> {
    decode(via, call, &fetch(via, &call.request, timeout)?)
}

/// Decodes a reply. A reply that cannot be decoded as `R` is treated as lost.
pub fn decode<R: DeserializeOwned>(
    via: &Address,
    call: &Call<R>,
    reply: &[u8],
) -> Result<R, RequestError> {
    serde_json::from_slice(reply).map_err(|error| {
        let error = io::Error::other(format!("it is not a Quorate admin port's reply: {error}"));
        RequestError::of_io(via, &call.request, true, &error)
    })
}

/// Sends a request once, and returns the bytes of its reply.
pub fn fetch(via: &Address, request: &Request, timeout: Duration) -> Result<Vec<u8>, RequestError> {
    announce_if_slow(&format!("{via} to answer"), || {
        let response = stream(via, request, timeout, &|server, head| {
            Client::new(server).send(head, &request.body)
        })?;
        read_body(via, request, response)
    })
}

/// Sends a request once through `exchange`, and leaves the body of a success unread.
pub fn stream(
    via: &Address,
    request: &Request,
    timeout: Duration,
    exchange: &dyn Fn(Server, Head) -> Result<Response, SendError>,
) -> Result<Response, RequestError> {
    if PathAndQuery::try_from(&*request.target).is_err() {
        let cause = format!("{:?} is not a valid path", request.target);
        return Err(RequestError {
            cause,
            is_sent: false,
            ..RequestError::of_reply(request, 400, &[])
        });
    }
    let is_written = Cell::new(false);
    let sent = admin::send(via.clone(), request, timeout, &|server, head| {
        let answer = exchange(server, head);
        is_written.set(is_written.get() || !matches!(answer, Err(SendError::NotSent(_))));
        Ok(answer?)
    });
    let response = sent.map_err(|it| RequestError::of_io(via, request, is_written.get(), &it))?;
    if response.is_success() {
        return Ok(response);
    }
    Err(RequestError::of_reply(request, response.status, &read_body(via, request, response)?))
}

/// Reads the body of a reply.
pub fn read_body(
    via: &Address,
    request: &Request,
    mut response: Response,
) -> Result<Vec<u8>, RequestError> {
    // Reserve extra capacity for the bytes that a backup repository appends to a piece.
    let mut bytes = Vec::with_capacity(response.length().unwrap_or(0).min(8 << 20) as usize + 64);
    response.read_to_end(&mut bytes).map_err(|it| RequestError::of_io(via, request, true, &it))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use quorate_management::api::{
        KEPT_AUTHORITY as READ, KeptAuthority, OMIT_AUTHORITY as CHANGE,
    };

    use super::*;

    fn listen() -> (TcpListener, Address) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().into();
        (listener, address)
    }

    fn exit_code(via: &Address, call: &Call<KeptAuthority>, timeout: Duration) -> u8 {
        send(via, call, timeout).map_or_else(|error| error.kind.code(), |_| 0)
    }

    #[test]
    fn a_change_is_unknown_unless_the_reply_says_what_has_happened() {
        for (reply, of_change, of_read) in [
            ("HTTP/1.1 200 OK\r\n\r\n{}", 0, 0),
            ("HTTP/1.1 409 Conflict\r\n\r\n{}", 1, 1),
            ("HTTP/1.1 504 Timeout\r\n\r\n{}", 2, 69),
            ("HTTP/1.1 200 OK\r\n\r\n<html>", 2, 69),
            ("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{}", 2, 69),
            ("HTTP/1.1 200 OK\r\n\r\n7", 2, 69),
            ("HTTP/1.1 503 Busy\r\n\r\n{\"error\":\"\"}", 2, 69),
            ("HTTP/1.1 503 Busy\r\n\r\n{\"error\":\"\",\"code\":503}", 69, 69),
            ("", 2, 69),
            ("\x15\x03\x03", 69, 69),
        ] {
            for (call, expected) in [(CHANGE, of_change), (READ, of_read)] {
                let (listener, via) = listen();
                std::thread::scope(|scope| {
                    scope.spawn(|| {
                        let (mut client, _) = listener.accept().unwrap();
                        BufReader::new(&client).lines().find(|it| it.as_ref().unwrap().is_empty());
                        client.write_all(reply.as_bytes()).unwrap();
                    });
                    assert_eq!(exit_code(&via, &call, TIMEOUT), expected, "{reply:?}");
                });
            }
        }
    }

    #[test]
    fn an_error_has_the_code_of_its_reply() {
        for (body, code) in [
            (r#"{"error":"any text","error_code":"parked"}"#, Some(ErrorCode::Parked)),
            (r#"{"error":"any text","error_code":"new"}"#, Some(ErrorCode::Other)),
            (r#"{"error":"any text"}"#, None),
        ] {
            assert_eq!(RequestError::of_reply(&READ.request, 404, body.as_bytes()).code, code);
        }
    }

    #[test]
    fn a_silent_port_may_have_the_request_and_is_tried_last() {
        let (_silent, silent) = listen();
        let (_other, other) = listen();
        let both = [silent.clone(), other.clone()];
        assert_eq!(admin::silent_last(&both)[0].socket, silent.socket);
        assert_eq!(exit_code(&silent, &CHANGE, Duration::from_millis(200)), 2);
        assert_eq!(admin::silent_last(&both)[0].socket, other.socket);
    }
}
