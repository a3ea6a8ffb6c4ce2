//! The entries of the files group: numbered batches of commands, under the leader's memory limit.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_contracts::{NodeId, PROPOSAL_HEADER_BYTES, WireWriter};
use quorate_files::{Applied, State, recovery_entry};

use super::Commands;
use crate::choices::Choices;
use crate::generator::{Generator, encode};

#[derive(Default)]
pub(crate) struct Batches {
    commands: Commands,
    /// The number of batches from each run of a master.
    proposed: BTreeMap<(NodeId, u64), u64>,
}

impl Generator for Batches {
    type Machine = State;

    fn command(&mut self, c: &mut Choices<'_>, state: &State) -> Bytes {
        if c.one_in(128) {
            return recovery_entry(c.node()).slice(PROPOSAL_HEADER_BYTES..);
        }
        let proposer = (NodeId(c.near(1)), c.option(|c| c.below(24) as u64).unwrap_or(0));
        let proposed = self.proposed.entry(proposer).or_default();
        let number = c.near(*proposed);
        *proposed += 1;
        encode(|out| {
            match c.option(|c| c.pick(&[u64::MAX, 1 << 20, 4_000, 0])) {
                None => out.u32(1),
                Some(limit) => out.put(&(2_u32, limit)),
            }
            out.put(&(proposer, (number, !c.one_in(4))));
            let items = c.below(4);
            out.u32(items as u32);
            (0..items).for_each(|_| self.item(c, state, out));
        })
    }

    fn observe(&mut self, outcome: &Option<Applied>) -> bool {
        outcome.is_some()
    }

    fn read(&self, c: &mut Choices<'_>, state: &State) -> String {
        self.commands.read(c, state.namespace())
    }

    fn reset_for_new_cluster(state: &mut State) {
        state.reset_for_new_cluster(1);
    }
}

impl Batches {
    fn item(&mut self, c: &mut Choices<'_>, state: &State, out: &mut WireWriter) {
        match c.kind(&[("namespace", 9), ("register", 1), ("drain", 1), ("forget", 1)]) {
            "namespace" => out.put(&(1_u8, self.commands.command(c, state.namespace()))),
            "register" => out.put(&(2_u8, c.node())),
            "drain" => out.put(&(3_u8, (c.node(), c.flag()))),
            _ => out.put(&(4_u8, c.node())),
        }
    }
}
