//! WASI's constants, and checked access to a guest's memory and arguments.

use std::ops::Range;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Errno {
    Again = 6,
    BadDescriptor = 8,
    ConnectionReset = 15,
    Exists = 20,
    Fault = 21,
    Invalid = 28,
    IsDirectory = 31,
    Loop = 32,
    TooManyDescriptors = 33,
    NameTooLong = 37,
    NoEntry = 44,
    NoSpace = 51,
    NotConnected = 53,
    NotDirectory = 54,
    NotEmpty = 55,
    NotSocket = 57,
    NotSupported = 58,
    NotPermitted = 63,
    BrokenPipe = 64,
    NotSeekable = 70,
    NotCapable = 76,
}

#[derive(Clone, Copy)]
pub(crate) enum FileType {
    CharacterDevice = 2,
    Directory = 3,
    Regular = 4,
    StreamSocket = 6,
    SymbolicLink = 7,
}

/// Why a host call did not succeed.
pub(crate) enum Stop {
    Failed(Errno),
    /// The call must be repeated after an event, or at this time.
    Wait(u64),
    Exit(u32),
    /// The call must be repeated once the guest has allocated memory of this alignment and size.
    Allocate(u32, u32),
}

impl From<Errno> for Stop {
    fn from(errno: Errno) -> Self {
        Self::Failed(errno)
    }
}

pub(crate) type Outcome = Result<(), Stop>;

/// Fails with `errno` unless the condition holds.
pub(crate) fn require(condition: bool, errno: Errno) -> Result<(), Errno> {
    if condition { Ok(()) } else { Err(errno) }
}

const VECTORS_MAX: u64 = 1024;

/// A guest's linear memory. Addresses and lengths are zero-extended 32-bit values.
pub(crate) struct Memory<'a>(pub(crate) &'a mut [u8]);

impl Memory<'_> {
    pub(crate) fn range(&self, at: u64, length: u64) -> Result<Range<usize>, Errno> {
        require(at + length <= self.0.len() as u64, Errno::Fault)?;
        Ok(at as usize..(at + length) as usize)
    }

    pub(crate) fn slice(&self, at: u64, length: u64) -> Result<&[u8], Errno> {
        Ok(&self.0[self.range(at, length)?])
    }

    pub(crate) fn slice_mut(&mut self, at: u64, length: u64) -> Result<&mut [u8], Errno> {
        let range = self.range(at, length)?;
        Ok(&mut self.0[range])
    }

    /// Reads a little-endian number of `BYTES` bytes.
    pub(crate) fn get<const BYTES: usize>(&self, at: u64) -> Result<u64, Errno> {
        let mut bytes = [0; 8];
        bytes[..BYTES].copy_from_slice(self.slice(at, BYTES as u64)?);
        Ok(u64::from_le_bytes(bytes))
    }

    pub(crate) fn put(&mut self, at: u64, bytes: &[u8]) -> Outcome {
        self.slice_mut(at, bytes.len() as u64)?.copy_from_slice(bytes);
        Ok(())
    }

    pub(crate) fn put_u32(&mut self, at: u64, value: u64) -> Outcome {
        self.put(at, &(value as u32).to_le_bytes())
    }

    pub(crate) fn put_u32s<const N: usize>(&mut self, at: u64, fields: [u64; N]) -> Outcome {
        self.put(at, fields.map(|field| (field as u32).to_le_bytes()).as_flattened())
    }

    /// Writes a structure whose fields take eight bytes each, including padding.
    pub(crate) fn put_u64s<const N: usize>(&mut self, at: u64, fields: [u64; N]) -> Outcome {
        self.put(at, fields.map(u64::to_le_bytes).as_flattened())
    }

    /// Passes the buffers of an `iovec` array to `transfer` until a transfer is partial, and
    /// returns the number of bytes transferred. An error after some progress is left for the next
    /// call to report.
    pub(crate) fn vectored(
        &mut self,
        (vectors, count): (u64, u64),
        mut transfer: impl FnMut(&mut [u8]) -> Result<usize, Errno>,
    ) -> Result<u64, Errno> {
        require(count <= VECTORS_MAX, Errno::Invalid)?;
        let mut total = 0;
        for vector in (0..count).map(|index| vectors + index * 8) {
            let at = self.get::<4>(vector)?;
            let length = self.get::<4>(vector + 4)?;
            match self.slice_mut(at, length).and_then(&mut transfer) {
                Ok(moved) if moved as u64 == length => total += length,
                Ok(moved) => return Ok(total + moved as u64),
                Err(_) if total > 0 => break,
                Err(errno) => return Err(errno),
            }
        }
        Ok(total)
    }
}
