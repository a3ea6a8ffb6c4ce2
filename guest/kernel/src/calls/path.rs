//! Calls that take a directory and a path. Their lookup flags concern only symbolic links, and are ignored.

use super::descriptor::{change_times, put_stat};
use crate::abi::{Errno, Memory, Outcome, require};
use crate::descriptors::{Descriptor, RIGHT_TO_WRITE};
use crate::files::Place;
use crate::kernel::Kernel;

const CREATE: u64 = 1;
const DIRECTORY: u64 = 2;
const EXCLUSIVE: u64 = 4;
const TRUNCATE: u64 = 8;

fn resolve(
    kernel: &mut Kernel,
    memory: &Memory,
    [fd, path, length]: [u64; 3],
) -> Result<Place, Errno> {
    let start = kernel.descriptors.get(fd)?.inode(Errno::NotDirectory)?;
    kernel.files.resolve(start, memory.slice(path, length)?)
}

pub(super) fn open(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, _, path, length, how, rights, _, flags, out]: [u64; 9],
) -> Outcome {
    let (place, new) =
        (resolve(kernel, memory, [fd, path, length])?, kernel.descriptors.lowest_free()?);
    let inode = if how & CREATE != 0 && (place.inode.is_none() || how & EXCLUSIVE != 0) {
        require(how & DIRECTORY == 0, Errno::Invalid)?;
        kernel.files.create(place, false, kernel.unix_ns())?
    } else {
        place.existing()?
    };
    if kernel.files.get(inode)?.is_directory() {
        require(how & DIRECTORY != 0 || rights & RIGHT_TO_WRITE == 0, Errno::IsDirectory)?;
    } else {
        require(how & DIRECTORY == 0, Errno::NotDirectory)?;
    }
    if how & TRUNCATE != 0 {
        kernel.files.resize(inode, 0, kernel.unix_ns())?;
    }
    kernel.files.open(inode)?;
    kernel.descriptors.set(new, Descriptor::file(inode, flags, rights));
    memory.put_u32(out, new)
}

pub(super) fn create_directory(
    kernel: &mut Kernel,
    memory: &mut Memory,
    path: [u64; 3],
) -> Outcome {
    let place = resolve(kernel, memory, path)?;
    Ok(kernel.files.create(place, true, kernel.unix_ns()).map(drop)?)
}

pub(super) fn remove_directory(
    kernel: &mut Kernel,
    memory: &mut Memory,
    path: [u64; 3],
) -> Outcome {
    let place = resolve(kernel, memory, path)?;
    Ok(kernel.files.remove(&place, true)?)
}

pub(super) fn unlink(kernel: &mut Kernel, memory: &mut Memory, path: [u64; 3]) -> Outcome {
    let place = resolve(kernel, memory, path)?;
    Ok(kernel.files.remove(&place, false)?)
}

pub(super) fn rename(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, path, length, to @ ..]: [u64; 6],
) -> Outcome {
    let (from, to) = (resolve(kernel, memory, [fd, path, length])?, resolve(kernel, memory, to)?);
    Ok(kernel.files.rename(&from, to)?)
}

pub(super) fn link(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, _, path, length, to @ ..]: [u64; 7],
) -> Outcome {
    let (from, to) = (resolve(kernel, memory, [fd, path, length])?, resolve(kernel, memory, to)?);
    Ok(kernel.files.link(from.existing()?, to)?)
}

pub(super) fn stat(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, _, path, length, out]: [u64; 5],
) -> Outcome {
    let inode = resolve(kernel, memory, [fd, path, length])?.existing()?;
    put_stat(kernel, memory, inode, out)
}

pub(super) fn set_times(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, _, path, length, times @ ..]: [u64; 7],
) -> Outcome {
    let inode = resolve(kernel, memory, [fd, path, length])?.existing()?;
    change_times(kernel, inode, times)
}

/// This file system has no symbolic links.
pub(super) fn read_link(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [path @ .., _, _, _]: [u64; 6],
) -> Outcome {
    resolve(kernel, memory, path)?.existing()?;
    Err(Errno::Invalid.into())
}
