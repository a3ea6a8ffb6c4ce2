//! One version of a key, and its encoding.
//!
//! ```text
//! key | mod revision, sub, version (0: a tombstone) | mod - create, lease | value       numbers: varints
//! ```

use std::borrow::Cow;

use prost::encoding::encoded_len_varint;

use crate::packed::put_varint;
use crate::{LeaseId, Revision};

/// Orders changes by revision, then by position within the transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Position {
    pub(crate) revision: Revision,
    pub(crate) sub: u32,
}

/// A decoded version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Version<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
    /// The revision that wrote this version, and the position of the write within its transaction.
    pub(crate) at: Position,
    /// The revision at which the key was created.
    pub(crate) created: Revision,
    /// The number of puts since the key was created, or 0 for a tombstone.
    pub(crate) version: u64,
    pub(crate) lease: LeaseId,
}

impl<'a> Version<'a> {
    /// Creates a version that marks a key as deleted.
    pub(crate) fn tombstone(key: &'a [u8], at: Position) -> Self {
        Self { key, value: &[], at, created: Revision(0), version: 0, lease: LeaseId::NONE }
    }
}

/// An encoded version, borrowed from the store or read from its archive.
pub(crate) struct Encoded<'a> {
    pub(super) data: Cow<'a, [u8]>,
    pub(super) key_bytes: u32,
}

impl Encoded<'_> {
    pub(crate) fn decode(&self) -> Version<'_> {
        decode(&self.data, self.key_bytes as usize).expect("stored versions are well-formed")
    }
}

/// Allocates the exact size, because shrinking a block fragments the heap.
pub(super) fn encode(version: &Version<'_>) -> Box<[u8]> {
    let &Version { key, value, at: Position { revision, sub }, created, version, lease } = version;
    let numbers =
        [revision.0 as u64, sub.into(), version, (revision.0 - created.0) as u64, lease.0 as u64];
    let (numbers, value) =
        if version > 0 { (&numbers[..], value) } else { (&numbers[..3], &[][..]) };
    let number_bytes: usize = numbers.iter().copied().map(encoded_len_varint).sum();
    let mut data = Vec::with_capacity(key.len() + number_bytes + value.len());
    data.extend_from_slice(key);
    numbers.iter().for_each(|number| put_varint(&mut data, *number));
    data.extend_from_slice(value);
    data.into_boxed_slice()
}

/// Decodes a version with the given key length. Returns `None` if it is malformed.
pub(crate) fn decode(data: &[u8], key_bytes: usize) -> Option<Version<'_>> {
    let (key, rest) = data.split_at_checked(key_bytes)?;
    let (at, rest) = position(rest)?;
    let (version, rest) = varint(rest)?;
    if version == 0 {
        return Some(Version::tombstone(key, at));
    }
    let (age, rest) = varint(rest)?;
    let (lease, value) = varint(rest)?;
    let created = Revision(at.revision.0.checked_sub(age as i64)?);
    Some(Version { key, value, at, created, version, lease: LeaseId(lease as i64) })
}

pub(super) fn position(data: &[u8]) -> Option<(Position, &[u8])> {
    let (revision, rest) = varint(data)?;
    let (sub, rest) = varint(rest)?;
    Some((Position { revision: Revision(revision as i64), sub: sub as u32 }, rest))
}

fn varint(data: &[u8]) -> Option<(u64, &[u8])> {
    let mut value = 0;
    for (at, byte) in data.iter().enumerate().take(10) {
        value |= u64::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            return Some((value, &data[at + 1..]));
        }
    }
    None
}
