//! Hosts replicas and accepts connections. The runtime names no service: a service describes itself
//! with a [`catalog::Descriptor`], and starts through [`service::NodeService`]. It drives the
//! pure crates by the rules of `contracts::Process`. The crate `management` assembles a node from
//! these parts.
//!
//! A module uses only modules in lower rows.
//!
//! | modules | what they do |
//! | --- | --- |
//! | `chains` | hosts a chain replica in a child process |
//! | `service` | the interface between a node and its services |
//! | `users`, `records` | the cluster's users, and the audit log; the handle to replicated users and settings |
//! | `views`, `membership`, `level` | leases; changes to the member list; the formats that all members know |
//! | `groups` | hosts all Raft groups on the control thread |
//! | `catalog`, `status`, `query`, `edits` | what a node knows about its services, and reports to operators |
//! | `members`, `child` | authenticated connections between members; the connection to a child process |
//! | `net` | the accept loop, connections and the HTTP server |
//! | `budget` | what the node has, the services' shares, and meters |
//! | `error`, `config`, `traces` | a node's settings; OpenTelemetry traces of writes |
//! | `restore`, `set_up` | reads a service's state from a backup; how a service configures a new node |
//! | `threads`, `event_loop` | the event loop, and queues between tasks and threads |
//! | `tls`, `disk` | certificates; the data directory, and file I/O on dedicated threads |
//! | `os`, `address`, `tasks`, `permits`, `log_rate_limit` | clocks, limits and small tools |
//! | `supervision` | logs panics, and restarts what has failed |
//! | `sync` | locks |

pub mod address;
pub mod budget;
pub mod catalog;
pub mod chains;
pub mod child;
pub mod config;
pub mod disk;
pub mod edits;
pub mod error;
pub mod event_loop;
pub mod groups;
pub mod level;
mod log_rate_limit;
pub mod members;
pub mod membership;
pub mod net;
pub mod os;
mod permits;
pub mod query;
pub mod records;
pub mod restore;
pub mod service;
pub mod set_up;
pub mod status;
pub mod supervision;
pub mod sync;
pub mod tasks;
pub mod threads;
pub mod tls;
pub mod traces;
pub mod users;
pub mod views;
