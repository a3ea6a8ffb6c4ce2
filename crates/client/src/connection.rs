//! A blocking ZooKeeper connection that manages its own session.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use bytes::Bytes;
use quorate_zookeeper::command::{AclEntry, CreateMode, Op, Stat};
use quorate_zookeeper::tree::{anyone, perms};
use quorate_zookeeper::wire::{
    BadPacket, ConnectRequest, ConnectResponse, JuteReader, JuteWriter, ReplyHeader, opcode, xid,
};

use crate::ClientError;
use crate::{Tls, Wire, through};

/// A watch notification.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchEvent {
    /// The event type: 1 (created), 2 (deleted), 3 (data changed) or 4 (children changed).
    pub kind: i32,
    /// The znode.
    pub path: String,
}

/// A connection to one server. The session lasts until [`close`](Self::close) is called or the
/// session timeout expires.
#[derive(Debug)]
pub struct Connection {
    stream: Box<dyn Wire>,
    /// The underlying socket, used to set timeouts.
    socket: TcpStream,
    next_xid: i32,
    session_timeout: Duration,
    events: Vec<WatchEvent>,
}

/// The maximum size of a reply. Larger replies are rejected.
const PACKET_BYTES_MAX: usize = 64 << 20;
/// The error code for a znode that does not exist.
const NO_NODE: i32 = -101;
/// The error code for a znode that has another version.
const BAD_VERSION: i32 = -103;
/// A pipeline reads its replies once it has sent this many bytes. They fit in a socket's buffer, so
/// the sender never waits for a server that is waiting for it to read.
const PIPELINE_BYTES: usize = 16 << 10;
/// The error code for a reply that would not fit in one packet.
const TOO_LONG: i32 = -5;

impl Connection {
    /// Connects to the first server that accepts a session, using TLS if configured.
    pub fn connect(
        servers: &[String],
        tls: Option<&Tls>,
        session_timeout: Duration,
    ) -> Result<Self, ClientError> {
        let mut last = io::Error::new(io::ErrorKind::InvalidInput, "no server was named");
        for server in servers {
            match Self::connect_to(server, tls, session_timeout) {
                Ok(connection) => return Ok(connection),
                Err(error) => last = error,
            }
        }
        Err(ClientError::Unreachable { servers: servers.join(","), last })
    }

