//! Tests of the store: golden scripts, error messages and comparison with a reference model.

mod archive;
mod db;
mod errors;
mod model;
mod pages;
mod script;
mod snapshot;
mod txn;
