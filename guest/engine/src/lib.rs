//! Runs a guest on wasmtime, between the virtual kernel and a hypervisor.
//!
//! [`Program`] is a compiled module. `host.rs` serves its host calls and pauses, `guest.rs` unwinds and rewinds it, and
//! `state.rs` defines what a capture contains. `recorder.rs` writes a [`Recording`]. `supervisor.rs` runs one program after
//! another on the same kernel, as `lifecycle.rs` decides.

mod cache;
mod component;
mod failure;
mod guest;
mod host;
mod imports;
mod lifecycle;
mod limits;
mod program;
mod recorder;
mod recording;
mod state;
mod supervisor;

pub use failure::{Exit, Failure};
pub use program::{Ending, Program};
pub use quorate_kernel::Setup;
pub use recording::{Recording, Start};
pub use supervisor::ProgramSupervisor;
