//! Tests that make host calls directly on the kernel, without an engine. The kernel is saved and
//! loaded again at every pause.

mod determinism;
mod files;
mod harness;
mod sockets;
mod time;
