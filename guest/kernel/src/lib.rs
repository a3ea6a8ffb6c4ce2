//! The virtual kernel of a guest: WASI previews 1 and 2 as a deterministic state machine (VM-2).
//!
//! Descriptors, connections, files, clocks and random numbers all live here. The only inputs are
//! the [`Setup`] and the turns, so two kernels that get the same turns answer every host call
//! identically, and pause at the same calls.
//!
//! A host call that cannot finish pauses the kernel, and is repeated from its start in the next turn. A paused kernel is
//! therefore plain data, which its [`WireFormat`](quorate_contracts::WireFormat) copies. The fields
//! that are not encoded are empty during a pause.

mod abi;
mod added;
mod calls;
mod descriptors;
mod files;
mod kernel;
mod network;
mod preview2;
mod random;
mod trees;

pub use calls::{CALLS, Call};
pub use kernel::{Kernel, Setup, Step};
pub use preview2::{FUNCTIONS, Function, Returns};
