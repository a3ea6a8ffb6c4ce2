//! The I/O layer: sockets, files and clocks. All protocol logic lives in the sans-IO crates, which
//! this crate drives according to the rules of `contracts::Process`.
//!
//! | file | what it does |
//! | --- | --- |
//! | `node` | one node: opens its data, listens, and runs until told to stop |
//! | `ports` | listeners and their credentials |
//! | `host` | the event loop that drives `quorate_node` |
//! | `group` | connects a Raft group to the log, the network and monitoring |
//! | `services` | the list of services, and one folder per service |
//! | `restored` | creates groups from their recovered state |
//! | `registry`, `peers` | changes to the member list, and the node's reaction to them |
//! | `views` | the Raft group that keeps views and grants leases |
//! | `chains` | a chain replica on a thread of its own |
//! | `calls` | calls between members, hosted beside the groups |
//! | `idle` | empty groups, for measuring the overhead of a group |
//! | `inbox`, `alarm` | the event loop's input queue, and its wait between rounds |
//! | `threads` | connection threads, and messages between threads |
//! | `sync`, `permits` | locks, and a semaphore for backpressure between threads |
//! | `disk`, `zeroing` | file I/O on dedicated threads |
//! | `data_dir` | the data directory's identity and lock |
//! | `found`, `recover`, `offline` | creates and repairs data directories offline |
//! | `members` | connections between members |
//! | `channel`, `tls` | plaintext and TLS connections; certificates |
//! | `clock` | the time of day |
//! | `complaints` | rate-limits log lines about refused connections |
//! | `service` | notifies the service manager of readiness and shutdown |
//! | `open_files` | the limit on file descriptors, and their count |
//! | `outbox` | a socket's send queue |
//! | `admin` | HTTP for `quorate status` and for probes |
//! | `stats` | rates and latencies between two status samples |
//! | `traces` | OpenTelemetry traces of writes |
//! | `dashboard` | the web dashboard, and the player for simulated runs |
//! | `config` | the configuration file, and ZooKeeper's `zoo.cfg` |
//!
//! The control thread runs all Raft groups. Disk I/O runs on separate threads. If the machine has
//! enough cores, client connections are also handled on separate threads.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "this is the real world")]

mod admin;
mod alarm;
mod calls;
mod catching_up;
mod chains;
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
mod open_files;
mod outbox;
mod own_address;
mod permits;
mod ports;
mod recover;
mod registry;
mod restored;
mod service;
mod services;
mod sync;
mod threads;
mod tls;
mod traces;
mod views;
mod zeroing;

pub use dashboard::DashboardEdits;
pub use tls::dialler;

pub use admin::{
    AdminAccess, ClientsStatus, ClusterStatus, DiskState, GroupStatus, MemberListed, NodeStatus,
    Role, cross_site_error, token_line,
};
pub use chains::{ChainName, Directory as ChainDirectory, Durability};
pub use clock::unix_ms;
pub use config::{ConfigError, MemberAddress, ServeConfig, TracingConfig, check_address};
pub use dashboard::{dashboard_file, player_page};
pub use data_dir::{
    DataDir, DataDirError, LockError, absolute, lock_file, random_u64, write_atomically,
};
pub use disk::RealDisk;
pub use figures::{Stats, seconds_between};
pub use found::{Bootstrap, BootstrapError};
pub use node::{ServeError, Stop, serve};
pub use offline::OfflineError;
pub use open_files::raise_open_files;
pub use quorate_storage::SnapshotContent;
pub use recover::{LogEnd, RecoverError, Recovery, Survivor};
pub use services::etcd::{
    Config as EtcdConfig, EtcdJwt, JwtError, Status as EtcdStatus, hash_password,
};
pub use services::files::{Config as FilesConfig, State as FilesState, Status as FilesStatus};
pub use services::guests::{Config as GuestsConfig, GuestStatus, Status as GuestsStatus};
pub use services::jobs::{Config as JobsConfig, Status as JobsStatus, enter_task};
pub use services::redis::{
    CHAIN as REDIS_CHAIN, Config as RedisConfig, State as RedisState, Status as RedisStatus,
};
pub use services::zookeeper::zoo_cfg::ZooCfg;
pub use services::zookeeper::{Config as ZooKeeperConfig, Status as ZooKeeperStatus};
pub use services::{ServicesConfig, ServicesStatus};
pub use tls::inspect::{CertificateUse, Validity};
pub use tls::renewal::CertificateStatus;
pub use tls::{ClientCertificate, ClientTls, MemberTls, TlsError};
pub use traces::SpanCounts;
pub use views::ViewStatus;
