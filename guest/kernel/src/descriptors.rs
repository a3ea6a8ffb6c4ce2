//! The descriptor table. A new descriptor gets the lowest free number.

use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter, wire_format};

use crate::abi::{Errno, require};
use crate::files::ROOT;

pub(crate) const DESCRIPTORS_MAX: usize = 16_384;

pub(crate) const APPEND: u64 = 1;
pub(crate) const NON_BLOCKING: u64 = 4;

pub(crate) const RIGHT_TO_READ: u64 = 1 << 1;
pub(crate) const RIGHT_TO_WRITE: u64 = 1 << 6;
pub(crate) const ALL_RIGHTS: u64 = (1 << 30) - 1;
/// Without the rights to seek and tell, libc treats the console as a terminal and flushes each
/// line.
const STREAM_RIGHTS: u64 = ALL_RIGHTS & !(1 << 2 | 1 << 5);
/// A directory lacks the rights to seek, tell, write, allocate and set sizes.
pub(crate) const DIRECTORY_RIGHTS: u64 =
    STREAM_RIGHTS & !(RIGHT_TO_WRITE | 1 << 8 | 1 << 19 | 1 << 22);

/// What a descriptor refers to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Object {
    /// Standard input, which is empty, and standard output and error.
    Console,
    /// Accepts clients.
    Listener,
    /// "Accepts" connections to the upstream server, because WASI has no `connect`.
    Upstream,
    Connection(u64),
    Inode(u64),
}

#[derive(Clone, Copy)]
pub(crate) struct Descriptor {
    pub(crate) object: Object,
    pub(crate) flags: u64,
    pub(crate) rights: u64,
    pub(crate) position: u64,
}
wire_format!(struct Descriptor { object, flags, rights, position });

impl Descriptor {
    pub(crate) fn stream(object: Object, flags: u64) -> Self {
        Self { object, flags, rights: STREAM_RIGHTS, position: 0 }
    }

    pub(crate) fn file(inode: u64, flags: u64, rights: u64) -> Self {
        Self { object: Object::Inode(inode), flags, rights, position: 0 }
    }

    pub(crate) fn inode(&self, otherwise: Errno) -> Result<u64, Errno> {
        if let Object::Inode(inode) = self.object { Ok(inode) } else { Err(otherwise) }
    }

    pub(crate) fn connection(&self) -> Result<u64, Errno> {
        match self.object {
            Object::Connection(id) => Ok(id),
            Object::Listener | Object::Upstream => Err(Errno::NotConnected),
            Object::Console | Object::Inode(_) => Err(Errno::NotSocket),
        }
    }
}

pub(crate) struct Descriptors {
    slots: Vec<Option<Descriptor>>,
}
wire_format!(struct Descriptors { slots });

impl Descriptors {
    /// The descriptor of the root directory.
    pub(crate) const ROOT: u64 = 5;

    pub(crate) fn initial() -> Self {
        use Object::{Console, Listener, Upstream};
        let streams = [Console, Console, Console, Listener, Upstream];
        let streams = streams.into_iter().map(|object| Descriptor::stream(object, 0));
        Self { slots: streams.chain([Descriptor::file(ROOT, 0, ALL_RIGHTS)]).map(Some).collect() }
    }

    pub(crate) fn get(&mut self, fd: u64) -> Result<&mut Descriptor, Errno> {
        self.slots.get_mut(fd as usize).and_then(Option::as_mut).ok_or(Errno::BadDescriptor)
    }

    pub(crate) fn into_objects(self) -> impl Iterator<Item = Object> {
        self.slots.into_iter().flatten().map(|descriptor| descriptor.object)
    }

    pub(crate) fn lowest_free(&self) -> Result<u64, Errno> {
        let fd = self.slots.iter().position(Option::is_none).unwrap_or(self.slots.len());
        require(fd < DESCRIPTORS_MAX, Errno::TooManyDescriptors)?;
        Ok(fd as u64)
    }

    pub(crate) fn set(&mut self, fd: u64, descriptor: Descriptor) {
        self.slots.resize(self.slots.len().max(fd as usize + 1), None);
        self.slots[fd as usize] = Some(descriptor);
    }

    pub(crate) fn take(&mut self, fd: u64) -> Result<Descriptor, Errno> {
        self.slots.get_mut(fd as usize).and_then(Option::take).ok_or(Errno::BadDescriptor)
    }
}

impl WireFormat for Object {
    fn encode(&self, out: &mut WireWriter) {
        let (tag, id) = match *self {
            Self::Console => (0, 0),
            Self::Listener => (1, 0),
            Self::Upstream => (2, 0),
            Self::Connection(id) => (3, id),
            Self::Inode(id) => (4, id),
        };
        out.u8(tag);
        out.u64(id);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let tag = usize::from(input.u8()?);
        let id = input.u64()?;
        let all =
            [Self::Console, Self::Listener, Self::Upstream, Self::Connection(id), Self::Inode(id)];
        all.get(tag).copied().ok_or(Malformed("unknown kind of descriptor"))
    }
}
