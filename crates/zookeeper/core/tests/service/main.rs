//! Wire-level tests of the ZooKeeper service, without sockets or Raft.

mod access;
mod as_zookeeper;
mod bench;
mod budget;
mod ensemble;
mod full_disk;
mod fuzz;
mod half_closed;
mod limits;
mod linearizable;
mod loads;
mod order;
mod quota;
mod read_only;
mod reap;
mod sessions;
mod watches;
