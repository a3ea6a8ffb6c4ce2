//! Finds files that consist of many short extents, which is typical after appends, and schedules their
//! merging.
//!
//! The leader scans the extents slowly. A step of compaction copies a *run* of them in the file's
//! order, so that they lie next to each other, and a [`Command::Coalesce`] then joins them. Clones of
//! the file move with it, so they continue to share its bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::Time;
use quorate_namespace::{COALESCED_EXTENTS_MAX, ChunkId, Command, Extent, Namespace, Place};

use super::cluster_state::ClusterState;
use crate::config::BLOCK_BYTES;

/// The number of extents that the leader scans per heartbeat, or before each step.
const SCANNED_EXTENTS: usize = 8_192;
/// Fewer extents are not worth merging.
const RUN_EXTENTS_MIN: usize = 4;
/// The most extents in one step.
const STEP_EXTENTS_MAX: usize = COALESCED_EXTENTS_MAX;
/// An extent that is shared by more files than this is not moved, because the move would rewrite all of them
/// at once.
const USERS_MAX: usize = 16;
/// After a step has failed, its chunks are left alone for this many lease periods.
const LEASES_AFTER_FAILURE: u32 = 5;

type Row = (Place, Extent);

/// The runs that one step copies.
#[derive(Default)]
pub(super) struct Merge {
    pub(super) extents: Vec<Extent>,
    pub(super) replication: u16,
    runs: Vec<Run>,
}

/// Consecutive extents of a file.
#[derive(Clone, Copy)]
struct Run {
    first: Place,
    count: u16,
}

impl Run {
    fn coalesce(self) -> Command {
        Command::Coalesce { first: self.first, count: self.count }
    }

    fn extents(self, names: &Namespace) -> Vec<Extent> {
        let rows = names.extents_from(self.first).take(self.count.into());
        rows.take_while(|(it, _)| it.content == self.first.content).map(|(_, it)| it).collect()
    }
}

#[derive(Default)]
pub(super) struct Merging {
    /// Where and when the scan continues.
    next: Place,
    scan_at: Time,
    /// The planned step, until a node is free to run it.
    pub(super) planned: Option<Merge>,
    /// The open chunks into which earlier steps have copied extents. An extent cannot move within its chunk.
    targets: BTreeSet<ChunkId>,
    /// The chunks of failed steps, and when to try them again.
    failed: BTreeMap<ChunkId, Time>,
}

fn are_adjacent(extents: &[Extent]) -> bool {
    extents.is_sorted_by(|extent, next| extent.is_followed_by(*next))
}

/// Drops leading extents for as long as the first is longer than all the others together. Each copy then at
/// least doubles an extent's length, so a growing file is not copied again and again.
fn without_long_start(mut rows: &[Row]) -> &[Row] {
    let mut bytes: u64 = rows.iter().map(|(_, extent)| u64::from(extent.length)).sum();
    while let [(_, first), rest @ ..] = rows
        && 2 * u64::from(first.length) > bytes
    {
        bytes -= u64::from(first.length);
        rows = rest;
    }
    rows
}

/// Whether copying these extents would put them next to each other, at a bounded cost.
fn can_move(names: &Namespace, extents: &[Extent]) -> bool {
    let mut sorted = extents.to_vec();
    sorted.sort();
    sorted.is_sorted_by(|extent, next| extent.chunk != next.chunk || extent.end() <= next.offset)
        && !extents.iter().any(|extent| names.has_more_users(*extent, USERS_MAX))
}

/// The highest replication factor among the chunks of these extents, or `None` if one of the chunks is
/// unreadable.
fn replication(cluster: &ClusterState<'_>, extents: &[Extent]) -> Option<u16> {
    let chunks: BTreeSet<ChunkId> = extents.iter().map(|extent| extent.chunk).collect();
    chunks.into_iter().try_fold(0, |most, id| {
        let forms = cluster.forms(id).filter(|it| it.is_readable())?;
        Some(forms.copies.chunk.replication.max(most))
    })
}

