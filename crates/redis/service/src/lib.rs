//! Serves the Redis protocol from a chain replica that runs in a child process of the node.
//!
//! | file | what it does |
//! | --- | --- |
//! | `config` | `[redis]` in the configuration |
//! | `service` | opens the ports and starts the chain |
//! | `limits` | divides the service's share of memory and descriptors |
//! | `replica` | the entry point of the child process |
//! | `sockets` | accepts clients and reads their bytes |
//! | `connections` | writes, throttles and closes sockets |
//! | `gateway` | relays the clients while the node holds no replica |
//! | `adapter` | carries bytes between the sockets and `quorate_redis::Server` |
//! | `output` | bounds the unsent output of all clients |
//! | `refusals` | tells the node what its users were denied |
//! | `status` | status and metrics |
//! | `dashboard/` | the page that shows the chain |

mod adapter;
mod config;
mod connections;
mod gateway;
mod limits;
mod output;
mod process;
mod refusals;
mod replica;
mod service;
mod sockets;
mod status;

pub use config::Config;
pub use replica::run_replica;
pub use service::{CHAIN, DESCRIPTOR, WEB};
pub use status::{State, Status};
