//! Tests of Raft through its public interface: golden scripts, and single features of a replica.

mod barrier;
mod before_append;
mod forward;
mod golden;
mod let_go;
mod loading;
mod own_disk;
