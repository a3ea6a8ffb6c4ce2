//! The leader's record of what it has sent to each linked node. It is soft state: a new leader or a
//! new connection starts from nothing.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{NodeId, RequestId, Term, Time};

use super::{Outline, Running, Update};
use crate::agenda::Agenda;
use crate::ids::{AttemptId, JobId, Kind};
use crate::machine::Jobs;
use crate::worker::REPEAT;

/// Nothing is added to an update once it has about this size.
pub(super) const UPDATE_BYTES: usize = 1 << 20;
/// The approximate size of an attempt's name, or of a map output's location.
const ITEM_BYTES: usize = 24;

#[derive(Default)]
pub(crate) struct Feeds {
    feeds: BTreeMap<NodeId, UpdateStream>,
    role: Role,
    /// For each job with reduce tasks on linked nodes, its map tasks in the order in which their
    /// output appeared or was lost.
    changes: BTreeMap<JobId, Vec<u32>>,
}

#[derive(Clone, Copy, Default)]
enum Role {
    #[default]
    Follower,
    /// The replica is the leader, but may not have applied all entries that earlier leaders committed.
    Elected {
        term: Term,
        barrier: Option<RequestId>,
        ask_at: Time,
    },
    Leader(Term),
}

#[derive(Default)]
struct UpdateStream {
    /// The outline of the last update.
    outline: Option<Outline>,
    is_in_flight: bool,
    /// Whether changes may have been held back because an update was in flight.
    is_behind: bool,
    assigned: BTreeSet<AttemptId>,
    defined: BTreeSet<JobId>,
    /// How many of each job's `changes` were sent.
    cursors: BTreeMap<JobId, usize>,
}

impl Feeds {
    /// Returns the state for a restarted service, which remembers only which nodes are linked.
    pub(crate) fn restarted(&self) -> Self {
        let feeds = self.feeds.keys().map(|node| (*node, UpdateStream::default())).collect();
        Self { feeds, ..Self::default() }
    }

    /// The number of linked nodes.
    pub(crate) fn count(&self) -> usize {
        self.feeds.len()
    }

    pub(crate) fn connect(&mut self, node: NodeId) {
        self.feeds.insert(node, UpdateStream::default());
    }

    pub(crate) fn disconnect(&mut self, node: NodeId) {
        self.feeds.remove(&node);
    }

    /// Records that an update has arrived. Returns whether another may be due.
    pub(crate) fn acknowledge(&mut self, node: NodeId) -> bool {
        let Some(feed) = self.feeds.get_mut(&node) else { return false };
        feed.is_in_flight = false;
        std::mem::take(&mut feed.is_behind)
    }

    /// Starts again after a change of leader. `term` is set if this replica leads.
    pub(crate) fn change_leader(&mut self, term: Option<Term>) {
        let elected = |term| Role::Elected { term, barrier: None, ask_at: Time::ZERO };
        self.role = term.map_or(Role::Follower, elected);
        self.feeds.values_mut().for_each(|feed| *feed = UpdateStream::default());
        self.changes.clear();
    }

    /// When a read barrier is due.
    pub(crate) fn deadline(&self) -> Option<Time> {
        match self.role {
            Role::Elected { ask_at, .. } if !self.feeds.is_empty() => Some(ask_at),
            _ => None,
        }
    }

    /// Records that a read barrier is requested, and returns its id. A repetition keeps the first id.
    pub(crate) fn ask(&mut self, now: Time, unused: RequestId) -> RequestId {
        let Role::Elected { barrier, ask_at, .. } = &mut self.role else { return unused };
        *ask_at = now + REPEAT;
        *barrier.get_or_insert(unused)
    }

    pub(crate) fn confirm(&mut self, id: RequestId) {
        if let Role::Elected { term, barrier, .. } = self.role
            && barrier == Some(id)
        {
            self.role = Role::Leader(term);
        }
    }

    /// Records that these map attempts have won or lost their output.
    pub(crate) fn record(&mut self, maps: &[AttemptId]) {
        for map in maps {
            self.changes.entry(map.job).and_modify(|changes| changes.push(map.task));
        }
    }

