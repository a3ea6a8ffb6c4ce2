//! The in-memory file system: directories, files and links under a quota.

use std::collections::BTreeMap;

use quorate_contracts::wire_format;

use crate::abi::{Errno, FileType, require};

pub(crate) const ROOT: u64 = 1;

const NAME_BYTES_MAX: usize = 255;
pub(crate) const PATH_BYTES_MAX: usize = 4096;
/// The number of symbolic links that one path may lead through.
const LINKS_MAX: u32 = 40;
/// The quota charge for each name, which also limits the number of empty files.
const ENTRY_BYTES: u64 = 512;

type Entries = BTreeMap<Vec<u8>, u64>;
/// The cookie, name and inode of an entry.
type Listed<'a> = (u64, &'a [u8], u64);

#[derive(Default)]
pub(crate) enum Kind {
    #[default]
    File,
    Directory(Entries),
    /// A symbolic link, whose data is its target.
    Link,
}
wire_format!(enum Kind { 0 => File, 1 => Directory(entries), 2 => Link });

#[derive(Default)]
pub(crate) struct Inode {
    pub(crate) kind: Kind,
    parent: u64,
    pub(crate) data: Vec<u8>,
    pub(crate) links: u64,
    descriptors: u64,
    pub(crate) accessed_ns: u64,
    pub(crate) modified_ns: u64,
}
wire_format!(struct Inode { kind, parent, data, links, descriptors, accessed_ns, modified_ns });

impl Inode {
    pub(crate) fn is_directory(&self) -> bool {
        matches!(self.kind, Kind::Directory(_))
    }

    pub(crate) fn is_link(&self) -> bool {
        matches!(self.kind, Kind::Link)
    }

    pub(crate) fn file_type(&self) -> FileType {
        match self.kind {
            Kind::File => FileType::Regular,
            Kind::Directory(_) => FileType::Directory,
            Kind::Link => FileType::SymbolicLink,
        }
    }
}

/// A resolved path, consisting of a directory and a name. The named entry may not exist yet.
pub(crate) struct Place {
    directory: u64,
    name: Vec<u8>,
    pub(crate) inode: Option<u64>,
    /// Whether the path ends with a slash, so that only a directory may be created.
    wants_directory: bool,
}

impl Place {
    pub(crate) fn existing(&self) -> Result<u64, Errno> {
        self.inode.ok_or(Errno::NoEntry)
    }

    fn removable(&self) -> Result<u64, Errno> {
        require(self.name != b"." && self.name != b"..", Errno::Invalid)?;
        self.existing()
    }
}

/// The state of one path's resolution.
struct Walk {
    links: u32,
    /// The directory above which the path must not climb.
    top: u64,
}

pub(crate) struct Files {
    inodes: BTreeMap<u64, Inode>,
    last_inode: u64,
    quota: u64,
    pub(crate) used: u64,
}
wire_format!(struct Files { inodes, last_inode, quota, used });

impl Files {
    pub(crate) fn new(quota: u64) -> Self {
        let kind = Kind::Directory(Entries::new());
        let root = Inode { kind, parent: ROOT, links: 1, descriptors: 1, ..Inode::default() };
        // Cap the quota, because a capture stores each file's length in 32 bits.
        let quota = quota.min(u32::MAX.into());
        Self { inodes: BTreeMap::from([(ROOT, root)]), last_inode: ROOT, quota, used: 0 }
    }

    pub(crate) fn get(&self, id: u64) -> Result<&Inode, Errno> {
        self.inodes.get(&id).ok_or(Errno::NoEntry)
    }

    pub(crate) fn get_mut(&mut self, id: u64) -> Result<&mut Inode, Errno> {
        self.inodes.get_mut(&id).ok_or(Errno::NoEntry)
    }

    pub(crate) fn entries(&self, id: u64) -> Result<&Entries, Errno> {
        let inode = self.get(id)?;
        require(inode.links > 0, Errno::NoEntry)?;
        let Kind::Directory(entries) = &inode.kind else { return Err(Errno::NotDirectory) };
        Ok(entries)
    }

    fn entries_mut(&mut self, id: u64) -> Result<&mut Entries, Errno> {
        let Kind::Directory(entries) = &mut self.get_mut(id)?.kind else {
            return Err(Errno::NotDirectory);
        };
        Ok(entries)
    }

