//! Edits that handle more extents than one command may.
//!
//! Such an edit is sent again and again as a [`Command::Step`](crate::Command::Step). Each step
//! repeats all checks, and extends a *draft*: an extent list that no file uses yet. The last step
//! gives the draft to the file, so the edit is still atomic. Extent lists only grow, so a draft stays
//! a valid copy while its source is appended to. A draft that no longer fits its sources starts
//! over, and an abandoned one expires.

use quorate_contracts::wire_format;

use crate::codec::{Ordered, encoded};
use crate::command::Edit;
use crate::contents::COPIED_EXTENTS_MAX;
use crate::error::{Result, ensure, error};
use crate::extent::Extent;
use crate::inode::File;
use crate::schema::{self, Garbage};
use crate::state::Namespace;
use crate::store::{Key, hash};

const DRAFTS_MAX: u64 = 64;
/// A draft expires this long after its latest step.
const KEEP_MS: i64 = 120_000;

/// The progress of an edit.
pub(crate) struct Draft {
    expires_ms: i64,
    /// The extent list that is being built.
    content: u64,
    /// For each source file that has been started, its extent list and the number of its bytes that have been
    /// processed.
    sources: Vec<(u64, u64)>,
}
wire_format!(Ordered: struct Draft { expires_ms, content, sources });

impl Draft {
    /// Whether the finished part is a prefix of these files.
    fn fits(&self, files: &[File]) -> bool {
        let Some(((content, done), whole)) = self.sources.split_last() else { return true };
        let is_whole = |(done, file): (&(u64, u64), &File)| *done == (file.content, file.length);
        files.get(whole.len()).is_some_and(|file| file.content == *content && file.length >= *done)
            && whole.iter().zip(files).all(is_whole)
    }

    fn length(&self) -> u64 {
        self.sources.iter().map(|(_, done)| done).sum()
    }
}

/// The key is only a hint, because a draft is checked against the sources before it is used.
fn key(edit: &Edit) -> Key<Draft> {
    let parts = [encoded(&edit.caller), encoded(&edit.path), encoded(&edit.change)];
    let is_copy = !matches!(edit.change, crate::Change::SetReplication { .. });
    schema::drafts()
        .number(parts.iter().fold(0, |sum, part| hash(sum, part)) << 1 | u64::from(is_copy))
}

impl Namespace {
    /// Whether an edit must take steps to handle the extents of these files.
    pub(crate) fn needs_steps(&self, files: &[File], is_step: bool) -> bool {
        let mut extents = files.iter().flat_map(|&file| self.extents(file, 0..file.length));
        is_step && extents.nth(COPIED_EXTENTS_MAX).is_some()
    }

    /// Returns a new file with the attributes of the first of `files` and the extents of all.
    pub(crate) fn copy_of(&mut self, edit: &Edit, files: &[File], is_step: bool) -> Result<File> {
        if !self.needs_steps(files, is_step) {
            return Ok(self.new_content(files[0], &self.all_extents(files)?));
        }
        self.take_step(edit, files, |names, copy, extents| names.extend_content(copy, extents))
    }

    /// Passes the draft and the next extents of `files` to `handle`. Unless these were the last
    /// extents, fails with [`Unfinished`](crate::ErrorKind::Unfinished).
    pub(crate) fn take_step(
        &mut self,
        edit: &Edit,
        files: &[File],
        handle: impl FnOnce(&mut Self, File, &[Extent]) -> File,
    ) -> Result<File> {
        let mut draft = self.resume(edit, files)?;
        let copy = File { content: draft.content, length: draft.length(), ..files[0] };
        let extents = self.next_extents(&mut draft, files);
        let copy = handle(self, copy, &extents);
        if extents.len() < COPIED_EXTENTS_MAX {
            return Ok(copy);
        }
        let expires_ms = edit.unix_ms.max(0).saturating_add(KEEP_MS);
        self.store.put(&key(edit), &Draft { expires_ms, ..draft });
        Err(error!(Unfinished, "{} has many extents; repeat the request to continue", edit.path))
    }

    /// Takes the edit's draft out of the table, or starts a new one.
    fn resume(&mut self, edit: &Edit, files: &[File]) -> Result<Draft> {
        match self.store.take(&key(edit)) {
            Some(draft) if draft.fits(files) => return Ok(draft),
            Some(stale) => self.discard(&Garbage::Extents(stale.content)),
            None => {}
        }
        let has_room = self.store.count(&schema::drafts()) < DRAFTS_MAX;
        ensure!(
            has_room,
            Other,
            "{DRAFTS_MAX} files of many extents are being copied; try again later"
        );
        Ok(Draft { expires_ms: 0, content: self.new_id(), sources: Vec::new() })
    }

    /// Returns as many further extents as one command may handle, and counts them as done.
    fn next_extents(&self, draft: &mut Draft, files: &[File]) -> Vec<Extent> {
        let mut extents = Vec::new();
        let mut done = draft.sources.pop().map_or(0, |(_, done)| done);
        for &file in &files[draft.sources.len()..] {
            let first = extents.len();
            let start = std::mem::take(&mut done);
            extents.extend(self.extents(file, start..file.length).take(COPIED_EXTENTS_MAX - first));
            draft.sources.push((file.content, start + Extent::total(&extents[first..])));
            if extents.len() == COPIED_EXTENTS_MAX {
                break;
            }
        }
        extents
    }

    /// The time and key of the draft that expires first.
    pub(crate) fn next_draft_expiry(&self) -> Option<(i64, u64)> {
        self.store.scan(schema::draft_expiries(), &[]).map(|row| (row.value(), row.key())).min()
    }

    pub(crate) fn expire_draft(&mut self, unix_ms: i64) -> Option<()> {
        let (_, key) = self.next_draft_expiry().filter(|(expires_ms, _)| *expires_ms <= unix_ms)?;
        let draft = self.store.take(&schema::drafts().number(key))?;
        self.discard(&Garbage::Extents(draft.content));
        Some(())
    }
}
