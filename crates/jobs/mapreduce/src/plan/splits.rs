//! Finds the input files, and divides them into splits.

use std::io;

use quorate_jobs::api;
use quorate_jobs::limits::MAPS_MAX;

use crate::definition::{Definition, Subfolders};
use crate::error::{Error, IoContext, Result};
use crate::input::{Scanner, Split, stored_at};
use crate::job::{Builtin, Format, Job, Step};
use crate::parallel;
use crate::storage::{Entry, Storage, name};

/// The default split size. It is half a chunk, which fits into the sort buffer without spilling.
const SPLIT_BYTES: u64 = 32 << 20;
/// The built-in sort holds a whole split in memory, and its maps start quickly. Smaller splits
/// therefore save memory without costing time.
const SORT_SPLIT_BYTES: u64 = 16 << 20;

/// The split size is increased if there would otherwise be more splits than this.
const SPLITS_WANTED_MAX: u64 = 8192;

/// Bounds for the size of splits.
#[derive(Clone, Copy, Debug, Default)]
pub struct Splitting {
    /// The minimum split size. It takes precedence over `bytes_max`.
    pub bytes_min: Option<u64>,
    /// The maximum split size.
    pub bytes_max: Option<u64>,
    /// A hint for the minimum number of maps.
    pub maps: Option<u64>,
}

impl Splitting {
    fn bytes(self, job: &Job, total: u64) -> u64 {
        let is_sort = job.mapper == Step::Builtin(Builtin::Lines);
        let default = if is_sort { SORT_SPLIT_BYTES } else { SPLIT_BYTES };
        let usual = default.max((total / SPLITS_WANTED_MAX).next_power_of_two());
        let share = total.div_ceil(self.maps.unwrap_or(1).max(1));
        usual
            .min(share)
            .min(self.bytes_max.unwrap_or(u64::MAX))
            .max(self.bytes_min.unwrap_or(0))
            .max(1)
    }
}

/// Lists the input files. Names that start with `_` or `.` are skipped, unless they are specified
/// explicitly.
pub(super) fn files(
    storage: &dyn Storage,
    inputs: &[String],
    subfolders: Subfolders,
) -> Result<Vec<Entry>> {
    let is_visible = |entry: &Entry| !name(&entry.path).starts_with(['_', '.']);
    let mut files = Vec::new();
    for input in inputs {
        let mut pending = storage.glob(input).doing("look up", input)?;
        pending.retain(|entry| is_visible(entry) || entry.path == *input);
        if pending.is_empty() {
            return Err(Error::Missing(input.clone()));
        }
        pending.reverse();
        while let Some(entry) = pending.pop() {
            if entry.is_folder {
                let mut children = storage.list(&entry.path).doing("list", &entry.path)?;
                children.retain(|it| {
                    is_visible(it) && !(it.is_folder && subfolders == Subfolders::Skip)
                });
                if subfolders == Subfolders::Refuse
                    && let Some(Entry { path, .. }) = children.iter().find(|it| it.is_folder)
                {
                    return Err(Error::BadData(format!(
                        "{path} is a folder, and the input is not recursive"
                    )));
                }
                pending.extend(children.into_iter().rev());
            } else {
                files.push(entry);
                check_count(files.len() as u64)?;
            }
        }
    }
    Ok(files)
}

pub(super) fn cut(
    definition: &Definition,
    storage: &dyn Storage,
    files: &[Entry],
    splitting: Splitting,
) -> Result<Vec<api::Split>> {
    let job = &definition.job;
    let bytes = splitting.bytes(job, files.iter().map(|file| file.length).sum());
    let mut bounds = Vec::new();
    let mut count = 0;
    for file in files {
        let mut offsets = starts(definition, storage, file, bytes)?;
        count += offsets.len() as u64;
        check_count(count)?;
        offsets.push(file.length);
        bounds.push(offsets);
    }
    Ok(parallel::map(parallel::REQUESTS, files.len(), |at| {
        locate(job, storage, &files[at].path, &bounds[at])
    })?
    .concat())
}

fn check_count(maps: u64) -> Result<()> {
    if maps > MAPS_MAX as u64 {
        return Err(Error::Invalid(format!(
            "the job would have over {MAPS_MAX} maps; use fewer files or larger splits"
        )));
    }
    Ok(())
}

/// The offsets at which a file's splits start.
fn starts(
    Definition { job, options }: &Definition,
    storage: &dyn Storage,
    file: &Entry,
    bytes: u64,
) -> Result<Vec<u64>> {
    if !options.can_split(&file.path) {
        // Skip an empty file, because a decompressor would miss its header.
        return Ok(if file.length == 0 { Vec::new() } else { vec![0] });
    }
    if let Format::NLines(lines) = job.format {
        return line_starts(storage, file, lines).doing("read", &file.path);
    }
    // The last split may be up to 10% larger, to avoid a tiny final split.
    let count = file.length.saturating_sub(bytes / 10).div_ceil(bytes).max(1);
    check_count(count)?;
    Ok((0..count).map(|at| at * bytes).collect())
}

fn line_starts(storage: &dyn Storage, file: &Entry, lines: u64) -> io::Result<Vec<u64>> {
    let mut scanner = Scanner::new(storage.open(&file.path, 0..file.length)?);
    let mut starts = Vec::new();
    let mut number = 0_u64;
    while let start = scanner.position()
        && start < file.length
        && starts.len() <= MAPS_MAX
        && scanner.line()?.is_some()
    {
        if number.is_multiple_of(lines) {
            starts.push(start);
        }
        number += 1;
    }
    Ok(starts)
}

/// Builds a file's splits. A split is considered local to the nodes that store its middle byte.
fn locate(job: &Job, storage: &dyn Storage, path: &str, bounds: &[u64]) -> Result<Vec<api::Split>> {
    let chunks = storage.chunks(&stored_at(job, path)).doing("locate", path)?;
    let split = |pair: &[u64]| {
        let begun = chunks.partition_point(|(offset, _)| *offset <= pair[0].midpoint(pair[1]));
        api::Split {
            input: Split { path: path.into(), range: pair[0]..pair[1] }.to_string(),
            nodes: chunks[..begun].last().map(|(_, nodes)| nodes.clone()).unwrap_or_default(),
        }
    };
    Ok(bounds.windows(2).map(split).collect())
}
