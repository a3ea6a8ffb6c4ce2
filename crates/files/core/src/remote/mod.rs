//! How a node without a master of its own asks the masters on the voters. A worker asks for
//! everything, on its links. A learner has the namespace, and asks only about chunkservers.
//!
//! | file | what it does |
//! | --- | --- |
//! | `wire` | the messages |
//! | `client` | the asking side: limits, retries and the choice of a voter |
//! | `../master/remotes` | the answering side |

mod client;
mod wire;

pub(crate) use client::RemoteMaster;
pub(crate) use wire::{Down, Question, Response, Up};
pub use wire::{FromVoter, ToVoter};
