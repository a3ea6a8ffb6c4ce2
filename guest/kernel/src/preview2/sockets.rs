//! `wasi:sockets`. The socket that listens gets the guest's clients, and every connection goes to
//! the upstream server. The addresses that the program names do not matter.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::collections::BTreeMap;

use quorate_contracts::wire_format;
use quorate_machine::{Address, WINDOW_BYTES};

use super::handles::{Handle, Pollable};
use super::{SECOND_NS, Value};
use crate::abi::{Errno, Memory, Outcome, require};
use crate::calls::transfer;
use crate::descriptors::{Descriptor, Object};
use crate::kernel::Kernel;

/// The port of a socket that asked for any port.
const EPHEMERAL_PORT: u16 = 49152;
const INVALID_STATE: Errno = Errno::NotConnected;

/// A socket's options. They can be set and read, and the edge's own settings apply regardless.
pub(super) const KEEP_ALIVE: u8 = 0;
pub(super) const IDLE_TIME: u8 = 1;
pub(super) const INTERVAL: u8 = 2;
pub(super) const COUNT: u8 = 3;
pub(super) const HOP_LIMIT: u8 = 4;
pub(super) const RECEIVE_BUFFER: u8 = 5;
pub(super) const SEND_BUFFER: u8 = 6;
pub(super) const BACKLOG: u8 = 7;
/// The default and the size of each option that can be read.
const OPTIONS: [(u64, usize); 7] = [
    (0, 1),
    (7200 * SECOND_NS, 8),
    (75 * SECOND_NS, 8),
    (9, 4),
    (64, 1),
    (WINDOW_BYTES as u64, 8),
    (WINDOW_BYTES as u64, 8),
];

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum State {
    #[default]
    Unbound,
    Bound,
    Listening,
    Connecting,
    Connected(u64),
}
wire_format!(enum State { 1 => Unbound, 2 => Bound, 3 => Listening, 4 => Connecting, 5 => Connected(fd) });

#[derive(Clone, Default)]
pub(super) struct Socket {
    is_ipv6: bool,
    state: State,
    local: Address,
    remote: Address,
    options: BTreeMap<u8, u64>,
}
wire_format!(struct Socket { is_ipv6, state, local, remote, options });

impl Socket {
    pub(super) fn descriptor(&self) -> Result<u64, Errno> {
        if let State::Connected(fd) = self.state { Ok(fd) } else { Err(INVALID_STATE) }
    }

    /// What the socket's pollable waits for.
    pub(super) fn awaited(&self) -> Option<Object> {
        match self.state {
            State::Listening => Some(Object::Listener),
            State::Connecting => Some(Object::Upstream),
            _ => None,
        }
    }

    /// Reads the flattened fields of an `ip-socket-address`.
    fn address(&self, [family, port, rest @ ..]: [u64; 12]) -> Result<SocketAddr, Errno> {
        require(family == u64::from(self.is_ipv6), Errno::Invalid)?;
        let ip = match rest {
            [_flow, segments @ .., _scope] if self.is_ipv6 => segments.map(|it| it as u16).into(),
            [a, b, c, d, ..] => [a, b, c, d].map(|it| it as u8).into(),
        };
        Ok(SocketAddr::new(ip, port as u16))
    }

    /// An IPv4 socket sees an IPv6 client as 0.0.0.0.
    fn put_address(&self, memory: &mut Memory, out: u64, address: Address) -> Outcome {
        let ip = Ipv6Addr::from(address.ip);
        memory.put_u32s(out, [self.is_ipv6.into(), address.port.into(), 0, 0, 0, 0, 0, 0])?;
        match self.is_ipv6 {
            true => put_ip(memory, out + 12, ip.into()),
            false => {
                put_ip(memory, out + 6, ip.to_ipv4_mapped().unwrap_or(Ipv4Addr::UNSPECIFIED).into())
            }
        }
    }
}

fn put_ip(memory: &mut Memory, out: u64, ip: IpAddr) -> Outcome {
    match ip {
        IpAddr::V4(ip) => memory.put(out, &ip.octets()),
        IpAddr::V6(ip) => memory.put(out, ip.segments().map(u16::to_le_bytes).as_flattened()),
    }
}

