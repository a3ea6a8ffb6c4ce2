//! Builds the leader's instructions for a chunkserver, and tracks repair progress (GFS-7).
//!
//! Repair is pull-based: the leader answers each heartbeat with the most urgent chunks that the
//! sender can copy. A lost server's chunks are therefore spread over all other servers, and faster
//! servers copy more of them. Conversions come after repairs, and moves come last.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};
use quorate_namespace::{ChunkId, Layout};

use super::chunk_health::{IMBALANCE, Need};
use super::cluster_state::ClusterState;
use super::conversion::{Step, savings};
use super::forms::Forms;
use super::placement::Placement;
use super::server::Server;
use super::work::WorkList;
use crate::heartbeat::{CopyOrder, EncodeOrder, RestoreOrder, WorkOrder};

/// The maximum number of work list entries examined per heartbeat.
pub(super) const EXAMINED_MAX: usize = 512;
/// Fewer entries are examined for rebalancing, because every underused server does so on its heartbeats.
const MOVES_EXAMINED_MAX: usize = 32;

/// Whether the leader of `term` can rely on a server's files. The server must be live, have reported all
/// changes, and follow this term, so that no earlier leader can make it delete a file.
pub(super) fn is_fenced(server: &Server, term: u64) -> bool {
    server.is_live() && server.last.obeyed.term == term && server.last.complete
}

/// Whether a server can delete its replica of a chunk or of a fragment safely.
pub(super) fn can_delete(
    cluster: &ClusterState<'_>,
    id: ChunkId,
    server: &Server,
    term: u64,
) -> bool {
    // A server forgets its fencing token when it restarts. Delay deletions until a deposed leader
    // has had time to notice that it lost leadership.
    let is_steady = cluster.now.since(server.since) >= cluster.config.stale_after;
    // A drain can lower the number of wanted replicas to one. The remaining replica must not be on a server
    // that failed just before the drain and still counts as live.
    let is_recent = |other: &Server| !server.draining || other.heard > server.changed;
    let is_trusted = |other: &Server| is_fenced(other, term) && is_recent(other);
    let is_surplus = |forms: Forms<'_>| is_steady && forms.can_spare(id, server.node, is_trusted);
    cluster.is_orphan(id) || cluster.forms(cluster.chunk_of(id)).is_some_and(is_surplus)
}

/// Asserts that a file's deletion loses no data. Either the chunk has been freed, or it is sealed, and the
/// servers that follow the leader of `term` keep a complete replica of that file, or all of another form.
pub(super) fn check_deletion(cluster: &ClusterState<'_>, id: ChunkId, node: NodeId, term: u64) {
    let next = cluster.names.next_chunk_id();
    assert!(
        id < next,
        "Safe deletion: the master knows only the chunks below {next}, and {node} would delete {id}"
    );
    let Some(forms) = cluster.forms(cluster.chunk_of(id)) else { return };
    assert!(
        forms.copies.chunk.sealed,
        "Safe deletion: {id} must be sealed before {node} deletes it"
    );
    let follows = |other: &Server| other.last.obeyed.term == term;
    let is_kept = match forms.old_files().any(|file| file.id == id) {
        true => forms.is_whole(follows),
        false => {
            let mut others =
                forms.files().filter(|file| file.id == id).flat_map(|file| file.complete());
            others.any(|other| other.node != node && follows(other))
        }
    };
    assert!(
        is_kept,
        "Safe deletion: {id} needs a complete replica besides the one on {node} in term {term}"
    );
}

