//! The functions of `wasi:filesystem` that differ from those of preview 1.

use std::ops::Bound;

use super::handles::Handle;
use super::{SECOND_NS, Value, allocate, datetime, put_list, put_text};
use crate::abi::{Errno, Memory, Outcome, require};
use crate::calls::{descriptor, path};
use crate::descriptors::{APPEND, DIRECTORY_RIGHTS, Descriptor, RIGHT_TO_READ, RIGHT_TO_WRITE};
use crate::files::{Inode, Kind, ROOT};
use crate::kernel::Kernel;

/// Each `descriptor-flag` with its right.
const ACCESS: [(u64, u64); 2] = [(1, RIGHT_TO_READ), (2, RIGHT_TO_WRITE)];
const MUTATE_DIRECTORY: u64 = 32;

pub(super) fn error_code(errno: Errno) -> u8 {
    match errno {
        Errno::BadDescriptor => 3,
        Errno::Exists => 7,
        Errno::Invalid => 12,
        Errno::IsDirectory => 14,
        Errno::Loop => 15,
        Errno::NameTooLong => 18,
        Errno::NoEntry => 20,
        Errno::TooManyDescriptors => 22,
        Errno::NoSpace => 23,
        Errno::NotDirectory => 24,
        Errno::NotEmpty => 25,
        Errno::NotSupported => 27,
        Errno::NotPermitted => 31,
        _ => 13,
    }
}

fn type_of(inode: &Inode) -> u8 {
    match inode.kind {
        Kind::Directory(_) => 3,
        Kind::Link => 5,
        Kind::File => 6,
    }
}

/// The inode of a descriptor that has these rights.
fn inode_of(kernel: &mut Kernel, fd: u64, rights: u64) -> Result<u64, Errno> {
    let descriptor = kernel.descriptors.get(fd)?;
    require(descriptor.rights & rights == rights, Errno::BadDescriptor)?;
    descriptor.inode(Errno::BadDescriptor)
}

pub(super) fn code_of_error(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [error, out]: [u64; 2],
) -> Outcome {
    let Handle::Error(code) = *kernel.handles.get(error)? else { return Err(Errno::Fault.into()) };
    memory.put(out, &[1, code])
}

pub(super) fn preopened(kernel: &mut Kernel, memory: &mut Memory, [out]: [u64; 1]) -> Outcome {
    let list = allocate(kernel, 4, 12)?;
    let fd = kernel.descriptors.lowest_free()?;
    put_text(kernel, memory, list + 4, b"/")?;
    kernel.files.open(ROOT)?;
    kernel.descriptors.set(fd, Descriptor::file(ROOT, 0, DIRECTORY_RIGHTS));
    memory.put_u32(list, fd)?;
    memory.put_u32s(out, [list, 1])
}

pub(super) fn open(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, lookup, at, length, how, flags, out]: [u64; 7],
) -> Outcome {
    let rights = ACCESS.iter().filter(|(flag, _)| flags & flag != 0).map(|it| it.1).sum();
    path::open(kernel, memory, [fd, lookup, at, length, how, rights, 0, 0, out])
}

pub(super) fn flags(kernel: &mut Kernel, memory: &mut Memory, [fd, out]: [u64; 2]) -> Outcome {
    let id = inode_of(kernel, fd, 0)?;
    let rights = kernel.descriptors.get(fd)?.rights;
    let access: u64 = ACCESS.iter().filter(|(_, right)| rights & right != 0).map(|it| it.0).sum();
    let mutate = if kernel.files.get(id)?.is_directory() { MUTATE_DIRECTORY } else { 0 };
    memory.put(out, &[(access | mutate) as u8])
}

pub(super) fn file_type(kernel: &mut Kernel, memory: &mut Memory, [fd, out]: [u64; 2]) -> Outcome {
    let id = inode_of(kernel, fd, 0)?;
    memory.put(out, &[type_of(kernel.files.get(id)?)])
}

pub(super) fn stream<const RIGHT: u64, const FLAGS: u64>(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, position, out]: [u64; 3],
) -> Outcome {
    let id = inode_of(kernel, fd, RIGHT)?;
    kernel.files.size(id)?;
    let stream = Descriptor { position, ..Descriptor::file(id, FLAGS, RIGHT) };
    memory.put_u32(out, kernel.handles.add(Handle::Stream(stream))?)
}

pub(super) fn append_stream(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, out]: [u64; 2],
) -> Outcome {
    stream::<RIGHT_TO_WRITE, APPEND>(kernel, memory, [fd, 0, out])
}

pub(super) fn read(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, wanted, position, out]: [u64; 4],
) -> Outcome {
    let id = inode_of(kernel, fd, RIGHT_TO_READ)?;
    let available = kernel.files.size(id)?.saturating_sub(position);
    let list = put_list(kernel, memory, out, wanted.min(available))?;
    kernel.files.read(id, position, list)?;
    memory.put(out + 8, &[(wanted >= available).into()])
}

