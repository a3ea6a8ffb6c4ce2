//! The requests and responses exchanged between the driver and the server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::NodeId;
use quorate_keyspace::Dialect;

use crate::Addresses;

/// An entry must fit into one message between replicas, together with the effects of scripts.
const ENTRY_BYTES: usize = 48 << 20;

/// The settings of one node's server.
#[derive(Clone)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// The instance that the server belongs to.
    pub instance: super::InstanceConfig,
    /// The addresses at which clients reach this node.
    pub addresses: Addresses,
    /// If fewer replicas than this are serving, writes wait and are eventually refused.
    pub replicas_min: usize,
    /// The default user's password. A password set through ACL commands takes precedence.
    pub password: Option<Vec<u8>>,
    /// The cluster's users, if it has any. They take the place of the ACL users.
    pub accounts: Option<super::Accounts>,
    /// Whether clients from other hosts may connect while the default user has no password.
    pub allows_anonymous: bool,
    /// Whether the ports use TLS. A gateway must then use it too.
    pub needs_tls: bool,
    /// Whether the ports require a certificate, which a gateway's client then needs too.
    pub needs_certificate: bool,
    /// Whether a write is on disk when it is acknowledged.
    pub is_durable: bool,
    /// Whether writes reach no log on disk at all.
    pub is_memory_only: bool,
    /// The process id that `INFO` reports.
    pub process_id: u32,
    /// A monotonic clock in microseconds, for statistics and for the slices of scripts.
    pub stopwatch_us: fn() -> u64,
    /// The most bytes of one request or transaction in a log entry. A larger one is sent in pieces.
    pub entry_bytes: usize,
    /// Measures the process, for `INFO`.
    pub process_usage: fn() -> Option<ProcessUsage>,
    /// Returns secret random bytes, for `ACL GENPASS`.
    pub secret_bytes: fn(usize) -> Option<Vec<u8>>,
    /// The Sentinel port's master name and access rules.
    pub sentinel: SentinelConfig,
    /// The limits on this node's clients.
    pub limits: Limits,
    /// A callback that receives the position of the operation that the head is executing. If the process dies
    /// meanwhile, its node passes the position to all servers as [`Request::Fatal`].
    pub executing: Arc<dyn Fn(Option<Position>) + Send + Sync>,
    /// A script pauses after this many commands or thousands of instructions, even if its slice of
    /// time has not ended.
    pub script_slice: usize,
    /// How long a script pauses between two slices. Only a simulated clock needs a pause.
    pub script_pause: Duration,
}

/// The settings for Sentinel clients.
#[derive(Clone, Debug)]
pub struct SentinelConfig {
    /// The name by which clients ask for the master.
    pub master_name: String,
    /// Who may use the Sentinel port.
    pub access: SentinelAccess,
    /// Whether `INFO` and `HELLO` call a node other than the head a replica, as `ROLE` does.
    pub shows_replica_role: bool,
}

impl Default for SentinelConfig {
    fn default() -> Self {
        let master_name = "mymaster".into();
        let access = SentinelAccess::AsData;
        Self { master_name, access, shows_replica_role: false }
    }
}

/// Who may use the Sentinel port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SentinelAccess {
    /// Any client that may use the data port, with the same passwords.
    AsData,
    /// Also clients without a password.
    Anonymous,
    /// Only clients with this password.
    Password(Vec<u8>),
}

/// The resource usage of the server's process, as the operating system reports it.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessUsage {
    /// The memory that is resident now.
    pub resident_bytes: u64,
    /// The processor time in the program.
    pub user_time: Duration,
    /// The processor time in the kernel.
    pub system_time: Duration,
}

/// The limits of one node. For writes, the head's limits apply on all replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The highest value of `maxmemory`.
    pub memory_bytes: usize,
    /// The size of one reply.
    pub reply_bytes: usize,
    /// The size of a script's heap, and of its recorded writes.
    pub script_bytes: usize,
    /// The unanswered input of all clients together, including queued transactions.
    pub buffer_bytes: usize,
    /// The highest value of `maxclients`.
    pub clients: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            memory_bytes: usize::MAX,
            reply_bytes: 512 << 20,
            script_bytes: 256 << 20,
            buffer_bytes: usize::MAX,
            clients: usize::MAX,
        }
    }
}

