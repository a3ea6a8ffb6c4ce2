//! Hosts replicas and accepts connections. The runtime names no service: a service describes itself
//! with a [`catalog::Descriptor`], and starts through [`service::NodeService`]. It drives the
//! pure crates by the rules of `contracts::Process`. The crate `management` assembles a node from
//! these parts.
//!
//! A module uses only modules in lower rows.
//!
//! | modules | what they do |
//! | --- | --- |
//! | `chain_directory` | a chain replica's files, which commands also read while its node is stopped |
//! | `service` | the interface between a node and its services |
//! | `cluster` | the replicated cluster state: members, the level, views, settings and users |
//! | `groups` | hosts all Raft groups |
//! | `catalog` | the static description of each service |
//! | `status` | what a node reports to operators |
//! | `members` | authenticated connections between members |
//! | `net` | the accept loop, connections, the HTTP server, and the connection to a child process |
//! | `budget` | the node's resources, the services' shares, and meters |
//! | `error`, `config`, `traces` | why a node stops; its settings; OpenTelemetry traces of writes |
//! | `tls`, `jwt`, `disk` | certificates; signed tokens; the data directory, and file I/O on dedicated threads |
//! | `os` | clocks, limits and the service manager |
//! | `threads` | the event loop, tasks, queues and locks; restarts after a panic |

pub mod budget;
pub mod catalog;
pub mod chain_directory;
pub mod cluster;
pub mod config;
pub mod disk;
pub mod error;
pub mod groups;
pub mod jwt;
pub mod members;
pub mod net;
pub mod os;
pub mod service;
pub mod status;
pub mod threads;
pub mod tls;
pub mod traces;
