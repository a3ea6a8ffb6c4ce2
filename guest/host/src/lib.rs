//! Drives `quorate_replication` with real sockets and time. It is independent of the WebAssembly
//! engine.
//!
//! | file | what it does |
//! | --- | --- |
//! | `host` | a replica's two threads: the guest's, and one that serves the links while the guest is busy |
//! | `replica_io` | the state that both threads share |
//! | `reserve` | memory for a capture |
//! | `edge/` | an edge's event loop |
//! | `control` | the socket to the node |
//! | `links`, `stream`, `system` | framed links, buffered sockets, epoll and clocks |

mod control;
mod edge;
mod host;
mod links;
mod replica_io;
mod reserve;
mod stream;
mod system;

pub use edge::{run_member_edge, run_remote_edge};
pub use host::Host;
pub use replica_io::Launch;
