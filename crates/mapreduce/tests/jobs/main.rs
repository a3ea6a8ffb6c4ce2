//! Whole jobs on the local disk, compared with sequential programs.

mod failures;
mod harness;
mod input;
mod sorting;
mod standard;
mod streaming;
