//! The file system section of `quorate status`. It is omitted until a client has used the file
//! system.

use quorate_cli::terminal::bytes;
use quorate_server::{FilesState, FilesStatus, NodeStatus};

use crate::Row;

fn members(rows: &[Row]) -> impl Iterator<Item = &NodeStatus> {
    rows.iter().filter(|row| !row.removed).filter_map(|row| row.status.as_ref())
}

/// Returns the file system status reported by the leader. If there is no leader, uses the most
/// up-to-date master instead.
fn newest(rows: &[Row]) -> Option<&FilesStatus> {
    let masters = members(rows).filter_map(|node| {
        let group = node.groups.iter().find(|group| group.name == "files")?;
        Some(((group.term, group.role == "leader", group.applied), &node.services.files))
    });
    masters.max_by_key(|(rank, _)| *rank).map(|(_, files)| files)
}

pub(super) fn summary(rows: &[Row]) -> Option<String> {
    let FilesStatus { files, bytes: size, chunks, live_chunkservers, chunkservers, .. } =
        newest(rows)?;
    let size = bytes(*size);
    Some(format!(
        "Files: {files} files, {size} in {chunks} chunks, {live_chunkservers} of {chunkservers} chunkservers live"
    ))
}

pub(super) fn remarks(rows: &[Row]) -> impl Iterator<Item = String> {
    let chunks = newest(rows).and_then(|files| match (files.missing, files.under_replicated) {
        (0, 0) => None,
        (0, count) => Some(format!("{count} chunks lack replicas: `quorate fs health` shows the repair")),
        (count, _) => Some(format!("{count} chunks cannot be read: start their chunkservers. `quorate fs fsck` lists the files")),
    });
    let nodes = members(rows).filter_map(|node| {
        let trouble = match node.services.files {
            FilesStatus { state: FilesState::Failed, .. } => {
                "has stopped serving files: its log says why"
            }
            FilesStatus { failed_disks: 1.., .. } => {
                "has a failed disk for chunks: its log says which"
            }
            FilesStatus { full_disks: 1.., .. } => {
                "has a full disk for chunks: add a disk, or delete files and run `quorate fs trash --empty`"
            }
            _ => return None,
        };
        Some(format!("n{} {trouble}", node.id))
    });
    chunks.into_iter().chain(nodes)
}
