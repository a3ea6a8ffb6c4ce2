//! The ports of a local cluster. `PORTS` has one entry for each kind of port.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener};

use quorate_contracts::NodeId;

use super::{NodeEntry, Role};

/// A kind of port that every node has.
pub struct Port {
    /// The port's name in the output of `quorate up`.
    pub name: &'static str,
    /// The default port number for node 1. Node `i` uses `first + i - 1`, plus any `--port-offset`.
    first: u16,
    is_used: fn(&Shape) -> bool,
    /// Whether workers serve this port too.
    pub is_on_workers: bool,
    /// Whether to fall back to a free port after a conflict even if `--port-offset` is given. This
    /// avoids breaking command lines that were written before this port was introduced.
    always_moves: bool,
    /// Whether `--listen` opens it.
    is_public: bool,
    /// Records the address in the node's entry of `cluster.json`.
    set: fn(&mut NodeEntry, SocketAddr),
    /// Builds an example command from the cluster's directory and the first node's address. Only
    /// client ports have an example.
    pub example: Option<fn(&str, SocketAddr) -> String>,
}

impl Port {
    const fn new(name: &'static str, first: u16, set: fn(&mut NodeEntry, SocketAddr)) -> Self {
        Self {
            name,
            first,
            is_used: |_| true,
            is_on_workers: true,
            always_moves: false,
            is_public: false,
            set,
            example: None,
        }
    }

    const fn only_if(self, is_used: fn(&Shape) -> bool) -> Self {
        Self { is_used, ..self }
    }

    const fn only_on_members(self) -> Self {
        Self { is_on_workers: false, ..self }
    }

    const fn always_moving(self) -> Self {
        Self { always_moves: true, ..self }
    }

    const fn public(self) -> Self {
        Self { is_public: true, ..self }
    }

    const fn for_clients(self, example: fn(&str, SocketAddr) -> String) -> Self {
        Self { example: Some(example), ..self }
    }
}

// The default ports of node 1.
pub(crate) const ADMIN_PORT: u16 = 8080;
pub(crate) const ZOOKEEPER_PORT: u16 = 2181;
/// This is also etcd's own default.
pub(crate) const ETCD_PORT: u16 = 2379;
pub(crate) const REDIS_PORT: u16 = 6379;
pub(crate) const WEBHDFS_PORT: u16 = 9870;
pub(crate) const S3_PORT: u16 = 9000;
pub(crate) const GUESTS_PORT: u16 = 7600;
const SENTINEL_PORT: u16 = 26379;
const MEMBER: &str = "member";
const PLAYGROUND: &str = "playground";
/// The amount added to a port number when the port is in use.
pub(crate) const STEP: u16 = 10;

const PORTS: &[Port] = &[
    Port::new("ZooKeeper", ZOOKEEPER_PORT, |node, at| node.zookeeper = at)
        .public()
        .only_on_members()
        .for_clients(|directory, _| format!("quorate zk ls / --cluster {directory}")),
    Port::new("ZooKeeper TLS", 2281, |node, at| node.zookeeper_tls = Some(at))
        .public()
        .only_if(|shape| shape.zookeeper_tls),
    Port::new("etcd", ETCD_PORT, |node, at| node.etcd = Some(at))
        .public()
        .only_on_members()
        .for_clients(|directory, _| format!("quorate kv put greeting hello --cluster {directory}")),
    Port::new("Redis", REDIS_PORT, |node, at| node.redis = Some(at))
        .public()
        .always_moving()
        .for_clients(|_, first| format!("redis-cli -p {} set greeting hello", first.port())),
    Port::new("Sentinel", SENTINEL_PORT, |node, at| node.sentinel = Some(at))
        .public()
        .always_moving()
        .only_if(|shape| shape.has_room_for(SENTINEL_PORT)),
    Port::new("WebHDFS", WEBHDFS_PORT, |node, at| node.webhdfs = Some(at))
        .always_moving()
        .only_if(|shape| shape.has_room_for(WEBHDFS_PORT))
        .for_clients(|directory, _| format!("quorate fs ls / --cluster {directory}")),
    Port::new("S3", S3_PORT, |node, at| node.s3 = Some(at))
        .public()
        .always_moving()
        .only_if(|shape| shape.has_room_for(S3_PORT)),
    Port::new("admin", ADMIN_PORT, |node, at| node.admin = at),
    Port::new(MEMBER, 7400, |node, at| node.member = at),
    Port::new("guest edge", GUESTS_PORT, |node, at| node.guests = Some(at)).always_moving(),
    // In the playground, a relay listens on the member port and forwards to this one.
    Port::new("relayed member", 7450, |node, at| node.member_listen = Some(at))
        .only_if(|shape| shape.playground),
    Port::new(PLAYGROUND, 8070, |_, _| {}).only_if(|shape| shape.playground),
];

