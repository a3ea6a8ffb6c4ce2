//! Tests of the keyspace through its public interface.

mod legacy_lua;
mod lua;
mod properties;
mod rdb;
mod scripts;
mod support;
