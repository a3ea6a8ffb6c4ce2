//! The state that a node's tasks share, and the steps that all of them use.

use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use quorate_contracts::{NodeId, Time};
use quorate_controller::Silences;
use quorate_roster::{
    Change, Edit, Goal, GroupProgress, NotChanged, Placement, Records, TableEdit,
};

use crate::effects::{Effect, File, Query, Update};
use crate::inputs::{Config, Lookups, Observation, Status};
use crate::records::StoredRecords;
use crate::roles::StoredSkips;
use crate::waiting::Waits;
use crate::workers::{Admissions, Connections};

/// A running node. Its methods are the work of its management.
pub struct Node {
    pub(crate) id: NodeId,
    pub(crate) config: Config,
    pub(crate) lookups: Box<dyn Lookups>,
    pub(crate) started: Time,
    pub(crate) waits: Waits,
    effects: RefCell<Vec<Effect>>,
    observed: RefCell<Observation>,
    /// How often the placement and the records have changed during this run.
    placement_changes: Cell<u64>,
    pub(crate) records_changes: Cell<u64>,
    pub(crate) stored_records: Cell<StoredRecords>,
    pub(crate) level: Cell<u32>,
    /// Whether the data directory has a hold that the cluster may not know yet.
    pub(crate) holds_level: Cell<bool>,
    pub(crate) has_agreed_to_restart: Cell<bool>,
    /// Whether the node is still telling the cluster its new address or names.
    pub(crate) is_announcing: Cell<bool>,
    pub(crate) silences: RefCell<Silences>,
    pub(crate) skips: RefCell<StoredSkips>,
    /// The version of the records whose skips have been stored and sent to the groups.
    pub(crate) delivered_skips: Cell<u64>,
    pub(crate) connections: Connections,
    pub(crate) admissions: Admissions,
    /// Why each voter refuses this worker.
    pub(crate) refusals: RefCell<BTreeMap<NodeId, String>>,
}

impl Node {
    pub(crate) fn new(
        now: Time,
        config: Config,
        lookups: Box<dyn Lookups>,
        state: Observation,
    ) -> Self {
        Self {
            id: config.node,
            lookups,
            started: now,
            waits: Waits { now: now.into(), ..Waits::default() },
            effects: RefCell::default(),
            stored_records: Cell::new(StoredRecords {
                changes: 0,
                version: state.records.version(),
            }),
            observed: state.into(),
            placement_changes: Cell::new(0),
            records_changes: Cell::new(0),
            level: config.level.into(),
            holds_level: config.holds_level.into(),
            has_agreed_to_restart: Cell::new(false),
            is_announcing: config.unannounced.is_some().into(),
            silences: RefCell::default(),
            skips: config.skips.clone().into(),
            delivered_skips: Cell::new(0),
            connections: Connections::default(),
            admissions: Admissions::default(),
            refusals: RefCell::default(),
            config,
        }
    }

    pub(crate) fn observe(&self, new: Observation) {
        let mut known = self.observed.borrow_mut();
        let Placement { roster, table } = &known.placement;
        if *roster != new.placement.roster || !Arc::ptr_eq(table, &new.placement.table) {
            self.placement_changes.update(|count| count + 1);
        }
        if !Arc::ptr_eq(&known.records, &new.records) {
            self.records_changes.update(|count| count + 1);
        }
        *known = new;
    }

    pub(crate) fn emit(&self, effect: Effect) {
        self.effects.borrow_mut().push(effect);
    }

    pub(crate) fn take_effects(&self) -> Vec<Effect> {
        self.effects.take()
    }

    /// Borrows the latest observation. A task must not hold the borrow across an `await`, because the next
    /// observation would then panic.
    pub(crate) fn observed(&self) -> Ref<'_, Observation> {
        self.observed.borrow()
    }

    pub(crate) fn placement(&self) -> Placement {
        self.observed().placement.clone()
    }

    pub(crate) fn records(&self) -> Arc<Records> {
        self.observed().records.clone()
    }

    pub(crate) fn heard_members(&self) -> BTreeSet<NodeId> {
        self.observed().heard.clone()
    }

    /// The members that this node hears, and the nodes that it has links to.
    pub(crate) fn heard(&self) -> BTreeSet<NodeId> {
        let state = self.observed();
        &state.heard | &state.linked
    }

    /// Completes once the placement differs from the one at this call.
    pub(crate) fn placement_change(&self) -> impl Future<Output = ()> {
        let seen = self.placement_changes.get();
        self.until(move || self.placement_changes.get() != seen)
    }

    /// Completes once the records differ from those at this call.
    pub(crate) fn records_change(&self) -> impl Future<Output = ()> {
        let seen = self.records_changes.get();
        self.until(move || self.records_changes.get() != seen)
    }

    /// Completes once the node's registration differs from the one at this call.
    pub(crate) fn registration_change(&self) -> impl Future<Output = ()> {
        let seen = self.observed().registration.clone();
        self.until(move || !Arc::ptr_eq(&self.observed().registration, &seen))
    }

    pub(crate) fn publish(&self, update: Update) {
        self.emit(Effect::Publish(update));
    }

    pub(crate) async fn write(&self, file: File) -> io::Result<()> {
        self.ask(|done| Effect::Write(file, done)).await
    }

    pub(crate) async fn status(&self) -> Option<Status> {
        self.ask(|done| Effect::Query(Query::Status(done))).await
    }

    pub(crate) async fn group_progress(&self) -> Option<GroupProgress> {
        self.ask(|done| Effect::Query(Query::GroupProgress(done))).await
    }

    /// Proposes a change, and waits until this node has applied it. A change of the members also waits for the
    /// groups. Call it only on a member.
    pub async fn propose(&self, change: Change) -> Result<(), NotChanged> {
        if let Edit::Records(edits) = &change.edit
            && self.lookups.check_edits(&self.records(), edits).is_err()
        {
            let cause = "this build cannot read the record to change; see `quorate status`";
            return Err(NotChanged::Refused(cause));
        }
        match change.edit {
            Edit::Records(_) | Edit::Table(_) => {
                self.ask(|done| Effect::Propose(change, done)).await?
            }
            _ => self.carry_out(change, Goal::Listed).await?,
        };
        Ok(())
    }

    pub(crate) async fn edit_table(&self, edit: TableEdit) -> Result<(), NotChanged> {
        self.propose(Change { from: None, edit: Edit::Table(edit) }).await
    }
}
