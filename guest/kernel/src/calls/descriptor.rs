//! Calls that inspect or change an open descriptor.

use quorate_guests::Abi;

use crate::abi::{Errno, FileType, Memory, Outcome, require};
use crate::descriptors::{ALL_RIGHTS, DIRECTORY_RIGHTS, Descriptors, Object, RIGHT_TO_WRITE};
use crate::files::ROOT;
use crate::kernel::Kernel;

/// Sync and advise calls are no-ops for in-memory files.
pub(crate) fn check<const N: usize>(
    kernel: &mut Kernel,
    _: &mut Memory,
    arguments: [u64; N],
) -> Outcome {
    Ok(kernel.descriptors.get(arguments[0]).map(drop)?)
}

pub(crate) fn close(kernel: &mut Kernel, _: &mut Memory, [fd]: [u64; 1]) -> Outcome {
    match kernel.descriptors.take(fd)?.object {
        Object::Console | Object::Upstream => {}
        Object::Listener => kernel.network.close_listener(),
        Object::Connection(id) => kernel.network.close(id),
        Object::Inode(inode) => kernel.files.close(inode)?,
    }
    Ok(())
}

pub(super) fn renumber(kernel: &mut Kernel, memory: &mut Memory, [from, to]: [u64; 2]) -> Outcome {
    let descriptor = *kernel.descriptors.get(from)?;
    if from != to {
        close(kernel, memory, [to])?;
        kernel.descriptors.take(from)?;
        kernel.descriptors.set(to, descriptor);
    }
    Ok(())
}

fn file_type(kernel: &Kernel, object: Object) -> Result<u64, Errno> {
    Ok(match object {
        Object::Console => FileType::CharacterDevice,
        Object::Inode(inode) => kernel.files.get(inode)?.file_type(),
        Object::Listener | Object::Upstream | Object::Connection(_) => FileType::StreamSocket,
    } as u64)
}

pub(super) fn status(kernel: &mut Kernel, memory: &mut Memory, [fd, out]: [u64; 2]) -> Outcome {
    let descriptor = *kernel.descriptors.get(fd)?;
    let head = file_type(kernel, descriptor.object)? | descriptor.flags << 16;
    let is_limited = kernel.setup.abi == Abi::V2 && head as u8 == FileType::Directory as u8;
    let rights = descriptor.rights & if is_limited { DIRECTORY_RIGHTS } else { u64::MAX };
    memory.put_u64s(out, [head, rights, ALL_RIGHTS])
}

pub(super) fn set_flags(kernel: &mut Kernel, _: &mut Memory, [fd, flags]: [u64; 2]) -> Outcome {
    kernel.descriptors.get(fd)?.flags = flags;
    Ok(())
}

/// Runtimes scan for preopened directories from descriptor 3 until they get `EBADF`. They skip
/// descriptors with a tag other than 0.
pub(super) fn preopened(kernel: &mut Kernel, memory: &mut Memory, [fd, out]: [u64; 2]) -> Outcome {
    let (tag, name_length) = match fd {
        3..Descriptors::ROOT => (1, 0),
        Descriptors::ROOT if kernel.descriptors.get(fd)?.object == Object::Inode(ROOT) => (0, 1),
        _ => return Err(Errno::BadDescriptor.into()),
    };
    memory.put_u64s(out, [tag | name_length << 32])
}

pub(super) fn preopened_name(
    _: &mut Kernel,
    memory: &mut Memory,
    [fd, out, length]: [u64; 3],
) -> Outcome {
    require(fd == Descriptors::ROOT, Errno::BadDescriptor)?;
    require(length > 0, Errno::NameTooLong)?;
    memory.put(out, b"/")
}

pub(super) fn stat(kernel: &mut Kernel, memory: &mut Memory, [fd, out]: [u64; 2]) -> Outcome {
    match kernel.descriptors.get(fd)?.object {
        Object::Inode(inode) => put_stat(kernel, memory, inode, out),
        other => memory.put_u64s(out, [0, 0, file_type(kernel, other)?, 1, 0, 0, 0, 0]),
    }
}