    /// The entries of a directory with their cookies, in ascending order. A cookie depends only on the name, so a guest
    /// can remove entries while it reads the directory.
    pub(crate) fn list(&self, id: u64) -> Result<Vec<Listed<'_>>, Errno> {
        let cookie = |name| (xxhash_rust::xxh3::xxh3_64(name) >> 1).max(3);
        let mut list = vec![(1, &b"."[..], id), (2, b"..", self.get(id)?.parent)];
        list.extend(
            self.entries(id)?.iter().map(|(name, inode)| (cookie(name), &name[..], *inode)),
        );
        list.sort_unstable();
        Ok(list)
    }

    /// Resolves a path by the rules of POSIX. `follows` tells whether to follow a link at its end.
    pub(crate) fn resolve(&self, start: u64, path: &[u8], follows: bool) -> Result<Place, Errno> {
        self.walk(start, path, follows, &mut Walk { links: 0, top: ROOT })
    }

    /// Resolves a path by the rules of WASI: it must be relative, and must not climb above `start`.
    pub(crate) fn resolve_beneath(
        &self,
        start: u64,
        path: &[u8],
        follows: bool,
    ) -> Result<Place, Errno> {
        require(!path.starts_with(b"/"), Errno::NotPermitted)?;
        require(!path.contains(&0), Errno::Invalid)?;
        let place = self.walk(start, path, follows, &mut Walk { links: 0, top: start })?;
        Ok(Place { wants_directory: path.ends_with(b"/"), ..place })
    }

    fn follow(&self, place: Place, walk: &mut Walk) -> Result<Place, Errno> {
        let link = place.inode.and_then(|id| self.inodes.get(&id)).filter(|it| it.is_link());
        let Some(link) = link else { return Ok(place) };
        walk.links += 1;
        require(walk.links <= LINKS_MAX, Errno::Loop)?;
        self.walk(place.directory, &link.data, true, walk)
    }

    fn walk(
        &self,
        start: u64,
        path: &[u8],
        follows: bool,
        walk: &mut Walk,
    ) -> Result<Place, Errno> {
        require(!path.is_empty(), Errno::NoEntry)?;
        require(path.len() <= PATH_BYTES_MAX, Errno::NameTooLong)?;
        let mut place = self.look_up(if path[0] == b'/' { ROOT } else { start }, b".")?;
        for name in path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
            let directory = self.follow(place, walk)?.existing()?;
            require(
                name != b".." || directory != walk.top || directory == ROOT,
                Errno::NotPermitted,
            )?;
            place = self.look_up(directory, name)?;
        }
        if follows {
            place = self.follow(place, walk)?;
        }
        if let Some(inode) = place.inode
            && path.ends_with(b"/")
        {
            self.entries(inode)?;
        }
        Ok(place)
    }

    fn look_up(&self, directory: u64, name: &[u8]) -> Result<Place, Errno> {
        require(name.len() <= NAME_BYTES_MAX, Errno::NameTooLong)?;
        let entries = self.entries(directory)?;
        let inode = match name {
            b"." => Some(directory),
            b".." => Some(self.get(directory)?.parent),
            _ => entries.get(name).copied(),
        };
        Ok(Place { directory, name: name.to_vec(), inode, wants_directory: false })
    }

    pub(crate) fn create(
        &mut self,
        place: Place,
        directory: bool,
        now_ns: u64,
    ) -> Result<u64, Errno> {
        self.reserve_name(&place, directory)?;
        self.last_inode += 1;
        let kind = if directory { Kind::Directory(Entries::new()) } else { Kind::File };
        let inode = Inode { kind, accessed_ns: now_ns, modified_ns: now_ns, ..Inode::default() };
        self.inodes.insert(self.last_inode, inode);
        self.attach(self.last_inode, place)?;
        Ok(self.last_inode)
    }

    /// Creates a file or a symbolic link with its data.
    pub(crate) fn create_with(
        &mut self,
        place: Place,
        kind: Kind,
        data: &[u8],
        now_ns: u64,
    ) -> Result<(), Errno> {
        require(self.used + ENTRY_BYTES + data.len() as u64 <= self.quota, Errno::NoSpace)?;
        let id = self.create(place, false, now_ns)?;
        self.get_mut(id)?.kind = kind;
        self.write(id, 0, data, now_ns).map(drop)
    }

    pub(crate) fn link(&mut self, id: u64, place: Place) -> Result<(), Errno> {
        require(!self.get(id)?.is_directory(), Errno::NotPermitted)?;
        self.reserve_name(&place, false)?;
        self.attach(id, place)
    }

    pub(crate) fn remove(&mut self, place: &Place, directory: bool) -> Result<(), Errno> {
        let id = place.removable()?;
        if directory {
            require(self.entries(id)?.is_empty(), Errno::NotEmpty)?;
        } else {
            require(!self.get(id)?.is_directory(), Errno::IsDirectory)?;
        }
        self.used -= ENTRY_BYTES;
        self.detach(id, place)
    }

    pub(crate) fn rename(&mut self, from: &Place, to: Place) -> Result<(), Errno> {
        let id = from.removable()?;
        require(!self.is_within(to.directory, id)?, Errno::Invalid)?;
        match to.inode {
            Some(replaced) if replaced == id => return Ok(()),
            Some(_) => self.remove(&to, self.get(id)?.is_directory())?,
            None => {}
        }
        self.attach(id, to)?;
        self.detach(id, from)
    }

    fn is_within(&self, mut directory: u64, ancestor: u64) -> Result<bool, Errno> {
        while directory != ancestor && directory != ROOT {
            directory = self.get(directory)?.parent;
        }
        Ok(directory == ancestor)
    }

    fn reserve_name(&mut self, place: &Place, directory: bool) -> Result<(), Errno> {
        require(place.inode.is_none(), Errno::Exists)?;
        require(directory || !place.wants_directory, Errno::NoEntry)?;
        self.account(0, ENTRY_BYTES)
    }

    fn account(&mut self, freed: u64, taken: u64) -> Result<(), Errno> {
        let used = (self.used - freed).saturating_add(taken);
        require(used <= self.quota, Errno::NoSpace)?;
        self.used = used;
        Ok(())
    }

    fn attach(&mut self, id: u64, place: Place) -> Result<(), Errno> {
        self.entries_mut(place.directory)?.insert(place.name, id);
        let inode = self.get_mut(id)?;
        inode.links += 1;
        inode.parent = place.directory;
        Ok(())
    }

    fn detach(&mut self, id: u64, place: &Place) -> Result<(), Errno> {
        self.entries_mut(place.directory)?.remove(&place.name);
        self.get_mut(id)?.links -= 1;
        self.free_if_unused(id)
    }

    pub(crate) fn open(&mut self, id: u64) -> Result<(), Errno> {
        self.get_mut(id).map(|inode| inode.descriptors += 1)
    }

    pub(crate) fn close(&mut self, id: u64) -> Result<(), Errno> {
        self.get_mut(id)?.descriptors -= 1;
        self.free_if_unused(id)
    }

    fn free_if_unused(&mut self, id: u64) -> Result<(), Errno> {
        let inode = self.get(id)?;
        if inode.links == 0 && inode.descriptors == 0 {
            self.used -= inode.data.len() as u64;
            self.inodes.remove(&id);
        }
        Ok(())
    }

    pub(crate) fn size(&self, id: u64) -> Result<u64, Errno> {
        let inode = self.get(id)?;
        require(!inode.is_directory(), Errno::IsDirectory)?;
        Ok(inode.data.len() as u64)
    }

    pub(crate) fn resize(&mut self, id: u64, size: u64, now_ns: u64) -> Result<(), Errno> {
        self.account(self.size(id)?, size)?;
        let inode = self.get_mut(id)?;
        inode.data.resize(size as usize, 0);
        inode.data.shrink_to(2 * size as usize);
        inode.modified_ns = now_ns;
        Ok(())
    }

    pub(crate) fn read(&self, id: u64, at: u64, buffer: &mut [u8]) -> Result<usize, Errno> {
        let rest = &self.get(id)?.data[at.min(self.size(id)?) as usize..];
        let length = rest.len().min(buffer.len());
        buffer[..length].copy_from_slice(&rest[..length]);
        Ok(length)
    }

    pub(crate) fn write(
        &mut self,
        id: u64,
        at: u64,
        bytes: &[u8],
        now_ns: u64,
    ) -> Result<usize, Errno> {
        if !bytes.is_empty() {
            self.resize(id, self.size(id)?.max(at.saturating_add(bytes.len() as u64)), now_ns)?;
            self.get_mut(id)?.data[at as usize..][..bytes.len()].copy_from_slice(bytes);
        }
        Ok(bytes.len())
    }
}
