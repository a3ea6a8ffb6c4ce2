//! The distributed file system, which clients access through WebHDFS and S3. Its master is a Raft group.
//! Clients, chunks and data connections are handled on the data thread. That thread and the master's
//! start on first use.
//!
//! | file | what it does |
//! | --- | --- |
//! | `config`, `s3_config` | `[files]` and `[files.s3]` in the configuration |
//! | `budget` | the limits that follow from the service's share of the node |
//! | `namespace_budget`, `page_files` | the namespace's limit and cache, and its files |
//! | `service`, `adapter` | open the port, host the master, and connect it to the data thread |
//! | `master_queue`, `master_inputs` | the master's requests from the data thread and from the control thread |
//! | `queries` | what the node asks its master before a backup, a drain or a removal |
//! | `worker` | connects the data thread to the voters, on a node without a master |
//! | `topology` | the nodes, from the placement table |
//! | `thread` | starts the data thread, and restarts it after a failure |
//! | `io`, `data_path` | the I/O around `quorate_files::DataDriver`, and typed calls to it |
//! | `links`, `frames` | connections to the other nodes |
//! | `neighbours` | whether large transfers move to bulk threads |
//! | `chunk_directory`, `known_disks` | whether a directory is on its disk, and may be used |
//! | `spreading` | the subdirectories of a crowded chunk directory |
//! | `scrub_file` | the scrub's saved position |
//! | `disks`, `volume`, `page_cache`, `buffers` | disk jobs, chunk files, reads that never wait, and the buffer pool |
//! | `unread` | the pieces whose first read bypasses the page cache |
//! | `http/` | WebHDFS and S3 |
//! | `api`, `backup` | the admin port's routes; the handlers for backups and restores |
//! | `scratch` | a command's copy of a namespace, in a temporary file |
//! | `status`, `dashboard/` | status, metrics and the dashboard's page |
//! | `space`, `bucket_usage` | their figures about coding and free space, and about each bucket |
//! | `file_system` | gives other threads access to the file system |
//!
//! Out of scope: placement, repair.

mod adapter;
pub mod api;
mod backup;
mod bucket_usage;
mod budget;
mod buffers;
mod chunk_directory;
mod config;
mod dashboard;
mod data_path;
mod disks;
mod file_system;
mod frames;
mod http;
mod io;
mod known_disks;
mod links;
mod master_inputs;
mod master_queue;
mod namespace_budget;
mod neighbours;
mod page_cache;
mod page_files;
mod queries;
mod s3_config;
mod scratch;
mod scrub_file;
mod service;
mod space;
mod spreading;
mod status;
mod thread;
mod topology;
mod unread;
mod volume;
mod worker;

pub use config::Config;
pub use s3_config::S3Config;
pub use scratch::{LoadError, load_snapshot, temporary_file, temporary_tables};
pub use service::{DESCRIPTOR, WEB, first_state};
pub use space::Space;
pub use status::{Activity, ScrubStatus, State, Status};
