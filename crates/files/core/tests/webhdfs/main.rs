//! Tests of WebHDFS on an in-memory namespace.

mod properties;
mod scripts;
mod server;
