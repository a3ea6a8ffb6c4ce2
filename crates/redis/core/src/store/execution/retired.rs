//! A retired shard runs no command. It hands each one back to its client's router.

use quorate_contracts::{Malformed, WireReader};
use quorate_keyspace::Args;

use super::{Ending, Execution};
use crate::entry::Operation;
use crate::store::stages;
use crate::{Store, moved};

impl Execution {
    /// Answers a command or a whole transaction. Returns false for any other operation.
    pub(super) fn hand_back(
        &mut self,
        store: &mut Store,
        operation: Operation,
        strings: Args<'_>,
        input: &mut WireReader<'_>,
    ) -> Result<bool, Malformed> {
        let mut commands = vec![(operation, strings.to_vec())];
        match operation {
            Operation::Command | Operation::Tagged | Operation::Staged => {}
            Operation::Multi => {
                while commands.last().is_some_and(|(last, _)| *last != Operation::Exec) {
                    let mut strings = Vec::new();
                    commands.push((Operation::decode(input, &mut strings)?, strings));
                }
            }
            _ => return Ok(false),
        }
        let stage = store.stages.get(self.node);
        let requests =
            commands.iter().map(|(operation, strings)| match (operation, &strings[..]) {
                (Operation::Multi, _) => Some(vec![&b"MULTI"[..]]),
                (Operation::Exec, _) => Some(vec![&b"EXEC"[..]]),
                (Operation::Tagged, _) => {
                    Some([&[&b"QUORATE"[..], b"ONCE"], &strings[..]].concat())
                }
                (Operation::Staged, [places, others @ ..]) => {
                    stages::assemble(&stage, places, others)
                }
                _ => Some(strings.clone()),
            });
        match requests.collect::<Option<Vec<_>>>() {
            // The new shards know nothing of the watched keys.
            _ if operation == Operation::Multi && store.keyspace.is_watching(self.client()) => {
                store.keyspace.unwatch(self.client(), self.stamp.now_ms);
                self.reply.null_array();
            }
            Some(requests) => {
                moved::encode(requests.iter().map(Vec::as_slice), &mut self.reply.bytes)
            }
            None => self.reply.error(super::STAGES_FULL),
        }
        self.end_operation(store, Ending::Done).map(|()| true)
    }
}
