//! Tests of WebHDFS on a namespace in memory.

mod properties;
mod scripts;
mod server;
