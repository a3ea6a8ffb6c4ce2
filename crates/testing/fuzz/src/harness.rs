//! Applies the commands of an input to two replicas, and compares outcomes, events, digests and reads.
//!
//! The *reference* applies each command in one call, and does nothing else. The *replica* applies
//! commands in slices, while it writes snapshots and computes digests in slices too. When a
//! snapshot is complete, the replica restarts: it restores the snapshot and replays the later commands.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_contracts::{LogIndex, PendingDigest, Progress, Snapshottable, StateMachine};

use crate::choices::Choices;
use crate::generator::{EventOf, Generator, OutcomeOf};

const SLICE_BYTES: [usize; 5] = [1, 40, 300, 4_096, 1 << 20];

/// Statistics accumulated over runs.
#[derive(Default)]
pub struct Report<'a> {
    /// Receives each step before it runs, and each outcome.
    pub trace: Option<&'a mut dyn FnMut(String)>,
    /// For each kind of command that was drawn, how many were accepted and changed the digest.
    pub effects: BTreeMap<&'static str, u64>,
    /// The number of commands.
    pub commands: u64,
    /// How often a command needed another slice.
    pub pauses: u64,
    /// The number of commands that were replayed after a restore.
    pub replayed: u64,
}

impl Report<'_> {
    fn note(&mut self, line: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace(line());
        }
    }
}

/// A command, and what it did on the reference.
struct Applied<G: Generator> {
    at: LogIndex,
    command: Bytes,
    outcome: OutcomeOf<G>,
    events: Vec<EventOf<G>>,
    digest: u64,
}

/// The replica's snapshot, and the log since it began.
struct Snapshot<G: Generator> {
    bytes: Vec<u8>,
    progress: Progress,
    full_digest: u64,
    log: Vec<Applied<G>>,
}

struct Run<'a, 'r, G: Generator> {
    choices: Choices<'a>,
    report: &'a mut Report<'r>,
    generator: G,
    reference: G::Machine,
    replica: G::Machine,
    at: LogIndex,
    last_command: Option<Bytes>,
    snapshot: Option<Snapshot<G>>,
    /// The digest that the replica is computing, and its expected result.
    digest: Option<(PendingDigest, u64)>,
}

pub(crate) fn run<G: Generator>(input: &[u8], report: &mut Report<'_>) {
    let mut choices = Choices::new(input);
    let mut run = Run {
        replica: G::replica(&mut choices),
        at: LogIndex(choices.pick(&[0, 0, u64::from(u32::MAX) - 20, 1 << 48])),
        choices,
        report,
        generator: G::default(),
        reference: G::Machine::default(),
        last_command: None,
        snapshot: None,
        digest: None,
    };
    while !run.choices.has_ended() {
        run.step();
    }
    run.finish_snapshot();
    run.begin_snapshot();
    run.finish_snapshot();
    run.compare_reads();
}

impl<G: Generator> Run<'_, '_, G> {
    fn step(&mut self) {
        match self.choices.byte() {
            ..200 => self.apply_new_command(),
            200..208 => self.repeat_command(),
            208..224 => self.compare_reads(),
            224..238 if self.snapshot.is_none() => self.begin_snapshot(),
            224..244 => self.continue_snapshot(),
            244..248 => self.finish_snapshot(),
            248..252 => self.begin_digest(),
            252 => self.begin_snapshot(),
            253..255 => self.cancel_snapshot(),
            255 => self.reset_for_new_cluster(),
        }
        self.continue_digest();
        if self.snapshot.as_ref().is_some_and(|it| it.progress == Progress::Done) {
            self.finish_snapshot();
        }
    }

    fn apply_new_command(&mut self) {
        self.choices.kinds.clear();
        let command = self.generator.command(&mut self.choices, &self.reference);
        let has_effect = self.apply(command);
        for kind in &self.choices.kinds {
            *self.report.effects.entry(kind).or_default() += u64::from(has_effect);
        }
    }

    fn repeat_command(&mut self) {
        if let Some(command) = self.last_command.take() {
            self.apply(command);
        }
    }

