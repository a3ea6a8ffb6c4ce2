//! Runs whole jobs on the local disk, and compares their output with that of sequential programs.

mod csv;
mod failures;
mod formats;
mod harness;
mod input;
mod progress;
mod settings;
mod sorting;
mod standard;
mod streaming;
mod upgrade;
mod warnings;
