//! Reads a repository, names what any damage affects, and marks the damaged pieces.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::Mutex;

use crate::Fault::{Unreadable, Unwritable};
use crate::repository::Pieces;
use crate::store::reached;
use crate::{FILES, Fault, Manifest, Part, PieceId, Repository, files_lacking, lock};

/// A series of partial verifications reads each old piece once in this time.
const CYCLE_MS: u64 = 30 * 86_400_000;

/// The options of a verification. By default, it reads everything, and writes only damage marks.
#[derive(Clone, Copy, Default)]
pub struct VerifyOptions {
    /// The id of an earlier backup after which a verification ran. Pieces that existed then are read again
    /// only if their time in the 30-day cycle has come since. If that backup is gone, all pieces are read.
    pub since: Option<u64>,
    /// Whether to replace a bad copy of the configuration or of a manifest with the other copy.
    pub repair: bool,
}

/// The result of a verification.
#[derive(Debug)]
pub struct Verified {
    /// The size of the pieces that were read.
    pub bytes: u64,
    /// A description of each bad copy of the configuration or of a manifest.
    pub bad_copies: Vec<String>,
    /// A description of each bad piece.
    pub bad_pieces: Vec<String>,
    /// Those of `bad_pieces` that had no mark.
    pub newly_bad_pieces: Vec<String>,
    /// Why the bad pieces could not be marked, for example because the S3 key is read-only.
    pub marking_error: Option<io::Error>,
    /// The keys of the bad copies that were replaced.
    pub repaired: Vec<String>,
    /// Each backup, with the parts and paths that it has lost.
    pub losses: BTreeMap<u64, Vec<String>>,
}

type BadPieces = BTreeMap<PieceId, io::Error>;

/// Verifies a repository. Objects that a concurrent prune removes are not reported as damage.
pub fn verify(repository: &Repository, options: VerifyOptions) -> Result<Verified, Fault> {
    let ids = repository.backup_ids().map_err(Unreadable)?;
    let present = repository.pieces().map_err(Unreadable)?;
    let chosen = choose_pieces(repository, &ids, &present, options.since).map_err(Unreadable)?;
    let (bytes, mut bad) = read_pieces(repository, &chosen, &present)?;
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
    let newly_bad = || bad.iter().filter(|(id, _)| !present.marked.contains(*id));
    let marking_error = newly_bad().try_for_each(|(id, _)| repository.mark_damaged(id)).err();
    let mut outdated = present.marked.iter().filter(|id| !bad.contains_key(*id));
    _ = outdated.try_for_each(|id| repository.unmark(id)); // a mark that stays does no harm
    let mut repaired = Vec::new();
    if options.repair && !bad_copies.is_empty() {
        let affected = found.iter().filter(|it| !it.bad_copies.is_empty()).map(|it| it.id);
        repaired = repository.repair_copies(&Vec::from_iter(affected)).map_err(Unwritable)?;
    }
    Ok(Verified {
        bytes,
        bad_copies,
        bad_pieces: bad.values().map(ToString::to_string).collect(),
        newly_bad_pieces: newly_bad().map(|(_, error)| error.to_string()).collect(),
        marking_error,
        repaired,
        losses: found.into_iter().map(|it| (it.id, it.lost)).collect(),
    })
}

/// The times of the backup in [`VerifyOptions::since`].
#[derive(Clone, Copy)]
struct Baseline {
    /// When the backup began, by the cluster's clock.
    begun_ms: u64,
    /// When its manifest was stored, by the store's clock.
    stored_ms: u64,
}

fn baseline(repository: &Repository, since: Option<u64>) -> io::Result<Option<Baseline>> {
    let Some(id) = since else { return Ok(None) };
    let Ok(Manifest { begun_ms, .. }) = reached(repository.manifest(id))? else { return Ok(None) };
    Ok(repository.stored_ms(id)?.map(|stored_ms| Baseline { begun_ms, stored_ms }))
}

/// Chooses the pieces to read. Those that no backup needs are included, because the next backup may reuse
/// them. A piece counts as already verified only if it predates the baseline by both clocks.
fn choose_pieces(
    repository: &Repository,
    ids: &[u64],
    present: &Pieces,
    since: Option<u64>,
) -> io::Result<Vec<PieceId>> {
    let baseline = baseline(repository, since)?;
    let mut pieces = BTreeSet::from_iter(present.ids());
    let mut old = BTreeSet::new();
    let mut latest_ms = 0;
    for id in ids {
        let Ok(manifest) = reached(repository.manifest(*id))? else { continue };
        pieces.extend(manifest.pieces());
        latest_ms = manifest.begun_ms.max(latest_ms);
        if baseline.is_some_and(|it| manifest.begun_ms <= it.begun_ms) {
            old.extend(manifest.pieces());
        }
    }
    if let Some(Baseline { begun_ms, stored_ms }) = baseline {
        old.retain(|id| present.modified_ms(id).is_some_and(|it| it <= stored_ms));
        old.retain(|id| !present.marked.contains(id));
        pieces.retain(|id| !old.contains(id) || has_turn(id, begun_ms, latest_ms));
    }
    Ok(pieces.into_iter().collect())
}

/// Whether a piece is due for verification between `from_ms` and `until_ms` (exclusive). Its hash assigns it
/// one point in time in each cycle.
fn has_turn(id: &PieceId, from_ms: u64, until_ms: u64) -> bool {
    let moment_ms = u64::from_be_bytes(std::array::from_fn(|at| id[at])) % CYCLE_MS;
    let wait_ms = (moment_ms + CYCLE_MS - from_ms % CYCLE_MS) % CYCLE_MS;
    wait_ms < until_ms.saturating_sub(from_ms)
}

fn read_pieces(
    repository: &Repository,
    pieces: &[PieceId],
    present: &Pieces,
) -> Result<(u64, BadPieces), Fault> {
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
    let is_bad = |part: &&Part| part.pieces.iter().any(|it| bad.contains_key(it));
    let mut lost = Vec::from_iter(manifest.saved_parts().filter(is_bad).map(|it| it.name.clone()));
    let lacks_contents = manifest.chunks.iter().any(|it| bad.contains_key(&it.piece))
        || manifest.parts.iter().filter(is_bad).any(Part::is_of_ranges);
    if lacks_contents && !lost.iter().any(|part| part == FILES) {
        let index = repository.index_of(manifest, &|it| !bad.contains_key(it)).map_err(Unreadable);
        match index.and_then(|index| Ok((repository.namespace_of(manifest)?, index))) {
            Ok((names, index)) => lost.extend(files_lacking(&names, &index)),
            Err(fault) => lost.push(format!("files that cannot be named: {fault}")),
        }
    }
    lost
}