/// The options that decide which ports a cluster needs.
#[derive(Default)]
pub struct Shape {
    /// The number of voters.
    pub nodes: u16,
    /// The number of workers, which follow the voters.
    pub workers: u16,
    /// The port offset. If no offset is given, ports that are in use are replaced by free ones.
    pub offset: Option<u16>,
    /// Whether the nodes serve ZooKeeper with TLS.
    pub zookeeper_tls: bool,
    /// Whether the playground runs.
    pub playground: bool,
    /// The member port of node 1, if it must not change.
    pub member_port: Option<u16>,
    /// The address on which clients are served, unless it is loopback. Their ports then never move.
    pub listen: Option<IpAddr>,
}

impl Shape {
    /// Whether the port is still in range after adding the offset. With a large offset, the ports
    /// above the admin port are omitted.
    fn has_room_for(&self, port: u16) -> bool {
        self.offset.unwrap_or(0) < u16::MAX - port - STEP - self.workers
    }
}

/// The ports that were chosen for a cluster.
pub struct Layout {
    voters: u16,
    nodes: u16,
    listen: Option<IpAddr>,
    /// Each kind of port, with its number on node 1.
    ports: Vec<(&'static Port, u16)>,
    /// One message for each kind of port that was reassigned because of a conflict.
    pub moves: Vec<String>,
    /// The first port that is already in use and cannot be reassigned.
    pub conflict: Option<SocketAddr>,
}

impl Layout {
    /// Chooses ports that are free on this machine. Returns `None` if they would exceed 65535.
    pub fn choose(shape: &Shape) -> Option<Self> {
        let is_in_use = |address: SocketAddr| {
            TcpListener::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
        };
        Self::avoiding(shape, |port| {
            is_in_use(loopback(port)) || shape.listen.is_some_and(|ip| is_in_use((ip, port).into()))
        })
    }

    fn avoiding(shape: &Shape, is_taken: impl Fn(u16) -> bool) -> Option<Self> {
        let nodes = shape.nodes + shape.workers;
        let highest = u16::MAX - (nodes - 1);
        let fixed = |port: &Port| if port.name == MEMBER { shape.member_port } else { None };
        let taken = |first: u16| (first..=first + (nodes - 1)).find(|port| is_taken(*port));
        let mut ports = Vec::new();
        let mut moves = Vec::new();
        let mut conflict = None;
        for port in PORTS.iter().filter(|port| (port.is_used)(shape)) {
            let first = fixed(port).or(port.first.checked_add(shape.offset.unwrap_or(0)));
            ports.push((port, first.filter(|first| *first <= highest)?));
        }
        for row in 0..ports.len() {
            let (port, wanted) = ports[row];
            let Some(busy) = taken(wanted) else { continue };
            if fixed(port).is_some() {
                continue;
            }
            let public = if port.is_public { shape.listen } else { None };
            if public.is_some() || (shape.offset.is_some() && !port.always_moves) {
                conflict.get_or_insert(public.map_or(loopback(busy), |ip| (ip, busy).into()));
                continue;
            }
            let free = (wanted..=highest).step_by(STEP.into()).find(|first| {
                ports.iter().all(|(_, own)| own.abs_diff(*first) >= nodes)
                    && taken(*first).is_none()
            })?;
            ports[row].1 = free;
            moves.push(format!(
                "port {busy} is in use: the {} ports start at {free} instead",
                port.name
            ));
        }
        Some(Self { voters: shape.nodes, nodes, listen: shape.listen, ports, moves, conflict })
    }

