//! Chooses the partition boundaries for globally sorted output, by running the mapper on a sample
//! of the input.
//!
//! Samples are taken evenly across the whole input, so the partitions are balanced even if the
//! input is already sorted. A poor sample makes the partitions uneven, but does not affect
//! correctness.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_jobs::Kind;
use quorate_jobs::api::JobSpec;

use crate::context::{Context, Host};
use crate::definition::{Definition, Options};
use crate::error::{Error, Result};
use crate::input::{self, Split};
use crate::scratch::Scratch;
use crate::skipping::Selection;
use crate::steps::{self, Role};
use crate::storage::Entry;
use crate::{parallel, side_files, sort};

const KEYS_MAX: usize = 100_000;
const KEY_BYTES_MAX: usize = 256;
const WINDOW_BYTES: u64 = 64 << 10;

/// Returns the lower boundary key of every partition except the first.
pub(super) fn boundaries(
    spec: &JobSpec,
    definition: &Definition,
    files: &[Entry],
    host: Host<'_>,
) -> Result<Vec<Vec<u8>>> {
    let windows =
        windows(&definition.options, files, (8 * u64::from(spec.reduces)).clamp(32, 2048));
    // A window is too small to judge the input, so the tasks report its flaws and warnings.
    let options = Options { refused_flaws: BTreeSet::new(), ..definition.options.clone() };
    let definition = &Definition { job: definition.job.clone(), options };
    let scratch = Scratch::new(spec)?;
    let first = scratch.order(Kind::Map, 0, 0)?;
    side_files::fetch_all(&Context::new(definition, &first, host, Arc::default()))?;
    let samples = parallel::map(parallel::REQUESTS, windows.len(), |at| {
        let mut order = scratch.order(Kind::Map, at as u32, 0)?;
        order.assignment.input = windows[at].to_string();
        let log = |line: &[u8]| {
            if !line.starts_with(b"warning: ") {
                (host.log)(line);
            }
        };
        let context = Context::new(definition, &order, Host { log: &log, ..host }, Arc::default());
        match sample(&context, &windows[at], KEYS_MAX / windows.len()) {
            Err(Error::Code { .. }) if spec.policy.map.skips_max > 0 => Ok(Vec::new()),
            keys => keys,
        }
    })?;
    let mut keys: Vec<_> = samples.into_iter().flatten().collect();
    keys.sort_unstable();
    let reduces = spec.reduces as usize;
    let cuts = (1..reduces).map(|at| at * keys.len() / reduces).filter(|at| *at > 0);
    Ok(cuts.map(|at| shortest_between(&keys[at - 1], &keys[at])).collect())
}

/// Returns the shortest prefix of `high` that sorts after `low`. Short boundary keys keep the job
/// definition small.
fn shortest_between(low: &[u8], high: &[u8]) -> Vec<u8> {
    let common = low.iter().zip(high).take_while(|(a, b)| a == b).count();
    high[..high.len().min(common + 1)].to_vec()
}

fn windows(options: &Options, files: &[Entry], count: u64) -> Vec<Split> {
    let stride = files.iter().map(|file| file.length).sum::<u64>().div_ceil(count);
    let mut windows = Vec::new();
    let mut start = 0;
    for file in files {
        while start < file.length {
            let range = if options.can_split(&file.path) {
                start..file.length.min(start + stride.min(WINDOW_BYTES))
            } else {
                0..WINDOW_BYTES
            };
            windows.push(Split { path: file.path.clone(), range });
            start += stride;
        }
        start -= file.length;
    }
    windows
}

fn sample(context: &Context<'_>, window: &Split, limit: usize) -> Result<Vec<Vec<u8>>> {
    side_files::link(context)?;
    let mut input =
        Selection::new(input::open(context, window)?, &context.order.assignment, 0..limit as u64);
    let mut keys = Vec::new();
    let mut stored = Vec::new();
    let mut keep = |key: &[u8], _: &[u8]| {
        if keys.len() < limit {
            sort::sort_key(context.job, key, &mut stored);
            keys.push(stored[..stored.len().min(KEY_BYTES_MAX)].to_vec());
        }
        Ok(())
    };
    steps::run(context, &context.job.mapper, Role::Mapper, &mut input, &mut keep)?;
    Ok(keys)
}
