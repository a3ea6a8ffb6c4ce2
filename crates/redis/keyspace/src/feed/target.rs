//! Applies the records of a feed at a new shard. Every replica does so, from the log.

use quorate_contracts::{Malformed, WireFormat, WireReader};

use super::{COMMAND, DELETED, END, FIELDS, KEY, MoveFailure, SETTINGS};
use crate::acl::Users;
use crate::context::Context;
use crate::parts::PART;
use crate::scripts::{Scripts, decode_command};
use crate::snapshot::{restore_entry, restore_part};
use crate::store::Entry;
use crate::{Caller, Keyspace, Reply};

impl Keyspace {
    /// Applies one record. For the last one of a feed, it returns the `extra` of [`Self::end_feed`].
    /// `has_other_feed` says whether the feed of another source has ended here.
    pub fn apply_fed<'a>(
        &mut self,
        record: &'a [u8],
        has_other_feed: bool,
    ) -> Result<Option<&'a [u8]>, MoveFailure> {
        let input = &mut WireReader::from_slice(record);
        // A target has no subscribers and no blocked clients yet.
        let events = &mut Vec::new();
        match input.u8()? {
            SETTINGS => self.settings = input.get()?,
            KEY => self.add_key(input)?,
            COMMAND => {
                let mut caller = Caller::internal(0, input.u64()?.cast_signed());
                let (command, args) = decode_command(input)?;
                // Lift the limits: the source has already checked its own, and this shard must reach the same
                // result.
                let bounds = std::mem::take(&mut self.bounds);
                self.run(&mut caller, command, &args, &mut Reply::default(), events);
                self.bounds = bounds;
            }
            DELETED => {
                _ = Context::new(self, Caller::internal(0, 0), events).remove(input.bytes()?)
            }
            FIELDS => {
                let caller = Caller::internal(0, input.u64()?.cast_signed());
                let count = input.u64()? as usize;
                Context::new(self, caller, events).delete_expired_fields(input.bytes()?, count);
            }
            END => {
                self.adopt_definitions(input.get()?, input.get()?, has_other_feed)?;
                return Ok(Some(input.bytes()?));
            }
            _ => return Err(Malformed("unknown kind of record").into()),
        }
        self.check_fits().map(|()| None)
    }

    fn add_key(&mut self, input: &mut WireReader<'_>) -> Result<(), Malformed> {
        let deadline_ms: Option<u64> = input.get()?;
        let database = &mut self.databases[0];
        restore_entry(database, Entry::decode_head(input)?)?;
        while input.skip_if(PART) {
            restore_part(database, input)?;
        }
        database.set_deadline(database.len() - 1, deadline_ms.map(u64::cast_signed));
        Ok(())
    }

    fn adopt_definitions(
        &mut self,
        users: Users,
        scripts: Scripts,
        has_other_feed: bool,
    ) -> Result<(), MoveFailure> {
        if !has_other_feed {
            (self.users, self.scripts) = (users, scripts);
            return Ok(());
        }
        if users.to_bytes() != self.users.to_bytes() {
            return Err(MoveFailure::permanent(
                "its shards have different ACL users; set them again",
            ));
        }
        match self.scripts.merge(&scripts, self.bounds) {
            true => Ok(()),
            false => Err(MoveFailure::permanent(
                "its shards have different function libraries; load each one into all of them",
            )),
        }
    }

    /// Checks that the keys fit in this shard. A shard that may evict can fill up to the hard stop, because
    /// it evicts once it serves.
    fn check_fits(&self) -> Result<(), MoveFailure> {
        let bounds = self.bounds;
        let limit = if self.may_evict() { bounds.hard_stop() } else { bounds.memory_bytes };
        if self.used_memory() <= limit as u64 {
            return Ok(());
        }
        Err(MoveFailure::permanent(format!(
            "the keys of a new shard take more than its {} MiB; raise --maxmemory",
            bounds.memory_bytes >> 20
        )))
    }
}
