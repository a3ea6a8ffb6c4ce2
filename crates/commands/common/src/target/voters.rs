//! Keeps the admin addresses in a user's folder current, so that it outlives any one host.

use std::io;
use std::path::Path;

use quorate_contracts::NodeId;
use quorate_management::calls::ClusterStatus;
use quorate_runtime::status::NodeStatus;
use serde_json::json;

use super::{Target, USER_FILE, is_reachable};
use crate::admin::Address;
use crate::user_folder::UserFile;

/// With fewer voters than this, learners and workers fill the list, in case all voters are replaced.
const ADDRESSES_MIN: usize = 3;

/// Records the voters that `via` has reported. A folder that cannot be written stays as it is.
pub(crate) fn learn_voters<S>(via: &Address, cluster: &ClusterStatus<NodeStatus<S>>) {
    if let Ok(Some(Target { folder: Some(folder), .. })) = Target::in_use() {
        _ = rewrite(&folder.join(USER_FILE), |known| addresses(known, via, cluster));
    }
}

/// Whether the node that has reported this reaches a majority of the voters.
pub(super) fn has_majority<S>(cluster: &ClusterStatus<NodeStatus<S>>) -> bool {
    let voters = || cluster.members.iter().filter(|(_, member)| member.votes);
    let up = voters().filter(|(id, _)| cluster.nodes.iter().any(|node| node.id == **id));
    up.count() > voters().count() / 2
}

/// The addresses for a folder that has `known`. Voters that are up come first.
fn addresses<S>(
    known: &[String],
    via: &Address,
    cluster: &ClusterStatus<NodeStatus<S>>,
) -> Vec<String> {
    let is_up = |id: NodeId| cluster.nodes.iter().any(|node| node.id == id);
    let mut voters: Vec<_> = cluster.members.iter().filter(|(_, member)| member.votes).collect();
    voters.sort_by_key(|(id, member)| {
        (!is_up(**id), !member.admin.as_ref().is_some_and(|it| via.is(it)))
    });
    let reported = voters.iter().filter_map(|(_, member)| member.admin.as_ref());
    let mut reported: Vec<_> = reported.filter(|admin| is_reachable(via, admin)).collect();
    let learners = cluster.members.values().filter(|it| !it.votes).map(|it| &it.admin);
    let others = learners.chain(cluster.workers.values().map(|it| &it.admin)).flatten();
    let missing = ADDRESSES_MIN.saturating_sub(reported.len());
    reported.extend(others.filter(|admin| is_reachable(via, admin)).take(missing));

    let members = cluster.members.values().map(|it| &it.admin);
    let mut nodes = members.chain(cluster.workers.values().map(|it| &it.admin)).flatten();
    // Keep the known addresses in two cases. Behind a load balancer or a tunnel, the voters' own addresses
    // may be unreachable. A partitioned node may report an outdated list.
    let keeps_known =
        !nodes.any(|admin| via.is(admin)) || !has_majority(cluster) || reported.is_empty();
    let mut all = if keeps_known { known.to_vec() } else { Vec::new() };
    for admin in reported {
        if !all.contains(admin) {
            all.push(admin.clone());
        }
    }
    // If only the order has changed, rewrite the file only if the first address did not answer.
    let is_same = all.len() == known.len() && all.iter().all(|admin| known.contains(admin));
    if is_same && all.first() == known.first() { known.to_vec() } else { all }
}

/// Replaces the list atomically. The file keeps its other fields, its owner and its mode.
fn rewrite(path: &Path, change: impl FnOnce(&[String]) -> Vec<String>) -> io::Result<()> {
    let old = path.symlink_metadata()?;
    let mut user = UserFile::read(path)?;
    let admins = change(&user.admin);
    if admins == user.admin || !old.is_file() || old.permissions().readonly() {
        return Ok(());
    }
    user.admin = admins;
    crate::user_file::replace(path, &format!("{:#}\n", json!(user)))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    use quorate_management::calls::{MemberListed, WorkerListed};

    use super::*;

    /// Host N is 192.0.2.N. Hosts 2, 3 and 4 vote, and host 5 is a worker.
    #[test]
    fn a_folder_learns_the_voters_and_keeps_what_it_may_still_need() {
        let admin = |host: &u64| format!("192.0.2.{host}:8080");
        for (why, known, via, up, expected) in [
            ("new voters", &[2][..], 2, &[2, 3, 4][..], &[2, 3, 4][..]),
            ("a host that is gone", &[1, 2, 3], 2, &[2, 3, 4], &[2, 3, 4]),
            ("a voter that is down", &[2, 3, 4], 3, &[3, 4], &[3, 4, 2]),
            ("nothing new", &[3, 4, 2], 3, &[2, 3, 4], &[3, 4, 2]),
            ("a former voter", &[5], 5, &[2, 3, 4], &[2, 3, 4]),
            ("a load balancer", &[9], 9, &[2, 3, 4], &[9, 2, 3, 4]),
            ("a node that is cut off", &[2, 6, 7], 2, &[2], &[2, 6, 7, 3, 4]),
        ] {
            let voter = |id| {
                let admin = Some(admin(&id));
                (NodeId(id), MemberListed { votes: true, admin, ..Default::default() })
            };
            let cluster = ClusterStatus::<NodeStatus<()>> {
                nodes: up
                    .iter()
                    .map(|id| NodeStatus { id: NodeId(*id), ..Default::default() })
                    .collect(),
                members: [2, 3, 4].map(voter).into(),
                workers: [(
                    NodeId(5),
                    WorkerListed { admin: Some(admin(&5)), ..Default::default() },
                )]
                .into(),
                ..Default::default()
            };
            let known: Vec<_> = known.iter().map(admin).collect();
            let found = addresses(&known, &Address::resolve(&admin(&via)).unwrap(), &cluster);
            assert_eq!(found, Vec::from_iter(expected.iter().map(admin)), "{why}");
        }
    }

    #[test]
    fn a_file_keeps_its_mode_and_fields_and_a_read_only_one_its_list() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("user.json");
        for (mode, expected) in [(0o640, "b:1"), (0o440, "a:1")] {
            fs::write(&path, r#"{"name": "ann", "admin": ["a:1"]}"#).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            rewrite(&path, |_| vec!["b:1".into()]).unwrap();
            let user: serde_json::Value =
                serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
            assert_eq!(user, json!({ "name": "ann", "admin": [expected] }));
            assert_eq!(path.metadata().unwrap().mode() & 0o777, mode);
            fs::remove_file(&path).unwrap();
        }
    }
}
