//! Keeps the roles in `cluster.json` up to date. Nodes store each new member list, so `up` asks a
//! node only after a stored list has changed.

use std::path::Path;
use std::time::{Duration, Instant};

use quorate_cli::cluster::{ClusterFile, node_data};
use quorate_cli::failure::print_message;
use quorate_cli::request;
use quorate_management::api;
use quorate_server::DataDir;

const EVERY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct RoleWatch {
    /// The version of the member list that the file reflects.
    version: u64,
    checked: Option<Instant>,
}

impl RoleWatch {
    pub(super) fn refresh(&mut self, directory: &Path) -> Option<()> {
        if self.checked.is_some_and(|at| at.elapsed() < EVERY) {
            return None;
        }
        self.checked = Some(Instant::now());
        let cluster = ClusterFile::read(directory).ok()?;
        let stored = |id| DataDir::roster_at(&node_data(directory, id));
        let informed = cluster
            .members()
            .filter(|node| stored(node.id).is_some_and(|it| it.version.0 > self.version));
        let lists = informed.filter_map(|node| {
            let list = request::send(&node.admin.into(), &api::ROLES, EVERY);
            list.ok().filter(|list| list.table_version > 0)
        });
        let list = lists.max_by_key(|list| list.roster_version)?;
        let update = |cluster: &mut ClusterFile| {
            for node in &mut cluster.nodes {
                let Some(&role) = list.roles.get(&node.id) else { continue };
                if std::mem::replace(&mut node.role, role) != role {
                    print_message(&format!("node {} is a {}", node.id.0, role.name()));
                }
            }
        };
        ClusterFile::update(directory, update).ok()?;
        self.version = list.roster_version;
        Some(())
    }
}
