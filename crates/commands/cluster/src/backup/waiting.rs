//! Distinguishes a slow node from an unresponsive one. A node builds a whole snapshot before it sends the
//! first byte, and an open socket does not prove that the node is alive. A request therefore keeps waiting
//! only while the node answers probes.

use std::fmt::{self, Debug, Formatter};
use std::io::{self, ErrorKind, Read, Write};
use std::time::Duration;

use quorate_cli::admin::Address;
use quorate_cli::failure::print_message;
use quorate_cli::request::{self, RequestError};
use quorate_contracts::admin::Request;
use quorate_http1::{Client, Head, Layer, Response, SendError, Server, Wire};
use quorate_management::api::HEALTH;

/// How long a connection may be idle before its node is probed, and how long the probe may take.
pub(super) const IDLE: Duration = Duration::from_secs(10);
/// How long a node that answers probes may take to begin a reply.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// Like [`TIMEOUT`], for a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(620);
/// How long a node that answers probes may pause in the middle of a reply.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn request_snapshot(
    node: &Address,
    request: &Request,
) -> Result<Response, RequestError> {
    send(node, request, SNAPSHOT_TIMEOUT, &|client, head| client.send(head, &request.body))
}

/// Like [`request::stream`], but fails before the timeout if the node is silent.
pub(super) fn send(
    node: &Address,
    request: &Request,
    timeout: Duration,
    exchange: &dyn Fn(Client, Head) -> Result<Response, SendError>,
) -> Result<Response, RequestError> {
    request::stream(node, request, IDLE, &|server, head| {
        let layer = Box::new(Probing { node: node.clone(), timeout });
        exchange(Client::new(Server { layer: Some(layer), ..server }), head)
    })
}

pub(super) fn is_silent_for(node: &Address, time: Duration) -> bool {
    let answer = request::stream(node, &HEALTH.request, time, &|server, head| {
        Client::new(server).send(head, &[])
    });
    answer.is_err_and(|error| error.status.is_none())
}

fn probe(node: &Address) -> bool {
    let is_silent = is_silent_for(node, IDLE);
    if is_silent {
        print_message(&format!("{node} has stopped answering"));
    }
    !is_silent
}

#[derive(Debug)]
struct Probing {
    node: Address,
    timeout: Duration,
}

impl Layer for Probing {
    fn wrap(&self, wire: Box<dyn Wire>) -> Box<dyn Wire> {
        let node = self.node.clone();
        Box::new(Probed { wire, timeout: self.timeout, probe: Box::new(move || probe(&node)) })
    }
}

struct Probed {
    /// Fails with `WouldBlock` after [`IDLE`].
    wire: Box<dyn Wire>,
    timeout: Duration,
    probe: Box<dyn Fn() -> bool + Send>,
}

impl Probed {
    fn repeat<T>(&mut self, mut call: impl FnMut(&mut dyn Wire) -> io::Result<T>) -> io::Result<T> {
        let mut idle = Duration::ZERO;
        loop {
            match call(&mut *self.wire) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => idle += IDLE,
                result => return result,
            }
            if idle >= self.timeout || !(self.probe)() {
                let cause = format!("the request has made no progress for {} s", idle.as_secs());
                return Err(io::Error::new(ErrorKind::WouldBlock, cause));
            }
        }
    }
}

impl Read for Probed {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.repeat(|wire| wire.read(buffer)).inspect(|_| self.timeout = BODY_TIMEOUT)
    }
}

impl Write for Probed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.repeat(|wire| wire.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.repeat(|wire| wire.flush())
    }
}

impl Debug for Probed {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        self.wire.fmt(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each dot is an idle period, and anything else is data.
    #[derive(Debug)]
    struct Script(io::Cursor<String>);

    impl Read for Script {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            match self.0.read(&mut buffer[..1])? {
                1 if buffer[0] == b'.' => Err(ErrorKind::WouldBlock.into()),
                count => Ok(count),
            }
        }
    }

    impl Write for Script {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_slow_snapshot_is_awaited_and_a_silent_node_is_not() {
        for (before, within, answers, succeeds) in [
            (0, 0, false, true),
            (60, 2, true, true),
            (1, 0, false, false),
            (0, 1, false, false),
            (0, 3, true, false),
            (62, 0, true, false),
        ] {
            let script = format!("{}a{}b", ".".repeat(before), ".".repeat(within));
            let wire = Box::new(Script(io::Cursor::new(script.clone())));
            let wire = Probed { wire, timeout: SNAPSHOT_TIMEOUT, probe: Box::new(move || answers) };
            assert_eq!(
                io::read_to_string(wire).ok().as_deref(),
                succeeds.then_some("ab"),
                "{script}"
            );
        }
    }
}
