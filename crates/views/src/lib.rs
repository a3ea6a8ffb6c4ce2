//! The configuration service, which tracks the nodes that serve each chain, chunk or guest.
//!
//! A *view* is a named record with an epoch and an ordered list of members and their roles. It is changed through a
//! replicated log, by compare-and-set on the epoch. A member may serve reads locally only while its node holds a
//! *lease*.
//!
//! ```text
//!   a node's Holder ──Ask──▶ Keeper of the leader ── read barrier ──▶ News: views, and a lease
//!   any node ───────Change──▶        │
//!                                    └──▶ log ──▶ Views, the same on every replica
//! ```
//!
//! These rules make leases safe. Each is enforced in one place:
//!
//! 1. A view is *settled* once every member that lost its role has acknowledged the change or its lease has expired.
//!    Until then, the new view may prepare, but must not commit anything that the old members would miss
//!    ([`View::is_settled`]).
//! 2. The holder measures a lease from the *request*. The leader measures it from the *grant* and adds a margin for
//!    clock drift ([`LeaseTerms`]).
//! 3. Leases are soft state on the leader. A new leader assumes that its predecessor has just granted a lease to every
//!    node.
//! 4. A lease is granted only after a majority has confirmed the leader since the request arrived.
//! 5. Every grant includes the current views, so a member cannot renew its lease without learning of its removal.
//! 6. A node ignores updates until its first grant, so its views never regress, even across a
//!    restart.
//!
//! | file | what it does |
//! | --- | --- |
//! | `view` | epochs, members, views |
//! | `change` | the state machine: compare-and-set on views |
//! | `lease` | how long a lease lasts on either side |
//! | `message` | requests and updates |
//! | `holder` | the node's side: renews the lease, knows the views |
//! | `keeper` | the service in front of the state machine: grants leases, settles views |
//!
//! Clocks must keep running while a machine is suspended (`CLOCK_BOOTTIME`), and stay within the configured drift.
//!
//! This crate does not choose members. Each system proposes its own changes; the rules for chains are in `chain`.

mod change;
mod holder;
mod keeper;
mod lease;
mod message;
mod view;

pub use change::{Change, NotChanged, Views};
pub use holder::Holder;
pub use keeper::{Keeper, KeeperRequest};
pub use lease::LeaseTerms;
pub use message::{Ask, Message, News, Nonce};
pub use view::{Epoch, Member, Role, View};
