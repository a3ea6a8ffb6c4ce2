//! Records client histories for the checker (LIN-3, LIN-5), modelling each data znode as a key in a map.
//!
//! Values are unique and every reply has a zxid, so the checks are fast and conclusive.

use quorate_checker::formats::json_lines;
use quorate_checker::models::Kv;
use quorate_checker::models::kv::{Input, Output};
use quorate_checker::models::register;
use quorate_checker::promises::Promise;
use quorate_checker::{ClientId, HistoryOf, Nanos, OpId, Position, Value};
use quorate_contracts::{NodeId, Time};

use super::history::ClientId as ZkClientId;
use crate::{Failure, check_history};

/// Two histories of one run.
#[derive(Debug, Default)]
pub(super) struct Recorder {
    /// Writes, conditional writes and reads after a `sync` (ZK-8), which must be linearizable.
    strict: HistoryOf<Kv>,
    /// Writes and all reads, which must satisfy the per-client guarantees.
    all: HistoryOf<Kv>,
    now: Nanos,
}

/// A pending operation's id in each history that includes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Op {
    strict: Option<OpId>,
    all: Option<OpId>,
}

/// The server that sent a reply, and the zxid in that reply.
#[derive(Clone, Copy, Debug)]
pub(super) struct Answerer {
    pub(super) server: NodeId,
    pub(super) zxid: i64,
}

impl Recorder {
    pub(super) fn clock(&mut self, now: Time) {
        self.now = Nanos(now.as_nanos());
    }

    pub(super) fn sets(&mut self, client: ZkClientId, path: &str, value: &str) -> Op {
        self.begin(client, path, register::Input::Write(value.into()), true, true)
    }

    /// Records the start of a read. A read that follows a `sync` must be up to date.
    pub(super) fn reads(&mut self, client: ZkClientId, path: &str, synced: bool) -> Op {
        let counts = path == super::client::COUNTER;
        self.begin(client, path, register::Input::Read, synced, !counts)
    }

    /// Records a compare-and-set on the counter's version. Several clients may try to write the
    /// same value, so the checker needs a full search for these operations.
    pub(super) fn increments(&mut self, client: ZkClientId, version: i32) -> Op {
        let step = register::Input::Cas(counted(version), counted(version + 1));
        self.begin(client, super::client::COUNTER, step, true, false)
    }

    fn begin(
        &mut self,
        client: ZkClientId,
        path: &str,
        op: register::Input,
        strict: bool,
        all: bool,
    ) -> Op {
        let client = ClientId(client.0 as u64);
        let now = self.now;
        let input = Input::new(path, op);
        Op {
            strict: strict.then(|| self.strict.invoke(client, now, input.clone())),
            all: all.then(|| self.all.invoke(client, now, input)),
        }
    }

    pub(super) fn done(&mut self, op: Op, by: Answerer) {
        self.returned(op, &Output::Done, by);
    }

    pub(super) fn swapped(&mut self, op: Op, swapped: bool, by: Answerer) {
        self.returned(op, &Output::Swapped(swapped), by);
    }

    /// Records a read's result. Znodes are created empty, so empty data is the initial value.
    pub(super) fn found(&mut self, op: Op, value: Value, by: Answerer) {
        let value = if value == Value::from("") { Value::Nil } else { value };
        self.returned(op, &Output::Value(value), by);
    }

    /// Records an operation that had no effect and returned no data.
    pub(super) fn refused(&mut self, op: Op) {
        let now = self.now;
        self.each(op, |history, id| history.refused(id, now));
    }

    /// Records an unknown outcome.
    pub(super) fn unknown(&mut self, op: Op) {
        let now = self.now;
        self.each(op, |history, id| history.unknown(id, now));
    }

    fn returned(&mut self, op: Op, output: &Output, by: Answerer) {
        let now = self.now;
        let server = by.server.to_string();
        self.each(op, |history, id| {
            history.returned(id, now, output.clone());
            history.served_by(id, &server);
            history.stands_at(id, Position(by.zxid.unsigned_abs()));
        });
    }

    fn each(&mut self, op: Op, mut record: impl FnMut(&mut HistoryOf<Kv>, OpId)) {
        op.strict.into_iter().for_each(|id| record(&mut self.strict, id));
        op.all.into_iter().for_each(|id| record(&mut self.all, id));
    }

