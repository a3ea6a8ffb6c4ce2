//! Hosts replicas and accepts connections. The runtime names no service: a service describes itself
//! with a [`catalog::Descriptor`], and starts through [`service::NodeService`]. All protocol logic
//! lives in the pure crates, which this crate drives by the rules of `contracts::Process`.
//!
//! A module uses only modules in lower rows.
//!
//! | modules | what they do |
//! | --- | --- |
//! | `serve`, `offline` | run a node; create and repair the data directory of a stopped node |
//! | `parts` | notices a log or a mount that is gone from the data directory |
//! | `enrolment` | invitations, joining, and the renewal of certificates |
//! | `chains`, `roles` | hosts a chain replica in a child process; drains, removes and replaces nodes |
//! | `settings` | the settings that are set once for the whole cluster |
//! | `service` | the interface between a node and its services |
//! | `users` | the cluster's users, and the audit log |
//! | `workers`, `records` | admits nodes without Raft state, and keeps the placement table on all nodes; replicated users and settings |
//! | `timekeeping` | learns the cluster's time, which `os::unix_ms` reads |
//! | `views`, `membership`, `level`, `calls` | leases; changes to the member list; rolling upgrades; calls between members |
//! | `groups` | hosts all Raft groups on the control thread |
//! | `catalog`, `status`, `query`, `edits` | what a node knows about its services, and reports to operators |
//! | `members`, `child` | authenticated connections between members; the connection to a child process |
//! | `net` | the accept loop, connections and the HTTP server |
//! | `budget` | what the node has, the services' shares, and meters |
//! | `error`, `config`, `traces` | a node's settings; OpenTelemetry traces of writes |
//! | `authority`, `set_up` | the cluster's certificate authority; how a service configures a new node |
//! | `threads`, `event_loop` | the event loop, and queues between tasks and threads |
//! | `tls`, `disk` | certificates; the data directory, and file I/O on dedicated threads |
//! | `os`, `address`, `sync`, `permits`, `log_rate_limit` | clocks, limits and small tools |

pub mod address;
pub mod authority;
pub mod budget;
pub mod calls;
pub mod catalog;
pub mod chains;
pub mod child;
pub mod config;
pub mod disk;
pub mod edits;
pub mod enrolment;
pub mod error;
pub mod event_loop;
pub mod groups;
pub mod level;
mod log_rate_limit;
pub mod members;
pub mod membership;
pub mod net;
pub mod offline;
pub mod os;
mod parts;
mod permits;
pub mod query;
pub mod records;
pub mod roles;
pub mod serve;
pub mod service;
pub mod set_up;
pub mod settings;
pub mod status;
pub mod sync;
pub mod threads;
pub mod timekeeping;
pub mod tls;
pub mod traces;
pub mod users;
pub mod views;
mod workers;