/// Identifies an operation that a node has proposed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Position {
    /// The node that proposed it.
    pub node: u64,
    /// That node's session.
    pub session: u64,
    /// The number of the batch in the session.
    pub batch: u64,
    /// The offset of the operation in the batch.
    pub operation: u64,
}

impl Config {
    /// Returns the default settings, in which no password is required and commands are not timed.
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            instance: Default::default(),
            addresses: Addresses::default(),
            replicas_min: 1,
            password: None,
            accounts: None,
            allows_anonymous: false,
            needs_tls: false,
            needs_certificate: false,
            is_durable: true,
            is_memory_only: false,
            process_id: 0,
            stopwatch_us: || 0,
            entry_bytes: ENTRY_BYTES,
            process_usage: || None,
            secret_bytes: |_| None,
            sentinel: SentinelConfig::default(),
            limits: Limits::default(),
            executing: Arc::new(|_| {}),
            script_slice: 4_096,
            script_pause: Duration::ZERO,
        }
    }
}

/// Identifies a connection. The driver counts them from 1, and never reuses an id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnectionId(pub u64);

/// Which of the node's ports a client connected to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Port {
    /// The port that serves Redis commands.
    Data,
    /// The port that serves Sentinel commands.
    Sentinel,
    /// No port: the connection is a [`Mover`](crate::Mover)'s.
    Mover,
}

/// The two ends of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    /// The client's address.
    pub remote: SocketAddr,
    /// The node's address.
    pub local: SocketAddr,
    /// The port's protocol.
    pub port: Port,
    /// Whether the client has shown a valid certificate.
    pub has_certificate: bool,
}

/// A socket event or another input from the driver.
#[derive(Debug)]
pub enum Request {
    /// A client connected.
    Connected(ConnectionId, Box<Peer>),
    /// A gateway connected. The other requests and responses apply to it as to a client.
    Gateway(ConnectionId),
    /// The client sent bytes.
    Received(ConnectionId, Bytes),
    /// The client has closed its sending side. Any complete requests that it has already sent are
    /// still answered.
    Ended(ConnectionId),
    /// The connection broke.
    Closed(ConnectionId),
    /// The answer to [`Response::AwaitWritable`].
    Writable(ConnectionId),
    /// How much more output all connections together can take, after that of the earlier rounds. The
    /// driver may report this at any time. If it never does, replies never wait.
    OutputWindow(usize),
    /// Asks for [`Response::CaughtUp`] once this replica has every write acknowledged so far.
    CatchUp(u64),
    /// The node is shutting down, so the server must not start any more commands.
    Drain,
    /// Every member of the cluster knows this dialect.
    UpgradeDialect(Dialect),
    /// The settings have changed.
    Tune {
        /// See [`Config::replicas_min`].
        replicas_min: usize,
        /// See [`Config::limits`].
        limits: Box<Limits>,
    },
    /// The process's resident memory has changed.
    MemoryUsed {
        /// The resident memory, as a percentage of the process's share.
        percent: u64,
    },
    /// The instance's policy or the other masters have changed.
    Instance(Box<super::InstanceConfig>),
    /// The cluster's users have changed.
    Accounts(Box<super::Accounts>),
    /// A head died while it executed this operation, so the next head must not execute it.
    Fatal(Position),
}

/// An action that the driver must perform.
#[derive(PartialEq, Eq, Debug)]
pub enum Response {
    /// Send bytes.
    Send(ConnectionId, Vec<u8>),
    /// Close the connection once all pending output has been sent.
    Close(ConnectionId),
    /// Stop reading from the connection (`true`), or resume reading (`false`).
    Throttle(ConnectionId, bool),
    /// Send [`Request::Writable`] once the connection can take more replies.
    AwaitWritable(ConnectionId),
    /// Large replies wait. Send [`Request::OutputWindow`] after a short time.
    AwaitRoom,
    /// The answer to the [`Request::CatchUp`] with the same number. The flag is `false` if the
    /// replica could not catch up.
    CaughtUp(u64, bool),
}
