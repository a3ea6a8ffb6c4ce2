//! Describes a chain's messages, views and roles for the simulation player.

use quorate_chain::{Body, Message, Replica, Status};
use quorate_contracts::{ChainService, EntryId, LogIndex, NodeId, StateMachine, Term};
use quorate_sim::{NodeRole, NodeState};
use quorate_views::{Member, Message as ViewsMessage, Role, View};

pub(super) fn describe<M: std::fmt::Debug>(message: &Message<M>) -> String {
    match &message.body {
        Body::Append { prev, entries, synced, .. } => {
            format!("Append after {prev} +{} synced {synced}", entries.len())
        }
        Body::Ack { last, commit, .. } => format!("Ack last {last} commit {commit}"),
        Body::AskVersion { .. } => "AskVersion".into(),
        Body::Version { commit, .. } => format!("Version committed up to index {commit}"),
        Body::Forward(proposals) => format!("Forward +{}", proposals.len()),
        Body::Piece { copy, offset, .. } => format!("SnapshotPiece of {copy} at {offset}"),
        Body::Echo { is_reply, .. } => if *is_reply { "EchoReply" } else { "Echo" }.into(),
        body => format!("{body:?}"),
    }
}

pub(super) fn describe_views(message: &ViewsMessage) -> String {
    match message {
        ViewsMessage::Ask(_) => "AskLease".into(),
        ViewsMessage::Change(change) => format!("ChangeView from {}", change.from),
        ViewsMessage::Update(update) if update.granted.is_some() => "Lease".into(),
        ViewsMessage::Update(_) => "View".into(),
        ViewsMessage::Disconnected(node) => format!("Disconnected {node}"),
        ViewsMessage::Remove(name) | ViewsMessage::Retire(name) => format!("RemoveView {name}"),
    }
}

/// A question mark indicates a joining node, as in `hears of e7 of chain: n2 n3 n4?`.
pub(super) fn describe_view(name: &str, view: &View) -> String {
    let member = |member: &Member| {
        let joins = if member.role == Role::Joining { "?" } else { "" };
        format!("{}{joins}", member.node)
    };
    let members: Vec<String> = view.members.iter().map(member).collect();
    let settled = if view.is_settled() { "" } else { ", not settled" };
    format!("hears of {} of {name}: {}{settled}", view.epoch, members.join(" "))
}

/// The state of a host that has no replica.
pub(super) fn blank(node: NodeId, role: &'static str) -> NodeState {
    NodeState {
        node,
        role: NodeRole::Other(role),
        term: Term(0),
        voted_for: None,
        leader: None,
        base: EntryId::ZERO,
        last: EntryId::ZERO,
        commit: LogIndex::ZERO,
        applied: LogIndex::ZERO,
        durable: LogIndex::ZERO,
        digest: 0,
    }
}

pub(super) fn state<S: ChainService>(node: NodeId, replica: Option<&Replica<S>>) -> NodeState {
    let Some(replica) = replica else { return blank(node, "Stopped") };
    let status = replica.status();
    NodeState {
        term: status.epoch.as_term(),
        leader: replica.view().serving().next().map(|head| head.node),
        base: status.snapshot.unwrap_or_default(),
        last: status.last,
        commit: status.applied.index,
        applied: status.applied.index,
        durable: replica.durable(),
        digest: replica.machine().digest(),
        ..blank(node, role(&status))
    }
}

fn role(status: &Status) -> &'static str {
    match status {
        Status { head: true, .. } => "Head",
        Status { tail: true, .. } => "Tail",
        Status { serving: true, .. } => "Middle",
        _ => "Newcomer",
    }
}
