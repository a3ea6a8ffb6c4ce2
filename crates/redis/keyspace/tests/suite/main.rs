//! Tests of the keyspace through its public interface.

mod lua;
mod properties;
mod rdb;
mod scripts;
mod support;
