//! The event loop of an edge, which runs on a node or on a client's host.

mod dialler;
mod sockets;
mod tls;

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;

use quorate_contracts::NodeId;
use quorate_guests::{Greeting, Order, Peer, Report};
use quorate_replication::{Edge, EdgeEffect, EdgeId};

use crate::control;
use crate::links::Links;
use crate::system::{Event, Poller, Ticker, Token, random};
use dialler::{Dialler, Target};
use sockets::Sockets;
pub use tls::Certificate;

/// Runs an edge for the node that is connected to standard input, until that node exits. If the
/// edge cannot listen, it reports this to the node and returns. With `is_owner_only`, a port on
/// loopback admits only this process's Unix user and root.
pub fn run_member_edge(
    listen: SocketAddr,
    mut certificate: Option<Certificate>,
    is_owner_only: bool,
) -> io::Result<()> {
    let poller = Poller::new()?;
    let (record, nodes) = control::connect(&poller)?;
    let place = Place::Member { upstream: record.spec.upstream };
    let loaded = certificate.as_mut().map(Certificate::current).transpose();
    let driver = loaded.and_then(|_| EdgeDriver::new(listen, poller, place, nodes));
    control::report(
        &driver
            .as_ref()
            .map_or_else(|error| Report::Problem(error.to_string()), |_| Report::Listening),
    );
    let Ok(mut driver) = driver else { return Ok(()) };
    driver.sockets.certificate = certificate;
    driver.sockets.is_owner_only = is_owner_only && listen.ip().is_loopback();
    driver.sockets.tells_addresses = record.spec.options.is_some();
    driver.sockets.proxy_protocol = record.spec.options.is_some_and(|it| it.proxy_protocol);
    loop {
        driver.round();
    }
}

/// Runs an edge outside the cluster. `nodes` are the addresses at which the nodes accept edges.
/// `follows` is called whenever the primary changes.
pub fn run_remote_edge(
    listen: SocketAddr,
    name: &str,
    nodes: &[String],
    mut follows: impl FnMut(Option<&str>),
) -> io::Result<Infallible> {
    let place = Place::Remote { greeting: Greeting::Replica(name.into()), nodes: nodes.to_vec() };
    let mut driver = EdgeDriver::new(
        listen,
        Poller::new()?,
        place,
        (0..nodes.len() as u64).map(NodeId).collect(),
    )?;
    loop {
        let primary = driver.edge.primary();
        follows(primary.map(|node| nodes[node.0 as usize].as_str()));
        while driver.edge.primary() == primary {
            driver.round();
        }
    }
}

enum Place {
    Member {
        upstream: Vec<String>,
    },
    /// An edge outside the cluster. It identifies each node by its position in the list.
    Remote {
        greeting: Greeting,
        nodes: Vec<String>,
    },
}

struct EdgeDriver {
    edge: Edge,
    place: Place,
    links: Links,
    sockets: Sockets,
    dialler: Dialler,
    poller: Poller,
    events: Vec<Event>,
    ticker: Ticker,
}

impl EdgeDriver {
    fn new(
        listen: SocketAddr,
        poller: Poller,
        place: Place,
        nodes: Vec<NodeId>,
    ) -> io::Result<Self> {
        let mut edge = Edge::new(EdgeId(u64::from_be_bytes(random()?)));
        edge.set_nodes(nodes);
        let links = Links::new(poller.clone());
        let sockets = Sockets::listen(listen, poller.clone())?;
        let dialler = Dialler::new(&poller)?;
        let ticker = Ticker::start(&poller)?;
        Ok(Self { edge, place, links, sockets, dialler, poller, events: Vec::new(), ticker })
    }

    fn round(&mut self) {
        self.poller.wait(None, &mut self.events);
        for index in 0..self.events.len() {
            self.handle(self.events[index]);
        }
        self.act();
        if self.ticker.take(&self.events) {
            self.sockets.tick();
            self.edge.tick();
            self.act();
        }
    }

    fn handle(&mut self, (token, flags): Event) {
        match token {
            Token::Link(link) => self.links.ready(link, flags),
            Token::Socket(socket) => self.sockets.ready(&mut self.edge, socket),
            Token::Listener => self.sockets.accept(&mut self.edge),
            Token::Handshake(number) => _ = self.sockets.advance_handshake(&mut self.edge, number),
            Token::Ticker => {}
            Token::Control => {
                if let Some((Order::Update(_, nodes), _)) = control::poll(&mut self.links) {
                    self.edge.set_nodes(nodes);
                }
            }
            Token::Mailbox => {
                for (target, stream) in self.dialler.take_connected() {
                    match target {
                        Target::Node(node) => {
                            self.links.open(stream.into(), None, Peer::Dialled(node))
                        }
                        Target::Upstream => self.sockets.add_upstream(&mut self.edge, stream),
                    }
                }
            }
        }
    }

    /// Carries out the edge's effects until there are no more.
    fn act(&mut self) {
        loop {
            self.links.flush();
            self.sockets.flush(&mut self.edge);
            while let Some((link, event)) = self.links.events.pop_front() {
                self.edge.link(link, event);
            }
            let effects = self.edge.effects();
            if effects.is_empty() {
                return;
            }
            effects.into_iter().for_each(|effect| self.execute(effect));
        }
    }

    fn execute(&mut self, effect: EdgeEffect) {
        match (effect, &mut self.place) {
            (EdgeEffect::Send(link, message), _) => self.links.send(link, &message),
            (EdgeEffect::Close(link), _) => self.links.close(link),
            (EdgeEffect::Write(socket, bytes), _) => self.sockets.write(socket, &bytes),
            (EdgeEffect::Read(socket), _) => self.sockets.ready(&mut self.edge, socket),
            (EdgeEffect::Finish(socket), _) => self.sockets.finish(socket),
            (EdgeEffect::Release(socket), _) => self.sockets.release(socket),
            (EdgeEffect::Abort(socket), _) => self.sockets.abort(&mut self.edge, socket),
            (EdgeEffect::Print(bytes), Place::Member { .. }) => {
                control::report(&Report::Printed(bytes))
            }
            (EdgeEffect::Dial(node), Place::Member { .. }) => control::report(&Report::Dial(node)),
            (EdgeEffect::Dial(node), Place::Remote { greeting, nodes }) => {
                let address = nodes[node.0 as usize].clone();
                self.dialler.dial(Target::Node(node), vec![address], greeting.to_padded());
            }
            (EdgeEffect::DialUpstream, Place::Member { upstream }) if !upstream.is_empty() => {
                self.dialler.dial(Target::Upstream, upstream.clone(), Vec::new());
                // Rotate the addresses, so that a guest that gives up on a hung server tries a
                // different one next.
                upstream.rotate_left(1);
            }
            (EdgeEffect::DialUpstream | EdgeEffect::Print(_), _) => {}
        }
    }
}
