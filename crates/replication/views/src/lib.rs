//! The configuration service, which tracks the nodes that serve each chain, chunk or guest.
//!
//! A *view* is a named record with an epoch and an ordered list of members and their roles. Changes
//! to a view go through a replicated log and use compare-and-set on the epoch. A member may serve
//! reads locally only while its node holds a *lease*.
//!
//! ```text
//!   a node's Holder ──Ask──▶ ViewServer of the leader ── read barrier ──▶ ViewUpdate: views, and a lease
//!   any node ───────Change──▶        │
//!                                    └──▶ log ──▶ Views, the same on every replica
//! ```
//!
//! A worker has no view server. It sends each request to all voters, and only the leader answers. The
//! leader treats the worker like any other holder, so the same rules cover it.
//!
//! These rules make leases safe. Each is enforced in one place:
//!
//! 1. A view is *settled* once every member that lost its role has either acknowledged the change
//!    or let its lease expire. Until then, the new members may make preparations, but must not
//!    commit anything that the old members would not see ([`View::is_settled`]).
//! 2. The holder measures a lease from the time it sent the *request*. The leader measures the
//!    lease from the time of the *grant* and adds a margin for clock drift ([`LeaseTerms`]).
//! 3. Leases are recorded only in the leader's memory. A new leader therefore assumes that its
//!    predecessor has just granted a lease to every node.
//! 4. After receiving a request, the leader confirms its leadership with a majority before it
//!    grants the lease.
//! 5. Every grant includes the current views, so a member cannot renew its lease without learning of its removal.
//! 6. A node ignores updates until it is granted its first lease, so it never goes back to older
//!    views, even after a restart.
//! 7. A log entry switches the group to *short* leases. A leader that has seen it still waits for
//!    the long leases that were requested before.
//!
//! A short lease is renewed only while clients need it, so its expiry does not indicate a failure. A member
//! is removed if it is *silent*, which means that it has sent no lease request for as long as a long lease
//! lasts, or if it is *disconnected* from a majority of the voters.
//!
//! Assertions guard these rules in release builds too. A change has a higher index than the one
//! before it and keeps the departing nodes, a grant includes its holder's removals, and a holder's
//! epochs never go back.
//!
//! | file | what it does |
//! | --- | --- |
//! | `view` | epochs, members, views |
//! | `change` | the state machine: compare-and-set on views |
//! | `lease` | how long a lease lasts on either side |
//! | `disconnections` | detects a killed node by its closed connections |
//! | `message` | requests and updates |
//! | `holder` | a replica's side: renews the lease and stores the current views |
//! | `shared_lease` | the node's side: renews one lease for all its replicas, and removes one that stalls |
//! | `view_server` | the service in front of the state machine: grants leases, settles views |
//!
//! Clocks must keep running while a machine is suspended (`CLOCK_BOOTTIME`), and their drift must
//! stay within the configured bound.
//!
//! This crate does not decide which nodes belong to a view. Each system that uses views proposes
//! its own changes. For example, the rules for chains are in the `chain` crate.
//!
//! Out of scope: the choice of members.

mod change;
mod disconnections;
mod holder;
mod lease;
mod message;
mod shared_lease;
mod view;
mod view_server;

pub use change::{Change, NotChanged, Views};
pub use holder::Holder;
pub use lease::LeaseTerms;
pub use message::{LeaseRequest, Message, Nonce, ViewUpdate};
pub use shared_lease::SharedLease;
pub use view::{Epoch, Member, Role, View};
pub use view_server::{ViewServer, ViewServerInput, ViewServerRequest};
