//! `wasi:io`: streams and polling.

use super::handles::{Handle, Pollable};
use super::sockets::is_queued;
use super::{Value, allocate, put_list, put_text};
use crate::abi::{Errno, Memory, Outcome, Stop, require};
use crate::calls::poll::{POLLS_PER_TURN, READ, SUBSCRIPTIONS_MAX, readiness};
use crate::calls::transfer::PRINTED_BYTES_MAX;
use crate::descriptors::{APPEND, Object};
use crate::kernel::Kernel;

/// How much one write to a file may hold.
const FILE_WRITE_BYTES: u64 = 1 << 30;
/// The limit of `blocking-write-and-flush`.
const BLOCKING_WRITE_BYTES: u64 = 4096;

pub(super) fn describe_error(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [error, out]: [u64; 2],
) -> Outcome {
    let Handle::Error(code) = *kernel.handles.get(error)? else { return Err(Errno::Fault.into()) };
    put_text(kernel, memory, out, format!("the stream failed with error code {code}").as_bytes())
}

pub(super) fn subscribe<const DIRECTION: u64>(
    kernel: &mut Kernel,
    _: &mut Memory,
    [stream]: [u64; 1],
) -> Value {
    let object = kernel.handles.stream(stream)?.object;
    Ok(kernel.handles.add(Handle::Pollable(Pollable::Stream(object, DIRECTION)))?)
}

/// When a pollable becomes ready, unless an event comes first.
fn due_ns(kernel: &mut Kernel, pollable: u64) -> Result<u64, Errno> {
    let (object, direction) = match *kernel.handles.get(pollable)? {
        Handle::Pollable(Pollable::Timer(due_ns)) => return Ok(due_ns),
        Handle::Pollable(Pollable::Stream(object, direction)) => (Some(object), direction),
        Handle::Pollable(Pollable::Socket(socket)) => {
            if is_queued(kernel, socket) {
                return Ok(u64::MAX);
            }
            (kernel.handles.socket(socket)?.awaited(), READ)
        }
        _ => return Err(Errno::Fault),
    };
    let must_wait =
        object.is_some_and(|object| matches!(readiness(kernel, object, direction), Ok(None)));
    Ok(if must_wait { u64::MAX } else { 0 })
}

pub(super) fn is_ready(kernel: &mut Kernel, _: &mut Memory, [pollable]: [u64; 1]) -> Value {
    Ok((due_ns(kernel, pollable)? <= kernel.now_ns).into())
}

pub(super) fn block(kernel: &mut Kernel, _: &mut Memory, [pollable]: [u64; 1]) -> Outcome {
    match due_ns(kernel, pollable)? {
        due_ns if due_ns > kernel.now_ns => Err(Stop::Wait(due_ns)),
        _ => Ok(()),
    }
}

pub(super) fn poll(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [list, count, out]: [u64; 3],
) -> Outcome {
    require((1..=SUBSCRIPTIONS_MAX).contains(&count), Errno::Fault)?;
    let mut ready = Vec::new();
    let mut deadline_ns = u64::MAX;
    for index in 0..count {
        let due_ns = due_ns(kernel, memory.get::<4>(list + 4 * index)?)?;
        deadline_ns = deadline_ns.min(due_ns);
        ready.extend((due_ns <= kernel.now_ns).then_some((index as u32).to_le_bytes()));
    }
    if ready.is_empty() || kernel.polls >= POLLS_PER_TURN {
        return Err(Stop::Wait(if ready.is_empty() { deadline_ns } else { 0 }));
    }
    let at = allocate(kernel, 4, 4 * ready.len() as u64)?;
    kernel.polls += 1;
    memory.put(at, ready.as_flattened())?;
    memory.put_u32s(out, [at, ready.len() as u64])
}

/// The end of a stream is reported as `BrokenPipe`, which becomes the error `closed`.
pub(super) fn read<const BLOCKS: bool>(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [handle, wanted, out]: [u64; 3],
) -> Outcome {
    let stream = *kernel.handles.stream(handle)?;
    match stream.object {
        Object::Connection(id) => {
            let connection = kernel.network.get(id)?;
            let available = match connection.readable() {
                None if BLOCKS => return Err(Stop::Wait(u64::MAX)),
                Some(ready) if ready.hung_up => {
                    connection.peek(0, &mut [0])?;
                    return Err(Errno::BrokenPipe.into());
                }
                ready => ready.unwrap_or_default().bytes,
            };
            let list = put_list(kernel, memory, out, wanted.min(available))?;
            kernel.network.receive(id, list)?;
        }
        Object::Inode(inode) => {
            let available = kernel.files.size(inode)?.saturating_sub(stream.position);
            require(available > 0, Errno::BrokenPipe)?;
            let list = put_list(kernel, memory, out, wanted.min(available))?;
            kernel.handles.stream(handle)?.position +=
                kernel.files.read(inode, stream.position, list)? as u64;
        }
        _ => return Err(Errno::BrokenPipe.into()),
    }
    Ok(())
}

/// How many bytes the next write may hold.
fn permit(kernel: &mut Kernel, handle: u64) -> Result<u64, Errno> {
    match kernel.handles.stream(handle)?.object {
        Object::Connection(id) => {
            kernel.network.send(id, &[])?;
            Ok(kernel.network.get(id)?.writable().unwrap_or_default().bytes)
        }
        Object::Inode(_) => Ok(FILE_WRITE_BYTES),
        _ => Ok(PRINTED_BYTES_MAX as u64 / 2),
    }
}

pub(super) fn check_write(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [handle, out]: [u64; 2],
) -> Outcome {
    memory.put_u64s(out, [permit(kernel, handle)?])
}

pub(super) fn write(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [handle, at, length, _]: [u64; 4],
) -> Outcome {
    require(length <= permit(kernel, handle)?, Errno::Fault)?;
    let now_ns = kernel.unix_ns();
    let bytes = memory.slice(at, length)?;
    let stream = kernel.handles.stream(handle)?;
    match stream.object {
        Object::Connection(id) => _ = kernel.network.send(id, bytes)?,
        Object::Inode(inode) => {
            let at = if stream.flags & APPEND == 0 {
                stream.position
            } else {
                kernel.files.size(inode)?
            };
            stream.position = at + kernel.files.write(inode, at, bytes, now_ns)? as u64;
        }
        _ if kernel.printed.len() > PRINTED_BYTES_MAX / 2 => return Err(Stop::Wait(0)),
        _ => kernel.printed.extend_from_slice(bytes),
    }
    kernel.note_written(bytes);
    Ok(())
}

pub(super) fn write_blocking(
    kernel: &mut Kernel,
    memory: &mut Memory,
    arguments @ [handle, _, length, _]: [u64; 4],
) -> Outcome {
    if permit(kernel, handle)? < length.min(BLOCKING_WRITE_BYTES) {
        return Err(Stop::Wait(u64::MAX));
    }
    write(kernel, memory, arguments)
}

/// A flush returns at once, because output is sent at the end of the turn anyway.
pub(super) fn flush(kernel: &mut Kernel, _: &mut Memory, [handle, _]: [u64; 2]) -> Outcome {
    Ok(permit(kernel, handle).map(drop)?)
}
