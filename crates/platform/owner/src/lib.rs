//! Finds the Unix user at the other end of a TCP connection within this host. The kernel knows the
//! owner of each socket in this network namespace, so clients need not do anything.
//!
//! [`look_up`] asks for one socket. Some kernels and sandboxes do not answer that, and then [`search`]
//! reads the list of all.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

/// The kernel's list can skip a socket while others are being closed.
const ATTEMPTS: usize = 3;
/// The type of a request to sock_diag(7), and of its reply.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const REQUEST_BYTES: u32 = 72;
/// The offsets of fields in the reply, which is a `nlmsghdr` and an `inet_diag_msg`.
const TYPE_AT: usize = 4;
const PORTS_AT: usize = 20;
const UID_AT: usize = 80;
const INODE_AT: usize = 84;

/// The client's end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Socket {
    /// A process has it open.
    Open {
        /// The Unix user that created the socket.
        uid: u32,
    },
    /// Its process has closed it, and the kernel no longer knows its owner.
    Closed,
}

impl Socket {
    /// A socket that its process has closed has no inode, and is listed as root's.
    fn new(uid: u32, has_inode: bool) -> Self {
        if has_inode { Self::Open { uid } } else { Self::Closed }
    }

    /// Whether it belongs to the Unix user of this process, or to root.
    pub fn is_trusted(self) -> bool {
        matches!(self, Self::Open { uid } if uid == 0 || uid == rustix::process::geteuid().as_raw())
    }
}

/// Asks the kernel for one socket. It answers within the call that sends the request.
pub fn look_up(client: SocketAddr, server: SocketAddr) -> Option<Socket> {
    let family = AddressFamily::NETLINK;
    let protocol = Some(netlink::SOCK_DIAG);
    let kernel =
        rustix::net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol).ok()?;
    let ports = [client.port().to_be_bytes(), server.port().to_be_bytes()].concat();
    let is_v4 = client.ip().to_canonical().is_ipv4();
    let request = [
        // nlmsghdr: the length, the type, the flags, and no sequence number or sender
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &[0; 8],
        // inet_diag_req_v2: the family, the protocol, no extensions, and all states
        &[if is_v4 { libc::AF_INET } else { libc::AF_INET6 } as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &[0xff; 4],
        // inet_diag_sockid: the two ends, any interface, and no cookie
        &ports,
        &padded(client.ip()),
        &padded(server.ip()),
        &[0; 4],
        &[0xff; 8],
    ];
    rustix::net::send(&kernel, &request.concat(), SendFlags::DONTWAIT).ok()?;
    let mut reply = [0; INODE_AT + 4];
    let (length, _) = rustix::net::recv(&kernel, &mut reply[..], RecvFlags::DONTWAIT).ok()?;
    // Without such a connection, the kernel answers with an error, or with a listener on that port.
    let is_found = length == reply.len()
        && reply[TYPE_AT..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes())
        && reply[PORTS_AT..].starts_with(&ports);
    let uid = u32::from_ne_bytes(*reply[UID_AT..].first_chunk()?);
    is_found.then(|| Socket::new(uid, reply[INODE_AT..] != [0; 4]))
}

fn padded(ip: IpAddr) -> [u8; 16] {
    match ip.to_canonical() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    }
}

/// Reads the list of all sockets. This call blocks.
pub fn search(client: SocketAddr, server: SocketAddr) -> Option<Socket> {
    let search = |table| {
        let lines = BufReader::with_capacity(64 << 10, File::open(table).ok()?).lines();
        lines.map_while(Result::ok).find_map(|line| socket_in(&line, client, server))
    };
    let tables = ["/proc/self/net/tcp", "/proc/self/net/tcp6"].into_iter().cycle();
    tables.take(2 * ATTEMPTS).find_map(search)
}

/// The client's socket, if a line describes it.
fn socket_in(line: &str, client: SocketAddr, server: SocketAddr) -> Option<Socket> {
    let mut fields = line.split_ascii_whitespace().skip(1);
    let mut is_next = |wanted: SocketAddr| {
        fields.next().and_then(address) == Some((wanted.ip().to_canonical(), wanted.port()))
    };
    if !is_next(client) || !is_next(server) {
        return None;
    }
    let uid = fields.nth(4)?.parse().ok()?;
    let inode = fields.nth(1)?;
    Some(Socket::new(uid, inode != "0"))
}

/// Parses an address, which consists of 32-bit words in the machine's byte order.
fn address(text: &str) -> Option<(IpAddr, u16)> {
    let (host, port) = text.split_once(':')?;
    let mut bytes = [0; 16];
    for (at, word) in bytes.as_chunks_mut::<4>().0.iter_mut().enumerate().take(host.len() / 8) {
        *word = u32::from_str_radix(host.get(8 * at..8 * at + 8)?, 16).ok()?.to_ne_bytes();
    }
    let ip = if host.len() == 8 { IpAddr::from(*bytes.first_chunk::<4>()?) } else { bytes.into() };
    Some((ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// If a closed socket counted, any user could send a request, close the socket, and be mistaken for root.
    #[test]
    fn a_connection_has_an_owner_only_while_it_is_open() {
        let own = Socket::Open { uid: rustix::process::geteuid().as_raw() };
        let mut ends = vec![("127.0.0.1", "127.0.0.1")];
        if TcpListener::bind("[::1]:0").is_ok() {
            // Java reaches an IPv4 port from an IPv6 socket.
            ends.extend([("::1", "::1"), ("127.0.0.1", "::ffff:127.0.0.1")]);
        }
        for (host, dialled) in ends {
            let listener = TcpListener::bind((host, 0)).unwrap();
            let server = listener.local_addr().unwrap();
            let connection = TcpStream::connect((dialled, server.port())).unwrap();
            let (_accepted, client) = listener.accept().unwrap();
            assert_eq!(look_up(client, server), Some(own), "{dialled}");
            assert_eq!(search(client, server), Some(own), "{dialled}");
            assert!(own.is_trusted());
            drop(connection);
            assert_eq!(search(client, server), Some(Socket::Closed), "{dialled}");
            assert!(!look_up(client, server).is_some_and(Socket::is_trusted), "{dialled}");
        }
    }

    #[test]
    fn a_listener_does_not_pass_for_a_client() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        assert_eq!(look_up(listener.local_addr().unwrap(), "127.0.0.1:1".parse().unwrap()), None);
    }
}
