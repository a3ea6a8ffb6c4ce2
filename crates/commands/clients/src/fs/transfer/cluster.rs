//! The cluster as one end of a transfer.

use quorate_client::files::{Delete, Files, Quota, Result, Status};

use super::side::{Attributes, Control, Side};
use crate::fs::session::invalid;

/// The cluster has no umask, so new entries get Hadoop's.
pub(super) const UMASK: u16 = 0o022;

impl Side for Files {
    fn list(&self, directory: &str) -> Result<Vec<(String, Result<Status>)>> {
        let checked = |entry: Status| match entry.path.strip_prefix(directory.trim_end_matches('/'))
        {
            Some(rest) if rest.matches('/').count() == 1 && !matches!(rest, "/." | "/..") => {
                Ok(entry)
            }
            _ => Err(invalid(&entry.path, "The name leads out of its directory")),
        };
        let entries = Files::list(self, directory)?.into_iter();
        Ok(entries.map(|entry| (entry.name().to_owned(), checked(entry))).collect())
    }

    fn attributes(&self, entry: &Status) -> Result<Attributes> {
        let mut attributes = self.access_rights(entry)?;
        attributes.modified_ms = Some(entry.modified_ms);
        attributes.accessed_ms = Some(entry.accessed_ms).filter(|time| *time > 0);
        attributes.xattrs = self.xattrs(&entry.path)?;
        if entry.is_directory {
            let summary = self.summary(&entry.path)?;
            let control = &mut attributes.control;
            control.name_quota = summary.name_quota;
            control.space_quota = summary.space_quota;
        }
        Ok(attributes)
    }

    fn find(&self, path: &str) -> Result<Option<Status>> {
        Files::find(self, path)
    }

    fn names(&self, directory: &str) -> Result<Vec<String>> {
        let entries = match Files::list(self, directory) {
            Err(error) if error.is_not_found() => Vec::new(),
            entries => entries?,
        };
        Ok(entries
            .iter()
            .filter(|it| it.path != directory)
            .map(|it| it.name().to_owned())
            .collect())
    }

    fn access_rights(&self, file: &Status) -> Result<Attributes> {
        let acl = if file.has_acl { self.acl(&file.path)? } else { Vec::new() };
        let owner = Some(file.owner.clone());
        let group = Some(file.group.clone());
        let control = Control { owner, group, acl, ..Control::default() };
        Ok(Attributes { mode: Some(file.permission), control, ..Attributes::default() })
    }

    /// Makes only the changes that are needed. Times and extended attributes come first, because setting them
    /// requires write permission, which the new mode may remove.
    fn apply(&self, path: &str, wanted: &Attributes) -> Result<()> {
        let Attributes { mode, modified_ms, accessed_ms, xattrs, control, .. } = wanted;
        if mode.is_none() && modified_ms.is_none() {
            return Ok(());
        }
        let now = self.status(path)?;
        let new_time = modified_ms.filter(|time| *time != now.modified_ms);
        let must_unlock = (new_time.is_some() || !xattrs.is_empty()) && now.permission & 0o200 == 0;
        if must_unlock {
            self.set_permission(path, now.permission | 0o200)?;
        }
        // If an extended attribute is refused, still set the mode and the owner, and report the error
        // afterwards.
        let stored = xattrs.iter().try_for_each(|(name, value)| self.set_xattr(path, name, value));
        new_time.map_or(Ok(()), |time| self.set_times(path, time, *accessed_ms))?;
        set_owner(self, &now, control)?;
        let changes_acl = control.owner.is_some() && (now.has_acl || !control.acl.is_empty());
        if changes_acl {
            self.set_acl(path, &control.acl)?;
        }
        let mode = mode.unwrap_or(now.permission);
        if must_unlock || changes_acl || mode != now.permission {
            self.set_permission(path, mode)?;
        }
        for (quota, limit) in
            [(Quota::Names, control.name_quota), (Quota::Space, control.space_quota)]
        {
            limit.map_or(Ok(false), |_| if_permitted(self.set_quota(path, quota, limit)))?;
        }
        stored
    }

    fn make_directory(&self, path: &str, mode: u16) -> Result<()> {
        self.mkdirs_with(path, mode & !UMASK)
    }

    fn rename(&self, from: &str, to: &str) -> Result<()> {
        Files::rename(self, from, to)
    }

    fn delete(&self, path: &str) -> Result<()> {
        Files::delete(self, path, Delete { recursive: true, skip_trash: false }).map(drop)
    }

    fn discard(&self, path: &str) -> Result<()> {
        Files::delete(self, path, Delete::FOR_GOOD).map(drop)
    }
}

/// Changing the owner needs a superuser. Changing only the group may still succeed.
fn set_owner(files: &Files, now: &Status, control: &Control) -> Result<()> {
    let owner = control.owner.as_deref().filter(|owner| *owner != now.owner);
    let group = control.group.as_deref().filter(|group| *group != now.group);
    let is_done = owner.is_some() && if_permitted(files.set_owner(&now.path, owner, group))?;
    if !is_done && group.is_some() {
        if_permitted(files.set_owner(&now.path, None, group))?;
    }
    Ok(())
}

fn if_permitted(outcome: Result<()>) -> Result<bool> {
    match outcome {
        Err(error) if error.exception() == Some("AccessControlException") => Ok(false),
        outcome => outcome.map(|()| true),
    }
}