    /// Returns whether the command was accepted and changed the digest.
    fn apply(&mut self, command: Bytes) -> bool {
        // Leave gaps between the indexes, as Raft's own entries do.
        self.at.0 += 1 + u64::from(self.at.0.is_multiple_of(7));
        let at = self.at;
        self.report.commands += 1;
        self.report.note(|| format!("{at}: {}", G::describe(&command)));
        self.last_command = Some(command.clone());

        let before = self.reference.digest();
        let mut events = Vec::new();
        let outcome = self.reference.apply(at, &command, &mut events);
        self.report.note(|| format!("    {outcome:?}"));
        events.iter().for_each(|event| self.generator.notice(at, event));
        let applied = Applied { at, command, outcome, events, digest: self.reference.digest() };
        let has_effect = self.generator.observe(&applied.outcome) && applied.digest != before;

        self.apply_to_replica(&applied, before);
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.log.push(applied);
            self.continue_snapshot();
        }
        has_effect
    }

    fn apply_to_replica(&mut self, expected: &Applied<G>, digest_before: u64) {
        let at = expected.at;
        let mut events = Vec::new();
        let outcome = loop {
            if let Some(outcome) = self.replica.apply_slice(at, &expected.command, &mut events) {
                break outcome;
            }
            self.report.pauses += 1;
            assert_eq!(self.replica.digest(), digest_before, "the digest within entry {at}");
            self.continue_snapshot();
        };
        assert_eq!(outcome, expected.outcome, "the outcome of entry {at}");
        assert_eq!(events, expected.events, "the events of entry {at}");
        assert_eq!(self.replica.digest(), expected.digest, "the digest after entry {at}");
    }

    fn compare_reads(&mut self) {
        self.report.note(|| "read".into());
        let expected = self.generator.read(&mut self.choices.clone(), &self.reference);
        let found = self.generator.read(&mut self.choices, &self.replica);
        assert_eq!(found, expected, "a read after entry {}", self.at);
    }

    fn begin_snapshot(&mut self) {
        self.report.note(|| "begin a snapshot".into());
        self.replica.begin_snapshot();
        self.snapshot = Some(Snapshot {
            bytes: Vec::new(),
            progress: Progress::More,
            full_digest: full_digest(&self.reference),
            log: Vec::new(),
        });
    }

    fn continue_snapshot(&mut self) {
        if let Some(snapshot) = self.snapshot.as_mut().filter(|it| it.progress == Progress::More) {
            let bytes = self.choices.pick(&SLICE_BYTES[..3]);
            snapshot.progress = self.replica.snapshot_slice(bytes, &mut snapshot.bytes);
        }
    }

    fn cancel_snapshot(&mut self) {
        self.report.note(|| "cancel the snapshot".into());
        self.replica.cancel_snapshot();
        self.snapshot = None;
    }

    fn finish_snapshot(&mut self) {
        let Some(mut snapshot) = self.snapshot.take() else { return };
        while snapshot.progress == Progress::More {
            snapshot.progress = self.replica.snapshot_slice(4_096, &mut snapshot.bytes);
        }
        // Sometimes the old replica is kept, so that one state machine writes several snapshots.
        let old = self.restart(&snapshot);
        if self.choices.one_in(3) {
            self.report.note(|| "return to the replica that wrote the snapshot".into());
            self.replica = old;
        }
    }

    /// Replaces the replica by one that is rebuilt from the snapshot and the log. Returns the old one.
    fn restart(&mut self, snapshot: &Snapshot<G>) -> G::Machine {
        self.report.note(|| format!("restore, and replay {} commands", snapshot.log.len()));
        let mut restored = self.replica.blank();
        let mut reader = &snapshot.bytes[..];
        let bytes = self.choices.pick(&SLICE_BYTES);
        while restored.restore_slice(&mut reader, bytes).expect("a restore") == Progress::More {}
        assert_eq!(full_digest(&restored), snapshot.full_digest, "the digest after a restore");

        let old = std::mem::replace(&mut self.replica, restored);
        for applied in &snapshot.log {
            self.report.replayed += 1;
            self.apply_to_replica(applied, self.replica.digest());
        }
        old
    }

    fn begin_digest(&mut self) {
        self.digest = Some((self.replica.begin_digest(), full_digest(&self.reference)));
    }

    fn continue_digest(&mut self) {
        if let Some((pending, expected)) = &mut self.digest
            && let Some(found) = pending()
        {
            assert_eq!(found, *expected, "a digest in slices");
            self.digest = None;
        }
    }

    fn reset_for_new_cluster(&mut self) {
        self.finish_snapshot();
        self.report.note(|| "begin anew, as from a backup".into());
        G::reset_for_new_cluster(&mut self.reference);
        G::reset_for_new_cluster(&mut self.replica);
    }
}

fn full_digest(machine: &impl StateMachine) -> u64 {
    let mut pending = machine.begin_digest();
    loop {
        if let Some(digest) = pending() {
            return digest;
        }
    }
}
