//! Reads a whole repository, and names what any damage affects.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::Mutex;

use crate::Fault::Unreadable;
use crate::store::reached;
use crate::{FILES, Fault, Manifest, PieceId, Repository, files_lacking, lock};

/// The result of a verification.
#[derive(Debug)]
pub struct Verified {
    /// The size of the pieces that were read.
    pub bytes: u64,
    /// What is wrong with each bad copy of the configuration or of a manifest.
    pub bad_copies: Vec<String>,
    /// What is wrong with each bad piece.
    pub bad_pieces: Vec<String>,
    /// Each backup, with the parts and paths that it has lost.
    pub losses: BTreeMap<u64, Vec<String>>,
}

type BadPieces = BTreeMap<PieceId, io::Error>;

/// What a prune removes meanwhile is not taken for damage.
pub fn verify(repository: &Repository) -> Result<Verified, Fault> {
    let ids = repository.backup_ids().map_err(Unreadable)?;
    let (bytes, mut bad) = read_pieces(repository, &ids)?;
    let mut found = Vec::new();
    for id in ids {
        found.push(inspect(repository, id, &bad)?);
    }
    let listed = repository.backup_ids().map_err(Unreadable)?;
    found.retain(|it| listed.contains(&it.id));
    let is_needed = |id: &PieceId| found.iter().any(|it| it.bad_pieces.contains(id));
    bad.retain(|id, error| error.kind() != ErrorKind::NotFound || is_needed(id));
    let mut bad_copies = repository.damaged_config().map_err(Unreadable)?;
    bad_copies.extend(found.iter().flat_map(|it| it.bad_copies.clone()));
    Ok(Verified {
        bytes,
        bad_copies,
        bad_pieces: bad.values().map(ToString::to_string).collect(),
        losses: found.into_iter().map(|it| (it.id, it.lost)).collect(),
    })
}

/// A piece that no backup needs is read too, because the next one may use it.
fn read_pieces(repository: &Repository, ids: &[u64]) -> Result<(u64, BadPieces), Fault> {
    let present = repository.pieces().map_err(Unreadable)?;
    let mut pieces = BTreeSet::from_iter(present.ids());
    for id in ids {
        let manifest = reached(repository.manifest(*id)).map_err(Unreadable)?;
        pieces.extend(manifest.iter().flat_map(Manifest::pieces));
    }
    let pieces = Vec::from_iter(pieces);
    let sizes = Vec::from_iter(pieces.iter().map(|id| present.size_of(id)));
    let bad = Mutex::new(BadPieces::new());
    repository.shell().for_each_piece(&sizes, &|at| {
        let read = reached(repository.piece(&pieces[at])).map_err(Unreadable)?;
        lock(&bad).extend(read.err().map(|error| (pieces[at], error)));
        Ok(())
    })?;
    let bad = std::mem::take(&mut *lock(&bad));
    Ok((sizes.iter().sum(), bad))
}

/// The damage of one backup.
struct Damage {
    id: u64,
    bad_copies: Vec<String>,
    bad_pieces: BTreeSet<PieceId>,
    lost: Vec<String>,
}

fn inspect(repository: &Repository, id: u64, bad: &BadPieces) -> Result<Damage, Fault> {
    let bad_copies = repository.damaged_manifests(id).map_err(Unreadable)?;
    let manifest = reached(repository.manifest(id)).map_err(Unreadable)?;
    let needed = manifest.iter().flat_map(Manifest::pieces);
    let bad_pieces = needed.filter(|it| bad.contains_key(it)).collect();
    let lost = manifest.map_or(vec!["everything".into()], |it| losses(repository, &it, bad));
    Ok(Damage { id, bad_copies, bad_pieces, lost })
}

/// The parts and paths of a backup that need a bad piece.
fn losses(repository: &Repository, manifest: &Manifest, bad: &BadPieces) -> Vec<String> {
    let parts =
        manifest.parts.iter().filter(|part| part.pieces.iter().any(|it| bad.contains_key(it)));
    let mut lost = Vec::from_iter(parts.map(|part| part.name.clone()));
    let whole = manifest.chunks.iter().filter(|it| !bad.contains_key(&it.piece));
    if whole.clone().count() < manifest.chunks.len() && !lost.iter().any(|part| part == FILES) {
        match repository.namespace_of(manifest) {
            Ok(names) => lost.extend(files_lacking(&names, &whole.collect())),
            Err(fault) => lost.push(format!("files that cannot be named: {fault}")),
        }
    }
    lost
}