pub(super) fn write(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, at, length, position, out]: [u64; 5],
) -> Outcome {
    let id = inode_of(kernel, fd, RIGHT_TO_WRITE)?;
    let bytes = memory.slice(at, length)?;
    kernel.files.write(id, position, bytes, kernel.unix_ns())?;
    kernel.note_written(bytes);
    memory.put_u64s(out, [length])
}

fn put_stat(kernel: &Kernel, memory: &mut Memory, id: u64, out: u64) -> Outcome {
    let inode = kernel.files.get(id)?;
    memory.put_u64s(out, [type_of(inode).into(), inode.links, inode.data.len() as u64])?;
    let times = [inode.accessed_ns, inode.modified_ns, inode.modified_ns].map(datetime);
    (1..)
        .zip(times)
        .try_for_each(|(index, [seconds, ns])| memory.put_u64s(out + 24 * index, [1, seconds, ns]))
}

pub(super) fn stat(kernel: &mut Kernel, memory: &mut Memory, [fd, out]: [u64; 2]) -> Outcome {
    let id = inode_of(kernel, fd, 0)?;
    put_stat(kernel, memory, id, out)
}

pub(super) fn stat_at(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [path @ .., out]: [u64; 5],
) -> Outcome {
    let id = path::look_up(kernel, memory, path)?.existing()?;
    put_stat(kernel, memory, id, out)
}

/// libc uses the metadata's hash as the inode number.
pub(super) fn identity(kernel: &mut Kernel, memory: &mut Memory, [fd, out]: [u64; 2]) -> Outcome {
    memory.put_u64s(out, [inode_of(kernel, fd, 0)?, 0])
}

pub(super) fn identity_at(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [path @ .., out]: [u64; 5],
) -> Outcome {
    memory.put_u64s(out, [path::look_up(kernel, memory, path)?.existing()?, 0])
}

pub(super) fn is_same(kernel: &mut Kernel, _: &mut Memory, [one, other]: [u64; 2]) -> Value {
    Ok((inode_of(kernel, one, 0)? == inode_of(kernel, other, 0)?).into())
}

/// Converts two `new-timestamp`s to the times and flags of preview 1.
fn times(fields: [u64; 6]) -> [u64; 3] {
    let ns = |at: usize| fields[at + 1].saturating_mul(SECOND_NS).saturating_add(fields[at + 2]);
    let flag = |at: usize| [0, 2, 1, 3][fields[at].min(3) as usize];
    [ns(0), ns(3), flag(0) | flag(3) << 2]
}

pub(super) fn set_times(
    kernel: &mut Kernel,
    _: &mut Memory,
    [fd, fields @ .., _]: [u64; 8],
) -> Outcome {
    let id = inode_of(kernel, fd, 0)?;
    descriptor::change_times(kernel, id, times(fields))
}

pub(super) fn set_times_at(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, lookup, at, length, fields @ .., _]: [u64; 11],
) -> Outcome {
    let id = path::look_up(kernel, memory, [fd, lookup, at, length])?.existing()?;
    descriptor::change_times(kernel, id, times(fields))
}

pub(super) fn symlink(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, target, target_length, at, length]: [u64; 5],
) -> Outcome {
    path::symlink(kernel, memory, [target, target_length, fd, at, length])
}

pub(super) fn read_link(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, at, length, out]: [u64; 4],
) -> Outcome {
    let id = path::look_up(kernel, memory, [fd, 0, at, length])?.existing()?;
    let target =
        Some(kernel.files.get(id)?).filter(|it| it.is_link()).ok_or(Errno::Invalid)?.data.clone();
    put_text(kernel, memory, out, &target)
}

pub(super) fn read_directory(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, out]: [u64; 2],
) -> Outcome {
    let id = inode_of(kernel, fd, 0)?;
    kernel.files.entries(id)?;
    memory.put_u32(out, kernel.handles.add(Handle::Entries(id, Vec::new()))?)
}

pub(super) fn read_entry(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [handle, out]: [u64; 2],
) -> Outcome {
    let Handle::Entries(directory, ref after) = *kernel.handles.get(handle)? else {
        return Err(Errno::Fault.into());
    };
    let mut rest = kernel
        .files
        .entries(directory)?
        .range::<Vec<u8>, _>((Bound::Excluded(after), Bound::Unbounded));
    let Some((name, id)) = rest.next().map(|(name, id)| (name.clone(), *id)) else {
        return memory.put(out, &[0]);
    };
    put_text(kernel, memory, out + 8, &name)?;
    *kernel.handles.get(handle)? = Handle::Entries(directory, name);
    memory.put_u32s(out, [1, type_of(kernel.files.get(id)?).into()])
}
