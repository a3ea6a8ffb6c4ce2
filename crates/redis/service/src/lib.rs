//! Serves the Redis protocol from chain replicas that run in child processes of the node.
//!
//! | file | what it does |
//! | --- | --- |
//! | `config` | `[redis]` in the configuration |
//! | `service` | opens the ports and starts the chain |
//! | `chains` | runs each replica in a child process, and follows its placement |
//! | `limits` | divides the service's share of memory and descriptors |
//! | `replica` | the entry point of the child process |
//! | `sockets` | accepts clients and reads their bytes |
//! | `connections` | writes, throttles and closes sockets |
//! | `instances` | named instances: their options, routes, processes and status |
//! | `acceptor` | accepts the clients that no replica's process does, and finds their instances |
//! | `direct` | the clients that name their instance before the handshake |
//! | `logins` | the instance that a login chooses |
//! | `gateway`, `relay` | relay the clients of one instance to its replicas |
//! | `links` | the connections from a gateway or a mover to replicas |
//! | `adapter` | carries bytes between the sockets and `quorate_redis::Server` |
//! | `output` | bounds the unsent output of all clients |
//! | `access` | tells the node about logins, and the load by user |
//! | `sessions` | checks the passwords of sessions in a replica's process |
//! | `refusals` | tells the node what its users were denied |
//! | `scopes` | the patterns of a user's grants |
//! | `status` | status and metrics |
//! | `dashboard/` | the page that shows the chain |
//! | `process` | what the server asks of the operating system |
//!
//! Out of scope: commands.

mod acceptor;
mod access;
mod adapter;
mod chains;
mod config;
mod connections;
mod direct;
mod gateway;
mod instances;
mod limits;
mod links;
mod logins;
mod output;
mod process;
mod refusals;
mod relay;
mod replica;
mod scopes;
mod service;
mod sessions;
mod sockets;
mod status;

pub use chains::{ProcessStatus, RowStatus};
pub use config::Config;
pub use instances::{Described, DescribedChange, DescribedShard, InstanceStatus, Options, api};
pub use replica::run_replica;
pub use service::{CHAIN, DESCRIPTOR, WEB};
pub use status::{LastEntry, State, Status};
