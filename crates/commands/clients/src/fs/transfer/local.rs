//! This machine as one end of a transfer. Symbolic links in a source are followed.
//!
//! An owner, a group, an ACL or a quota that cannot be set here is kept as JSON in the extended
//! attribute `user.quorate`, so that a download can serve as a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, FileTimes, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::Path;
use std::sync::Once;
use std::time::{Duration, UNIX_EPOCH};

use quorate_cli::failure::print_message;
use quorate_cli::terminal::printable;
use quorate_client::files::{Error, Result, Status, join};
use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, getxattr, listxattr};
use rustix::io::Errno;

use super::accounts::{GROUPS, USERS};
use super::side::{Attributes, Control, Side};
use super::staging::{PREFIX, staging_path};
use crate::fs::problems::Problems;
use crate::fs::session::{at, invalid};

const CONTROL: &str = "user.quorate";
const ACL: &str = "system.posix_acl_access";
/// Linux's limit on the value of an extended attribute, and on the list of their names.
const XATTR_BYTES_MAX: usize = 64 << 10;

pub(super) struct Local;

/// Returns the status of each local file or directory that can be copied.
pub(crate) fn local_sources(
    paths: &[impl AsRef<OsStr>],
    problems: &Problems,
) -> Result<Vec<Status>> {
    let source = |given: &Path| {
        let absolute = match given.file_name() {
            Some(_) => std::path::absolute(given),
            None => fs::canonicalize(given),
        };
        describe(absolute.map_err(at(&given.to_string_lossy()))?.components().as_path())
    };
    paths.iter().filter_map(|given| problems.value(source(Path::new(given))).transpose()).collect()
}

/// Converts a local destination to an absolute path.
pub(crate) fn absolute(given: &str) -> Result<String> {
    if given.split_once("://").is_some_and(|(scheme, _)| !scheme.contains('/')) {
        return Err(invalid(given, "Is not a local path"));
    }
    let path = std::path::absolute(given).map_err(at(given))?;
    let path = path.components().as_path().to_str().map(str::to_owned);
    path.ok_or_else(|| invalid(given, "The directory's name is not UTF-8"))
}

/// Returns the status of a source.
pub(super) fn describe(path: &Path) -> Result<Status> {
    let not_text = || invalid(&printable(path.as_os_str().as_bytes()), "The name is not UTF-8");
    let text = path.to_str().ok_or_else(not_text)?;
    let found = fs::metadata(path).map_err(|error| match error.kind() {
        ErrorKind::NotFound if path.is_symlink() => {
            invalid(text, "The link's target does not exist")
        }
        _ => at(text)(error),
    })?;
    if !found.is_dir() && !found.is_file() {
        return Err(invalid(
            text,
            "Is not a regular file; the source `-` reads a stream from stdin",
        ));
    }
    Ok(status(text, &found))
}

fn status(path: &str, found: &Metadata) -> Status {
    let unix_ms = |seconds: i64, nanos: i64| {
        seconds.saturating_mul(1_000).saturating_add(nanos / 1_000_000).max(0) as u64
    };
    let mut status = Status::default();
    status.path = path.to_owned();
    status.is_directory = found.is_dir();
    status.id = found.ino();
    status.permission = found.mode() as u16 & 0o1777;
    status.length = if found.is_dir() { 0 } else { found.len() };
    status.modified_ms = unix_ms(found.mtime(), found.mtime_nsec());
    status.accessed_ms = unix_ms(found.atime(), found.atime_nsec());
    status
}

/// Describes an entry of a source directory.
fn describe_child(path: &Path) -> Result<Status> {
    let entry = describe(path)?;
    let identity = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    if entry.is_directory
        && path.is_symlink()
        && path.ancestors().skip(1).any(|above| identity(above) == identity(path))
    {
        return Err(invalid(&entry.path, "The link leads to a directory that contains it"));
    }
    Ok(entry)
}

fn xattrs(path: &str) -> io::Result<BTreeMap<String, Vec<u8>>> {
    // Fast path: most files have no extended attributes. No name fits in this buffer, so the call succeeds
    // only if there are none.
    if matches!(listxattr(path, &mut [0_u8; 1]), Ok(0) | Err(Errno::NOTSUP)) {
        return Ok(BTreeMap::new());
    }
    let mut names = vec![0; XATTR_BYTES_MAX];
    let mut value = vec![0; XATTR_BYTES_MAX];
    let length = listxattr(path, &mut names[..])?;
    let names = names[..length].split(|byte| *byte == 0);
    let wanted =
        names.filter(|name| name.starts_with(b"user.") || name.starts_with(b"system.posix_acl"));
    let read = |name: &[u8]| {
        let length = getxattr(path, name, &mut value[..])?;
        Ok((String::from_utf8_lossy(name).into_owned(), value[..length].to_vec()))
    };
    wanted.map(read).collect()
}

