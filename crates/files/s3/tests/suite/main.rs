//! Tests of the protocol on a namespace in memory. `tests/s3/` runs real clients.

mod arrivals;
mod lifecycle;
mod moving;
mod policies;
mod privacy;
mod requests;
mod script;
mod server;
mod versions;
