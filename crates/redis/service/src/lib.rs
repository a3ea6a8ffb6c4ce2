//! Serves the Redis protocol from a chain replica that runs on its own thread.
//!
//! | file | what it does |
//! | --- | --- |
//! | `config` | `[redis]` in the configuration |
//! | `service` | opens the ports and starts the chain |
//! | `sockets` | accepts clients and reads their bytes |
//! | `adapter` | carries bytes between the sockets and `quorate_redis::Server` |
//! | `status` | status and metrics |
//! | `dashboard/` | the page that shows the chain |

mod adapter;
mod config;
mod service;
mod sockets;
mod status;

pub use config::Config;
pub use service::{CHAIN, DESCRIPTOR, WEB};
pub use status::{State, Status};
