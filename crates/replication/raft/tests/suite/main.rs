//! Tests of Raft through its public interface: golden scripts, and single features of a replica.

mod barrier;
mod before_append;
mod compaction_request;
mod containment;
mod forward;
mod golden;
mod loading;
mod memory;
mod own_disk;
mod support;