/// Chooses a server's next order, subject to the per-server and cluster-wide limits. For a rebalancing order,
/// also returns the number of bytes to move, for the rate limit.
pub(super) fn next_order(
    cluster: &ClusterState<'_>,
    work: &mut WorkList,
    server: &Server,
    random: &mut Random,
) -> Option<(WorkOrder, Option<u32>)> {
    let summary = &cluster.servers.summary;
    let config = cluster.config;
    let has_room = server.copies().count() < config.copies_per_server
        && summary.copies.count() < config.copies_max;
    if cluster.servers.are_loading(cluster.now) || !has_room {
        return None;
    }
    let usage = server.usage(0.0);
    let may_move = config.balance_rate > 0
        && server.balance_at <= cluster.now
        && usage <= summary.usage_mean
        && usage * IMBALANCE < summary.usage_max;
    let mut taken = take_fitting(cluster, &mut work.repairs, EXAMINED_MAX, server);
    if taken.is_none()
        && work.repairs.is_empty()
        && let Some(order) = take_conversion(cluster, &mut work.conversions, server, random)
    {
        return Some((WorkOrder::Encode(order), None));
    }
    if taken.is_none() && may_move {
        taken = take_fitting(cluster, &mut work.moves, MOVES_EXAMINED_MAX, server);
    }
    let (file, forms) = taken?;
    let length = forms.current().map_or(forms.copies.chunk.length, |it| it.stripe.fragment_bytes());
    let moved_bytes = (forms.need() == Need::Balance).then_some(length);
    Some((copy_order(cluster, file, &forms, random), moved_bytes))
}

/// Tells a server where to get a file of a chunk's wanted form.
fn copy_order(
    cluster: &ClusterState<'_>,
    file: ChunkId,
    forms: &Forms<'_>,
    random: &mut Random,
) -> WorkOrder {
    let copies = &forms.copies;
    let has_copy = copies.intact().next().is_some();
    let source = if has_copy { forms.current() } else { forms.current().or(forms.best_stripe()) };
    if let Some(stripe) = source {
        let hashes = cluster.names.fragment_hashes(&stripe.stripe);
        return WorkOrder::Restore(RestoreOrder { chunk: file, source: stripe.map(), hashes });
    }
    let mut sources: Vec<&Server> = copies.holders().collect();
    let is_short = |source: &Server| copies.short.iter().any(|short| short.node == source.node);
    sources.sort_by_cached_key(|it| {
        let load = cluster.servers.summary.copies.sent_by(it.node);
        (it.liveness, is_short(it), it.has_hanging_disk(), load, random.next_u64())
    });
    let sources = sources.iter().map(|source| source.node).collect();
    WorkOrder::Copy(CopyOrder { chunk: file, length: copies.chunk.length, sources })
}

/// Removes and returns the first entry of `list` for which the server can copy a replica or a fragment.
/// Entries that need no copy are dropped.
fn take_fitting<'a>(
    cluster: &ClusterState<'a>,
    list: &mut BTreeSet<(Need, ChunkId)>,
    examined_max: usize,
    server: &Server,
) -> Option<(ChunkId, Forms<'a>)> {
    if !server.takes_chunks() {
        return None;
    }
    let mut taken = Vec::new();
    let mut found = None;
    for &(need, id) in list.iter().take(examined_max) {
        let is_wanted = |it: &Forms<'_>| {
            let is_repaired = need != Need::Balance && it.need() == Need::Balance;
            it.copies.chunk.sealed && !is_repaired && !it.is_busy()
        };
        let Some(forms) = cluster.forms(id).filter(is_wanted) else {
            taken.push((need, id));
            continue;
        };
        if let Some(file) = forms.file_for(server, forms.need(), cluster.config.chunk_bytes) {
            taken.push((need, id));
            found = Some((file, forms));
            break;
        }
    }
    taken.iter().for_each(|key| _ = list.remove(key));
    found
}

/// Takes the first pending conversion of a chunk for which the server stores a replica or a fragment, so that
/// it can read those bytes locally.
fn take_conversion(
    cluster: &ClusterState<'_>,
    list: &mut BTreeSet<ChunkId>,
    server: &Server,
    random: &mut Random,
) -> Option<EncodeOrder> {
    let ClusterState { now, names, servers, config } = *cluster;
    let is_held = |file| servers.holders(file).any(|(it, _)| it.node == server.node);
    let is_near = |id: &&ChunkId| {
        let has_copies = servers.holders(**id).any(|(it, _)| it.is_live());
        is_held(**id)
            || (!has_copies && names.stripes_of(**id).flat_map(|it| it.fragments()).any(is_held))
    };
    let placement = Placement { node: server.node, servers, config };
    // Try several entries, because some may be obsolete or have no valid placement.
    for _ in 0..MOVES_EXAMINED_MAX {
        let id = *list.iter().take(EXAMINED_MAX).find(is_near)?;
        list.remove(&id);
        let Some(forms) = cluster.forms(id).filter(|it| !it.is_busy()) else { continue };
        let Some(Step::Encode { layout, is_urgent }) =
            servers.conversion.step(now, &forms, &servers.summary, config)
        else {
            continue;
        };
        // Full servers take no fragments, so only a narrower layout may be able to relieve them.
        let narrower = (2..layout.data).rev().map(|data| Layout { data, ..layout });
        let relieves = |it: &Layout| is_urgent && savings(&forms, Some(*it)) > Some(0);
        let mut layouts = [layout].into_iter().chain(narrower.filter(relieves));
        let length = forms.copies.chunk.length;
        let (layout, hosts) =
            layouts.find_map(|it| Some((it, placement.stripe(it, length, random)?)))?;
        return Some(EncodeOrder { chunk: id, length, layout, hosts });
    }
    None
}

