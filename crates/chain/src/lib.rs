//! Chain replication with reads at every replica: van Renesse & Schneider 2004, and Terrace & Freedman 2009 (CRAQ).
//!
//! ```text
//!   writes ─▶ head ──Append──▶ middle ──Append──▶ tail       entries go down, each replica syncs them
//!              ◀─────Ack───────  ◀──────Ack──────            what has committed goes back up
//!   reads at any replica: a clean object at once, a dirty one after AskVersion to the tail
//! ```
//!
//! [`Replica`] hosts the same [`Service`](quorate_contracts::Service) and state machine as a Raft replica.
//! `quorate_views` decides membership and grants leases. Its decisions arrive as [`ChainRequest::Outlook`], and a
//! replica proposes a view with [`ChainReply::Change`].
//!
//! | file | what it does | source |
//! | --- | --- | --- |
//! | `replica`, `request` | inputs, outputs and the main loop | |
//! | `proposing` | the head orders proposals, the others send them there | 2004, section 3 |
//! | `replication` | entries down, acknowledgements up, the tail's commit rule | 2004, section 3; CRAQ 2.1 |
//! | `link` | what the next replica has, and what it was sent | 2004: `Sent` |
//! | `reading` | clean and dirty reads, version queries, bounded staleness | CRAQ 2.3 and 2.4 |
//! | `dirty` | objects with uncommitted writes | CRAQ 2.3 |
//! | `adopting` | adopts a new view | 2004, section 3.2 |
//! | `plan` | which view a replica proposes next | 2004, section 3.2 |
//! | `copying` | a newcomer copies the state, then joins at the tail | 2004, section 3.2 |
//! | `snapshots` | takes, sends and loads snapshots | |
//! | `log` | entries after the newest snapshot | |
//! | `leased` | a replica with its node's lease: what a driver runs | |
//! | `once` | exactly-once calls | |
//!
//! The 2004 paper has two invariants. A replica's log is a prefix of its predecessor's (*Update Propagation*). A
//! replica keeps every entry that its successor may lack (*Inprocess Requests*).
//!
//! Rules that depend on leases:
//!
//! - Every replica, including the tail, needs a lease to answer a strong read from its own state.
//! - The tail commits only in a settled view, when no replica can still read under an older one.
//! - A new tail answers version queries only after committing all entries that it inherited.
//!
//! A restarted replica may have lost entries that it had forwarded, so it leaves and joins at the tail. If no member
//! serves, the reachable member with the longest log restarts the chain. Every member's disk has all acknowledged
//! writes.
//!
//! Not implemented from the papers: joining in the middle, and multicast.
//!
//! Sockets, files, the clock and the assignment of keys to chains are outside this crate.

mod adopting;
mod config;
mod copying;
mod dirty;
mod leased;
mod link;
mod log;
mod message;
mod once;
mod plan;
mod proposing;
mod reading;
mod replica;
mod replication;
mod request;
mod snapshots;

pub use config::Config;
pub use leased::{Leased, LeasedReply, LeasedRequest};
pub use message::{Body, Message};
pub use once::{Call, ClientId, Once, Told};
pub use replica::Replica;
pub use request::{ChainReply, ChainRequest, Outlook, Status};