pub(super) fn put_stat(kernel: &Kernel, memory: &mut Memory, id: u64, out: u64) -> Outcome {
    let inode = kernel.files.get(id)?;
    let kind = inode.file_type() as u64;
    let size = inode.data.len() as u64;
    let modified = inode.modified_ns;
    memory.put_u64s(out, [1, id, kind, inode.links, size, inode.accessed_ns, modified, modified])
}

pub(crate) fn set_size(kernel: &mut Kernel, _: &mut Memory, [fd, size]: [u64; 2]) -> Outcome {
    let file = *kernel.descriptors.get(fd)?;
    require(file.rights & RIGHT_TO_WRITE != 0, Errno::BadDescriptor)?;
    Ok(kernel.files.resize(file.inode(Errno::Invalid)?, size, kernel.unix_ns())?)
}

pub(super) fn allocate(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, offset, length]: [u64; 3],
) -> Outcome {
    let size = kernel.files.size(kernel.descriptors.get(fd)?.inode(Errno::NotSeekable)?)?;
    set_size(kernel, memory, [fd, size.max(offset.saturating_add(length))])
}

pub(super) fn set_times(
    kernel: &mut Kernel,
    _: &mut Memory,
    [fd, times @ ..]: [u64; 4],
) -> Outcome {
    let inode = kernel.descriptors.get(fd)?.inode(Errno::Invalid)?;
    change_times(kernel, inode, times)
}

/// Each timestamp has two flags: use the given value, or use the current time.
pub(crate) fn change_times(
    kernel: &mut Kernel,
    id: u64,
    [accessed, modified, flags]: [u64; 3],
) -> Outcome {
    let now_ns = kernel.unix_ns();
    let inode = kernel.files.get_mut(id)?;
    let choose =
        |old, given, flags| [old, given, now_ns].get(flags as usize).copied().ok_or(Errno::Invalid);
    (inode.accessed_ns, inode.modified_ns) = (
        choose(inode.accessed_ns, accessed, flags & 3)?,
        choose(inode.modified_ns, modified, flags >> 2)?,
    );
    Ok(())
}

pub(super) fn seek(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, offset, whence, out]: [u64; 4],
) -> Outcome {
    let file = kernel.descriptors.get(fd)?;
    let inode = kernel.files.get(file.inode(Errno::NotSeekable)?)?;
    require(kernel.setup.abi == Abi::V1 || !inode.is_directory(), Errno::BadDescriptor)?;
    let size = inode.data.len() as u64;
    let base = *[0, file.position, size].get(whence as usize).ok_or(Errno::Invalid)?;
    let position = (base as i64).checked_add(offset as i64).and_then(|at| u64::try_from(at).ok());
    file.position = position.ok_or(Errno::Invalid)?;
    memory.put_u64s(out, [file.position])
}

pub(super) fn tell(kernel: &mut Kernel, memory: &mut Memory, [fd, out]: [u64; 2]) -> Outcome {
    seek(kernel, memory, [fd, 0, 1, out])
}

/// The last entry may be cut off. A buffer that is not full marks the end of the directory.
pub(super) fn read_directory(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, buffer, length, after, out]: [u64; 5],
) -> Outcome {
    let entries = kernel.files.list(kernel.descriptors.get(fd)?.inode(Errno::NotDirectory)?)?;
    let mut bytes = Vec::new();
    for (cookie, name, inode) in entries.into_iter().filter(|(cookie, ..)| *cookie > after) {
        let shape = name.len() as u64 | file_type(kernel, Object::Inode(inode))? << 32;
        bytes.extend([cookie, inode, shape].map(u64::to_le_bytes).as_flattened());
        bytes.extend(name);
        if bytes.len() as u64 >= length {
            bytes.truncate(length as usize);
            break;
        }
    }
    memory.put(buffer, &bytes)?;
    memory.put_u32(out, bytes.len() as u64)
}