    fn connect_to(server: &str, tls: Option<&Tls>, session_timeout: Duration) -> io::Result<Self> {
        let mut socket = Err(io::Error::from(io::ErrorKind::NotFound));
        for address in server.to_socket_addrs()? {
            socket =
                socket.or_else(|_| TcpStream::connect_timeout(&address, Duration::from_secs(3)));
        }
        let socket = socket?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(session_timeout))?;
        let mut stream = through(tls, server, socket.try_clone()?)?;
        let request = ConnectRequest {
            timeout_ms: i32::try_from(session_timeout.as_millis()).unwrap_or(i32::MAX),
            password: vec![0; 16],
            ..ConnectRequest::default()
        };
        stream.write_all(&request.encode())?;
        let response =
            ConnectResponse::decode(&read_packet(&mut stream)?).map_err(io::Error::other)?;
        if response.session == 0 {
            return Err(io::Error::other("the server refused the session"));
        }
        let session_timeout = Duration::from_millis(response.timeout_ms.max(0) as u64);
        Ok(Self { stream, socket, next_xid: 1, session_timeout, events: Vec::new() })
    }

    /// Returns a znode's data and Stat. The data is `None` if the server sent null.
    pub fn get(&mut self, path: &str, watch: bool) -> Result<(Option<Vec<u8>>, Stat), ClientError> {
        let reply = self.call(opcode::GET_DATA, |out| {
            out.str(path);
            out.bool(watch);
        })?;
        let mut input = JuteReader::new(&reply);
        let data = input.buffer().map_err(malformed)?.map(<[u8]>::to_vec);
        Ok((data, input.stat().map_err(malformed)?))
    }

    /// Returns a znode's Stat, or `None` if the znode does not exist. The watch is set either way.
    pub fn exists(&mut self, path: &str, watch: bool) -> Result<Option<Stat>, ClientError> {
        let reply = self.call(opcode::EXISTS, |out| {
            out.str(path);
            out.bool(watch);
        });
        match reply {
            Ok(reply) => JuteReader::new(&reply).stat().map(Some).map_err(malformed),
            Err(ClientError::Refused(NO_NODE)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the sorted names of a znode's children. A list that does not fit in one packet is
    /// fetched in pages, provided that `watch` is false and the server supports paging. In that
    /// case, the result is not an atomic snapshot.
    pub fn children(&mut self, path: &str, watch: bool) -> Result<Vec<String>, ClientError> {
        let listed = self.call(opcode::GET_CHILDREN, |out| {
            out.str(path);
            out.bool(watch);
        });
        let mut names = match listed {
            Err(ClientError::Refused(TOO_LONG)) if !watch => self.children_in_pieces(path)?,
            listed => names_of(&listed?)?,
        };
        names.sort_unstable();
        Ok(names)
    }

    fn children_in_pieces(&mut self, path: &str) -> Result<Vec<String>, ClientError> {
        let mut names: Vec<String> = Vec::new();
        loop {
            let last = names.last().cloned().unwrap_or_default();
            let piece = self.call(opcode::LIST_AFTER, |out| {
                out.str(path);
                out.str(&last);
            });
            match piece {
                // The child that served as the paging cursor was deleted, so continue from the
                // previous name.
                Err(ClientError::Refused(NO_NODE)) if names.pop().is_some() => {}
                piece => {
                    let piece = names_of(&piece?)?;
                    if piece.is_empty() {
                        return Ok(names);
                    }
                    names.extend(piece);
                }
            }
        }
    }

    /// Creates a znode with an open ACL and returns its path.
    pub fn create(
        &mut self,
        path: &str,
        data: &[u8],
        mode: CreateMode,
    ) -> Result<String, ClientError> {
        let acl = vec![AclEntry { perms: perms::ALL, identity: anyone() }];
        self.create_with_acl(path, data, mode, acl)
    }

    /// Creates a znode with this access control list, and returns its path.
    pub fn create_with_acl(
        &mut self,
        path: &str,
        data: &[u8],
        mode: CreateMode,
        acl: Vec<AclEntry>,
    ) -> Result<String, ClientError> {
        let op = Op::Create { path, data: Some(data), acl, mode };
        let code =
            if mode == CreateMode::Container { opcode::CREATE_CONTAINER } else { opcode::CREATE };
        let reply = self.call(code, |out| op.encode_request(out))?;
        Ok(JuteReader::new(&reply).str().map_err(malformed)?.to_string())
    }

    /// Sets a znode's data. Version -1 matches any version.
    pub fn set(&mut self, path: &str, data: &[u8], version: i32) -> Result<Stat, ClientError> {
        let op = Op::SetData { path, data: Some(data), version };
        let reply = self.call(opcode::SET_DATA, |out| op.encode_request(out))?;
        JuteReader::new(&reply).stat().map_err(malformed)
    }

    /// Deletes a childless znode. Version -1 matches any version.
    pub fn delete(&mut self, path: &str, version: i32) -> Result<(), ClientError> {
        let op = Op::Delete { path, version };
        self.call(opcode::DELETE, |out| op.encode_request(out)).map(drop)
    }

    /// Deletes a znode and all its descendants, and returns their number. `version` is that of the
    /// znode itself. The requests are pipelined, so this is not atomic: if one is refused, the others
    /// are still carried out.
    pub fn delete_tree(&mut self, path: &str, version: i32) -> Result<u64, ClientError> {
        if version != -1 && self.exists(path, false)?.is_some_and(|it| it.version != version) {
            return Err(ClientError::Refused(BAD_VERSION));
        }
        let mut descendants = self.descendants(path)?;
        descendants.reverse();
        let replies = self.pipeline(opcode::DELETE, &descendants, |path, out| {
            Op::Delete { path, version: -1 }.encode_request(out);
        })?;
        let mut deleted = 0;
        for reply in replies {
            match reply {
                Ok(_) => deleted += 1,
                Err(NO_NODE) => {}
                Err(code) => return Err(ClientError::Refused(code)),
            }
        }
        self.delete(path, version).map(|()| deleted + 1)
    }

    /// The paths below a znode, level by level.
    fn descendants(&mut self, path: &str) -> Result<Vec<String>, ClientError> {
        let mut all = Vec::new();
        let mut level = vec![path.to_owned()];
        while !level.is_empty() {
            let replies = self.pipeline(opcode::GET_CHILDREN, &level, |path, out| {
                out.str(path);
                out.bool(false);
            })?;
            let mut next = Vec::new();
            for (parent, reply) in level.iter().zip(replies) {
                let names = match reply {
                    Ok(reply) => names_of(&reply)?,
                    Err(TOO_LONG) => self.children_in_pieces(parent)?,
                    Err(NO_NODE) => Vec::new(),
                    Err(code) => return Err(ClientError::Refused(code)),
                };
                let parent = parent.trim_end_matches('/');
                next.extend(names.iter().map(|name| format!("{parent}/{name}")));
            }
            all.extend_from_slice(&next);
            level = next;
        }
        Ok(all)
    }

    /// Sends a request for each path without waiting for the one before. Returns each reply's body
    /// or error code.
    fn pipeline(
        &mut self,
        opcode: i32,
        paths: &[String],
        body: impl Fn(&str, &mut JuteWriter),
    ) -> Result<Vec<Result<Bytes, i32>>, ClientError> {
        let mut replies = Vec::with_capacity(paths.len());
        let mut paths = paths.iter().peekable();
        while paths.peek().is_some() {
            let mut packets = Vec::new();
            let mut xids = Vec::new();
            while let Some(path) = paths.next_if(|_| packets.len() < PIPELINE_BYTES) {
                let xid = self.take_xid();
                packets.extend_from_slice(&packet(xid, opcode, |out| body(path, out)));
                xids.push(xid);
            }
            self.stream.write_all(&packets).map_err(ClientError::Unknown)?;
            for xid in xids {
                replies.push(match self.reply(xid) {
                    Err(ClientError::Refused(code)) => Err(code),
                    reply => Ok(reply?),
                });
            }
        }
        Ok(replies)
    }

    /// Returns a znode's access control list and Stat.
    pub fn acl(&mut self, path: &str) -> Result<(Vec<AclEntry>, Stat), ClientError> {
        crate::reply::acl(&self.call(opcode::GET_ACL, |out| out.str(path))?).map_err(malformed)
    }

    /// Replaces a znode's access control list. `version` is the expected `aversion`, or -1 for any.
    pub fn set_acl(
        &mut self,
        path: &str,
        acl: Vec<AclEntry>,
        version: i32,
    ) -> Result<Stat, ClientError> {
        let op = Op::SetAcl { path, acl, version };
        let reply = self.call(opcode::SET_ACL, |out| op.encode_request(out))?;
        JuteReader::new(&reply).stat().map_err(malformed)
    }

    /// Adds credentials to the connection. The scheme `digest` takes `name:password`.
    pub fn authenticate(&mut self, scheme: &str, credentials: &[u8]) -> Result<(), ClientError> {
        let reply = self.call_with_xid(xid::AUTH, opcode::AUTH, |out| {
            out.int(0);
            out.str(scheme);
            out.buffer(Some(credentials));
        });
        reply.map(drop)
    }

    /// Waits for the next watch event while keeping the session alive.
    pub fn next_event(&mut self) -> Result<WatchEvent, ClientError> {
        self.socket
            .set_read_timeout(Some(self.session_timeout / 3))
            .map_err(ClientError::Unknown)?;
        while self.events.is_empty() {
            match read_packet(&mut self.stream) {
                Ok(packet) => {
                    self.take(&packet)?;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.ping()?,
                Err(error) => return Err(ClientError::Unknown(error)),
            }
        }
        Ok(self.events.remove(0))
    }

    /// Ends the session.
    pub fn close(mut self) -> Result<(), ClientError> {
        self.call(opcode::CLOSE_SESSION, |_| {}).map(drop)
    }

    fn ping(&mut self) -> Result<(), ClientError> {
        self.send(xid::PING, opcode::PING, |_| {}).map_err(ClientError::Unknown)
    }

    fn send(
        &mut self,
        xid: i32,
        opcode: i32,
        body: impl FnOnce(&mut JuteWriter),
    ) -> io::Result<()> {
        self.stream.write_all(&packet(xid, opcode, body))
    }

    fn take_xid(&mut self) -> i32 {
        let xid = self.next_xid;
        self.next_xid = xid.checked_add(1).unwrap_or(1);
        xid
    }

    /// Sends a request and returns the reply body.
    fn call(
        &mut self,
        opcode: i32,
        body: impl FnOnce(&mut JuteWriter),
    ) -> Result<Bytes, ClientError> {
        let xid = self.take_xid();
        self.call_with_xid(xid, opcode, body)
    }

    fn call_with_xid(
        &mut self,
        xid: i32,
        opcode: i32,
        body: impl FnOnce(&mut JuteWriter),
    ) -> Result<Bytes, ClientError> {
        self.send(xid, opcode, body).map_err(ClientError::Unknown)?;
        self.reply(xid)
    }

    /// Waits for the next reply, which must be the one to this request.
    fn reply(&mut self, xid: i32) -> Result<Bytes, ClientError> {
        self.socket.set_read_timeout(Some(self.session_timeout)).map_err(ClientError::Unknown)?;
        loop {
            let packet = read_packet(&mut self.stream).map_err(ClientError::Unknown)?;
            if let Some((header, record)) = self.take(&packet)? {
                return match header {
                    ReplyHeader { xid: answered, .. } if answered != xid => {
                        Err(ClientError::Malformed("an answer to another request"))
                    }
                    ReplyHeader { error: 0, .. } => Ok(record),
                    ReplyHeader { error, .. } => Err(ClientError::Refused(error)),
                };
            }
        }
    }

    /// Decodes a reply. Returns `None` for watch events and ping replies.
    fn take(&mut self, packet: &Bytes) -> Result<Option<(ReplyHeader, Bytes)>, ClientError> {
        let mut input = JuteReader::new(packet);
        let header = ReplyHeader::decode(&mut input).map_err(malformed)?;
        match header.xid {
            xid::NOTIFICATION => {
                let kind = input.int().map_err(malformed)?;
                let _state = input.int().map_err(malformed)?;
                let path = input.str().map_err(malformed)?.to_string();
                self.events.push(WatchEvent { kind, path });
                Ok(None)
            }
            xid::PING => Ok(None),
            _ => Ok(Some((header, packet.slice(16..)))),
        }
    }
}

fn packet(xid: i32, opcode: i32, body: impl FnOnce(&mut JuteWriter)) -> Bytes {
    let mut out = JuteWriter::with_capacity(128);
    out.int(xid);
    out.int(opcode);
    body(&mut out);
    out.finish()
}

fn names_of(reply: &[u8]) -> Result<Vec<String>, ClientError> {
    let names = JuteReader::new(reply).strs().map_err(malformed)?;
    Ok(names.into_iter().map(str::to_string).collect())
}

fn malformed(BadPacket(what): BadPacket) -> ClientError {
    ClientError::Malformed(what)
}

fn read_packet(stream: &mut impl Read) -> io::Result<Bytes> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if length > PACKET_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a packet out of range"));
    }
    let mut packet = vec![0; length];
    stream.read_exact(&mut packet)?;
    Ok(packet.into())
}
