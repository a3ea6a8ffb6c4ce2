//! Reading and writing, and the socket calls.

use crate::abi::{Errno, Memory, Outcome, Stop, require};
use crate::descriptors::{APPEND, Descriptor, NON_BLOCKING, Object, RIGHT_TO_READ, RIGHT_TO_WRITE};
use crate::kernel::Kernel;

const PEEK: u64 = 1;
const WAIT_ALL: u64 = 2;
const SHUT_READ: u64 = 1;
const SHUT_WRITE: u64 = 2;

/// The maximum console output per turn. A longer write is partial.
pub(crate) const PRINTED_BYTES_MAX: usize = 64 << 10;

/// The address and length of an `iovec` array.
type Vectors = (u64, u64);

pub(super) fn read(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, vectors, count, out]: [u64; 4],
) -> Outcome {
    let descriptor = *kernel.descriptors.get(fd)?;
    let vectors = (vectors, count);
    let moved = match descriptor.object {
        Object::Console => 0,
        Object::Inode(_) => {
            let moved = read_file(kernel, memory, descriptor, vectors)?;
            kernel.descriptors.get(fd)?.position += moved;
            moved
        }
        _ => read_socket(kernel, memory, descriptor, vectors, 0)?,
    };
    memory.put_u32(out, moved)
}

pub(super) fn write(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, vectors, count, out]: [u64; 4],
) -> Outcome {
    let mut descriptor = *kernel.descriptors.get(fd)?;
    let vectors = (vectors, count);
    let moved = match descriptor.object {
        Object::Console => print(kernel, memory, vectors)?,
        Object::Inode(inode) => {
            if descriptor.flags & APPEND != 0 {
                descriptor.position = kernel.files.size(inode)?;
            }
            let moved = write_file(kernel, memory, descriptor, vectors)?;
            kernel.descriptors.get(fd)?.position = descriptor.position + moved;
            moved
        }
        _ => write_socket(kernel, memory, descriptor, vectors)?,
    };
    memory.put_u32(out, moved)
}

pub(super) fn read_at(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, vectors, count, position, out]: [u64; 5],
) -> Outcome {
    let descriptor = Descriptor { position, ..*kernel.descriptors.get(fd)? };
    let moved = read_file(kernel, memory, descriptor, (vectors, count))?;
    memory.put_u32(out, moved)
}

pub(super) fn write_at(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, vectors, count, position, out]: [u64; 5],
) -> Outcome {
    let descriptor = Descriptor { position, ..*kernel.descriptors.get(fd)? };
    let moved = write_file(kernel, memory, descriptor, (vectors, count))?;
    memory.put_u32(out, moved)
}

pub(super) fn receive(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, vectors, count, flags, out, out_flags]: [u64; 6],
) -> Outcome {
    let descriptor = *kernel.descriptors.get(fd)?;
    let moved = read_socket(kernel, memory, descriptor, (vectors, count), flags)?;
    memory.put(out_flags, &[0; 2])?;
    memory.put_u32(out, moved)
}

pub(super) fn send(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, vectors, count, _, out]: [u64; 5],
) -> Outcome {
    let descriptor = *kernel.descriptors.get(fd)?;
    let moved = write_socket(kernel, memory, descriptor, (vectors, count))?;
    memory.put_u32(out, moved)
}

pub(super) fn accept(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [fd, flags, out]: [u64; 3],
) -> Outcome {
    let listener = *kernel.descriptors.get(fd)?;
    let new = kernel.descriptors.lowest_free()?;
    let accepted = match listener.object {
        Object::Listener => kernel.network.accept_client().ok_or(Errno::Again),
        Object::Upstream if kernel.setup.upstream => {
            kernel.network.accept_upstream().ok_or(Errno::Again)
        }
        Object::Upstream => Err(Errno::NotCapable),
        Object::Connection(_) => Err(Errno::Invalid),
        Object::Console | Object::Inode(_) => Err(Errno::NotSocket),
    };
    let connection = Object::Connection(or_wait(listener, accepted)?);
    kernel.descriptors.set(new, Descriptor::stream(connection, flags));
    memory.put_u32(out, new)
}

pub(crate) fn shutdown(kernel: &mut Kernel, _: &mut Memory, [fd, how]: [u64; 2]) -> Outcome {
    let id = kernel.descriptors.get(fd)?.connection()?;
    require((1..=SHUT_READ | SHUT_WRITE).contains(&how), Errno::Invalid)?;
    if how & SHUT_READ != 0 {
        kernel.network.get(id)?.end_input();
    }
    if how & SHUT_WRITE != 0 {
        kernel.network.finish(id)?;
    }
    Ok(())
}

