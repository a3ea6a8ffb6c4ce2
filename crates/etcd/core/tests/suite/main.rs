//! Tests of the store, and of the server that answers calls from it.

mod service;
mod store;
