//! Compares the same service on Raft and on a chain. `cargo run --example compare` prints the table in `docs/chain.md`.
#![allow(clippy::print_stdout, reason = "it is a program")]

fn main() {
    println!("{}", quorate_scenarios::chain::compare(1));
}
