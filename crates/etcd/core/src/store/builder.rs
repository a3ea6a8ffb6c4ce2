//! Builds a store from imported data.

use super::auth::Auth;
use super::lease::LEASE_TTL_MIN;
use super::version::Version;
use super::{Alarm, Store};
use crate::{LeaseId, Revision};

/// Accepts imported data in any order.
#[derive(Debug, Default)]
pub(crate) struct StoreBuilder {
    store: Store,
}

impl StoreBuilder {
    /// Sets the compaction revision. If this is called several times, the highest revision wins.
    pub(crate) fn compacted(&mut self, revision: Revision) {
        let mvcc = &mut self.store.mvcc;
        mvcc.compacted = mvcc.compacted.max(revision);
        self.reach(revision);
    }

    /// Raises the store's revision to at least this one.
    pub(crate) fn reach(&mut self, revision: Revision) {
        self.store.mvcc.current = self.store.mvcc.current.max(revision);
    }

    pub(crate) fn lease(&mut self, id: LeaseId, ttl: i64) {
        self.store.leases.restore(id, ttl.max(LEASE_TTL_MIN));
    }

    pub(crate) fn alarm(&mut self, member: u64, alarm: Alarm) {
        self.store.alarms.insert((member, alarm));
    }

    pub(crate) fn auth(&mut self, auth: Auth) {
        self.store.auth = auth;
    }

    pub(crate) fn version(&mut self, version: &Version<'_>) {
        self.reach(version.at.revision);
        self.store.mvcc.add_imported(version);
    }

    pub(crate) fn finish(mut self) -> Store {
        self.store.rebuild();
        self.store
    }
}