/// Estimates when a repair or other work will finish, based on how fast its backlog has shrunk.
#[derive(Default)]
pub(super) struct Progress {
    /// When the repair began. This timestamp keeps advancing until the repair first makes progress.
    began: Time,
    pub(super) left: u64,
    pub(super) done: u64,
}

impl Progress {
    pub(super) fn observe(&mut self, now: Time, left: u64) {
        self.done = if left == 0 { 0 } else { self.done + self.left.saturating_sub(left) };
        self.left = left;
        if self.done == 0 {
            self.began = now;
        }
    }

    pub(super) fn estimate(&self, now: Time) -> Option<Duration> {
        let seconds = now.since(self.began).as_secs_f64() * self.left as f64 / self.done as f64;
        Duration::try_from_secs_f64(seconds).ok()
    }
}

#[cfg(test)]
mod tests {
    use quorate_namespace::{Caller, Change, Command, CreateOptions, Edit, Extent, Namespace};

    use super::*;
    use crate::config::Config;
    use crate::heartbeat::{Fence, Heartbeat, Holding};
    use crate::master::servers::Servers;

    const CHUNK: ChunkId = ChunkId(1);

    /// Checks a deletion on n1 in term 2. Node n1 has all 100 bytes of a file's chunk. Node n2 has
    /// `length` bytes, and follows the leader of `term`.
    fn delete(chunk: ChunkId, sealed: &[ChunkId], length: u32, term: u64) {
        let extents = vec![Extent { chunk: CHUNK, offset: 0, length: 100 }];
        let change = Change::Create { options: CreateOptions::default(), extents };
        let caller = Caller::superuser("hdfs");
        let edit = Edit { id: None, unix_ms: 0, caller, path: "/f".into(), change };
        let mut names = Namespace::default();
        let mut servers = Servers::new(0);
        for command in [
            Command::Allocate { replication: 1 },
            edit.into(),
            Command::Seal { chunks: sealed.to_vec() },
        ] {
            names.execute(&command).unwrap();
        }
        for (node, length, term) in [(1, 100, 2), (2, length, term)] {
            let changes = vec![(CHUNK, Some(Holding { length, growing: false }))];
            let obeyed = Fence { term, serial: 1 };
            let beat =
                Heartbeat { sequence: 1, session: node, obeyed, changes, ..Heartbeat::default() };
            servers.receive(Time::ZERO, NodeId(node), beat);
        }
        let config = &Config::default();
        let cluster = ClusterState { now: Time::ZERO, names: &names, servers: &servers, config };
        check_deletion(&cluster, chunk, NodeId(1), 2);
    }

    /// GFS-7
    #[test]
    fn a_deletion_that_could_lose_data_panics() {
        for (case, chunk, sealed, length, term, panics) in [
            ("a surplus replica", CHUNK, &[CHUNK][..], 100, 2, false),
            ("a chunk that the master does not know yet", ChunkId(2), &[CHUNK], 100, 2, true),
            ("an open chunk", CHUNK, &[], 100, 2, true),
            ("the other replica is short", CHUNK, &[CHUNK], 99, 2, true),
            ("an old leader could delete the other replica", CHUNK, &[CHUNK], 100, 1, true),
        ] {
            let result = std::panic::catch_unwind(|| delete(chunk, sealed, length, term));
            assert_eq!(result.is_err(), panics, "{case}");
        }
    }
}
