//! Tests that run real modules on the real engine.

mod endings;
mod generator;
mod harness;
mod recordings;
mod supervision;
mod transfer;
