//! `quorate zk`, `kv` and `member`: clients of the ZooKeeper and etcd ports.

mod kv;
mod member;
mod zk;
mod zk_lock;

pub use kv::Kv;
pub use member::Member;
pub use zk::Zk;
