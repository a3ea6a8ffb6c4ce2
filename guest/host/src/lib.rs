//! Drives `quorate_replication` with real sockets and time. It is independent of the WebAssembly
//! engine.
//!
//! | file | what it does |
//! | --- | --- |
//! | `host` | a replica's two threads: the guest's, and one that serves the links while the guest is busy |
//! | `replica_io` | the state that both threads share |
//! | `disk/` | the log and the checkpoint on disk, and the threads that write them |
//! | `exports` | images for `quorate guest cp` and for backups |
//! | `reserve` | memory for a capture |
//! | `edge/` | an edge's event loop |
//! | `control` | the socket to the node |
//! | `link_cipher` | encrypts a link between two nodes |
//! | `links`, `stream`, `system` | framed links, buffered sockets, epoll and clocks |

mod control;
mod disk;
mod edge;
mod exports;
mod host;
mod link_cipher;
mod links;
mod replica_io;
mod reserve;
mod stream;
mod system;

pub use edge::{Certificate, run_member_edge, run_remote_edge};
pub use host::Host;
pub use replica_io::{Compiled, Launch};