/// Turns `EAGAIN` into a pause if the descriptor is blocking.
fn or_wait(descriptor: Descriptor, result: Result<u64, Errno>) -> Result<u64, Stop> {
    match result {
        Err(Errno::Again) if descriptor.flags & NON_BLOCKING == 0 => Err(Stop::Wait(u64::MAX)),
        other => Ok(other?),
    }
}

fn read_socket(
    kernel: &mut Kernel,
    memory: &mut Memory,
    socket: Descriptor,
    vectors: Vectors,
    flags: u64,
) -> Result<u64, Stop> {
    let id = socket.connection()?;
    if flags & PEEK != 0 {
        let connection = kernel.network.get(id)?;
        let mut offset = 0;
        let peek =
            |buffer: &mut [u8]| connection.peek(offset, buffer).inspect(|length| offset += length);
        or_wait(socket, memory.vectored(vectors, peek))
    } else if flags & WAIT_ALL != 0 {
        transfer_all(kernel, memory, socket, vectors, |kernel, buffer| {
            kernel.network.receive(id, buffer)
        })
    } else {
        or_wait(socket, memory.vectored(vectors, |buffer| kernel.network.receive(id, buffer)))
    }
}

fn write_socket(
    kernel: &mut Kernel,
    memory: &mut Memory,
    socket: Descriptor,
    vectors: Vectors,
) -> Result<u64, Stop> {
    let id = socket.connection()?;
    transfer_all(kernel, memory, socket, vectors, |kernel, bytes| {
        kernel.network.send(id, bytes).inspect(|sent| kernel.note_written(&bytes[..*sent]))
    })
}

/// On a blocking socket, continues over as many turns as it takes to transfer all bytes.
fn transfer_all(
    kernel: &mut Kernel,
    memory: &mut Memory,
    socket: Descriptor,
    vectors: Vectors,
    transfer: impl Fn(&mut Kernel, &mut [u8]) -> Result<usize, Errno>,
) -> Result<u64, Stop> {
    let mut skip = kernel.attempt.moved as usize;
    let mut last = Ok(0);
    let moved = memory.vectored(vectors, |buffer| {
        let mut done = skip.min(buffer.len());
        skip -= done;
        while done < buffer.len() {
            last = transfer(kernel, &mut buffer[done..]);
            let Ok(length @ 1..) = last else { break };
            done += length;
        }
        Ok(done)
    })?;
    kernel.attempt.moved = moved;
    match or_wait(socket, last.map(|_| moved)) {
        Err(Stop::Failed(_)) if moved > 0 => Ok(moved),
        other => other,
    }
}

fn print(kernel: &mut Kernel, memory: &mut Memory, vectors: Vectors) -> Result<u64, Stop> {
    if kernel.printed.len() > PRINTED_BYTES_MAX / 2 {
        return Err(Stop::Wait(0));
    }
    Ok(memory.vectored(vectors, |bytes| {
        let bytes = &bytes[..bytes.len().min(PRINTED_BYTES_MAX - kernel.printed.len())];
        kernel.printed.extend_from_slice(bytes);
        kernel.note_written(bytes);
        Ok(bytes.len())
    })?)
}

fn read_file(
    kernel: &Kernel,
    memory: &mut Memory,
    file: Descriptor,
    vectors: Vectors,
) -> Result<u64, Errno> {
    let inode = file.inode(Errno::NotSeekable)?;
    let mut at = file.position;
    require(file.rights & RIGHT_TO_READ != 0, Errno::BadDescriptor)?;
    memory.vectored(vectors, |buffer| {
        kernel.files.read(inode, at, buffer).inspect(|read| at += *read as u64)
    })
}

fn write_file(
    kernel: &mut Kernel,
    memory: &mut Memory,
    file: Descriptor,
    vectors: Vectors,
) -> Result<u64, Errno> {
    let inode = file.inode(Errno::NotSeekable)?;
    let mut at = file.position;
    let now_ns = kernel.unix_ns();
    require(file.rights & RIGHT_TO_WRITE != 0, Errno::BadDescriptor)?;
    memory.vectored(vectors, |bytes| {
        kernel.note_written(bytes);
        kernel.files.write(inode, at, bytes, now_ns).inspect(|written| at += *written as u64)
    })
}
