//! Runs whole jobs on the local disk, and compares their output with that of sequential programs.

mod failures;
mod harness;
mod input;
mod sorting;
mod standard;
mod streaming;
