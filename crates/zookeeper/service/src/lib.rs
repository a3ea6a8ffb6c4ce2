//! Serves the ZooKeeper protocol from the coordination group.
//!
//! | file | what it does |
//! | --- | --- |
//! | `service` | ports, startup and shutdown |
//! | `config` | `[zookeeper]` in the configuration |
//! | `budget` | the limits that follow from the service's share of the node |
//! | `adapter` | passes requests to the group and routes its replies |
//! | `listening`, `clients` | accepts clients; their connections |
//! | `users` | the logins and refusals of the cluster's users |
//! | `metering` | counts the requests of each user |
//! | `sockets`, `relay` | writing replies to connections, also across threads |
//! | `status`, `metrics` | `/status` and Prometheus metrics |
//! | `admin`, `commands` | the commands of ZooKeeper's AdminServer |
//! | `conf` | the configuration under ZooKeeper's key names |
//! | `dashboard` | the dashboard's page and the client list |
//!
//! `quorate_zookeeper` implements the semantics of the requests.
//!
//! Out of scope: the meaning of requests.

mod adapter;
mod admin;
mod budget;
mod clients;
mod commands;
mod conf;
mod config;
mod dashboard;
mod listening;
mod metering;
mod metrics;
mod relay;
mod service;
mod sockets;
mod status;
mod users;

pub use config::Config;
pub use service::{ADVERTISE, DESCRIPTOR, PORT, TLS_PORT, WEB};
pub use status::Status;
