//! Tests that run the `quorate` binary.

mod check;
mod log;
mod up;
