//! Tests of the protocol on a namespace in memory. `interop/s3/` runs real clients.

mod requests;
mod server;
