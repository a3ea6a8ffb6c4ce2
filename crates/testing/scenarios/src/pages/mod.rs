//! One store of pages against a model, with tiny pages, segments and caches. The run plays the store's owner,
//! which keeps the manifests. After every append, sync and removal, it opens a crash image of the volume, and
//! reads all of it.
//!
//! | file | what is in it |
//! | --- | --- |
//! | `volume` | the disk and its faults |
//! | `model` | the expected rows, and the workload |
//! | `run` | the owner, and the phases of a run |
//! | `damage` | the checks on a damaged copy of the volume |

mod damage;
mod model;
mod run;
pub(crate) mod volume;

use std::sync::Arc;

use quorate_contracts::Random;
use quorate_storage::pages::{Options, Pool};

use crate::{Failure, Report, RunOptions, Summary, guarded};
use volume::SimVolume;

/// The scenario's name.
pub const NAME: &str = "pages";

/// Runs the scenario with one seed. It has no servers, and so no trace. Its events are disk operations.
pub fn run(seed: u64, _: &RunOptions) -> Result<Summary, Box<Report>> {
    let mut run = run::Run::new(seed);
    let outcome = guarded(|| run.run());
    let events = run.volume.lock().operations;
    let summary = Summary { seed, events, trace_hash: run.hash, ..Summary::default() };
    let Err(failure) = outcome else { return Ok(summary) };
    Err(Box::new(summary.into_report(NAME.into(), format!("{:?}", run.options), failure)))
}

/// Draws sizes with which a few rows make deep trees and many segments.
pub(crate) fn draw_options(random: &mut Random, page_bytes: usize, cache_pages: usize) -> Options {
    Options {
        page_bytes,
        segment_bytes: page_bytes as u32 * random.between(4, 24) as u32,
        cache_bytes: cache_pages * page_bytes,
        checkpoint_changes: random.between(50, 400),
    }
}

pub(crate) fn open_pool(volume: &SimVolume, options: Options) -> Arc<Pool> {
    Pool::open(volume.clone(), options).expect("a simulated volume can be listed")
}

pub(crate) fn require(holds: bool, property: &str, what: &str) -> Result<(), Failure> {
    if holds { Ok(()) } else { Err(Failure::safety(property, what.into())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_survives_a_crash_after_every_disk_operation() {
        crate::must_pass(run, 1..=4);
    }
}
