//! Reports the disk usage of the file system, and the background work that changes it. `quorate status`,
//! `quorate fs health` and the dashboard all show the same text.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_files::{Coding, Health, Liveness, Obstacle, ServerHealth, SpaceHealth};
use quorate_runtime::status::{Metrics, bytes, duration};
use serde::{Deserialize, Serialize};

/// The space of the whole file system, as one master sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Space {
    /// The size of all chunks, each counted once.
    pub stored_bytes: u64,
    /// The disk space that their replicas and fragments use.
    pub used_bytes: u64,
    /// The disk space that is available for chunks.
    pub free_bytes: u64,
    /// The setting `files.coding` that applies. It is absent until every node can code.
    pub coding: Option<Coding>,
    /// The layout for the replication factor 3. Without one, chunks are copies.
    pub layout: Option<String>,
    /// The layout that the same hosts would allow in one rack.
    pub layout_without_racks: Option<String>,
    /// The number of chunks that are stripes.
    pub stripes: u64,
    /// The total size of the chunks that are not in their target layout.
    pub coding_bytes: u64,
    /// The estimated time until they are converted.
    pub coding_seconds_left: Option<u64>,
    /// The reason why the conversions are waiting, if they are.
    pub coding_waits_for: Option<String>,
    /// Whether the conversions need more space than the disks can give.
    pub coding_lacks_room: bool,
    /// The space that the conversions will free. While coding is off, the space that turning it on would
    /// free.
    pub saving_bytes: u64,
    /// The bytes that must move to even out the disks.
    pub rebalance_bytes: u64,
    /// The estimated time until rebalancing finishes.
    pub rebalance_seconds_left: Option<u64>,
    /// The age of the oldest deleted bytes that share a chunk with live ones.
    pub unerased_seconds: Option<u64>,
    /// Up to 20 chunks that still hold deleted bytes after `erase_within_ms`.
    pub overdue_chunks: Vec<u64>,
    /// The chunkservers that have been unreachable for so long that they may hold deleted bytes past the
    /// deadline.
    pub absent_nodes: Vec<NodeId>,
}

impl Space {
    pub(super) fn of(health: &Health) -> Self {
        let servers = || health.servers.iter().filter(|it| it.liveness != Liveness::Dead);
        let none = SpaceHealth::default();
        let space = health.space.as_ref().unwrap_or(&none);
        let seconds = |ms: Option<u64>| ms.map(|ms| ms.div_ceil(1_000));
        Self {
            stored_bytes: health.census.bytes,
            used_bytes: servers().map(ServerHealth::used).sum(),
            free_bytes: servers().map(ServerHealth::free).sum(),
            coding: health.space.as_ref().map(|it| it.coding),
            layout: space.layout.map(|it| it.to_string()),
            layout_without_racks: space.layout_without_racks.map(|it| it.to_string()),
            stripes: space.census.stripes,
            coding_bytes: space.census.backlog_bytes,
            coding_seconds_left: seconds(space.coding_left_ms),
            coding_waits_for: space.obstacle.map(describe_obstacle),
            coding_lacks_room: space.obstacle == Some(Obstacle::Full),
            saving_bytes: space.census.savings_bytes,
            rebalance_bytes: space.rebalance_bytes,
            rebalance_seconds_left: seconds(space.rebalance_left_ms),
            unerased_seconds: seconds(space.unerased_ms),
            overdue_chunks: space.overdue.iter().map(|chunk| chunk.0).collect(),
            absent_nodes: space.absent.clone(),
        }
    }

    /// Returns one line for each topic with something to report.
    pub fn describe(&self) -> Vec<String> {
        if self.stored_bytes == 0 {
            return Vec::new();
        }
        let [stored, used, free] = [self.stored_bytes, self.used_bytes, self.free_bytes].map(bytes);
        let ratio = self.used_bytes as f64 / self.stored_bytes as f64;
        let space = format!("Space: {stored} stored take {used} ({ratio:.2} times), {free} free");
        let rebalancing = (self.rebalance_bytes > 0).then(|| {
            let left = time_left(self.rebalance_seconds_left);
            format!("Rebalancing: {} to move{left}", bytes(self.rebalance_bytes))
        });
        let erasure = self.unerased_seconds.map(|age| {
            format!("Erasure: the oldest deleted bytes have waited for {}", duration(age * 1_000))
        });
        [Some(space), self.describe_coding(), rebalancing, erasure].into_iter().flatten().collect()
    }

