//! Checks histories for linearizability (Herlihy & Wing 1990) and weaker guarantees, and visualizes the results.
//!
//! A [`History`] records client requests, their responses, and the order of calls and returns. It is *linearizable* if
//! some total order of its operations respects real time and satisfies the object's sequential specification, the
//! [`Model`] (LIN-1). [`check()`] finds such an order, proves that none exists, or reports that it reached a limit.
//!
//! ```text
//!   formats -> History -> check -> Verdict -> picture
//!                 ^         ^
//!              recorder   Model
//! ```
//!
//! | module | what it is |
//! | --- | --- |
//! | [`history`] | operations, clients, the recorder: `invoke`, `returned`, `refused`, `unknown` |
//! | [`model`] | the trait for a sequential specification; [`models`] has the built-in ones |
//! | `check` | partitions by key and schedules the parts |
//! | `engine` | a polynomial algorithm for unique values (`chains`) and a complete search (`search`) |
//! | `explain`, `core`, `messages` | explain where and why a history is not linearizable |
//! | [`promises`] | weaker guarantees and serializability, checked by cycle detection |
//! | [`picture`] | renders a history as a self-contained HTML page or as text |
//! | [`formats`] | Jepsen's logs and EDN, key-value histories, JSON lines |
//! | [`models`] | the built-in models |
//! | `value`, `limits`, `verdict` | the values in a history, the limits of a check, and its results |
//!
//! This crate depends on no other Quorate crate and can check any system. It uses no clock or threads; callers supply
//! timeouts through [`Limits`].
//!
//! Out of scope: clocks, workloads, file I/O.

pub mod check;
mod core;
mod engine;
mod explain;
pub mod formats;
pub mod history;
pub mod limits;
mod messages;
pub mod model;
pub mod models;
pub mod picture;
pub mod promises;
pub mod value;
pub mod verdict;

pub use check::{HistoryOf, check};
pub use engine::Engine;
pub use history::{ClientId, History, Interval, Nanos, Note, OpId, Operation, Outcome, Position};
pub use limits::Limits;
pub use model::{Access, Model, Step};
pub use value::Value;
pub use verdict::{Answer, Breach, Part, Verdict};
