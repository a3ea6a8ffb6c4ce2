//! Gateways and their links to the replicas. A link delivers its bytes in order, in pieces and with
//! stalls. When it breaks, the replica may go on receiving old input while another replica has
//! already taken over.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use quorate_contracts::{NodeId, Random, Time};
use quorate_redis::{
    ConnectionId, Gateway, GatewayAction, GatewayConfig, Guards, Request, Response,
};

/// The gateways' ids, which no replica has.
pub(super) const GATEWAYS: [NodeId; 2] = [NodeId(101), NodeId(102)];
/// The ids of links at the replicas begin here, above those of clients.
const FIRST_LINK: u64 = 1 << 30;

pub(super) struct Gateways {
    random: Random,
    /// Each gateway and its next input.
    all: BTreeMap<NodeId, (Gateway, Vec<Request>)>,
    /// The links by their ids at the replicas.
    links: BTreeMap<ConnectionId, SimulatedUplink>,
    dials: u64,
}

struct SimulatedUplink {
    gateway: NodeId,
    /// The link's id at the gateway.
    id: ConnectionId,
    replica: NodeId,
    up: Direction,
    down: Direction,
    /// Whether the replica's host is down without the gateway having noticed.
    is_dead: bool,
}

#[derive(Default)]
pub(super) struct Direction {
    bytes: BytesMut,
    stalled_until: Time,
    /// Whether the sender has closed, and whether the receiver has been told.
    pub(super) is_closed: bool,
    pub(super) has_ended: bool,
}

/// The gateways' output in one tick.
#[derive(Default)]
pub(super) struct Traffic {
    pub(super) to_replicas: Vec<(NodeId, Request)>,
    pub(super) to_clients: Vec<Response>,
}

impl Direction {
    pub(super) fn deliver(
        &mut self,
        now: Time,
        id: ConnectionId,
        random: &mut Random,
    ) -> Option<Request> {
        if now < self.stalled_until || self.has_ended {
            return None;
        }
        if self.bytes.is_empty() {
            self.has_ended = self.is_closed;
            return self.has_ended.then_some(Request::Closed(id));
        }
        let end = 1 + random.below(5 * self.bytes.len() as u64) as usize;
        Some(Request::Received(id, self.bytes.split_to(end.min(self.bytes.len())).freeze()))
    }

    fn stall(&mut self, now: Time, random: &mut Random) {
        self.stalled_until = now + Duration::from_millis(random.between(5, 400));
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(if self.is_closed { &[] } else { bytes });
    }

    /// Discards the bytes in flight, and notifies the receiver.
    pub(super) fn reset(&mut self) {
        self.bytes = BytesMut::new();
        self.stalled_until = Time::ZERO;
        self.is_closed = true;
    }
}

impl Gateways {
    pub(super) fn new(mut random: Random, replicas: Vec<NodeId>) -> Self {
        let guards = Guards::default();
        let input_bytes = 1 << 20;
        let reply_bytes = 1 << 20;
        let all = GATEWAYS.map(|node| {
            let config = GatewayConfig { guards, input_bytes, reply_bytes };
            let mut gateway = Gateway::new(config, random.next_u64());
            gateway.set_replicas(replicas.clone());
            (node, (gateway, Vec::new()))
        });
        Self { random, all: all.into(), links: BTreeMap::new(), dials: 0 }
    }

    pub(super) fn submit(&mut self, gateway: NodeId, request: Request) {
        self.all.entry(gateway).and_modify(|(_, input)| input.push(request));
    }

    /// Takes a replica's response if it is for a link, and returns it otherwise.
    pub(super) fn receive(&mut self, response: Response) -> Option<Response> {
        match &response {
            Response::Send(id, bytes) if id.0 >= FIRST_LINK => {
                self.links.get_mut(id)?.down.push(bytes)
            }
            Response::Close(id) if id.0 >= FIRST_LINK => {
                self.links.get_mut(id)?.down.is_closed = true
            }
            _ => return Some(response),
        }
        None
    }

    /// Records that a replica has started or stopped. A gateway notices a process exit at once, but a host
    /// failure only when the host is back.
    pub(super) fn set_running(&mut self, replica: NodeId, is_running: bool) {
        for link in self.links.values_mut().filter(|link| link.replica == replica) {
            link.is_dead = !is_running && self.random.below(2) == 0;
            link.up.has_ended = true;
            link.down.reset();
        }
    }

    pub(super) fn tick(&mut self, now: Time, is_running: impl Fn(NodeId) -> bool) -> Traffic {
        let mut traffic = Traffic::default();
        for link in self.links.values_mut().filter(|link| !link.is_dead) {
            let request = link.down.deliver(now, link.id, &mut self.random);
            self.all.entry(link.gateway).and_modify(|(_, input)| input.extend(request));
        }
        for node in GATEWAYS {
            let (gateway, input) = self.all.get_mut(&node).expect("a gateway");
            let mut out = vec![];
            gateway.step(now, std::mem::take(input), &mut out);
            out.into_iter().for_each(|action| self.act(node, action, &is_running, &mut traffic));
        }
        for (id, link) in &mut self.links {
            let request = link.up.deliver(now, *id, &mut self.random);
            traffic.to_replicas.extend(request.map(|request| (link.replica, request)));
        }
        self.links.retain(|_, link| !link.up.has_ended || !link.down.has_ended);
        traffic
    }

    /// Resets a link, or stalls one of its directions.
    pub(super) fn disturb_link(&mut self, now: Time, pick: u64) {
        let random = &mut Random::new(pick);
        let index = random.below(self.links.len().max(1) as u64) as usize;
        let Some(link) = self.links.values_mut().nth(index) else { return };
        match random.below(4) {
            0 => link.up.stall(now, random),
            1 => link.down.stall(now, random),
            _ => link.down.reset(),
        }
    }

    fn act(
        &mut self,
        gateway: NodeId,
        action: GatewayAction,
        is_running: &impl Fn(NodeId) -> bool,
        traffic: &mut Traffic,
    ) {
        let response = match action {
            GatewayAction::Dial(id, replica) if is_running(replica) => {
                self.dials += 1;
                let at_replica = ConnectionId(FIRST_LINK + self.dials);
                let (up, down) = Default::default();
                self.links.insert(
                    at_replica,
                    SimulatedUplink { gateway, id, replica, up, down, is_dead: false },
                );
                return traffic.to_replicas.push((replica, Request::Gateway(at_replica)));
            }
            GatewayAction::Dial(id, _) => return self.submit(gateway, Request::Closed(id)),
            GatewayAction::Respond(response) => response,
        };
        let (Response::Send(id, _) | Response::Close(id)) = response else {
            return traffic.to_clients.push(response);
        };
        match (self.links.values_mut().find(|it| (it.gateway, it.id) == (gateway, id)), response) {
            (Some(link), Response::Send(_, bytes)) => link.up.push(&bytes),
            (Some(link), _) => {
                link.up.is_closed = true;
                link.down.has_ended = true;
            }
            (None, response) => traffic.to_clients.push(response),
        }
    }
}
