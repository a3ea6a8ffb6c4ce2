//! Commands for the views group.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_contracts::{Incarnation, LogIndex, NodeId};
use quorate_views::{Change, Epoch, Member, NotChanged, Role, View, Views};

use crate::choices::Choices;
use crate::generator::{Generator, encode};

#[derive(Default)]
pub(crate) struct Commands;

impl Generator for Commands {
    type Machine = Views;

    fn command(&mut self, c: &mut Choices<'_>, views: &Views) -> Bytes {
        let name = c.text();
        let view = views.all().get(&name).cloned().unwrap_or_default();
        encode(|out| match c.kind(&[("change", 2), ("settle", 1)]) {
            "change" => {
                out.u8(1);
                out.put(&Change { name, from: Epoch(c.near(view.epoch.0)), members: members(c) });
            }
            _ => {
                out.u8(2);
                out.put(&(name, left(c, &view)));
            }
        })
    }

    fn observe(&mut self, outcome: &Result<Epoch, NotChanged>) -> bool {
        outcome.is_ok()
    }
}

fn left(c: &mut Choices<'_>, view: &View) -> BTreeMap<NodeId, LogIndex> {
    c.list(3, |c| {
        let node = c.node();
        (node, LogIndex(c.near(view.leaving.get(&node).map_or(0, |since| since.0))))
    })
}

pub(crate) fn member(c: &mut Choices<'_>) -> Member {
    let role = if c.one_in(5) { Role::Joining } else { Role::Serving };
    Member { node: c.node(), incarnation: Incarnation(c.near(1)), role }
}

pub(crate) fn members(c: &mut Choices<'_>) -> Vec<Member> {
    if c.one_in(32) {
        let first = member(c);
        return (0..c.pick(&[16, 17])).map(|id| Member { node: NodeId(id), ..first }).collect();
    }
    c.list(3, member)
}
