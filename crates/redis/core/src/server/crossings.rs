//! Remembers which commands of an instance without shards have used several slots. Shards would refuse them.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::Time;
use quorate_keyspace::{Args, Command, slot_of};

use super::Server;

const REMEMBERED_FOR: Duration = Duration::from_secs(3_600);

/// When each command has last crossed slots.
#[derive(Default)]
pub(super) struct Crossings(BTreeMap<&'static str, Time>);

impl Server {
    /// Notes `name` if the keys of these commands are not all in one slot.
    pub(super) fn note_crossing<'a>(
        &mut self,
        name: &'static str,
        commands: impl IntoIterator<Item = (&'a Command, Args<'a>)>,
    ) {
        let mut first = None;
        let mut is_crossing = false;
        for (command, args) in commands {
            command.for_each_key(args, |key| match first {
                Some(first) => is_crossing = is_crossing || slot_of(first) != slot_of(key),
                None => first = Some(key),
            });
        }
        if is_crossing {
            self.crossings.0.insert(name, self.now);
        }
    }

    /// The commands of this replica's clients that have used several slots in the last hour.
    pub fn crossing_commands(&self, now: Time) -> impl Iterator<Item = &'static str> {
        self.crossings
            .0
            .iter()
            .filter(move |(_, at)| now.since(**at) < REMEMBERED_FOR)
            .map(|(name, _)| *name)
    }
}
