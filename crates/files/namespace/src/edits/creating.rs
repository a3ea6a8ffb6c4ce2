//! Creates files and directories, including any missing parent directories.

use super::attributes::check_replication;
use crate::access::{READ, WRITE};
use crate::acl;
use crate::command::{Change, CreateOptions, DONE, Edit, Mode, Outcome};
use crate::error::{Result, ensure};
use crate::extent::Extent;
use crate::inode::{Directory, File, Inode, Kind, Usage};
use crate::objects::privacy_of;
use crate::query::{Query, QueryKind};
use crate::resolve::{ResolvedPath, open_file};
use crate::state::Namespace;
use crate::xattrs::Xattrs;

/// The minimum block size, as in HDFS. It limits the number of block digests in a file checksum.
const BLOCK_BYTES_MIN: u64 = 1 << 20;

impl ResolvedPath<'_> {
    /// Returns the attributes of the new file, which has no content yet.
    pub(crate) fn check_create(&self, options: CreateOptions, length: u64) -> Result<File> {
        let path = self.path();
        let CreateOptions { replication, block_size, .. } = options;
        check_replication(replication, path)?;
        check_block_size(block_size)?;
        let is_directory = self.target().is_some_and(Inode::is_directory);
        ensure!(!is_directory, Exists, "{path} already exists as a directory");
        self.check_entry()?;
        if let Some(old) = self.target() {
            ensure!(options.overwrite, Exists, "{path} already exists");
            self.caller.check(old, WRITE, path)?;
        }
        if !options.parents {
            self.check_parent_exists()?;
        }
        let file = File { content: 0, length, replication, block_size };
        self.check_quota(Kind::File(file).usage(), &[]).map(|()| file)
    }
}

fn check_block_size(bytes: u64) -> Result<()> {
    ensure!(
        bytes.is_multiple_of(512),
        InvalidArgument,
        "Invalid values: dfs.bytes-per-checksum (=512) must divide block size (={bytes})."
    );
    ensure!(
        bytes >= BLOCK_BYTES_MIN,
        Other,
        "The block size {bytes} is less than {BLOCK_BYTES_MIN}"
    );
    Ok(())
}

impl Namespace {
    pub(super) fn create(
        &mut self,
        edit: &Edit,
        trail: ResolvedPath<'_>,
        options: CreateOptions,
        extents: &[Extent],
    ) -> Outcome {
        let file = trail.check_create(options, Extent::total(extents))?;
        self.check_open(extents)?;
        let file = self.new_content(file, extents);
        self.add_new(edit, trail, options.mode, Kind::File(file))
    }

    pub(super) fn clone_file(&mut self, edit: &Edit, destination: &str, is_step: bool) -> Outcome {
        let query =
            Query { caller: edit.caller.clone(), path: edit.path.clone(), ask: QueryKind::Status };
        let (source, _) = self.find(&query)?;
        let file = open_file(&source, &edit.caller, READ, &edit.path)?;
        let File { replication, block_size, .. } = file;
        let mode = source.permission.into();
        let options = CreateOptions { mode, replication, block_size, ..CreateOptions::default() };
        let trail = self.trail(&edit.caller, destination)?;
        trail.check_create(options, file.length)?;
        let xattrs = match edit.change {
            Change::Copy { .. } => privacy_of(&source)?,
            _ => Xattrs::new(),
        };
        let file = self.copy_of(edit, &[file], is_step)?;
        let parent = trail.parent()?.0;
        let parents_mode = parent.permission.into();
        let inode = Inode { xattrs, ..self.new_inode(edit, parent, mode, Kind::File(file)) };
        self.attach(edit, trail, inode, parents_mode)
    }

    pub(super) fn make_directory(
        &mut self,
        edit: &Edit,
        trail: ResolvedPath<'_>,
        mode: Mode,
    ) -> Outcome {
        if let Some(inode) = trail.target() {
            ensure!(inode.is_directory(), Exists, "Path is not a directory: {}", trail.path());
            return DONE;
        }
        trail.check_entry()?;
        trail.check_quota(Kind::empty_directory().usage(), &[])?;
        self.add_new(edit, trail, mode, Kind::empty_directory())
    }

    /// The new inode inherits its group and default ACL from the deepest existing ancestor, because
    /// newly created parents would pass both on unchanged.
    fn add_new(&mut self, edit: &Edit, trail: ResolvedPath<'_>, mode: Mode, kind: Kind) -> Outcome {
        let parent = trail.parent()?.0;
        let inode = self.new_inode(edit, parent, mode, kind);
        let parents_mode = if inode.is_directory() { mode } else { parent.permission.into() };
        self.attach(edit, trail, inode, parents_mode)
    }

    /// Inserts an inode at the end of a trail that has already been checked. Missing parents are
    /// created from the bottom up. They get `mode`, plus the permissions that the owner needs to
    /// add entries.
    pub(super) fn attach(
        &mut self,
        edit: &Edit,
        trail: ResolvedPath<'_>,
        inode: Inode,
        mode: Mode,
    ) -> Outcome {
        let is_undeleted =
            matches!(edit.change, Change::Undelete { .. }) && trail.missing_parents() == 0;
        let new_top = (trail.level() == 1 && !is_undeleted).then(|| trail.steps[1].path);
        self.attach_marking(edit, trail, inode, mode, &Xattrs::new())?;
        new_top.into_iter().for_each(|path| self.block_public_acls(&edit.caller, path));
        DONE
    }

    /// Like `attach`, but the missing parents also get extended attributes.
    pub(crate) fn attach_marking(
        &mut self,
        edit: &Edit,
        trail: ResolvedPath<'_>,
        mut inode: Inode,
        mode: Mode,
        xattrs: &Xattrs,
    ) -> Outcome {
        let [masked, unmasked] = [mode.masked, mode.unmasked].map(|bits| bits & 0o777 | 0o300);
        for step in trail.steps[trail.level() + 1..].iter().rev() {
            let usage = Usage { directories: inode.usage().directories + 1, ..inode.usage() };
            let kind = Kind::Directory(Directory { children: 1, usage, ..Directory::default() });
            let parent = self.new_inode(edit, trail.parent()?.0, Mode { masked, unmasked }, kind);
            self.set_entry(parent.id, step.name, Some(inode));
            inode = Inode { xattrs: xattrs.clone(), ..parent };
        }
        self.overwrite(trail, Some(inode), edit.unix_ms);
        DONE
    }

    pub(crate) fn new_inode(
        &mut self,
        edit: &Edit,
        parent: &Inode,
        mode: Mode,
        kind: Kind,
    ) -> Inode {
        let is_directory = matches!(kind, Kind::Directory(_));
        let inherited = acl::inherit(&parent.acl, mode.unmasked, is_directory);
        let (permission, acl) = inherited.unwrap_or((mode.masked, Vec::new()));
        Inode {
            born: 0,
            id: self.new_id(),
            owner: edit.caller.user.as_str().into(),
            group: parent.group.clone(),
            permission: permission & if is_directory { 0o1777 } else { 0o777 },
            acl,
            modified_ms: edit.unix_ms,
            accessed_ms: if is_directory { 0 } else { edit.unix_ms },
            kind,
            xattrs: Xattrs::new(),
        }
    }
}