    /// Returns an update for each node that lacks something and has none in flight.
    pub(crate) fn take_updates(&mut self, jobs: &Jobs) -> Vec<(NodeId, Update)> {
        self.changes.retain(|job, _| jobs.is_active(*job));
        let Role::Leader(term) = self.role else { return Vec::new() };
        let mut updates = Vec::new();
        for (node, outline) in self.outlines(jobs) {
            let Some(feed) = self.feeds.get_mut(&node) else { continue };
            let first_of_term = feed.outline.is_none().then_some(term.0);
            let mut update = Update { first_of_term, outline, ..Update::default() };
            let bytes = feed.add_assignments(jobs, &mut update);
            let bytes = feed.add_outputs(jobs, &mut self.changes, bytes, &mut update);
            if bytes > 0 || feed.outline.as_ref() != Some(&update.outline) {
                feed.outline = Some(update.outline.clone());
                feed.is_in_flight = true;
                feed.is_behind = bytes >= UPDATE_BYTES;
                updates.push((node, update));
            }
        }
        updates
    }

    /// The current outline of each node that can take an update.
    fn outlines(&mut self, jobs: &Jobs) -> BTreeMap<NodeId, Outline> {
        let mut outlines = BTreeMap::new();
        let empty =
            Outline { jobs: jobs.active().map(|job| job.id).collect(), ..Outline::default() };
        for (node, feed) in &mut self.feeds {
            feed.is_behind = feed.is_in_flight;
            outlines.extend((!feed.is_in_flight).then(|| (*node, empty.clone())));
        }
        for job in jobs.active() {
            for worker in &job.workers {
                outlines.entry(worker.node).and_modify(|it| _ = it.workers.insert(*worker));
            }
            let maps = job.phase(Kind::Map).total();
            for (id, worker) in job.running() {
                if let Some(outline) = outlines.get_mut(&worker.node) {
                    outline.attempts.insert(id, Running { worker, is_wanted: job.wants(id), maps });
                }
            }
        }
        outlines
    }
}

impl UpdateStream {
    /// Adds the work of new attempts, and returns its approximate size.
    fn add_assignments(&mut self, jobs: &Jobs, update: &mut Update) -> usize {
        let Outline { jobs: active, attempts, .. } = &update.outline;
        self.assigned.retain(|id| attempts.contains_key(id));
        self.defined.retain(|job| active.contains(job));
        let mut bytes = 0;
        for (id, _) in attempts.iter().filter(|(_, it)| it.is_wanted) {
            if bytes < UPDATE_BYTES
                && self.assigned.insert(*id)
                && let Some(mut work) = jobs.assignment(*id)
            {
                let definition = std::mem::take(&mut work.definition);
                if self.defined.insert(id.job) {
                    bytes += definition.len();
                    update.definitions.insert(id.job, definition);
                }
                bytes += work.input.len() + (1 + work.winners.len() + work.skip.len()) * ITEM_BYTES;
                update.assignments.push(work);
            }
        }
        bytes
    }

    /// Adds the changes of map output that the node's reduce tasks need. Returns the new size.
    fn add_outputs(
        &mut self,
        jobs: &Jobs,
        changes: &mut BTreeMap<JobId, Vec<u32>>,
        mut bytes: usize,
        update: &mut Update,
    ) -> usize {
        self.cursors.retain(|job, _| update.outline.jobs.contains(job));
        let reduces = update.outline.attempts.keys().filter(|id| id.kind == Kind::Reduce);
        for job in reduces.filter_map(|id| jobs.active_job(id.job)) {
            let so_far = || job.winners(Kind::Map).map(|(id, _)| id.task).collect();
            let changes = changes.entry(job.id).or_insert_with(so_far);
            let cursor = self.cursors.entry(job.id).or_default();
            let room = UPDATE_BYTES.saturating_sub(bytes).div_ceil(ITEM_BYTES);
            for map in changes[*cursor..].iter().take(room) {
                let output = jobs.output(job.id, *map).map(|(id, node)| (id.number, node));
                update.outputs.entry(job.id).or_default().push((*map, output));
                *cursor += 1;
                bytes += ITEM_BYTES;
            }
        }
        bytes
    }
}
