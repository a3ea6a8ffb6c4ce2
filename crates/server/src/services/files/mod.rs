//! The file system behind WebHDFS. Its master is a Raft group on the control thread. Clients, chunks and the
//! connections that carry them have a thread of their own, which starts on first use.
//!
//! | file | what it does |
//! | --- | --- |
//! | `config` | `[files]` in the configuration |
//! | `service`, `front` | open the port, host the master, and connect it to the data thread |
//! | `thread` | starts the data thread |
//! | `driver`, `hub` | its loop around `quorate_files::DataNode`, and how tasks talk to the loop |
//! | `links`, `frames` | connections to the other members |
//! | `disks`, `volume`, `buffers` | directories of chunks, their files, and memory for their content |
//! | `http/` | WebHDFS |
//! | `status`, `dashboard/` | status, metrics and the dashboard's page |

mod buffers;
mod config;
mod dashboard;
mod disks;
mod driver;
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
pub(crate) use service::Files;
pub use status::{State, Status};
