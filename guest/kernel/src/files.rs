//! The in-memory file system: directories, files and hard links under a quota. It has no symbolic links.

use std::collections::BTreeMap;

use quorate_contracts::wire_format;

use crate::abi::{Errno, FileType, require};

pub(crate) const ROOT: u64 = 1;

const NAME_BYTES_MAX: usize = 255;
const PATH_BYTES_MAX: usize = 4096;
/// The quota charge for each name, which also limits the number of empty files.
const ENTRY_BYTES: u64 = 512;

type Entries = BTreeMap<Vec<u8>, u64>;
/// The cookie, name and inode of an entry.
type Listed<'a> = (u64, &'a [u8], u64);

#[derive(Default)]
pub(crate) struct Inode {
    /// The directory's entries, or `None` for a file.
    entries: Option<Entries>,
    parent: u64,
    pub(crate) data: Vec<u8>,
    pub(crate) links: u64,
    descriptors: u64,
    pub(crate) accessed_ns: u64,
    pub(crate) modified_ns: u64,
}
wire_format!(struct Inode { entries, parent, data, links, descriptors, accessed_ns, modified_ns });

impl Inode {
    pub(crate) fn is_directory(&self) -> bool {
        self.entries.is_some()
    }

    pub(crate) fn file_type(&self) -> FileType {
        if self.is_directory() { FileType::Directory } else { FileType::Regular }
    }
}

/// A resolved path, consisting of a directory and a name. The named entry may not exist yet.
pub(crate) struct Place {
    directory: u64,
    name: Vec<u8>,
    pub(crate) inode: Option<u64>,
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

pub(crate) struct Files {
    inodes: BTreeMap<u64, Inode>,
    last_inode: u64,
    quota: u64,
    pub(crate) used: u64,
}
wire_format!(struct Files { inodes, last_inode, quota, used });

impl Files {
    pub(crate) fn new(quota: u64) -> Self {
        let entries = Some(Entries::new());
        let root = Inode { entries, parent: ROOT, links: 1, descriptors: 1, ..Inode::default() };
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

    fn entries(&self, id: u64) -> Result<&Entries, Errno> {
        let inode = self.get(id)?;
        require(inode.links > 0, Errno::NoEntry)?;
        inode.entries.as_ref().ok_or(Errno::NotDirectory)
    }

    fn entries_mut(&mut self, id: u64) -> Result<&mut Entries, Errno> {
        self.get_mut(id)?.entries.as_mut().ok_or(Errno::NotDirectory)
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

    pub(crate) fn resolve(&self, start: u64, path: &[u8]) -> Result<Place, Errno> {
        require(!path.is_empty(), Errno::NoEntry)?;
        require(path.len() <= PATH_BYTES_MAX, Errno::NameTooLong)?;
        let mut place = self.look_up(if path[0] == b'/' { ROOT } else { start }, b".")?;
        for name in path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
            place = self.look_up(place.existing()?, name)?;
        }
        if let Some(inode) = place.inode.filter(|_| path.ends_with(b"/")) {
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
        Ok(Place { directory, name: name.to_vec(), inode })
    }

    pub(crate) fn create(
        &mut self,
        place: Place,
        directory: bool,
        now_ns: u64,
    ) -> Result<u64, Errno> {
        self.reserve_name(&place)?;
        self.last_inode += 1;
        let entries = directory.then(Entries::new);
        let inode = Inode { entries, accessed_ns: now_ns, modified_ns: now_ns, ..Inode::default() };
        self.inodes.insert(self.last_inode, inode);
        self.attach(self.last_inode, place)?;
        Ok(self.last_inode)
    }

    pub(crate) fn link(&mut self, id: u64, place: Place) -> Result<(), Errno> {
        require(!self.get(id)?.is_directory(), Errno::NotPermitted)?;
        self.reserve_name(&place)?;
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

    fn reserve_name(&mut self, place: &Place) -> Result<(), Errno> {
        require(place.inode.is_none(), Errno::Exists)?;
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
        (inode.links, inode.parent) = (inode.links + 1, place.directory);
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