    /// The history that must be linearizable, in the format that `quorate check` reads.
    pub(super) fn lines(&self) -> String {
        json_lines::write(&Kv::default(), &self.strict)
    }

    /// Runs the checker on both histories.
    pub(super) fn judge(&self, steps_max: u64) -> Result<(), Failure> {
        check_history::both(
            check_history::linearizable(&Kv::default(), &self.strict, steps_max),
            || check_history::promised(&Kv::default(), &self.all, &Promise::OF_ZOOKEEPER),
        )
    }
}

/// Converts the counter znode's version to a value for the checker. Version 0 maps to the initial
/// value.
pub(super) fn counted(version: i32) -> Value {
    if version == 0 { Value::Nil } else { Value::Int(version.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CHECKER_STEPS, FailureKind};

    const A: ZkClientId = ZkClientId(0);
    const B: ZkClientId = ZkClientId(1);

    fn by(server: u64, zxid: i64) -> Answerer {
        Answerer { server: NodeId(server), zxid }
    }

    fn written(seen: &mut Recorder, value: &str, zxid: i64) {
        let op = seen.sets(A, "/d0", value);
        seen.done(op, by(1, zxid));
    }

    fn read(seen: &mut Recorder, client: ZkClientId, synced: bool, value: &str, by: Answerer) {
        let op = seen.reads(client, "/d0", synced);
        seen.found(op, value.into(), by);
    }

    fn broken(seen: &Recorder) -> Option<String> {
        let failure = seen.judge(CHECKER_STEPS).err()?;
        assert!(!failure.is_undecided(), "{failure:?}");
        Some(failure.property)
    }

    /// ZK-8, LIN-5: a plain read may be stale, but a read that follows a `sync` must be up to date.
    #[test]
    fn a_stale_read_is_a_violation_only_after_a_sync() {
        for (synced, expected) in [(false, None), (true, Some("linearizable".to_owned()))] {
            let mut seen = Recorder::default();
            written(&mut seen, "old", 5);
            written(&mut seen, "new", 6);
            read(&mut seen, B, synced, "old", by(2, 5));
            assert_eq!(broken(&seen), expected, "synced: {synced}");
        }
    }

    /// ZK-7, LIN-5: the check detects a client that reads older data after switching servers. It
    /// also detects a read whose data does not match its zxid.
    #[test]
    fn a_non_monotonic_read_after_switching_servers_is_detected() {
        let mut seen = Recorder::default();
        written(&mut seen, "old", 5);
        written(&mut seen, "new", 6);
        read(&mut seen, B, false, "new", by(2, 6));
        read(&mut seen, B, false, "old", by(3, 5));
        assert_eq!(broken(&seen).as_deref(), Some("fifo"));
        let mut seen = Recorder::default();
        written(&mut seen, "old", 5);
        written(&mut seen, "new", 6);
        read(&mut seen, B, false, "old", by(3, 6));
        assert_eq!(broken(&seen).as_deref(), Some("session-order"));
    }

    #[test]
    fn an_undecided_counter_does_not_hide_a_violation_of_session_guarantees() {
        let mut seen = Recorder::default();
        for version in 0..20 {
            let one = seen.increments(A, version);
            let other = seen.increments(B, version);
            seen.swapped(one, true, by(1, 1));
            seen.swapped(other, false, by(2, 1));
        }
        let kind = |seen: &Recorder| seen.judge(1).err().map(|failure| failure.kind);
        assert_eq!(kind(&seen), Some(FailureKind::Undecided));
        written(&mut seen, "old", 5);
        written(&mut seen, "new", 6);
        read(&mut seen, B, false, "new", by(2, 6));
        read(&mut seen, B, false, "old", by(3, 5));
        assert_eq!(kind(&seen), Some(FailureKind::Safety));
    }

    /// ZK-3: two clients cannot both increment the counter from the same version.
    #[test]
    fn two_successful_increments_from_the_same_value_are_detected() {
        for (second, fine) in [(false, true), (true, false)] {
            let mut seen = Recorder::default();
            let one = seen.increments(A, 0);
            let other = seen.increments(B, 0);
            seen.swapped(one, true, by(1, 5));
            seen.swapped(other, second, by(2, 6));
            assert_eq!(broken(&seen).is_none(), fine);
        }
    }
}
