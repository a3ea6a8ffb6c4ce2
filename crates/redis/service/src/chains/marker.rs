//! Memory in which a replica's process notes the operation that it is executing. The node reads it
//! after the process has died.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Release;

use quorate_bulk::{create_shared, map_shared};
use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};

/// Identifies an operation of a service. The runtime does not interpret it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Operation(pub [u64; 4]);

impl WireFormat for Operation {
    fn encode(&self, out: &mut WireWriter) {
        self.0.iter().for_each(|word| out.u64(*word));
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok(Self([input.u64()?, input.u64()?, input.u64()?, input.u64()?]))
    }
}

/// A flag that says whether an operation is set, followed by the operation.
const WORDS: usize = 5;

/// The child's side of the memory.
#[derive(Clone, Copy)]
pub(crate) struct Marker(&'static [AtomicU64; WORDS]);

impl Marker {
    /// Maps the memory for the rest of the process's life.
    pub(super) fn map(memory: OwnedFd) -> io::Result<Self> {
        map_shared(&memory.into()).map(Self)
    }

    /// Notes the operation that starts now, or that none is executing.
    #[inline]
    pub(crate) fn set(self, operation: Option<Operation>) {
        // The flag is clear while the words change, because the process can die between two stores.
        let [is_set, words @ ..] = self.0;
        is_set.store(0, Release);
        if let Some(Operation(new)) = operation {
            words.iter().zip(new).for_each(|(word, new)| word.store(new, Release));
            is_set.store(1, Release);
        }
    }
}

/// The node's side of the memory.
pub(super) struct MarkerFile(File);

impl MarkerFile {
    pub(super) fn create() -> io::Result<Self> {
        create_shared("operation", WORDS).map(Self)
    }

    pub(super) fn share(&self) -> io::Result<OwnedFd> {
        self.0.try_clone().map(OwnedFd::from)
    }

    /// The operation that was noted last, unless it has finished.
    pub(super) fn read(&self) -> Option<Operation> {
        let mut bytes = [[0; 8]; WORDS];
        self.0.read_exact_at(bytes.as_flattened_mut(), 0).ok()?;
        let [is_set, words @ ..] = bytes.map(u64::from_ne_bytes);
        (is_set == 1).then_some(Operation(words))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_reads_what_the_child_has_noted() {
        let file = MarkerFile::create().unwrap();
        let marker = Marker::map(file.share().unwrap()).unwrap();
        assert_eq!(file.read(), None);
        for operation in [Some(Operation([1, 2, 3, u64::MAX])), Some(Operation([0; 4])), None] {
            marker.set(operation);
            assert_eq!(file.read(), operation);
        }
    }
}
