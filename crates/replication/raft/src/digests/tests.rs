//! Tests the verdicts and the timers of one replica, n1.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::{EntryId, LogIndex, NoState, NodeId, Term, Time, WireFormat, hex};

use crate::digests::{Comparison, DigestMessage, ReplicaSet, Report};

const INTERVAL: Duration = Duration::from_secs(60);
const AT: EntryId = EntryId::new(LogIndex(7), Term(2));
/// The report that n1 makes.
const OWN: Report = Report { at: AT, version: 1, digest: 0 };

struct Group {
    size: u64,
    commit: LogIndex,
}

impl ReplicaSet for Group {
    fn coordinator(&self) -> Option<NodeId> {
        Some(NodeId(1))
    }

    fn replicas(&self) -> BTreeSet<NodeId> {
        (1..=self.size).map(NodeId).collect()
    }

    fn is_majority(&self, nodes: &BTreeSet<NodeId>) -> bool {
        2 * nodes.len() as u64 > self.size
    }

    fn last_index(&self) -> LogIndex {
        AT.index
    }

    fn commit_index(&self) -> LogIndex {
        self.commit
    }
}

/// Begins a comparison, and returns the messages to n2.
fn begin(group: &Group) -> (Comparison, Vec<DigestMessage>) {
    let mut comparison = Comparison::new(NodeId(1));
    comparison.executed(AT, &NoState);
    assert_eq!(comparison.deadline(), None, "nothing is sent before the start");
    comparison.start(Time::ZERO, INTERVAL);
    let out = comparison.advance(Time::ZERO + INTERVAL, Some((AT, &NoState)), group);
    (comparison, out.into_iter().filter(|(to, _)| to.0 == 2).map(|(_, it)| it).collect())
}

/// The comparison after n2, n3 and so on have made these reports.
fn after(size: u64, reports: &[Report]) -> Comparison {
    let group = Group { size, commit: AT.index };
    let (mut comparison, _) = begin(&group);
    for (node, report) in (2..).zip(reports) {
        comparison.receive(Time::ZERO, NodeId(node), DigestMessage::Report(*report), &group);
    }
    comparison
}

#[test]
fn only_a_majority_with_one_comparable_digest_contradicts() {
    let [x, y] = [1, 2].map(|digest| Report { digest, ..OWN });
    let newer = Report { version: 2, ..x };
    let later = Report { at: EntryId::new(LogIndex(8), AT.term), ..x };
    let lost = Report { at: EntryId::new(AT.index, Term(1)), ..x };
    for (size, reports, differing, is_contradicted) in [
        (3, vec![OWN, OWN], 0, false),
        (3, vec![OWN, x], 1, false),
        (3, vec![x, x], 2, true),
        (3, vec![x, y], 2, false),
        (3, vec![x], 1, false),
        (2, vec![x], 1, false),
        (5, vec![x, x, y], 3, false),
        (5, vec![x, x, y, x], 4, true),
        (3, vec![newer, newer], 0, false),
        (3, vec![newer, x], 1, false),
        (3, vec![later, later], 0, false),
        (3, vec![lost, lost], 0, false),
    ] {
        let findings = after(size, &reports).findings().clone();
        let found = (findings.differing.len(), findings.contradiction.is_some());
        assert_eq!(found, (differing, is_contradicted), "{reports:?} of {size}");
        assert_eq!(findings.differences, u64::from(differing > 0));
    }
}

#[test]
fn a_compared_state_has_no_timer_until_it_changes() {
    assert!(after(3, &[]).deadline().is_some());
    assert!(after(3, &[OWN, Report { digest: 1, ..OWN }]).deadline().is_some());
    assert_eq!(after(3, &[Report { version: 2, ..OWN }]).deadline(), None);
    assert_eq!(after(1, &[]).deadline(), None);
    let mut comparison = after(3, &[OWN]);
    assert_eq!((comparison.deadline(), comparison.findings().compared), (None, Some(AT.index)));
    comparison.executed(EntryId::new(LogIndex(8), AT.term), &NoState);
    assert_eq!(comparison.deadline(), Some(Time::ZERO + 2 * INTERVAL));
}

#[test]
fn a_digest_is_reported_only_once_its_entry_is_committed() {
    let (mut comparison, sent) = begin(&Group { size: 2, commit: LogIndex(6) });
    assert_eq!(sent, [DigestMessage::Take { index: AT.index }]);
    let group = Group { size: 2, commit: AT.index };
    let sent = comparison.advance(Time::ZERO + INTERVAL, Some((AT, &NoState)), &group);
    assert_eq!(sent, [(NodeId(2), DigestMessage::Report(OWN))]);
}

#[test]
fn messages_keep_their_encoding() {
    let take = DigestMessage::Take { index: AT.index };
    let report = DigestMessage::Report(Report { digest: 9, ..OWN });
    assert_eq!(
        [DigestMessage::Wanted, take, report].map(|message| hex(&message.encoded())),
        ["01", "020000000000000007", "0300000000000000070000000000000002000000010000000000000009"]
    );
}
