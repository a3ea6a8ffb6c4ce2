//! Describes a chain's messages and roles for the simulation player.

use quorate_chain::{Body, Status};
use quorate_contracts::{EntryId, LogIndex, NodeId, StateMachine, Term};
use quorate_sim::{NodeRole, NodeState, TraceEvent};
use quorate_views::Message as ViewsMessage;

use super::server::{MAIN, Message, Server};
use super::workload::Workload;

pub(super) fn merge(first: &[TraceEvent], second: &[TraceEvent]) -> Vec<TraceEvent> {
    let mut events = [first, second].concat();
    events.sort_by_key(|event| event.at);
    events
}

pub(super) fn describe<M: std::fmt::Debug>(message: &Message<quorate_chain::Message<M>>) -> String {
    match message {
        Message::Views(ViewsMessage::Ask(_)) => "AskLease".into(),
        Message::Views(ViewsMessage::Change(change)) => format!("ChangeView from {}", change.from),
        Message::Views(ViewsMessage::Update(update)) if update.granted.is_some() => "Lease".into(),
        Message::Views(ViewsMessage::Update(_)) => "View".into(),
        Message::Views(ViewsMessage::Remove(name)) => format!("RemoveView {name}"),
        Message::Chain(_, message) => match &message.body {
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
        },
    }
}

pub(super) fn state<W: Workload>(node: NodeId, server: &Server<W>) -> NodeState {
    let mut state = NodeState {
        node,
        role: NodeRole::Other("Keeper"),
        term: Term(0),
        voted_for: None,
        leader: None,
        base: EntryId::ZERO,
        last: EntryId::ZERO,
        commit: LogIndex::ZERO,
        applied: LogIndex::ZERO,
        durable: LogIndex::ZERO,
        digest: 0,
    };
    match server {
        Server::Keeper(host) => {
            state.term = host.view().map_or(Term(0), |view| view.epoch.as_term())
        }
        Server::Node(node) => {
            let Some(replica) = node.replica(MAIN) else {
                return NodeState { role: NodeRole::Other("Stopped"), ..state };
            };
            let status = replica.status();
            state.role = NodeRole::Other(role(&status));
            state.term = status.epoch.as_term();
            state.leader = replica.view().serving().next().map(|head| head.node);
            state.base = status.snapshot.unwrap_or_default();
            state.last = status.last;
            state.commit = status.applied.index;
            state.applied = status.applied.index;
            state.durable = replica.durable();
            state.digest = replica.machine().digest();
        }
    }
    state
}

fn role(status: &Status) -> &'static str {
    match status {
        Status { head: true, .. } => "Head",
        Status { tail: true, .. } => "Tail",
        Status { serving: true, .. } => "Middle",
        _ => "Newcomer",
    }
}