impl Side for Local {
    fn list(&self, directory: &str) -> Result<Vec<(String, Result<Status>)>> {
        let entries = fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let mut entries = entries.map_err(at(directory))?;
        entries.sort_by_cached_key(fs::DirEntry::file_name);
        let name = |entry: &fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
        Ok(entries.iter().map(|entry| (name(entry), describe_child(&entry.path()))).collect())
    }

    fn attributes(&self, entry: &Status) -> Result<Attributes> {
        let path = &entry.path;
        let found = fs::metadata(path).map_err(at(path))?;
        let mut xattrs = xattrs(path).map_err(at(path))?;
        // The owner of a file can write anything into this attribute. The owner recorded in it is therefore
        // trusted only if the file belongs to root or to the current user.
        let is_own = [0, rustix::process::geteuid().as_raw()].contains(&found.uid());
        let parse = |json: Vec<u8>| serde_json::from_slice::<Control>(&json).ok();
        let kept = xattrs
            .remove(CONTROL)
            .map(|json| parse(json).filter(|it| is_own || it.owner.is_none()));
        let is_ignored = matches!(kept, Some(None));
        let mut control = kept.flatten().unwrap_or_default();
        control.owner.get_or_insert_with(|| USERS.name(found.uid()));
        control.group.get_or_insert_with(|| GROUPS.name(found.gid()));
        // With an ACL, the group's bits are a mask, and may grant more than the group has.
        let mode = entry.permission & if xattrs.contains_key(ACL) { !0o070 } else { !0 };
        let losses = [
            (xattrs.keys().any(|name| !name.starts_with("user.")), "its POSIX ACL"),
            (found.mode() & 0o6000 != 0, "its setuid or setgid bit"),
            (found.mtime() < 0, "its time, which is before 1970"),
            (is_ignored, "its attribute user.quorate, which is damaged or claims another owner"),
        ];
        xattrs.retain(|name, _| name.starts_with("user."));
        Ok(Attributes {
            mode: Some(mode),
            modified_ms: Some(entry.modified_ms),
            accessed_ms: Some(entry.accessed_ms),
            xattrs,
            control,
            lost: losses
                .into_iter()
                .filter_map(|(is_lost, what)| is_lost.then_some(what))
                .collect(),
        })
    }

    fn find(&self, path: &str) -> Result<Option<Status>> {
        // Accept only regular files, because the final rename would replace a device or a link
        // such as /dev/stdout.
        match fs::metadata(path) {
            Ok(found) if found.is_dir() || (found.is_file() && !self.is_link(path)) => {
                Ok(Some(status(path, &found)))
            }
            Err(error) if is_absent(&error) && !self.is_link(path) => Ok(None),
            Err(error) if !is_absent(&error) => Err(at(path)(error)),
            _ => Err(invalid(path, "Is not a regular file; use cat to write to it")),
        }
    }

    fn is_link(&self, path: &str) -> bool {
        Path::new(path).is_symlink()
    }

    /// Names that are not UTF-8 are not listed, and so are never deleted.
    fn names(&self, directory: &str) -> Result<Vec<String>> {
        let entries = match fs::read_dir(directory) {
            Err(error) if is_absent(&error) => return Ok(Vec::new()),
            entries => {
                entries.and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(at(directory))?
            }
        };
        Ok(entries.iter().filter_map(|entry| entry.file_name().into_string().ok()).collect())
    }

    fn access_rights(&self, file: &Status) -> Result<Attributes> {
        let path = &file.path;
        let found = fs::metadata(path).map_err(at(path))?;
        let mut xattrs = xattrs(path).map_err(at(path))?;
        xattrs.retain(|name, _| name == ACL || name == CONTROL);
        let [owner, group] = [found.uid(), found.gid()].map(|id| Some(id.to_string()));
        let control = Control { owner, group, ..Control::default() };
        Ok(Attributes { mode: Some(file.permission), xattrs, control, ..Attributes::default() })
    }

