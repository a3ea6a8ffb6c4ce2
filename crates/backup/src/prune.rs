//! Removes old backups, and the pieces that only they need. `repository/sharing.rs` says why that
//! is safe in a bucket.

use std::io;

use crate::Fault::{Unreadable, Unwritable};
use crate::repository::{Pieces, Repository};
use crate::{Fault, Manifest, Retention};

/// The result of a prune, or of its dry run.
#[derive(Debug)]
pub struct Pruned {
    /// The backups that stay, from the oldest to the newest.
    pub kept: Vec<u64>,
    /// The other backups.
    pub removed: Vec<u64>,
    /// The folders that held no backup.
    pub empty: Vec<u64>,
    /// The size of the removed pieces.
    pub freed_bytes: u64,
    /// Whether pieces were left for the next prune, because a backup seems to be running.
    pub is_postponed: bool,
}

/// Applies the retention rules to the backups that `is_covered` accepts. The others are kept, and do not
/// count towards any rule. Unless this is a dry run, the repository must be open for
/// [`crate::Access::Prune`].
pub fn prune(
    repository: &Repository,
    rules: Retention,
    is_covered: &dyn Fn(&Manifest) -> bool,
    is_dry_run: bool,
) -> Result<Pruned, Fault> {
    let (mut pruned, pieces) = choose(repository, rules, is_covered)?;
    let forgotten = [&pruned.removed[..], &pruned.empty].concat();
    let unused = unused_pieces(repository, pieces, &pruned.kept).map_err(Unreadable)?;
    let freed = if is_dry_run {
        let is_running = repository.is_backup_running().map_err(Unreadable)?;
        (!is_running).then(|| unused.bytes())
    } else {
        repository.forget(&forgotten).map_err(Unwritable)?;
        repository.sweep(unused)?
    };
    pruned.freed_bytes = freed.unwrap_or(0);
    pruned.is_postponed = freed.is_none();
    Ok(pruned)
}

/// Decides which backups stay, and lists all pieces.
fn choose(
    repository: &Repository,
    rules: Retention,
    is_covered: &dyn Fn(&Manifest) -> bool,
) -> Result<(Pruned, Pieces), Fault> {
    let survey = repository.summarize(|it| {
        (is_covered(&it), Manifest { parts: Vec::new(), chunks: Vec::new(), ..it })
    });
    let survey = survey.map_err(Unreadable)?;
    if let Some(error) = survey.damaged.into_iter().next() {
        return Err(Fault::DamagedManifest(error));
    }
    let settled = repository.settled_backups().map_err(Unreadable)?;
    let pieces = repository.pieces().map_err(Unreadable)?;
    let damaged = damaged_backups(repository, &pieces).map_err(Unreadable)?;
    let is_sound = |it: &Manifest| settled.contains(&it.id) && !damaged.contains(&it.id);
    let mut kept = Vec::from_iter(survey.readable.iter().map(|(_, it)| it.id));
    let covered = survey.readable.into_iter().filter(|(is_covered, _)| *is_covered);
    let covered = Vec::from_iter(covered.map(|(_, it)| it));
    let staying = rules.keep(&covered, &is_sound);
    let removed = Vec::from_iter(covered.iter().map(|it| it.id).filter(|id| !staying.contains(id)));
    kept.retain(|id| !removed.contains(id));
    Ok((Pruned { kept, removed, empty: survey.empty, freed_bytes: 0, is_postponed: false }, pieces))
}

/// The backups that need a piece that is marked as damaged.
fn damaged_backups(repository: &Repository, pieces: &Pieces) -> io::Result<Vec<u64>> {
    if pieces.marked.is_empty() {
        return Ok(Vec::new());
    }
    let is_damaged = |it: &Manifest| it.pieces().any(|id| pieces.marked.contains(&id));
    let survey = repository.summarize(|it| is_damaged(&it).then_some(it.id))?;
    Ok(survey.readable.into_iter().flatten().collect())
}

/// The pieces that neither these backups nor an interrupted one need.
fn unused_pieces(repository: &Repository, mut unused: Pieces, kept: &[u64]) -> io::Result<Pieces> {
    repository.spare_pieces_of(kept, &mut unused)?;
    repository.for_each_journal(|it| it.chunks.iter().for_each(|it| unused.remove(&it.piece)))?;
    Ok(unused)
}
