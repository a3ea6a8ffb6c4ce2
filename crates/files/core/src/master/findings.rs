//! Examines one chunk that holds data during a pass: updates the statistics, and lists the work that the
//! chunk needs.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, Time};
use quorate_namespace::{Chunk, ChunkId, StripeState};

use super::blocks::Counts;
use super::chunk_health::Need;
use super::cluster_state::ClusterState;
use super::conversion::Step;
use super::erasure::has_visible_dead_bytes;
use super::forms::Forms;
use super::server::Server;
use super::work::WorkList;

const LIST_MAX: usize = 4096;

/// The result of a pass.
#[derive(Default)]
pub(super) struct Findings {
    /// The statistics of all chunks. During a pass, they cover only the block that is being examined.
    pub(super) counts: Counts,
    /// When the pass began, or `None` before the first one.
    pub(super) began: Option<Time>,
    pub(super) to_delete: BTreeMap<NodeId, Vec<ChunkId>>,
    /// For each server, the bytes of the surplus files in `to_delete`. They count as freed when the next
    /// replica to delete is chosen.
    deleted_bytes: BTreeMap<NodeId, f64>,
    pub(super) to_seal: Vec<ChunkId>,
    /// Sealed chunks that are mostly garbage, or too short to be coded.
    pub(super) sparse: Vec<ChunkId>,
    /// The chunks to convert from a stripe back to copies.
    pub(super) to_retire: Vec<ChunkId>,
    /// The stripes that have no files left.
    pub(super) to_drop: Vec<ChunkId>,
    /// The chunks with dead bytes that the namespace has not noted.
    pub(super) to_note: Vec<ChunkId>,
    /// When each unreferenced chunk was first seen, or last needed by a reader.
    pub(super) orphans: BTreeMap<ChunkId, Time>,
    /// Whether the block that is being examined needs another pass even if nothing changes.
    pub(super) unsettled: bool,
}

/// Appends `id` to a work list. Returns false if the list is full.
pub(super) fn list(list: &mut Vec<ChunkId>, id: ChunkId) -> bool {
    let has_room = list.len() < LIST_MAX;
    if has_room {
        list.push(id);
    }
    has_room
}

fn is_sparse(chunk: Chunk) -> bool {
    chunk.sealed && chunk.live_bytes < u64::from(chunk.length / 2)
}

impl Findings {
    pub(super) fn count(&mut self, cluster: &ClusterState<'_>, forms: &Forms<'_>) {
        let census = &mut self.counts.census;
        let chunk = forms.copies.chunk;
        let lacking = forms.promised_hosts() - forms.spare_hosts(Server::is_live_and_stays);
        census.under_replicated += u64::from(lacking > 0);
        census.repair_bytes += match forms.current() {
            Some(it) => {
                it.lacking(Server::is_live_and_stays) as u64 * u64::from(it.stripe.fragment_bytes())
            }
            None => lacking.max(0) as u64 * u64::from(chunk.length),
        };
        census.missing += u64::from(!forms.is_readable());
        census.misplaced += u64::from(forms.is_misplaced());
        census.damaged += forms.files().map(|it| it.short.len() as u64).sum::<u64>();
        if chunk.sealed {
            cluster.servers.conversion.count(forms, cluster.config, &mut self.counts.coding);
        }
    }

    /// Plans an additional replica of a chunk or of one of its fragments. An open chunk is sealed first,
    /// so that its copy cannot miss a later append.
    pub(super) fn plan_copy(
        &mut self,
        cluster: &ClusterState<'_>,
        work: &mut WorkList,
        forms: &Forms<'_>,
    ) {
        let need = forms.need();
        let is_sealed = forms.copies.chunk.sealed;
        let is_off = need == Need::Balance && cluster.config.balance_rate == 0;
        if is_off || !forms.benefits_from_any(need, cluster.config.chunk_bytes) {
            return;
        }
        self.unsettled = true;
        self.counts.coding.movable += u64::from(need == Need::Balance);
        if !is_sealed && !cluster.servers.are_loading(cluster.now) {
            list(&mut self.to_seal, forms.id);
        }
        if is_sealed && !forms.is_busy() {
            work.add(need, forms.id, cluster.servers.summary.able.len());
        }
    }

    /// Lists the surplus files of the wanted form, and all files of the old ones.
    pub(super) fn plan_deletions(&mut self, forms: &Forms<'_>) {
        let usage =
            |it: &Server| it.usage(-self.deleted_bytes.get(&it.node).unwrap_or(&0.0)).max(0.0);
        let mut surplus = Vec::new();
        match forms.current() {
            None => surplus
                .extend(forms.copies.surplus(usage).into_iter().map(|it| (it, &forms.copies))),
            Some(current) => {
                for (index, fragment) in current.fragments.iter().enumerate() {
                    surplus
                        .extend(current.surplus(index, usage).into_iter().map(|it| (it, fragment)));
                }
            }
        }
        let mut old =
            forms.old_files().flat_map(|file| file.holders().map(move |it| (it, file))).peekable();
        if old.peek().is_some() && forms.is_whole(Server::is_live) {
            surplus.extend(old);
        }
        for (server, file) in surplus {
            *self.deleted_bytes.entry(server.node).or_default() += f64::from(file.chunk.length);
            self.add_surplus(server, file.id, true);
        }
        for old in forms.stripes.iter().filter(|it| it.stripe.state == StripeState::Replaced) {
            if old.reporters().next().is_none() && forms.is_whole(Server::is_live) {
                self.unsettled = true;
                list(&mut self.to_drop, old.stripe.first);
            }
        }
    }

    /// Plans the compaction of a sparse or tiny chunk, or else the chunk's conversion to its target layout.
    pub(super) fn plan_rewrite(
        &mut self,
        cluster: &ClusterState<'_>,
        work: &mut WorkList,
        forms: &Forms<'_>,
        packs: bool,
    ) {
        let ClusterState { now, names, servers, config } = *cluster;
        let Forms { id, .. } = *forms;
        let chunk = forms.copies.chunk;
        if !chunk.sealed {
            return;
        }
        if config.has_level_15()
            && has_visible_dead_bytes(cluster, id, chunk)
            && !names.may_have_dead_bytes(id)
        {
            self.unsettled = true;
            list(&mut self.to_note, id);
        }
        let is_packed = packs && servers.conversion.is_tiny(chunk, config);
        if (is_sparse(chunk) || is_packed) && forms.is_readable() {
            self.unsettled = true;
            list(&mut self.sparse, id);
            return;
        }
        // The chunk's block stays marked while it has work, so a later pass handles a chunk that did not fit
        // in a list.
        self.unsettled |= match servers.conversion.step(now, forms, &servers.summary, config) {
            Some(Step::Encode { .. }) => work.add_conversion(id),
            Some(Step::Retire(_)) => list(&mut self.to_retire, id),
            None => false,
        };
    }

    pub(super) fn add_surplus(&mut self, server: &Server, id: ChunkId, is_due: bool) {
        self.counts.census.surplus += 1;
        self.unsettled = true;
        if is_due {
            list(self.to_delete.entry(server.node).or_default(), id);
        }
    }
}
