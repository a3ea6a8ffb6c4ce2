//! Records the programs that have asked for an instance's slot map, so that every node can tell their
//! connections from those of plain clients.

use std::collections::BTreeMap;

use quorate_contracts::Feature;
use quorate_redis::{ClientKind, Program, ProgramRecord};
use quorate_runtime::cluster::level::ClusterLevel;
use quorate_runtime::threads::Remote;

use super::{Manager, Stored};

/// The recorded programs, unless an older build would drop them from the record.
pub(crate) fn known(
    stored: &Stored,
    level: &ClusterLevel,
) -> Option<BTreeMap<Program, ClientKind>> {
    level.has(Feature::SixthRelease).then(|| stored.client_kinds.clone())
}

/// Adds programs in the background. After a failure, the router asks again.
pub(crate) fn record(
    manager: &Remote<Manager>,
    name: String,
    id: u32,
    programs: Vec<ProgramRecord>,
) {
    drop(manager.ask(async move |manager| {
        let recorded = manager.chains.change(|instances, _| {
            if let Some(instance) = instances.live.get_mut(&name).filter(|it| it.identity() == id) {
                let mut stored = Stored::of(&name, instance).map_err(|it| it.to_string())?;
                programs.iter().for_each(|it| it.add_to(&mut stored.client_kinds));
                instance.settings = serde_json::json!(stored).to_string();
            }
            Ok(())
        });
        if let Err(error) = recorded.await {
            tracing::debug!(name, %error, "cannot record the kind of a client of a Redis instance");
        }
    }));
}
