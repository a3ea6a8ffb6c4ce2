//! Finds the data in a cluster that a single-file backup does not include.

use quorate_backup::RestoreTarget;
use quorate_cli::terminal::counted;
use quorate_namespace::{ChunkId, Namespace};
use quorate_server::ServicesStatus;
use serde::Serialize;

use super::nodes::Cluster;

/// The data that is not saved. `None` means that the cluster did not report it.
#[derive(Default, Serialize)]
pub(super) struct Unsaved {
    #[serde(rename = "files_not_saved")]
    files: Option<u64>,
    /// Whether there are no files, but data in the trash, in snapshots or in old versions.
    #[serde(skip)]
    has_hidden_files: bool,
    #[serde(rename = "jobs_not_saved")]
    jobs: Option<u64>,
    #[serde(rename = "guests_not_saved")]
    guests: Option<u64>,
    #[serde(rename = "redis_instances_not_saved")]
    instances: Option<Vec<String>>,
}

impl Unsaved {
    /// Asks all nodes, because a service may be disabled or lagging on one of them.
    pub(super) fn find() -> Self {
        let Ok(cluster) = Cluster::find() else { return Self::default() };
        let most = |count: fn(&ServicesStatus) -> u64| {
            cluster.survey.nodes().map(|node| count(&node.services)).max()
        };
        let instances = cluster.instances().ok();
        let files = most(|it| it.files.files);
        let is_emptied = files == Some(0) && most(|it| it.files.directories) > Some(0);
        Self {
            files,
            // The chunk count in the status is updated only periodically, so check the namespace too.
            has_hidden_files: is_emptied && cluster.namespace().ok().is_none_or(|it| has_data(&it)),
            jobs: most(|it| it.jobs.submitted),
            guests: most(|it| it.guests.all.len() as u64),
            instances: instances.map(|all| all.into_iter().map(|it| it.name).collect()),
        }
    }

    /// Names each kind of data that exists, or may exist.
    pub(super) fn describe(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (count, noun) in [(self.files, "file"), (self.jobs, "job"), (self.guests, "guest")] {
            match count {
                Some(0) => {}
                Some(count) => found.push(counted(count, noun)),
                None => found.push(format!("the {noun}s that the cluster may have")),
            }
        }
        if self.has_hidden_files {
            found.push("files in the trash, in snapshots or in old versions".into());
        }
        match &self.instances {
            Some(names) if names.is_empty() => {}
            Some(names) => found.push(format!("the Redis instances {}", names.join(", "))),
            None => found.push("the Redis instances that the cluster may have".into()),
        }
        found
    }
}

fn has_data(namespace: &Namespace) -> bool {
    namespace.chunks_from(ChunkId(0)).any(|(_, chunk)| chunk.live_bytes > 0)
}
