//! Leases, their TTLs and their attached keys.
//!
//! The store has no clock. The leader decides when a lease expires (`server::time`).

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_contracts::{Progress, WireWriter};

use super::cost::LEASED_KEY_BYTES;
use super::mix;
use super::sliced::{Entry, SlicedMap};
use crate::{LeaseId, Refusal};

/// The minimum TTL in seconds: 1.5 times the election timeout, rounded up.
pub const LEASE_TTL_MIN: i64 = 2;
/// The maximum TTL in seconds.
pub const LEASE_TTL_MAX: i64 = 9_000_000_000;

/// A lease's size in a snapshot.
pub(super) const LEASE_BYTES: usize = 16;

/// All leases.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    by_id: SlicedMap<LeaseId, Lease>,
    digest: u64,
    /// The memory of all lists of attached keys.
    key_bytes: u64,
}

/// A lease.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    /// The granted TTL in seconds.
    pub(crate) ttl: i64,
    /// The attached keys.
    pub(crate) keys: BTreeSet<Bytes>,
}

impl Leases {
    /// Creates a lease and returns the granted TTL in seconds.
    pub(super) fn grant(&mut self, id: LeaseId, ttl: i64) -> Result<i64, Refusal> {
        if ttl > LEASE_TTL_MAX {
            return Err(Refusal::LeaseTtlTooLarge);
        }
        if id == LeaseId::NONE {
            return Err(Refusal::LeaseNotFound);
        }
        if self.by_id.get(id).is_some() {
            return Err(Refusal::LeaseExists);
        }
        let ttl = ttl.max(LEASE_TTL_MIN);
        self.restore(id, ttl);
        Ok(ttl)
    }

    pub(super) fn restore(&mut self, id: LeaseId, ttl: i64) {
        self.digest = self.digest.wrapping_add(digest(id, ttl));
        self.by_id.insert(id, Lease { ttl, ..Lease::default() });
    }

    /// Removes a lease and returns its keys, which the caller must delete.
    pub(super) fn revoke(&mut self, id: LeaseId) -> Result<BTreeSet<Bytes>, Refusal> {
        let lease = self.by_id.remove(id).ok_or(Refusal::LeaseNotFound)?;
        self.digest = self.digest.wrapping_sub(digest(id, lease.ttl));
        self.key_bytes -= lease.keys.iter().map(|key| key_bytes(key)).sum::<u64>();
        Ok(lease.keys)
    }

    pub(crate) fn get(&self, id: LeaseId) -> Option<&Lease> {
        self.by_id.get(id)
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (LeaseId, &Lease)> {
        self.by_id.iter()
    }

    /// Moves a key from its old lease to its new one.
    pub(super) fn move_key(&mut self, key: &[u8], from: LeaseId, to: LeaseId) {
        if from == to {
            return;
        }
        if self.by_id.get_mut(from).is_some_and(|lease| lease.keys.remove(key)) {
            self.key_bytes -= key_bytes(key);
        }
        if self.by_id.get_mut(to).is_some_and(|it| it.keys.insert(Bytes::copy_from_slice(key))) {
            self.key_bytes += key_bytes(key);
        }
    }

    pub(super) fn key_bytes(&self) -> u64 {
        self.key_bytes
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    /// Starts a snapshot. Writes the section header and returns the encoded size of the leases.
    pub(super) fn begin_snapshot(&mut self, head: &mut WireWriter) -> usize {
        head.u32(self.by_id.len() as u32);
        self.by_id.begin_snapshot();
        self.by_id.len() * LEASE_BYTES
    }

    pub(super) fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        self.by_id.snapshot_slice(bytes, out)
    }
}

/// Snapshots omit the list of attached keys, because it can be rebuilt from the key versions.
impl Entry<LeaseId> for Lease {
    fn write(&self, id: LeaseId, out: &mut WireWriter) {
        out.u64(id.0 as u64);
        out.u64(self.ttl as u64);
    }
}

fn key_bytes(key: &[u8]) -> u64 {
    LEASED_KEY_BYTES + key.len() as u64
}

fn digest(id: LeaseId, ttl: i64) -> u64 {
    mix(id.0 as u64 ^ mix(ttl as u64))
}
