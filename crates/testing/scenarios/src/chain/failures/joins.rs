//! Tests the cases in which a joining node cannot simply copy the state and start replicating
//! (CR-4).

use quorate_chain::{Body, ChainRequest, Config, LeasedView, Message, Replica};
use quorate_contracts::{
    EntryId, Incarnation, Input, LogIndex, Output, Process, Service, SnapshotInput, SnapshotOutput,
};
use quorate_raft::digests::{DigestMessage, Report};
use quorate_views::{Epoch, Member, Role, View};

use super::super::register::RegisterService;
use super::*;

impl Fixture {
    /// Crashes the tail, and waits until the chain continues without it.
    pub(super) fn lose_tail(&mut self) -> NodeId {
        let tail = *self.line().last().expect("a replica serves");
        self.outage(Fixture::crash, tail);
        tail
    }

    pub(super) fn start_joining(&mut self, node: NodeId) {
        self.restart(node);
        let is_listed = |view: &View| view.members.iter().any(|member| member.node == node);
        self.until("it joins", LEASE, |fixture| {
            fixture.replica(node).map(Replica::view).is_some_and(is_listed)
        });
    }
}

#[test]
fn a_joining_replica_is_not_removed_during_a_slow_state_transfer() {
    let mut fixture = Fixture::new(1);
    let newcomer = fixture.lose_tail();
    fixture.start_joining(newcomer);
    let epoch = fixture.hosts().invariants.epoch(MAIN);
    fixture.volume(newcomer).slower_by = LEASE;
    fixture.until("it serves", 10 * LEASE, |fixture| fixture.line().contains(&newcomer));
    assert_eq!(fixture.hosts().invariants.epoch(MAIN), epoch.next());
}

#[test]
fn a_joining_replica_with_a_full_disk_does_not_block_the_next_join() {
    let mut fixture = Fixture::new(1);
    let full = fixture.lose_tail();
    let next = fixture.lose_tail();
    fixture.start_joining(full);
    fixture.volume(full).fill(true);
    fixture.restart(next);
    fixture.until("the next one serves", 5 * LEASE, |fixture| fixture.line().contains(&next));
}

#[test]
fn a_joining_replica_receives_entries_evicted_from_memory() {
    let mut fixture = Fixture::new(1);
    let newcomer = fixture.lose_tail();
    let tail = fixture.line()[1];
    (0..6_000).for_each(|_| _ = fixture.write(tail));
    fixture.until("the writes", LEASE, |fixture| fixture.is_answered(fixture.ticket));
    let replica = fixture.replica(tail).expect("the tail is up");
    let next = replica.status().snapshot.unwrap_or_default().index.next();
    assert_eq!(replica.entry_at(next), None);
    fixture.restart(newcomer);
    fixture.until("it serves", LEASE, |fixture| fixture.is_whole(MAIN));
    assert_eq!(fixture.list(newcomer), (1..=6_001).collect::<Vec<_>>());
}

type Register = Replica<RegisterService>;

/// Creates a replica of an empty chain in epoch 3. Node n1 founded the chain, and n2 is joining it.
fn replica(node: NodeId) -> Register {
    let mut replica = Replica::new(
        Config::new(node, Incarnation::FOUNDER),
        Default::default(),
        Default::default(),
        RegisterService::new(node, 1),
    );
    for (epoch, nodes) in [(1, &[1][..]), (2, &[1]), (3, &[1, 2])] {
        adopt(&mut replica, epoch, nodes);
    }
    replica
}

/// Passes a view in which n2 is joining, and the other nodes serve.
fn adopt(replica: &mut Register, epoch: u64, nodes: &[u64]) {
    let member = |node: &u64| Member {
        node: NodeId(*node),
        incarnation: Incarnation::FOUNDER,
        role: if *node == 2 { Role::Joining } else { Role::Serving },
    };
    let members = nodes.iter().map(member).collect();
    let view = View { epoch: Epoch(epoch), members, ..View::default() };
    let leased_view = ChainRequest::ViewChanged(LeasedView { view, ..LeasedView::default() });
    replica.step(Time::ZERO, Input::Requested(leased_view), &mut Vec::new());
}

/// Passes a message of the replica's epoch, and returns the outputs.
fn receive(
    replica: &mut Register,
    from: u64,
    body: Body<<RegisterService as Service>::Message>,
) -> Vec<Output<Register>> {
    let message = Message { epoch: replica.view().epoch, body };
    let mut out = Vec::new();
    replica.step(Time::ZERO, Input::Received { from: NodeId(from), message }, &mut out);
    out
}

/// Otherwise the completion of the abandoned write would count for the new transfer.
#[test]
fn a_new_transfer_waits_until_the_disk_has_finished_with_the_abandoned_one() {
    let writes_piece = |newcomer: &mut Register| {
        let bytes = vec![0; 8].into();
        let piece = Body::Piece { copy: EntryId::ZERO, offset: 0, bytes, last: false };
        let is_write = |it| matches!(it, Output::Snapshot(SnapshotOutput::Write { .. }));
        receive(newcomer, 1, piece).into_iter().any(is_write)
    };
    let mut newcomer = replica(NodeId(2));
    assert!(writes_piece(&mut newcomer));
    adopt(&mut newcomer, 4, &[1, 2]);
    assert!(!writes_piece(&mut newcomer));
    newcomer.step(Time::ZERO, Input::Snapshot(SnapshotInput::Written { end: 8 }), &mut Vec::new());
    assert!(writes_piece(&mut newcomer));
}

#[test]
fn a_tail_that_the_majority_contradicts_sends_no_copy() {
    let sent = |out: Vec<Output<Register>>| {
        out.into_iter().filter_map(|output| match output {
            Output::Send { message, .. } => Some(message.body),
            _ => None,
        })
    };
    for (difference, sends_copy) in [(0, true), (1, false)] {
        let mut tail = replica(NodeId(1));
        adopt(&mut tail, 4, &[3, 4, 1, 2]);
        let take = Body::Digest(DigestMessage::Take { index: LogIndex::ZERO });
        let own = sent(receive(&mut tail, 3, take)).find_map(|body| match body {
            Body::Digest(DigestMessage::Report(report)) => Some(report),
            _ => None,
        });
        let own = own.expect("the tail reports its digest");
        for node in [3, 4] {
            let report = Report { digest: own.digest ^ difference, ..own };
            receive(&mut tail, node, Body::Digest(DigestMessage::Report(report)));
        }
        let request = Body::WantCopy { at_least: LogIndex::ZERO, copy: None, offset: 0 };
        let mut answers = sent(receive(&mut tail, 2, request));
        assert_eq!(answers.any(|body| matches!(body, Body::Piece { .. })), sends_copy);
    }
}

#[test]
fn a_newcomer_learns_that_it_is_ahead_of_the_tail() {
    for (applied, is_ahead) in [(0, false), (1, true)] {
        let mut tail = replica(NodeId(1));
        let mut newcomer = replica(NodeId(2));
        let mut out = Vec::new();
        let body = Body::WantCopy { at_least: LogIndex(applied), copy: None, offset: 0 };
        let message = Message { epoch: Epoch(3), body };
        tail.step(Time::ZERO, Input::Received { from: NodeId(2), message }, &mut out);
        for output in out {
            if let Output::Send { message, .. } = output {
                newcomer.step(
                    Time::ZERO,
                    Input::Received { from: NodeId(1), message },
                    &mut Vec::new(),
                );
            }
        }
        assert_eq!(newcomer.status().ahead, is_ahead);
    }
}