    fn apply(&self, path: &str, attributes: &Attributes) -> Result<()> {
        File::open(path)
            .and_then(|file| apply(&file, attributes))
            .map_err(at(path))?
            .map_err(|error| incomplete(path, &error))
    }

    fn make_directory(&self, path: &str, mode: u16) -> Result<()> {
        DirBuilder::new().recursive(true).mode(mode.into()).create(path).map_err(at(path))
    }

    fn rename(&self, from: &str, to: &str) -> Result<()> {
        fs::rename(from, to).map_err(at(to))
    }

    fn delete(&self, path: &str) -> Result<()> {
        let is_directory = fs::symlink_metadata(path).map_err(at(path))?.is_dir();
        if is_directory { fs::remove_dir_all(path) } else { fs::remove_file(path) }
            .map_err(at(path))
    }

    fn discard(&self, path: &str) -> Result<()> {
        self.delete(path)
    }

    fn sync_directory(&self, directory: &str, names: &BTreeSet<String>) -> Result<()> {
        // A directory that cannot be read, such as a drop box, can be neither listed nor synced.
        let Ok(opened) = File::open(directory) else { return Ok(()) };
        let mut partials = if names.is_empty() { Vec::new() } else { self.names(directory)? };
        partials.retain(|name| name.starts_with(PREFIX) && !names.contains(name));
        if !partials.is_empty() {
            let paths = names.iter().map(|name| join(directory, name));
            let finished: BTreeSet<String> = paths
                .filter(|path| Path::new(path).is_file())
                .map(|path| staging_path(&path))
                .collect();
            for partial in partials.iter().map(|name| join(directory, name)) {
                if partial.rsplit_once('-').is_some_and(|(stem, _)| finished.contains(stem)) {
                    self.delete(&partial)?;
                }
            }
        }
        opened.sync_all().or_else(ignore_unsupported).map_err(at(directory))
    }
}

pub(super) fn incomplete(path: &str, cause: &io::Error) -> Error {
    invalid(path, &format!("Copied without its extended attributes, ACL or quotas: {cause}"))
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// Some file systems, such as shared folders of virtual machines, cannot sync a directory.
fn ignore_unsupported(error: io::Error) -> io::Result<()> {
    if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) {
        Ok(())
    } else {
        Err(error)
    }
}

/// Sets the attributes of an open file. The inner error means that only extended attributes are missing.
pub(super) fn apply(file: &File, wanted: &Attributes) -> io::Result<io::Result<()>> {
    let set_mode = |mode: u16| file.set_permissions(Permissions::from_mode(mode.into()));
    let mut stored = Ok(());
    if let Some(mode) = wanted.mode {
        // Setting extended attributes requires write permission.
        set_mode(mode & 0o700 | 0o200)?;
        stored = apply_control(file, &wanted.control);
        for (name, value) in &wanted.xattrs {
            stored =
                stored.and(fsetxattr(file, name, value, XattrFlags::empty()).map_err(Into::into));
        }
        set_mode(mode)?;
    }
    let time = |unix_ms| UNIX_EPOCH + Duration::from_millis(unix_ms);
    if let Some(modified) = wanted.modified_ms.map(time) {
        let times = FileTimes::new().set_modified(modified);
        file.set_times(
            wanted.accessed_ms.map_or(times, |accessed| times.set_accessed(time(accessed))),
        )?;
    }
    Ok(stored)
}

fn apply_control(file: &File, wanted: &Control) -> io::Result<()> {
    let mut rest = wanted.clone();
    rest.group
        .take_if(|group| GROUPS.id(group).is_some_and(|id| fchown(file, None, Some(id)).is_ok()));
    rest.owner
        .take_if(|owner| USERS.id(owner).is_some_and(|id| fchown(file, Some(id), None).is_ok()));
    if rest == Control::default() {
        _ = wanted.owner.is_some().then(|| fremovexattr(file, CONTROL));
        return Ok(());
    }
    match fsetxattr(file, CONTROL, &serde_json::to_vec(&rest)?, XattrFlags::empty()) {
        Err(Errno::NOTSUP)
            if rest
                == Control {
                    owner: rest.owner.clone(),
                    group: rest.group.clone(),
                    ..Control::default()
                } =>
        {
            static NOTE: Once = Once::new();
            NOTE.call_once(|| print_message("some owners cannot be set, and this file system has no extended attributes to keep them in"));
            Ok(())
        }
        stored => Ok(stored?),
    }
}
