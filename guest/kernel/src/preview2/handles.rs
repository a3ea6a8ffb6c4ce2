//! The resources of a preview 2 guest. A file's handle is its descriptor, so it is not listed here.

use std::collections::BTreeMap;

use quorate_contracts::wire_format;
use quorate_machine::Address;

use super::sockets::Socket;
use crate::abi::{Errno, Memory, Outcome, require};
use crate::added::Added;
use crate::calls::descriptor::close;
use crate::descriptors::{DESCRIPTORS_MAX, Descriptor, Object};
use crate::kernel::Kernel;

/// A connection has a socket, two streams and their pollables.
const HANDLES_MAX: usize = 8 * DESCRIPTORS_MAX;
/// The canonical ABI's largest handle.
const NUMBER_MAX: u64 = (1 << 28) - 1;

pub(super) enum Handle {
    /// The network, or a terminal.
    Capability,
    /// A stream's failure, as an error code of the file system.
    Error(u8),
    Stream(Descriptor),
    Pollable(Pollable),
    Socket(Socket),
    /// A directory, and the last name that was read.
    Entries(u64, Vec<u8>),
    /// The result of a name lookup, until it is read.
    Lookup(Option<Address>),
}
wire_format!(enum Handle {
    1 => Capability, 2 => Error(code), 3 => Stream(descriptor), 4 => Pollable(what), 5 => Socket(socket),
    6 => Entries(inode, after), 7 => Lookup(address),
});

#[derive(Clone, Copy)]
pub(super) enum Pollable {
    Timer(u64),
    /// An object, and whether it is read or written.
    Stream(Object, u64),
    Socket(u64),
}
wire_format!(enum Pollable { 1 => Timer(due_ns), 2 => Stream(object, direction), 3 => Socket(handle) });

#[derive(Default)]
pub(crate) struct Handles(Added<Handle>);
wire_format!(struct Handles { 0 });

impl Handles {
    pub(super) fn all(&self) -> &BTreeMap<u64, Handle> {
        &self.0.0
    }

    pub(super) fn check_room(&self, count: usize) -> Result<(), Errno> {
        require(self.all().len() + count <= HANDLES_MAX, Errno::TooManyDescriptors)
    }

    pub(super) fn add(&mut self, handle: Handle) -> Result<u64, Errno> {
        self.check_room(1)?;
        let last = self.all().last_key_value().map_or(0, |(number, _)| *number);
        let number =
            (last % NUMBER_MAX + 1..).find(|it| !self.all().contains_key(it)).unwrap_or_default();
        self.0.0.insert(number, handle);
        Ok(number)
    }

    /// An unknown handle traps, like a bad address.
    pub(super) fn get(&mut self, number: u64) -> Result<&mut Handle, Errno> {
        self.0.0.get_mut(&number).ok_or(Errno::Fault)
    }

    pub(super) fn stream(&mut self, number: u64) -> Result<&mut Descriptor, Errno> {
        if let Handle::Stream(stream) = self.get(number)? { Ok(stream) } else { Err(Errno::Fault) }
    }

    pub(super) fn socket(&mut self, number: u64) -> Result<&mut Socket, Errno> {
        if let Handle::Socket(socket) = self.get(number)? { Ok(socket) } else { Err(Errno::Fault) }
    }
}

pub(super) fn release(kernel: &mut Kernel, memory: &mut Memory, [number]: [u64; 1]) -> Outcome {
    match kernel.handles.0.0.remove(&number).ok_or(Errno::Fault)? {
        Handle::Socket(socket) => {
            socket.descriptor().map_or(Ok(()), |fd| close(kernel, memory, [fd]))
        }
        _ => Ok(()),
    }
}