    fn describe_coding(&self) -> Option<String> {
        let mut parts = Vec::new();
        if self.coding? == Coding::Off {
            parts.extend((self.saving_bytes > 0).then(|| {
                let saving = bytes(self.saving_bytes);
                format!("off; `quorate config set files.coding auto` would free {saving}")
            }));
        } else if self.layout.is_some() || self.layout_without_racks.is_some() || self.stripes > 0 {
            let layout = self.layout.as_deref().unwrap_or("copies");
            parts.push(format!("{layout}, with {} chunks in stripes", self.stripes));
            let wider = self.layout_without_racks.as_ref().filter(|it| *it != layout);
            parts.extend(
                wider.map(|it| format!("more racks, or hosts in the small ones, would allow {it}")),
            );
        }
        if self.coding_bytes > 0 {
            let left = time_left(self.coding_seconds_left);
            parts.push(format!("{} to convert{left}", bytes(self.coding_bytes)));
        }
        parts.extend(self.coding_waits_for.as_ref().map(|it| format!("waiting for {it}")));
        (!parts.is_empty()).then(|| format!("Coding: {}", parts.join("; ")))
    }

    pub(super) fn add_metrics(&self, metrics: &mut Metrics) {
        for (name, help, value) in [
            ("stored_bytes", "size of all chunks, each counted once", self.stored_bytes),
            ("disks_used_bytes", "what all copies and fragments take", self.used_bytes),
            ("disks_free_bytes", "what chunks may still take on all disks", self.free_bytes),
            ("stripes", "chunks that are erasure-coded", self.stripes),
            ("coding_bytes", "size of the chunks that differ from their layout", self.coding_bytes),
            ("coding_saving_bytes", "space that coding has yet to free", self.saving_bytes),
            ("rebalance_bytes", "bytes that must move to even out the disks", self.rebalance_bytes),
        ] {
            metrics.gauge(&format!("quorate_fs_{name}"), help, value);
        }
        for (name, help, value) in [
            ("coding_left", "estimated time for the backlog of coding", self.coding_seconds_left),
            ("rebalance_left", "estimated time for rebalancing", self.rebalance_seconds_left),
            ("unerased", "age of the oldest deleted bytes on the disks", self.unerased_seconds),
        ] {
            metrics.gauge(&format!("quorate_fs_{name}_seconds"), help, value.unwrap_or_default());
        }
    }
}

fn describe_obstacle(obstacle: Obstacle) -> String {
    match obstacle {
        Obstacle::NewLayout(ms) => format!("the layout to stay the same for {} more", duration(ms)),
        Obstacle::Voter => "a voter that is down or behind".into(),
        Obstacle::Servers => "enough chunkservers that are up and have room".into(),
        Obstacle::Full => "more room, because the new layout needs it".into(),
    }
}

fn time_left(seconds: Option<u64>) -> String {
    let text = |seconds: u64| format!(", about {} left", duration(seconds.saturating_mul(1_000)));
    seconds.map(text).unwrap_or_default()
}

/// Rounds an estimate up, so that work that goes on never has 0 seconds left.
pub(super) fn whole_seconds(estimate: Duration) -> u64 {
    estimate.as_secs() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_about_coding_says_what_happens_and_what_would_help() {
        let space = |coding: Option<&str>, layout: Option<&str>| Space {
            coding: coding.map(|it| it.parse().unwrap()),
            layout: layout.map(Into::into),
            layout_without_racks: layout.map(Into::into),
            ..Space::default()
        };
        let converting =
            Space { stripes: 5, coding_bytes: 2 << 20, ..space(Some("auto"), Some("4+2")) };
        for (space, expected) in [
            (space(None, None), ""),
            (space(Some("auto"), None), ""),
            (space(Some("off"), None), ""),
            (
                Space { saving_bytes: 3 << 30, ..space(Some("off"), None) },
                "files.coding auto` would free 3",
            ),
            (Space { coding_seconds_left: Some(9), ..converting.clone() }, "M to convert, about 9"),
            (Space { layout: Some("2+2".into()), ..converting }, "would allow 4+2"),
        ] {
            let line = space.describe_coding().unwrap_or_default();
            assert!(line.contains(expected) && line.is_empty() == expected.is_empty(), "{line}");
        }
    }
}
