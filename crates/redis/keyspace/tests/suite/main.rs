//! Tests of the keyspace through its public interface.

mod copies;
mod formats;
mod legacy_lua;
mod lua;
mod properties;
mod rdb;
mod replay;
mod scopes;
mod scripts;
mod support;
