//! Tests of the keyspace through its public interface.

mod formats;
mod legacy_lua;
mod lua;
mod properties;
mod rdb;
mod scripts;
mod support;
