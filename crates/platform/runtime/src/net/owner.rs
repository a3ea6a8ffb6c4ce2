//! Finds out whether a connection comes from the node's own Unix user or from root. The kernel lists
//! each socket of this network namespace with its owner, so clients need not do anything.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};

/// The kernel's list can skip a socket while others are being closed.
const ATTEMPTS: usize = 3;

/// Whether the process at `client`, which is connected to `server`, may do what the node can. This
/// call blocks.
pub fn is_owner(client: SocketAddr, server: SocketAddr) -> bool {
    let is_local = client.ip().is_loopback() || client.ip() == server.ip().to_canonical();
    let search = |table| {
        let lines = BufReader::with_capacity(64 << 10, File::open(table).ok()?).lines();
        lines.map_while(Result::ok).find_map(|line| owner_in(&line, client, server))
    };
    let tables = ["/proc/self/net/tcp", "/proc/self/net/tcp6"].into_iter().cycle();
    let owner = tables.take(if is_local { 2 * ATTEMPTS } else { 0 }).find_map(search);
    owner.is_some_and(|uid| uid == 0 || uid == rustix::process::geteuid().as_raw())
}

/// The owner, if a line describes the client's socket.
fn owner_in(line: &str, client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let mut fields = line.split_ascii_whitespace().skip(1);
    let mut is_next = |wanted: SocketAddr| {
        fields.next().and_then(address) == Some((wanted.ip().to_canonical(), wanted.port()))
    };
    (is_next(client) && is_next(server)).then_some(())?;
    let uid = fields.nth(4)?;
    let inode = fields.nth(1)?;
    // A socket that its process has closed has no inode, and is listed as root's.
    uid.parse().ok().filter(|_| inode != "0")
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

    /// Otherwise any user could send a request, close the socket, and pass for root.
    #[test]
    fn a_connection_has_an_owner_only_while_it_is_open() {
        let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
        for host in ["127.0.0.1:0"].into_iter().chain(has_ipv6.then_some("[::1]:0")) {
            let listener = TcpListener::bind(host).unwrap();
            let server = listener.local_addr().unwrap();
            let connection = TcpStream::connect(server).unwrap();
            let (_accepted, client) = listener.accept().unwrap();
            assert!(is_owner(client, server), "{host}");
            drop(connection);
            assert!(!is_owner(client, server), "{host}");
        }
    }
}