impl Merging {
    /// Continues the scan if that is due, and plans the next step. Returns the commands for the runs
    /// that need no copy.
    pub(super) fn scan(&mut self, cluster: &ClusterState<'_>) -> Vec<Command> {
        let ClusterState { now, names, config, .. } = *cluster;
        if self.planned.is_some() || now < self.scan_at {
            return Vec::new();
        }
        self.targets.retain(|id| names.chunk(*id).is_some_and(|chunk| !chunk.sealed));
        self.failed.retain(|_, until| now < *until);
        let short_bytes = BLOCK_BYTES.min(config.small_bytes).min(config.chunk_bytes / 16);
        let rows: Vec<Row> = names.extents_from(self.next).take(SCANNED_EXTENTS).collect();
        let runs = self.runs(&rows, short_bytes);
        let mut merge = Merge::default();
        let mut commands = Vec::new();
        let mut room = STEP_EXTENTS_MAX;
        // A run that is too short may continue after the last row.
        let mut next = rows.get(SCANNED_EXTENTS - RUN_EXTENTS_MIN).map(|(place, _)| *place);
        for rows in runs {
            let run = Run { first: rows[0].0, count: rows.len() as u16 };
            let extents: Vec<Extent> = rows.iter().map(|(_, extent)| *extent).collect();
            let Some(replication) = replication(cluster, &extents) else { continue };
            let needs_copy = !are_adjacent(&extents);
            if needs_copy && !can_move(names, &extents) {
                continue;
            }
            if rows.len() > room || !merge.runs.is_empty() && merge.replication != replication {
                next = Some(run.first);
                break;
            }
            room -= rows.len();
            if needs_copy {
                // The extents of a clone move with those of its file.
                let new =
                    Vec::from_iter(extents.into_iter().filter(|it| !merge.extents.contains(it)));
                merge.extents.extend(new);
                merge.runs.push(run);
                merge.replication = replication;
            } else {
                commands.push(run.coalesce());
            }
        }
        // Each extent costs the read of a block.
        let read_bytes = merge.extents.len() as f64 * f64::from(BLOCK_BYTES);
        let pause = Duration::from_secs_f64(read_bytes / config.repair_rate.max(1) as f64);
        let rest = match next {
            None => config.lease / 6,
            Some(_) if room == STEP_EXTENTS_MAX => config.heartbeat,
            Some(_) => Duration::ZERO,
        };
        self.scan_at = now + pause.max(rest);
        self.next = next.unwrap_or_default();
        self.planned = Some(merge).filter(|merge| !merge.runs.is_empty());
        commands
    }

    /// The runs of extents below `short_bytes` that are worth merging.
    fn runs<'a>(&self, rows: &'a [Row], short_bytes: u32) -> Vec<&'a [Row]> {
        let may_move = |Extent { chunk, length, .. }: &Extent| {
            *length < short_bytes
                && !self.targets.contains(chunk)
                && !self.failed.contains_key(chunk)
        };
        let series = rows.chunk_by(|(place, extent), (next_place, next)| {
            place.precedes(*next_place, next.length) && may_move(extent) && may_move(next)
        });
        let runs = series.flat_map(|rows| rows.chunks(STEP_EXTENTS_MAX)).map(without_long_start);
        runs.filter(|rows| rows.len() >= RUN_EXTENTS_MIN).collect()
    }

    /// Handles the end of a step, and returns the commands that join what it has copied.
    pub(super) fn finish(&mut self, cluster: &ClusterState<'_>, merge: &Merge) -> Vec<Command> {
        let again_at = cluster.now + cluster.config.lease * LEASES_AFTER_FAILURE;
        for run in &merge.runs {
            let extents = run.extents(cluster.names);
            let chunks = extents.iter().map(|extent| extent.chunk);
            match are_adjacent(&extents) {
                true => self.targets.extend(chunks),
                false => self.failed.extend(chunks.map(|chunk| (chunk, again_at))),
            }
        }
        merge.runs.iter().map(|run| run.coalesce()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Splits one file into runs, and returns their extents' lengths. Only extents under 100 bytes merge.
    fn runs(lengths: &[u32]) -> Vec<Vec<u32>> {
        let rows = lengths.iter().scan(0, |end, &length| {
            *end += u64::from(length);
            Some((Place { content: 1, end: *end }, Extent { length, ..Extent::default() }))
        });
        let rows: Vec<Row> = rows.collect();
        let runs = Merging::default().runs(&rows, 100);
        runs.iter().map(|run| run.iter().map(|(_, extent)| extent.length).collect()).collect()
    }

    #[test]
    fn a_run_has_many_short_extents_and_no_long_start() {
        let none: [Vec<u32>; 0] = [];
        assert_eq!(runs(&[1, 1, 1]), none);
        assert_eq!(runs(&[1, 1, 100, 1, 1]), none);
        assert_eq!(runs(&[1, 2, 3, 4, 100, 9, 9, 9, 9]), [[1, 2, 3, 4], [9; 4]]);
        assert_eq!(runs(&[90, 9, 2, 2, 2, 2]), [[2; 4]]);
        assert_eq!(runs(&[8, 2, 2, 2, 2]), [[8, 2, 2, 2, 2]]);
        assert_eq!(runs(&[1; 600]).iter().map(Vec::len).collect::<Vec<_>>(), [256, 256, 88]);
    }
}
