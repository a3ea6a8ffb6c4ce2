//! The real world: sockets, files, clocks. Everything that decides is in the pure crates; this one drives
//! them, by the rules of `contracts::Process`.
//!
//! | file | what it does |
//! | --- | --- |
//! | `node` | one node: opens its data, listens, and runs until told to stop |
//! | `ports` | what it listens on, and what must be shown there |
//! | `host` | the loop that drives `quorate_node`: drains the inbox, steps the groups, one log write and one packet a member a round |
//! | `group` | the real world around a Raft group: its log, its connections, and what operators want to know |
//! | `services` | the list of services, and a folder for each with everything about it |
//! | `restored` | what the log has of each group: groups are made from it |
//! | `registry`, `neighbours` | who belongs to the cluster: the way to change the list, and what the node does about it |
//! | `calls` | calls between members, hosted beside the groups |
//! | `idle` | groups that hold nothing, to measure what a group costs |
//! | `inbox` | what has arrived |
//! | `disk` | files, on threads of their own |
//! | `data_dir` | whose data a directory holds, and the lock on it |
//! | `found`, `recover`, `offline` | directories made or mended while no node runs on them |
//! | `members` | connections between members |
//! | `channel`, `tls` | the bytes of a connection, plain or through TLS; certificates |
//! | `clock` | the time of day |
//! | `complaints` | what the log says of strangers, and how often |
//! | `service` | a word to the service manager: listening, winding up |
//! | `outbox` | bytes on their way out of a socket |
//! | `admin` | HTTP for `quorate status` and for probes |
//! | `figures` | what a node did between two looks at it |
//! | `traces` | the way of writes, for OpenTelemetry's collectors |
//! | `dashboard` | pages for people, and the player of simulated runs |
//! | `config` | the configuration file, and ZooKeeper's |
//!
//! One thread runs a node's sockets and its groups, since on few cores hand-offs cost more than they
//! give; the disk has threads of its own.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "this is the real world")]

mod admin;
mod calls;
mod catching_up;
mod channel;
mod clock;
mod complaints;
mod config;
mod dashboard;
mod data_dir;
mod disk;
mod figures;
mod found;
mod group;
mod host;
mod idle;
mod inbox;
mod members;
mod neighbours;
mod node;
mod offline;
mod outbox;
mod own_address;
mod ports;
mod recover;
mod registry;
mod restored;
mod service;
mod services;
mod tls;
mod traces;

pub use dashboard::DashboardEdits;
pub use tls::dialler;

pub use admin::{
    AdminAccess, ClientsStatus, ClusterStatus, GroupStatus, MemberListed, NodeStatus, Role,
    RoomName, stranger, token_line,
};
pub use clock::unix_ms;
pub use config::{ConfigError, MemberAddress, ServeConfig, TracingConfig, check_address};
pub use dashboard::{dashboard_file, player_page};
pub use data_dir::{
    DataDir, DataDirError, LockError, absolute, lock_file, random_u64, write_aside,
};
pub use disk::RealDisk;
pub use figures::{Figures, seconds_between};
pub use found::{FoundError, Foundation};
pub use node::{ServeError, Stop, raise_open_files, serve};
pub use offline::OfflineError;
pub use quorate_storage::SnapshotContent;
pub use recover::{GroupStanding, RecoverError, Recovery, Survivor};
pub use services::etcd::{
    Config as EtcdConfig, EtcdJwt, JwtError, Status as EtcdStatus, hash_password,
};
pub use services::zookeeper::zoo_cfg::ZooCfg;
pub use services::zookeeper::{Config as ZooKeeperConfig, Status as ZooKeeperStatus};
pub use services::{ServicesConfig, ServicesStatus};
pub use tls::inspect::{CertificateUse, Validity};
pub use tls::renewal::CertificateStatus;
pub use tls::{ClientCertificate, ClientTls, MemberTls, TlsError};
pub use traces::SpanCounts;
