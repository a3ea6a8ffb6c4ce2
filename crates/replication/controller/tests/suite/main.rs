//! Each of the controller's guards, where it must refuse and where it must allow.

mod backups;
mod cluster;
mod joining;
mod lending;
mod members;
mod operations;
mod records;
mod replacing;
mod skips;
