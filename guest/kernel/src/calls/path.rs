//! Calls that take a directory and a path.

use quorate_guests::Abi;

use super::descriptor::{change_times, put_stat};
use crate::abi::{Errno, Memory, Outcome, require};
use crate::descriptors::{Descriptor, RIGHT_TO_WRITE};
use crate::files::{Kind, PATH_BYTES_MAX, Place};
use crate::kernel::Kernel;

const CREATE: u64 = 1;
const DIRECTORY: u64 = 2;
const EXCLUSIVE: u64 = 4;
const TRUNCATE: u64 = 8;
const FOLLOW: u64 = 1;

/// Resolves a path whose last name is created or removed.
fn resolve(kernel: &mut Kernel, memory: &Memory, path: [u64; 3]) -> Result<Place, Errno> {
    walk(kernel, memory, path, false)
}

/// Resolves a path with lookup flags. A trailing slash also follows a link.
pub(crate) fn look_up(
    kernel: &mut Kernel,
    memory: &Memory,
    [fd, flags, path, length]: [u64; 4],
) -> Result<Place, Errno> {
    let follows =
        flags & FOLLOW != 0 || memory.slice(path, length).is_ok_and(|it| it.ends_with(b"/"));
    walk(kernel, memory, [fd, path, length], follows)
}

fn walk(
    kernel: &mut Kernel,
    memory: &Memory,
    [fd, path, length]: [u64; 3],
    follows: bool,
) -> Result<Place, Errno> {
    let start = kernel.descriptors.get(fd)?.inode(Errno::NotDirectory)?;
    match kernel.setup.abi {
        Abi::V1 => kernel.files.resolve(start, memory.slice(path, length)?, follows),
        Abi::V2 => kernel.files.resolve_beneath(start, memory.slice(path, length)?, follows),
    }
}

pub(crate) fn open(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, lookup, path, length, how, rights, _, flags, out]: [u64; 9],
) -> Outcome {
    let lookup = if how & (CREATE | EXCLUSIVE) == CREATE | EXCLUSIVE { 0 } else { lookup };
    let place = look_up(kernel, memory, [fd, lookup, path, length])?;
    let new = kernel.descriptors.lowest_free()?;
    let inode = if how & CREATE != 0 && (place.inode.is_none() || how & EXCLUSIVE != 0) {
        require(how & DIRECTORY == 0, Errno::Invalid)?;
        kernel.files.create(place, false, kernel.unix_ns())?
    } else {
        place.existing()?
    };
    if kernel.files.get(inode)?.is_directory() {
        let is_lenient = kernel.setup.abi == Abi::V1 && how & DIRECTORY != 0;
        require(is_lenient || rights & RIGHT_TO_WRITE == 0, Errno::IsDirectory)?;
    } else {
        require(how & DIRECTORY == 0, Errno::NotDirectory)?;
        require(!kernel.files.get(inode)?.is_link(), Errno::Loop)?;
    }
    if how & TRUNCATE != 0 {
        kernel.files.resize(inode, 0, kernel.unix_ns())?;
    }
    kernel.files.open(inode)?;
    kernel.descriptors.set(new, Descriptor::file(inode, flags, rights));
    memory.put_u32(out, new)
}

pub(crate) fn create_directory(
    kernel: &mut Kernel,
    memory: &mut Memory,
    path: [u64; 3],
) -> Outcome {
    let place = resolve(kernel, memory, path)?;
    Ok(kernel.files.create(place, true, kernel.unix_ns()).map(drop)?)
}

pub(crate) fn remove_directory(
    kernel: &mut Kernel,
    memory: &mut Memory,
    path: [u64; 3],
) -> Outcome {
    let place = resolve(kernel, memory, path)?;
    Ok(kernel.files.remove(&place, true)?)
}

pub(crate) fn unlink(kernel: &mut Kernel, memory: &mut Memory, path: [u64; 3]) -> Outcome {
    let place = resolve(kernel, memory, path)?;
    Ok(kernel.files.remove(&place, false)?)
}

pub(crate) fn rename(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, path, length, to @ ..]: [u64; 6],
) -> Outcome {
    let from = resolve(kernel, memory, [fd, path, length])?;
    let to = resolve(kernel, memory, to)?;
    Ok(kernel.files.rename(&from, to)?)
}

pub(crate) fn link(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, lookup, path, length, to @ ..]: [u64; 7],
) -> Outcome {
    let from = look_up(kernel, memory, [fd, lookup, path, length])?;
    let to = resolve(kernel, memory, to)?;
    Ok(kernel.files.link(from.existing()?, to)?)
}

pub(super) fn stat(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [path @ .., out]: [u64; 5],
) -> Outcome {
    let inode = look_up(kernel, memory, path)?.existing()?;
    put_stat(kernel, memory, inode, out)
}

pub(super) fn set_times(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, lookup, path, length, times @ ..]: [u64; 7],
) -> Outcome {
    let inode = look_up(kernel, memory, [fd, lookup, path, length])?.existing()?;
    change_times(kernel, inode, times)
}

/// WASI forbids a link to an absolute path.
pub(crate) fn symlink(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [target, length, path @ ..]: [u64; 5],
) -> Outcome {
    require(kernel.setup.abi == Abi::V2, Errno::NotSupported)?;
    let target = memory.slice(target, length)?;
    let place = resolve(kernel, memory, path)?;
    require(*target.first().ok_or(Errno::NoEntry)? != b'/', Errno::NotPermitted)?;
    require(target.len() <= PATH_BYTES_MAX, Errno::NameTooLong)?;
    Ok(kernel.files.create_with(place, Kind::Link, target, kernel.unix_ns())?)
}

pub(super) fn read_link(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [path @ .., buffer, length, out]: [u64; 6],
) -> Outcome {
    let id = resolve(kernel, memory, path)?.existing()?;
    let inode = kernel.files.get(id)?;
    require(inode.is_link(), Errno::Invalid)?;
    let length = length.min(inode.data.len() as u64);
    memory.put(buffer, &inode.data[..length as usize])?;
    memory.put_u32(out, length)
}
