//! Opens TCP connections on short-lived threads, because resolving a name blocks.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use quorate_contracts::NodeId;

use crate::system::{Mailbox, Poller};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Node(NodeId),
    Upstream,
}

type Outcome = (Target, Option<TcpStream>);

pub(super) struct Dialler {
    pending: BTreeSet<Target>,
    outcomes: Mailbox<Outcome>,
}

impl Dialler {
    pub(super) fn new(poller: &Poller) -> io::Result<Self> {
        Ok(Self { pending: BTreeSet::new(), outcomes: Mailbox::new(poller)? })
    }

    /// Connects to the first address that answers, and sends the greeting. Only one attempt per
    /// target runs at a time.
    pub(super) fn dial(&mut self, target: Target, addresses: Vec<String>, greeting: Vec<u8>) {
        let report = self.outcomes.sender();
        let attempt = move || {
            let mut resolved = addresses.iter().flat_map(|it| it.to_socket_addrs()).flatten();
            let stream =
                resolved.find_map(|it| TcpStream::connect_timeout(&it, CONNECT_TIMEOUT).ok());
            report((target, stream.filter(|mut it| it.write_all(&greeting).is_ok())));
        };
        if !self.pending.contains(&target) && std::thread::Builder::new().spawn(attempt).is_ok() {
            self.pending.insert(target);
        }
    }

    pub(super) fn take_connected(&mut self) -> Vec<(Target, TcpStream)> {
        let done = self.outcomes.take().inspect(|(target, _)| _ = self.pending.remove(target));
        done.filter_map(|(target, stream)| Some((target, stream?))).collect()
    }
}