pub(super) fn error_code(errno: Errno) -> u8 {
    match errno {
        Errno::NotCapable => 1,
        Errno::NotSupported => 2,
        Errno::Invalid => 3,
        Errno::Again => 8,
        INVALID_STATE => 9,
        Errno::TooManyDescriptors => 10,
        Errno::Exists => 12,
        Errno::NoEntry => 18,
        _ => 0,
    }
}

fn socket_in<'k>(
    kernel: &'k mut Kernel,
    handle: u64,
    states: &[State],
) -> Result<&'k mut Socket, Errno> {
    Some(kernel.handles.socket(handle)?)
        .filter(|socket| states.contains(&socket.state))
        .ok_or(INVALID_STATE)
}

pub(super) fn create(kernel: &mut Kernel, memory: &mut Memory, [family, out]: [u64; 2]) -> Outcome {
    let socket = Socket { is_ipv6: family == 1, ..Socket::default() };
    memory.put_u32(out, kernel.handles.add(Handle::Socket(socket))?)
}

pub(super) fn start_bind(
    kernel: &mut Kernel,
    _: &mut Memory,
    [handle, _, address @ ..]: [u64; 14],
) -> Outcome {
    let socket = socket_in(kernel, handle, &[State::Unbound])?;
    socket.local = socket.address(address)?.into();
    socket.state = State::Bound;
    Ok(())
}

pub(super) fn finish_bind(kernel: &mut Kernel, _: &mut Memory, [handle]: [u64; 1]) -> Outcome {
    Ok(socket_in(kernel, handle, &[State::Bound]).map(drop)?)
}

/// A guest has one port. A second listener must name the same port, as for another address family.
pub(super) fn start_listen(kernel: &mut Kernel, _: &mut Memory, [handle]: [u64; 1]) -> Outcome {
    let port = socket_in(kernel, handle, &[State::Bound])?.local.port;
    let conflicts = |it: &Handle| matches!(it, Handle::Socket(it) if it.state == State::Listening && (it.local.port != port || port == 0));
    require(!kernel.handles.all().values().any(conflicts), Errno::Exists)?;
    kernel.handles.socket(handle)?.state = State::Listening;
    Ok(())
}

pub(super) fn finish_listen(kernel: &mut Kernel, _: &mut Memory, [handle]: [u64; 1]) -> Outcome {
    Ok(socket_in(kernel, handle, &[State::Listening]).map(drop)?)
}

/// Gives a connection its descriptor and its two streams.
fn open_streams(kernel: &mut Kernel, fd: u64, id: u64) -> Result<[u64; 2], Errno> {
    let stream = Descriptor::stream(Object::Connection(id), 0);
    kernel.descriptors.set(fd, stream);
    Ok([kernel.handles.add(Handle::Stream(stream))?, kernel.handles.add(Handle::Stream(stream))?])
}

pub(super) fn accept(kernel: &mut Kernel, memory: &mut Memory, [handle, out]: [u64; 2]) -> Outcome {
    let listener = socket_in(kernel, handle, &[State::Listening])?.clone();
    kernel.handles.check_room(3)?;
    let fd = kernel.descriptors.lowest_free()?;
    let id = kernel.network.accept_client().ok_or(Errno::Again)?;
    let socket =
        Socket { state: State::Connected(fd), remote: kernel.network.peer(id), ..listener };
    let [input, output] = open_streams(kernel, fd, id)?;
    memory.put_u32s(out, [kernel.handles.add(Handle::Socket(socket))?, input, output])
}

pub(super) fn start_connect(
    kernel: &mut Kernel,
    _: &mut Memory,
    [handle, _, address @ ..]: [u64; 14],
) -> Outcome {
    require(kernel.setup.upstream, Errno::NotCapable)?;
    let socket = socket_in(kernel, handle, &[State::Unbound, State::Bound])?;
    socket.remote = socket.address(address)?.into();
    socket.state = State::Connecting;
    kernel.network.dial();
    Ok(())
}

/// Only the oldest connecting socket can become ready, because connections arrive one at a time.
pub(super) fn is_queued(kernel: &Kernel, handle: u64) -> bool {
    let is_connecting =
        |it: &Handle| matches!(it, Handle::Socket(it) if it.state == State::Connecting);
    let all = kernel.handles.all();
    all.get(&handle).is_some_and(is_connecting)
        && all.range(..handle).any(|(_, it)| is_connecting(it))
}

