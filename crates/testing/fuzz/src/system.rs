//! Commands for the system group: the roster, the placement table and the records.

use bytes::Bytes;
use quorate_contracts::{GroupId, Incarnation, NodeId};
use quorate_roster::{
    Edit, GroupRow, List, Member, NotChanged, Promotion, RecordEdit, Records, Registration,
    Replicas, RoleChange, Roster, Section, SystemState, Table, TableEdit,
};

use crate::choices::Choices;
use crate::generator::{Generator, encode};

const KINDS: [(&str, usize); 7] = [
    ("merge", 2),
    ("replace", 1),
    ("publish", 1),
    ("bootstrap", 1),
    ("table", 8),
    ("role", 6),
    ("records", 2),
];

#[derive(Default)]
pub(crate) struct Commands {
    nonce: u64,
}

impl Generator for Commands {
    type Machine = SystemState;

    fn command(&mut self, c: &mut Choices<'_>, registry: &SystemState) -> Bytes {
        self.nonce += 1;
        let version = c.option(|c| c.near(registry.roster().map_or(0, |it| it.version.0)));
        // Nodes may have different lists in their configuration files.
        let configured: List = (1..c.near(4) % 6).map(|id| member(c, NodeId(id))).collect();
        encode(|out| {
            out.u8(1);
            out.put(&(c.node(), c.near(self.nonce)));
            out.put(&configured);
            out.put(&(version.is_some(), version.unwrap_or(0)));
            out.put(&edit(c, registry));
        })
    }

    fn observe(&mut self, outcome: &Result<Roster, NotChanged>) -> bool {
        outcome.is_ok()
    }

    fn read(&self, _: &mut Choices<'_>, registry: &SystemState) -> String {
        format!("{:?}", (registry.roster(), registry.table(), registry.records()))
    }
}

fn edit(c: &mut Choices<'_>, registry: &SystemState) -> Edit {
    match c.kind(&KINDS) {
        "merge" => Edit::Merge { joining: members(c), leaving: c.list(2, Choices::node) },
        "replace" => Edit::Replace(members(c)),
        "publish" => {
            Edit::Publish { member: c.node(), published: c.list(2, pair), another: c.flag() }
        }
        "bootstrap" => Edit::Bootstrap { groups: c.list(2, group), members: c.text().into() },
        "table" => Edit::Table(table_edit(c, registry.table())),
        "role" => Edit::Role(role_change(c, registry.table())),
        _ => Edit::Records(c.list(3, |c| record_edit(c, registry.records()))),
    }
}

fn pair(c: &mut Choices<'_>) -> (String, String) {
    (c.text(), c.text())
}

fn group(c: &mut Choices<'_>) -> GroupId {
    GroupId(c.number())
}

/// Usually the node's own address, and otherwise another node's.
fn address(c: &mut Choices<'_>, node: NodeId) -> String {
    format!("n{}:2888", c.near(node.0))
}

fn member(c: &mut Choices<'_>, node: NodeId) -> (NodeId, Member) {
    (node, Member { votes: !c.one_in(4), address: address(c, node), ..Member::default() })
}

fn members(c: &mut Choices<'_>) -> List {
    c.list(3, |c| {
        let node = c.node();
        member(c, node)
    })
}

fn table_edit(c: &mut Choices<'_>, table: &Table) -> TableEdit {
    let kinds =
        [("workers", 4), ("member", 3), ("drain", 1), ("remove", 1), ("place", 1), ("set", 1)];
    match c.kind(&kinds) {
        "workers" => TableEdit::RegisterWorkers(c.list(3, registration)),
        "member" => {
            let (node, registration) = registration(c);
            let groups = c.list(2, |c| (group(c), group_row(c)));
            TableEdit::RegisterMember { node, registration: Box::new(registration), groups }
        }
        "drain" => TableEdit::Drain(c.node(), c.flag()),
        "remove" => TableEdit::RemoveWorker(c.node()),
        "place" => {
            let group = group(c);
            let from = match table.groups.get(&group) {
                Some(row) if !c.one_in(8) => Some(row.clone()),
                _ => None,
            };
            TableEdit::PlaceGroup { group, from, to: group_row(c) }
        }
        _ => TableEdit::Set(c.text(), c.option(Choices::text)),
    }
}

fn registration(c: &mut Choices<'_>) -> (NodeId, Registration) {
    let node = c.node();
    let registration = Registration {
        incarnation: Incarnation(c.number()),
        address: address(c, node),
        rack: c.text(),
        published: c.list(1, pair),
        is_eligible: !c.one_in(8),
        memory_bytes: c.number(),
        ..Registration::default()
    };
    (node, registration)
}

fn group_row(c: &mut Choices<'_>) -> GroupRow {
    let chain = c
        .option(|c| Replicas::Chain { length: c.number() as u32, nodes: c.list(3, Choices::node) });
    GroupRow {
        service: c.text(),
        shard: c.number() as u32,
        replicas: chain.unwrap_or(Replicas::Raft),
    }
}

fn role_change(c: &mut Choices<'_>, table: &Table) -> RoleChange {
    let node = c.node();
    let candidate = match table.promotion {
        Some(promotion) if !c.one_in(8) => promotion.candidate,
        _ => node,
    };
    match c.kind(&[("begin", 3), ("finish", 1), ("abandon", 1), ("demote", 1)]) {
        "begin" => {
            RoleChange::Begin(Promotion { candidate: node, replaces: c.option(Choices::node) })
        }
        "finish" => RoleChange::Finish(candidate),
        "abandon" => RoleChange::Abandon(candidate),
        _ => RoleChange::Demote(node),
    }
}

fn record_edit(c: &mut Choices<'_>, records: &Records) -> RecordEdit {
    let edit = records.delete(Section(c.pick(&[1, 2, 128, 0, 255])), &c.text());
    RecordEdit { expected: c.near(edit.expected), value: c.option(Choices::data), ..edit }
}
