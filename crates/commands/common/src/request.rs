//! One request to a node's admin port. This module decides whether a request that has failed was not
//! sent, was refused, or has an unknown outcome.

use std::cell::Cell;
use std::fmt;
use std::io::{self, Read};
use std::time::Duration;

use quorate_client::is_distrust;
use quorate_http1::is_malformed;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::admin::{self, Address, text_of};
use crate::failure::{Failure, Kind};
use crate::waiting::announce_if_slow;

const TIMEOUT: Duration = Duration::from_secs(30);
/// The usual advice after a refusal.
pub const UNCHANGED: &str = "nothing was changed";
const SEE_CREDENTIALS: &str = "see `quorate help credentials`";

/// Why a request has failed. Each variant has the cause.
#[derive(Debug)]
pub enum RequestError {
    /// The request was not sent, or it only reads and got no answer.
    Unavailable(String),
    /// The request was not sent, because one side rejects the other's certificate.
    Distrusted(String),
    /// The node has answered with this status, and has changed nothing.
    Refused(u16, String),
    /// The request may have taken effect.
    Unknown(String),
}

impl fmt::Display for RequestError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unavailable(cause)
            | Self::Distrusted(cause)
            | Self::Refused(_, cause)
            | Self::Unknown(cause) => out.write_str(cause),
        }
    }
}

impl RequestError {
    /// The kind of failure, which determines the exit code.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Unavailable(_) | Self::Distrusted(_) => Kind::Unreachable,
            Self::Refused(..) => Kind::Refused,
            Self::Unknown(_) => Kind::Unknown,
        }
    }

    pub(crate) fn is_failed_login(&self) -> bool {
        matches!(self, Self::Distrusted(_) | Self::Refused(401 | 403, _))
    }

    /// The command's failure. `help` is the advice after a refusal, and `check` is the command that
    /// shows whether a change has been made.
    pub fn explain(&self, what: &str, help: &str, check: &str) -> Failure {
        let help = match self {
            Self::Unavailable(_) => "see `quorate status`".into(),
            Self::Distrusted(_) | Self::Refused(401 | 403, _) => SEE_CREDENTIALS.into(),
            Self::Refused(..) => help.into(),
            Self::Unknown(_) => format!("the change may have taken effect: check with `{check}`"),
        };
        Failure::new(self.kind(), what, self, help).with_failed_login(self.is_failed_login())
    }

    /// Like [`Self::explain`], for a route that older builds lack.
    pub fn explain_new_route(&self, what: &str, help: &str, check: &str) -> Failure {
        match self {
            Self::Refused(404, cause) if !cause.contains("no instance") => {
                Failure::new(Kind::Refused, what, "the node runs an older build", "upgrade it")
            }
            _ => self.explain(what, help, check),
        }
    }
}

/// Reads something.
pub fn read<T: DeserializeOwned>(via: Address, what: &str, request: &str) -> Result<T, Failure> {
    send(&via, request, "", TIMEOUT)
        .map_err(|error| error.explain_new_route(what, UNCHANGED, "quorate status"))
}

/// Changes something. `check` is the command that shows whether the change has been made.
pub fn change<T: DeserializeOwned>(
    via: Address,
    what: &str,
    request: &str,
    body: &Value,
    check: &str,
) -> Result<T, Failure> {
    send(&via, request, &body.to_string(), TIMEOUT)
        .map_err(|error| error.explain_new_route(what, UNCHANGED, check))
}

/// Sends a request once, and reads its answer as JSON.
pub fn send<T: DeserializeOwned>(
    via: &Address,
    request: &str,
    body: &str,
    timeout: Duration,
) -> Result<T, RequestError> {
    let cause = |body: &[u8]| text_of(&String::from_utf8_lossy(body), "error");
    let cause = match exchange(via, request, body.as_bytes(), timeout) {
        Ok((200..300, body)) => match serde_json::from_slice(&body) {
            Ok(answer) => return Ok(answer),
            Err(error) => format!("{via}: it is not a Quorate admin port's reply: {error}"),
        },
        Ok((status @ 300..500, body)) => return Err(RequestError::Refused(status, cause(&body))),
        Ok((_, body)) => cause(&body),
        Err(RequestError::Unknown(cause)) => cause,
        Err(error) => return Err(error),
    };
    let is_read = request.starts_with("GET ");
    Err(if is_read { RequestError::Unavailable(cause) } else { RequestError::Unknown(cause) })
}

/// Sends a request once, and returns the answer's status and body. This is for the routes whose
/// statuses have meanings of their own.
pub fn exchange(
    via: &Address,
    request: &str,
    body: &[u8],
    timeout: Duration,
) -> Result<(u16, Vec<u8>), RequestError> {
    let is_sent = Cell::new(false);
    let answer = announce_if_slow(&format!("{via} to answer"), || {
        let mut answer = admin::send_with(via.clone(), request, timeout, &|connection, head| {
            is_sent.set(true);
            connection.exchange(head, body)
        })?;
        let mut bytes = Vec::new();
        answer.read_to_end(&mut bytes).map(|_| (answer.status, bytes))
    });
    answer.map_err(|error: io::Error| {
        let cause = match admin::is_timeout(&error) {
            true => format!("{via}: it did not answer in time"),
            false => format!("{via}: {error}"),
        };
        // A port with TLS answers plain HTTP with an alert, and executes nothing.
        let is_other_protocol = is_malformed(&error) && !admin::speaks_tls();
        if is_distrust(&error) {
            RequestError::Distrusted(cause)
        } else if is_sent.get() && !is_other_protocol {
            RequestError::Unknown(cause)
        } else {
            RequestError::Unavailable(cause)
        }
    })
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    fn listen() -> (TcpListener, Address) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().into();
        (listener, address)
    }

    fn exit_code(via: &Address, request: &str, timeout: Duration) -> u8 {
        send::<Value>(via, request, "", timeout).map_or_else(|error| error.kind().code(), |_| 0)
    }

    #[test]
    fn a_change_is_unknown_unless_the_reply_says_what_has_happened() {
        for (reply, of_change, of_read) in [
            ("HTTP/1.1 200 OK\r\n\r\n{}", 0, 0),
            ("HTTP/1.1 409 Conflict\r\n\r\n{}", 1, 1),
            ("HTTP/1.1 504 Timeout\r\n\r\n{}", 2, 69),
            ("HTTP/1.1 200 OK\r\n\r\n<html>", 2, 69),
            ("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{}", 2, 69),
            ("", 2, 69),
            ("\x15\x03\x03", 69, 69),
        ] {
            for (request, expected) in [("POST /a", of_change), ("GET /a", of_read)] {
                let (listener, via) = listen();
                std::thread::scope(|scope| {
                    scope.spawn(|| {
                        let (mut client, _) = listener.accept().unwrap();
                        BufReader::new(&client).lines().find(|it| it.as_ref().unwrap().is_empty());
                        client.write_all(reply.as_bytes()).unwrap();
                    });
                    assert_eq!(exit_code(&via, request, TIMEOUT), expected, "{request} {reply:?}");
                });
            }
        }
    }

    #[test]
    fn a_silent_port_may_have_the_request_and_is_tried_last() {
        let (_silent, silent) = listen();
        let (_other, other) = listen();
        let both = [silent.clone(), other.clone()];
        assert_eq!(admin::silent_last(&both)[0].socket, silent.socket);
        assert_eq!(exit_code(&silent, "POST /a", Duration::from_millis(200)), 2);
        assert_eq!(admin::silent_last(&both)[0].socket, other.socket);
    }
}
