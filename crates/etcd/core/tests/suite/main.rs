//! Tests of the store, and of the server that answers calls from it.

mod http2;
mod service;
mod store;
mod support;
