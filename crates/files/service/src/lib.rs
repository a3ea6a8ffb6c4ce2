//! The distributed file system, which clients access through WebHDFS. Its master is a Raft group on
//! the control thread. Clients, chunks and data connections are handled on a separate thread, which
//! starts on first use.
//!
//! | file | what it does |
//! | --- | --- |
//! | `config` | `[files]` in the configuration |
//! | `service`, `front` | open the port, host the master, and connect it to the data thread |
//! | `thread` | starts the data thread |
//! | `driver`, `hub` | the I/O around `quorate_files::DataDriver`, and typed calls to it |
//! | `links`, `frames` | connections to the other members |
//! | `disks`, `volume`, `buffers` | chunk directories, chunk files and the buffer pool |
//! | `http/` | WebHDFS |
//! | `status`, `dashboard/` | status, metrics and the dashboard's page |

mod buffers;
mod config;
mod dashboard;
mod disks;
mod driver;
mod file_system;
mod frames;
mod front;
mod http;
mod hub;
mod links;
mod service;
mod status;
mod thread;
mod volume;

pub use config::Config;
pub use service::{DESCRIPTOR, WEB};
pub use status::{Activity, State, Status};
