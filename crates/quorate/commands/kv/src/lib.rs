//! `quorate zk`, `kv` and `member`: clients of the ZooKeeper and etcd ports.

mod kv;
mod member;
mod zk;
mod zk_lock;

pub use kv::Kv;
pub use member::Member;
pub use zk::Zk;

/// Prints stored data. It is escaped only on a terminal, so that a script gets the value itself.
fn tell_value(text: &str) {
    use std::io::{IsTerminal, Write, stdout};
    if stdout().is_terminal() {
        return quorate_cli::failure::tell(&quorate_cli::terminal::harmless(text, false));
    }
    let _ = writeln!(stdout(), "{text}");
}
