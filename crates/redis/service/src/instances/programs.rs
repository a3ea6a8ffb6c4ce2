//! Records the programs that have asked for an instance's slot map, so that every node can tell their
//! connections from those of plain clients.

use std::collections::BTreeSet;

use quorate_contracts::Feature;
use quorate_redis::{PROGRAMS_MAX, Program};
use quorate_runtime::cluster::level::ClusterLevel;
use quorate_runtime::threads::Remote;

use super::{Manager, Stored};

/// The recorded programs, unless there may be others. An older build would drop them from the record.
pub(crate) fn known(stored: &Stored, level: &ClusterLevel) -> Option<BTreeSet<Program>> {
    let is_complete =
        level.has(Feature::SixthRelease) && stored.cluster_programs.len() < PROGRAMS_MAX;
    is_complete.then(|| stored.cluster_programs.clone())
}

/// Adds programs in the background. After a failure, the router asks again.
pub(crate) fn record(manager: &Remote<Manager>, name: String, id: u32, programs: Vec<Program>) {
    drop(manager.ask(async move |manager| {
        let recorded = manager.chains.change(|instances, _| {
            if let Some(instance) = instances.live.get_mut(&name).filter(|it| it.id == id) {
                let mut stored = Stored::of(&name, instance).map_err(|it| it.to_string())?;
                let room = PROGRAMS_MAX.saturating_sub(stored.cluster_programs.len());
                stored.cluster_programs.extend(programs.iter().take(room));
                instance.settings = serde_json::json!(stored).to_string();
            }
            Ok(())
        });
        if let Err(error) = recorded.await {
            tracing::debug!(name, %error, "cannot record a cluster client of a Redis instance");
        }
    }));
}
