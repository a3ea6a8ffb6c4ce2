//! `quorate backup verify`.

use std::collections::BTreeMap;
use std::sync::Mutex;

use quorate_cli::failure::{Done, Failure, print};
use quorate_cli::terminal::{Progress, bytes, counted, printable};
use quorate_runtime::sync::lock;
use serde_json::json;

use super::options::{Location, unreadable};
use super::saved::{files_lacking, namespace_of};
use super::{FILES, THREADS};
use crate::repository::{Access, Manifest, PieceId, Repository};

pub(super) fn run(location: &Location) -> Result<Done, Failure> {
    let repository = location.open(Access::Read)?;
    let ids = repository.backup_ids().map_err(unreadable)?;
    // A piece that no backup needs is read too, because the next one may use it.
    let mut pieces = repository.piece_ids().map_err(unreadable)?;
    for manifest in ids.iter().filter_map(|id| repository.manifest(*id).ok()) {
        pieces.extend(manifest.pieces());
    }
    let pieces = Vec::from_iter(pieces.into_iter().map(|id| (id, repository.size_of(&id))));
    let bad = Mutex::new(BTreeMap::new());
    let progress =
        Progress::run("pieces", pieces.iter().map(|it| it.1), THREADS, &|at, progress| {
            let (id, size) = pieces[at];
            if let Err(error) = repository.piece(&id) {
                lock(&bad).insert(id, error.to_string());
            }
            progress.advance(size as usize);
            progress.count_file();
            Ok::<_, Failure>(())
        })?;
    let bad = lock(&bad);
    let copies = repository.damaged_copies().map_err(unreadable)?;
    let files = Vec::from_iter(copies.iter().map(ToString::to_string).chain(bad.values().cloned()));
    let losses = ids.iter().map(|id| {
        let lost = repository.manifest(*id).map(|it| losses(&repository, &it, &bad));
        (format!("{id:016x}"), lost.unwrap_or_else(|_| vec!["everything".into()]))
    });
    let losses = BTreeMap::from_iter(losses.filter(|(_, lost)| !lost.is_empty()));

    let (mut lines, read) = (files.clone(), progress.moved.into_inner());
    for (backup, lost) in &losses {
        lines.extend(lost.iter().map(|it| format!("backup {backup} has lost {}", printable(it))));
    }
    let names = ids.iter().map(|id| format!("{id:016x}"));
    let mut whole = Vec::from_iter(names.filter(|name| !losses.contains_key(name)));
    whole.sort();
    if !files.is_empty() {
        lines.extend(whole.iter().map(|backup| format!("backup {backup} is whole")));
    }
    let verdict = match (files.is_empty(), bad.is_empty()) {
        (true, _) => "no damage",
        (false, true) if !losses.is_empty() => {
            "copy the lost backups' folders from elsewhere, or delete them"
        }
        (false, true) => "replace each bad copy with the other one in its folder",
        (false, false) => {
            "copy the bad files from elsewhere, or delete them so that the next backup stores their data again"
        }
    };
    lines.push(format!(
        "read {} of {}: {verdict}",
        bytes(read),
        counted(ids.len() as u64, "backup")
    ));
    let json = json!({ "backups": ids.len(), "bytes": read, "bad_files": files, "lost": losses, "whole": whole });
    print(location.json, &json, &lines.join("\n"));
    Ok(if files.is_empty() { Done::Yes } else { Done::No })
}

/// The parts and paths of a backup that need a bad piece.
fn losses(
    repository: &Repository,
    manifest: &Manifest,
    bad: &BTreeMap<PieceId, String>,
) -> Vec<String> {
    let parts =
        manifest.parts.iter().filter(|part| part.pieces.iter().any(|it| bad.contains_key(it)));
    let mut lost = Vec::from_iter(parts.map(|part| part.name.clone()));
    let whole = manifest.chunks.iter().filter(|it| !bad.contains_key(&it.piece));
    if whole.clone().count() < manifest.chunks.len() && !lost.iter().any(|part| part == FILES) {
        match namespace_of(repository, manifest) {
            Ok(names) => lost.extend(files_lacking(&names, &whole.collect())),
            Err(failure) => lost.push(format!("files that cannot be named: {}", failure.cause())),
        }
    }
    lost
}
