//! Opens TCP connections on short-lived threads, because resolving a name blocks.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use quorate_contracts::NodeId;
use rustix::event::{EventfdFlags, eventfd};

use crate::system::{Poller, Token};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Node(NodeId),
    Upstream,
}

type Outcome = (Target, Option<TcpStream>);

pub(super) struct Dialler {
    pending: BTreeSet<Target>,
    outcomes: (Sender<Outcome>, Receiver<Outcome>),
    waker: Arc<OwnedFd>,
}

impl Dialler {
    pub(super) fn new(poller: &Poller) -> io::Result<Self> {
        let waker = Arc::new(eventfd(0, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC)?);
        poller.add(&waker, Token::Dialler)?;
        Ok(Self { pending: BTreeSet::new(), outcomes: channel(), waker })
    }

    /// Connects to the first address that answers, and sends the greeting. Only one attempt per
    /// target runs at a time.
    pub(super) fn dial(&mut self, target: Target, addresses: Vec<String>, greeting: Vec<u8>) {
        let (outcomes, waker) = (self.outcomes.0.clone(), self.waker.clone());
        let attempt = move || {
            let mut resolved = addresses.iter().flat_map(|it| it.to_socket_addrs()).flatten();
            let stream =
                resolved.find_map(|it| TcpStream::connect_timeout(&it, CONNECT_TIMEOUT).ok());
            _ = outcomes.send((target, stream.filter(|mut it| it.write_all(&greeting).is_ok())));
            _ = rustix::io::write(&waker, &1_u64.to_ne_bytes());
        };
        if !self.pending.contains(&target) && std::thread::Builder::new().spawn(attempt).is_ok() {
            self.pending.insert(target);
        }
    }

    pub(super) fn take_connected(&mut self) -> Vec<(Target, TcpStream)> {
        _ = rustix::io::read(&self.waker, &mut [0; 8]);
        let done =
            self.outcomes.1.try_iter().inspect(|(target, _)| _ = self.pending.remove(target));
        done.filter_map(|(target, stream)| Some((target, stream?))).collect()
    }
}
