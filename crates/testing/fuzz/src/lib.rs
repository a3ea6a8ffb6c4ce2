//! Fuzzes the state machines of all Raft groups with valid but odd commands.
//!
//! An *input* is a byte string, from which a generator draws its commands. `cargo test` derives
//! inputs from seeds, and `.ci/fuzz` lets libFuzzer search for them. Every command is well-formed,
//! so no input may cause a panic or make two replicas differ.
//!
//! | file | what it does |
//! | --- | --- |
//! | `choices` | turns an input into numbers, names and decisions |
//! | `generator` | what the harness needs to know about a state machine |
//! | `harness` | applies the commands to two replicas, and compares them |
//! | `zookeeper`, `etcd/`, `files/`, `jobs`, `guests`, `system`, `views` | the generators |
//!
//! Out of scope: malformed input, services, faults.

mod choices;
mod etcd;
mod files;
mod generator;
mod guests;
mod harness;
mod jobs;
mod system;
mod views;
mod zookeeper;

pub use choices::input_of_seed;
pub use harness::Report;

/// Runs the commands of an input, and panics if a check fails.
pub type Target = fn(&[u8], &mut Report<'_>);

/// Every target by its name. `namespace` is the part of `files` that holds the files.
pub const TARGETS: [(&str, Target); 8] = [
    ("zookeeper", harness::run::<zookeeper::Commands>),
    ("etcd", harness::run::<etcd::Commands>),
    ("namespace", harness::run::<files::Commands>),
    ("files", harness::run::<files::Batches>),
    ("jobs", harness::run::<jobs::Commands>),
    ("guests", harness::run::<guests::Commands>),
    ("system", harness::run::<system::Commands>),
    ("views", harness::run::<views::Commands>),
];

/// Looks up a target.
pub fn target(name: &str) -> Option<Target> {
    TARGETS.iter().find(|(known, _)| *known == name).map(|(_, target)| *target)
}