    /// The address at which this machine reaches a port.
    fn address(&self, port: &Port, number: u16) -> SocketAddr {
        let ip = self.listen.filter(|ip| port.is_public && !ip.is_unspecified());
        ip.map_or(loopback(number), |ip| (ip, number).into())
    }

    /// The nodes' entries for `cluster.json`.
    pub fn entries(&self) -> Vec<NodeEntry> {
        let entry = |index: u16| {
            let mut node = NodeEntry::without_ports(NodeId(u64::from(index) + 1));
            node.role = if index < self.voters { Role::Voter } else { Role::Worker };
            for (port, first) in &self.ports {
                (port.set)(&mut node, self.address(port, first + index));
            }
            node
        };
        (0..self.nodes).map(entry).collect()
    }

    /// Each kind of client port, with its address on every voter.
    pub fn client_ports(&self) -> impl Iterator<Item = (&'static Port, Vec<SocketAddr>)> {
        let ports = self.ports.iter().filter(|(port, _)| port.example.is_some());
        ports.map(|(port, first)| {
            (*port, (0..self.voters).map(|index| self.address(port, first + index)).collect())
        })
    }

    /// The address of the playground's page, if there is one.
    pub fn playground(&self) -> Option<SocketAddr> {
        self.ports
            .iter()
            .find(|(port, _)| port.name == PLAYGROUND)
            .map(|(_, first)| loopback(*first))
    }
}

/// The address of a port on this machine.
pub fn loopback(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

/// Joins addresses with commas, as clients expect.
pub fn joined(addresses: &[SocketAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> Shape {
        Shape { nodes: 3, playground: true, ..Shape::default() }
    }

    #[test]
    fn only_the_service_whose_port_is_taken_moves() {
        let layout = Layout::avoiding(&three(), |port| [2182, 2193].contains(&port)).unwrap();
        let last = &layout.entries()[2];
        assert_eq!((last.zookeeper, last.etcd), (loopback(2203), Some(loopback(2381))));
        assert_eq!(
            layout.moves,
            ["port 2182 is in use: the ZooKeeper ports start at 2201 instead"]
        );
    }

    #[test]
    fn a_moved_port_avoids_the_other_ports_of_the_cluster() {
        let layout = Layout::avoiding(&three(), |port| port == 8070).unwrap();
        assert_eq!(layout.playground(), Some(loopback(8090)), "8080 is the admin port");
    }

    #[test]
    fn with_an_offset_only_the_ports_of_newer_services_move() {
        let shape = Shape { offset: Some(0), ..three() };
        for busy in [2182, 2379, 8080, 7402, 6379, 9001, 9871, 26381] {
            let layout = Layout::avoiding(&shape, |port| port == busy).unwrap();
            let expected = if [6379, 9001, 9871, 26381].contains(&busy) {
                (1, None)
            } else {
                (0, Some(loopback(busy)))
            };
            assert_eq!((layout.moves.len(), layout.conflict), expected);
        }
    }

    #[test]
    fn an_explicit_member_port_never_moves() {
        let shape = Shape { member_port: Some(7410), ..three() };
        let layout = Layout::avoiding(&shape, |port| port == 7410).unwrap();
        assert_eq!(layout.entries()[0].member, loopback(7410));
    }

    #[test]
    fn a_layout_that_needs_ports_beyond_65535_fails() {
        let shape = Shape { offset: Some(u16::MAX - ADMIN_PORT - 1), ..three() };
        assert!(Layout::avoiding(&shape, |_| false).is_none());
        assert!(Layout::avoiding(&three(), |_| true).is_none());
    }
}
