//! Refuses shards for an instance whose clients use features that Redis Cluster forbids.

use std::collections::BTreeSet;

use quorate_admin::{AdminHandle, ApiError};
use quorate_chain::DEFAULT_INSTANCE;
use serde::Deserialize;

use super::InstanceStatus;
use crate::Status;

/// The replicas of all instances on the nodes that answer. Each knows only its own clients.
pub(super) struct Replicas(Vec<InstanceStatus>);

impl Replicas {
    pub(super) async fn gather(admin: &AdminHandle) -> Result<Self, ApiError> {
        #[derive(Deserialize)]
        struct Node {
            #[serde(default)]
            redis: Status,
        }
        let nodes = admin.statuses::<Node>().await?;
        let replicas = |Node { redis }| {
            let first_chain = InstanceStatus {
                instance: DEFAULT_INSTANCE.into(),
                has_other_databases: redis.has_other_databases,
                crossing_commands: redis.crossing_commands,
                ..InstanceStatus::default()
            };
            redis.instances.into_iter().chain([first_chain])
        };
        Ok(Self(nodes.into_iter().flat_map(replicas).collect()))
    }

    /// With `is_forced`, the operator accepts that commands with keys of several slots will fail.
    pub(super) fn check(&self, name: &str, is_forced: bool) -> Result<(), String> {
        let replicas = || self.0.iter().filter(|it| it.instance == name && !it.standby);
        if replicas().any(|it| it.has_other_databases) {
            return Err(
                "it has keys in other databases than 0, and shards have only that one. Move those \
                        keys into database 0, or into another instance"
                    .into(),
            );
        }
        let crossing = replicas().flat_map(|it| &it.crossing_commands).map(String::as_str);
        let crossing = Vec::from_iter(BTreeSet::from_iter(crossing));
        if crossing.is_empty() || is_forced {
            return Ok(());
        }
        Err(format!(
            "in the last hour, its clients have sent {} with keys of several slots, which shards refuse. \
             Give those keys a common {{tag}}, and run `quorate redis set` with --force",
            crossing.join(", ")
        ))
    }
}
