//! The file system's answers to the controller's safety checks, which run before a node stops or is removed.

use std::collections::BTreeSet;

use quorate_contracts::{NodeId, wire_format};

use crate::health::{Health, Liveness, ServerHealth};
use crate::layouts::Hosts;
use crate::master::GROWTH_FULLNESS_MAX;

/// A removal of nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Removal {
    /// The nodes that leave.
    pub leaving: BTreeSet<NodeId>,
    /// The running nodes that stay. Any other node could be removed at the same time, so its replicas do not
    /// count.
    pub staying: BTreeSet<NodeId>,
}

wire_format!(struct Removal { leaving, staying });

/// The name of the unit that [`Master::holdings`](crate::Master::holdings) counts, for messages about a
/// draining node.
pub const HOLDINGS: &str = "chunks";

const SOME_FILES: &str = "some files (`quorate fs fsck /` lists those without a running replica)";
const UNKNOWN: &str = "some files (the file service does not answer; see `quorate status`)";

/// Names the data that a removal may lose, given an up-to-date master's answer to
/// [`Master::would_lose_data`](crate::Master::would_lose_data). Without an answer, anything may be lost.
pub fn describe_loss(loses: Option<bool>) -> Option<String> {
    match loses {
        Some(false) => None,
        Some(true) => Some(SOME_FILES.into()),
        None => Some(UNKNOWN.into()),
    }
}

/// Names the data that lacks replicas, given the counts of a [`Census`](crate::Census).
pub fn describe_shortfall(missing: u64, under_replicated: u64) -> Option<String> {
    let count = missing + under_replicated;
    (count > 0).then(|| format!("{count} chunks lack replicas"))
}

/// Returns an explanation if the other servers lack the space for the chunks that a drain would move. The
/// estimate assumes the replication factor 3. If fewer servers than that remain, no chunks move.
pub fn describe_lack_of_room(health: &Health, node: NodeId) -> Option<String> {
    let stays =
        |it: &&ServerHealth| it.node != node && !it.draining && it.liveness != Liveness::Dead;
    let staying = || health.servers.iter().filter(stays);
    let hosts = Hosts::from_iter(staying().map(|it| it.rack.as_str()));
    let is_new = |it: &ServerHealth| it.node == node && !it.draining;
    if hosts.count() < 3 || health.loading || !health.servers.iter().any(is_new) {
        return None;
    }
    let used: u64 = staying().map(ServerHealth::used).sum();
    let mut room: u64 = staying().map(ServerHealth::free).sum();
    let leaving = health.servers.iter().filter(|it| it.node == node || it.draining);
    let mut needed: u64 = leaving.map(ServerHealth::used).sum();
    let mut cause = String::new();
    if let Some(space) = &health.space
        && space.census.stripes > 0
        && space.layout.is_some_and(|layout| layout.width() > hosts.count())
    {
        let next = space.coding.layout(&hosts, 3);
        let factor = next.map_or(3.0, |it| it.width() as f64 / f64::from(it.data));
        needed = ((health.census.bytes as f64 * factor) as u64).saturating_sub(used);
        room = (((used + room) as f64 * GROWTH_FULLNESS_MAX) as u64).saturating_sub(used);
        cause = format!(
            ", because its stripes must become {}",
            next.map_or("copies".into(), |it| it.to_string())
        );
    }
    let [needed_mib, room_mib] = [needed.div_ceil(1 << 20), room >> 20];
    (needed > room).then(|| {
        format!(
            "draining node {} needs {needed_mib} MiB on the other chunkservers{cause}, and they have {room_mib} MiB; \
             add a host or disks, or delete files",
            node.0
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::{Census, CodingCensus, DiskHealth, SpaceHealth};
    use crate::layouts::Coding;

    /// Each server has 100 MiB of chunks, which are stripes from five servers on.
    fn health(count: u64, free_mib: u64) -> Health {
        let disk = DiskHealth { used: 100 << 20, free: free_mib << 20, ..DiskHealth::default() };
        let server = |node| ServerHealth {
            node: NodeId(node),
            rack: String::new(),
            liveness: Liveness::Live,
            draining: false,
            chunks: 1,
            copying: 0,
            disks: vec![disk],
        };
        let layout = Coding::Auto.layout(&(0..count).map(|_| "").collect(), 3);
        let share = layout.map_or(1.0 / 3.0, |it| f64::from(it.data) / it.width() as f64);
        let census = CodingCensus { stripes: layout.is_some().into(), ..CodingCensus::default() };
        Health {
            census: Census {
                bytes: ((count * disk.used) as f64 * share) as u64,
                ..Census::default()
            },
            servers: (1..=count).map(server).collect(),
            space: Some(SpaceHealth {
                coding: Coding::Auto,
                layout,
                census,
                ..SpaceHealth::default()
            }),
            ..Health::default()
        }
    }

    #[test]
    fn a_drain_needs_room_for_what_moves_and_for_a_narrower_layout() {
        for (count, free_mib, expected) in [
            (3, 0, None),
            (4, 34, None),
            (4, 33, Some("needs 100 MiB on the other chunkservers, and they have 99 MiB")),
            (7, 17, None),
            (7, 16, Some("needs 100 MiB")),
        ] {
            let found = describe_lack_of_room(&health(count, free_mib), NodeId(1));
            assert_eq!(found.is_some(), expected.is_some(), "{count} servers: {found:?}");
            assert!(found.unwrap_or_default().contains(expected.unwrap_or_default()));
        }
        for (free_mib, is_refused) in [(100, true), (140, false)] {
            let mut health = health(7, free_mib);
            health.servers[0].liveness = Liveness::Dead;
            health.servers[1].draining = true;
            health.census.bytes = 250 << 20;
            let found = describe_lack_of_room(&health, NodeId(3));
            assert_eq!(found.is_some_and(|it| it.contains("must become copies")), is_refused);
        }
    }
}