pub(super) fn finish_connect(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [handle, out]: [u64; 2],
) -> Outcome {
    socket_in(kernel, handle, &[State::Connecting])?;
    require(!is_queued(kernel, handle), Errno::Again)?;
    kernel.handles.check_room(2)?;
    let fd = kernel.descriptors.lowest_free()?;
    let id = kernel.network.accept_upstream().ok_or(Errno::Again)?;
    kernel.handles.socket(handle)?.state = State::Connected(fd);
    memory.put_u32s(out, open_streams(kernel, fd, id)?)
}

pub(super) fn local_address(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [handle, out]: [u64; 2],
) -> Outcome {
    let socket = kernel.handles.socket(handle)?;
    require(socket.state != State::Unbound, INVALID_STATE)?;
    let port = if socket.local.port == 0 { EPHEMERAL_PORT } else { socket.local.port };
    socket.put_address(memory, out, Address { port, ..socket.local })
}

pub(super) fn remote_address(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [handle, out]: [u64; 2],
) -> Outcome {
    let socket = kernel.handles.socket(handle)?;
    socket.descriptor()?;
    socket.put_address(memory, out, socket.remote)
}

pub(super) fn is_listening(kernel: &mut Kernel, _: &mut Memory, [handle]: [u64; 1]) -> Value {
    Ok((kernel.handles.socket(handle)?.state == State::Listening).into())
}

pub(super) fn family(kernel: &mut Kernel, _: &mut Memory, [handle]: [u64; 1]) -> Value {
    Ok(kernel.handles.socket(handle)?.is_ipv6.into())
}

pub(super) fn option<const OPTION: u8>(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [handle, out]: [u64; 2],
) -> Outcome {
    let (default, bytes) = OPTIONS[usize::from(OPTION)];
    memory.put(
        out,
        &kernel.handles.socket(handle)?.options.get(&OPTION).unwrap_or(&default).to_le_bytes()
            [..bytes],
    )
}

pub(super) fn set_option<const OPTION: u8>(
    kernel: &mut Kernel,
    _: &mut Memory,
    [handle, value]: [u64; 2],
) -> Outcome {
    require(value > 0 || OPTION == KEEP_ALIVE, Errno::Invalid)?;
    kernel.handles.socket(handle)?.options.insert(OPTION, value);
    Ok(())
}

pub(super) fn subscribe(kernel: &mut Kernel, _: &mut Memory, [handle]: [u64; 1]) -> Value {
    let is_socket = matches!(kernel.handles.get(handle)?, Handle::Socket(_));
    let pollable = if is_socket { Pollable::Socket(handle) } else { Pollable::Timer(0) };
    Ok(kernel.handles.add(Handle::Pollable(pollable))?)
}

pub(super) fn shutdown(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [handle, how]: [u64; 2],
) -> Outcome {
    let fd = kernel.handles.socket(handle)?.descriptor()?;
    transfer::shutdown(kernel, memory, [fd, how + 1])
}

/// If the guest has an upstream server, every name resolves to it.
pub(super) fn resolve(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [_, at, length, out]: [u64; 4],
) -> Outcome {
    let name = str::from_utf8(memory.slice(at, length)?).map_err(|_| Errno::Invalid)?;
    let known =
        (kernel.setup.upstream || name == "localhost").then_some(Ipv4Addr::LOCALHOST.into());
    let address = SocketAddr::new(name.parse().ok().or(known).ok_or(Errno::NoEntry)?, 0);
    memory.put_u32(out, kernel.handles.add(Handle::Lookup(Some(address.into())))?)
}

pub(super) fn next_address(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [handle, out]: [u64; 2],
) -> Outcome {
    let Handle::Lookup(address) = kernel.handles.get(handle)? else {
        return Err(Errno::Fault.into());
    };
    let Some(ip) = address.take().map(|it| SocketAddr::from(it).ip()) else {
        return memory.put(out, &[0]);
    };
    memory.put(out, &[1, 0, ip.is_ipv6().into()])?;
    put_ip(memory, out + 4, ip)
}
