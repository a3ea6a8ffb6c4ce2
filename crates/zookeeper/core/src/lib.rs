//! ZooKeeper (Hunt et al., 2010): the replicated znode tree and the service that handles client connections.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`wire`] | the client protocol: frames, requests, replies |
//! | [`command`] | log commands, outcomes and events |
//! | [`tree`] | znodes, ACLs and sessions: the replicated state |
//! | [`server`] | connections, pipelining, watches, session liveness |
//! | [`limits`] | the limits on memory and work |
//! | [`ensemble`] | the ensemble configuration: `/zookeeper/config`, reconfig |
//! | [`import`] | ZooKeeper's own files, read into a tree |
//! | `codec` | the format of commands in the log |
//! | `path` | validates the paths of znodes |
//!
//! Local sessions and SASL authentication with Kerberos are not implemented.
//!
//! Out of scope: sockets, timers, Raft.

mod codec;
pub mod command;
pub mod ensemble;
pub mod import;
pub mod limits;
mod path;
pub mod server;
pub mod tree;
pub mod wire;
