//! Tests of the keyspace through its public interface.

mod copies;
mod deterministic_lua;
mod formats;
mod lua;
mod properties;
mod rdb;
mod replay;
mod scopes;
mod scripts;
mod support;
