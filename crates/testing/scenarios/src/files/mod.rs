//! Tests the file system under all fault types. In addition to the Raft faults, the simulator
//! injects torn writes and bit rot into the chunk disks. These disks can also fill up, fail, hang,
//! be unmounted or be wiped, and data connections can be reset or congested.
//!
//! | file | what is in it |
//! | --- | --- |
//! | `deployment`, `host`, `io`, `volume` | masters and data drivers, with their network and disks |
//! | `connections` | the data connections between them |
//! | `clients`, `operation` | the workload |
//! | `objects` | the workload of S3, and its history |
//! | `model` | the model that reads are checked against |
//! | `audit` | checks of the disks' contents |
//! | `faults`, `run` | fault injection, and the phases of a run |
//! | `for_cluster` | a light workload for a cluster whose nodes change |
//! | `scale`, `stock` | a lost rack in a large cluster, and its disks |
//! | `case` | a healthy cluster and a client, for scripted runs |
//! | `stripes` | a fault at each step of a conversion, and against each of its safety rules |
//! | `cases`, `compaction_cases`, `disk_cases`, `drain_cases`, `scrub_cases`, `space_cases`, `stripe_cases`, `worker_cases` | tests of single behaviours |

mod audit;
mod case;
#[cfg(test)]
mod cases;
mod clients;
#[cfg(test)]
mod compaction_cases;
mod connections;
mod deployment;
#[cfg(test)]
mod disk_cases;
#[cfg(test)]
mod drain_cases;
mod faults;
pub(crate) mod for_cluster;
mod host;
mod io;
mod model;
mod objects;
mod operation;
mod run;
pub mod scale;
#[cfg(test)]
mod scrub_cases;
#[cfg(test)]
mod space_cases;
mod stock;
#[cfg(test)]
mod stripe_cases;
pub mod stripes;
mod volume;
#[cfg(test)]
mod worker_cases;

pub use case::Case;

use crate::{Report, RunOptions, Summary, script};

/// The scenario's name.
pub const NAME: &str = "files";

/// The name of the scenario in which workers store the chunks and serve the clients.
pub const WORKERS: &str = "files-workers";

/// The name of the scenario that adds conditional writes of objects.
pub const OBJECTS: &str = "s3";

/// The name of the scenario in which chunks become stripes, and change their layout.
pub const CODED: &str = "files-coded";

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run_as(NAME, seed, options)
}

/// Runs the scenario with workers, whose links to the voters also fail.
pub fn run_with_workers(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run_as(WORKERS, seed, options)
}

/// Runs the scenario with S3's clients too. Odd seeds use workers.
pub fn run_with_objects(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run_as(OBJECTS, seed, options)
}

/// Runs the scenario with erasure coding, on six to ten chunkservers.
pub fn run_with_stripes(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run_as(CODED, seed, options)
}

fn run_as(name: &str, seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    script::run(run::script(name, seed), options, run::simulation)
}
