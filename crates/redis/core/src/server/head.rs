//! Executes a proposal on the head, and turns it into a log entry.
//!
//! Plain commands stay in the entry, because they are deterministic and have not crashed the head. A script
//! is replaced by its reply and its effects, so no other replica runs it. So is a command that the head has
//! undone because it exceeded a limit.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use quorate_contracts::{
    Execution as Progress, ExecutionTurn, Malformed, Proposal, StateMachine, WireReader, WireWriter,
};
use quorate_keyspace::{
    Args, Bounds, Command, Event, Keyspace, Reply, RunningScript, ScriptLimits, ScriptOutput,
};

use super::{Config, Position, Server};
use crate::entry::{Batch, Entry, Operation, Stamp};
use crate::store::{Execution, ExecutionHooks, Intercepted};
use crate::{Applied, Store};

/// The size of an entry's operations, which must fit in one message between replicas.
const OPERATIONS_BYTES_MAX: usize = 60 << 20;
/// How many fatal operations are remembered. Their nodes propose them again within seconds.
const FATAL_MAX: usize = 64;
/// How long a batch waits before it checks again whether the feed has caught up.
const FEED_PAUSE: Duration = Duration::from_millis(1);

const FATAL: &str = "ERR the Redis process of the chain's head ended while it ran this command; \
    the command has had no effect, and is not retried";
const NOT_HEAD: &str = "ERR Script stopped: its node has left the chain.";

#[derive(Default)]
pub(super) struct Head {
    /// The batch whose script has paused.
    paused: Option<Box<Work>>,
    /// The operations during which a head has died.
    fatal: VecDeque<Position>,
}

/// A batch that is being executed.
struct Work {
    stamp: Stamp,
    execution: Execution,
    /// The entry's operations, up to offset `copied` of the proposal's.
    logged: Vec<u8>,
    copied: usize,
    /// The running script, and the place of its operation.
    script: Option<(RunningScript, Range<usize>)>,
}

impl Head {
    /// Whether the store holds the changes of a partly executed batch, which must not be read. This is false
    /// while a script at the start of its batch has only read.
    pub(super) fn has_partial_batch(&self) -> bool {
        self.paused.as_ref().is_some_and(|work| {
            let has_written = work.script.as_ref().is_none_or(|(script, _)| script.has_written());
            has_written || work.stamp.evicts || !work.execution.is_at_start()
        })
    }

    pub(super) fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    pub(super) fn remember_fatal(&mut self, position: Position) {
        self.fatal.truncate(FATAL_MAX - 1);
        self.fatal.push_front(position);
    }
}

/// Publishes the position of each operation, and refuses those that are known to be harmful.
struct HeadHooks<'a> {
    config: &'a Config,
    fatal: &'a VecDeque<Position>,
    batch: &'a Batch<'a>,
    position: Position,
}

/// A relayed request keeps its position when another replica proposes it again.
fn position(batch: &Batch<'_>, offset: usize, execution: &Execution) -> Position {
    let [node, session, batch, operation] = match execution.relayed() {
        Some((ticket, end, at)) => [u64::MAX - at as u64, ticket.session, ticket.connection, end],
        None => [batch.node.0, batch.session.0, batch.number, offset as u64],
    };
    Position { node, session, batch, operation }
}

impl ExecutionHooks for HeadHooks<'_> {
    const MAY_UNDO: bool = true;

    fn begin(&mut self, offset: usize, execution: &Execution) {
        self.position = position(self.batch, offset, execution);
        (self.config.executing)(Some(self.position));
    }

    fn refusal(
        &self,
        keyspace: &Keyspace,
        command: &Command,
        args: Args<'_>,
    ) -> Option<&'static str> {
        if self.fatal.contains(&self.position) {
            return Some(FATAL);
        }
        keyspace.try_libraries(command, args, self.config.stopwatch_us).err()
    }
}

impl Work {
    /// Answers the operation at `span`, and logs the output in its place.
    fn replace(
        &mut self,
        span: Range<usize>,
        output: &ScriptOutput,
        batch: &Batch<'_>,
        store: &mut Store,
    ) -> Result<(), Malformed> {
        self.logged.extend_from_slice(&batch.operations[self.copied..span.start]);
        self.copied = span.end;
        self.execution.encode_effects(&output.reply, &output.effects, &mut self.logged);
        self.execution.answer(store, &output.reply)?;
        if output.is_stopped {
            self.execution.refuse_rest("ERR an earlier script was stopped");
        }
        Ok(())
    }
}

impl Server {
    pub(super) fn execute_proposal(
        &mut self,
        turn: ExecutionTurn<'_>,
        store: &mut Store,
        events: &mut Vec<Event>,
    ) -> Result<Progress<Applied>, Malformed> {
        let ExecutionTurn { proposal, at, is_last } = turn;
        let Entry::Batch(batch) = Entry::decode(proposal.command())?.1 else {
            let entry = stamped(proposal, self.stamp(proposal, store));
            let outcome = store.apply(at, entry.command(), events);
            return Ok(Progress::Done { entry, outcome });
        };
        let mut work = match self.head.paused.take() {
            Some(work) => *work,
            None if !is_last && self.must_wait_for_feed(store) => {
                return Ok(Progress::Paused(self.now + FEED_PAUSE));
            }
            None if store.admit(&batch) => {
                let stamp = self.stamp(proposal, store);
                store.prepare(stamp);
                let execution = Execution::new(stamp, &batch);
                Work { stamp, execution, logged: Vec::new(), copied: 0, script: None }
            }
            None => return Ok(Progress::Dropped),
        };
        let is_done = self.execute_batch(&mut work, &batch, is_last, store, events)?;
        (self.config.executing)(None);
        if !is_done {
            self.head.paused = Some(Box::new(work));
            return Ok(Progress::Paused(self.now + self.config.script_pause));
        }
        let entry = Proposal::encode(proposal.origin(), proposal.id(), |out| {
            let operations_at = proposal.command().len() - batch.operations.len();
            work.stamp.encode(out);
            out.raw(&proposal.command()[Stamp::BYTES..operations_at]);
            out.raw(&work.logged);
            out.raw(&batch.operations[work.copied..]);
        });
        Ok(Progress::Done { entry, outcome: Applied::Batch(work.execution.into_results()) })
    }

    /// Chooses the values that make a proposal deterministic.
    fn stamp(&self, proposal: &Proposal, store: &mut Store) -> Stamp {
        let super::Limits { reply_bytes, memory_bytes, .. } = self.config.limits;
        let bounds = Bounds { reply_bytes, memory_bytes: self.pressure.ceiling(memory_bytes) };
        store.keyspace_mut().set_bounds(bounds);
        let seed = self.chain.seed ^ proposal.id().0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let evicts = store.keyspace().may_evict();
        Stamp { now_ms: self.unix_ms(self.now), seed, evicts, bounds: Some(bounds) }
    }

    /// Returns whether the batch has ended. Otherwise a script has paused.
    fn execute_batch(
        &mut self,
        work: &mut Work,
        batch: &Batch<'_>,
        is_last: bool,
        store: &mut Store,
        events: &mut Vec<Event>,
    ) -> Result<bool, Malformed> {
        loop {
            if let Some((script, span)) = work.script.take() {
                (self.config.executing)(Some(position(batch, span.start, &work.execution)));
                match self.continue_script(script, is_last, store, events) {
                    Ok(output) => work.replace(span, &output, batch, store)?,
                    Err(script) => {
                        if !self.scripts.has_paused() {
                            self.script_has_paused(&script, &command_at(batch, span.clone())?);
                        }
                        work.script = Some((*script, span));
                        return Ok(false);
                    }
                }
            }
            let config = &self.config;
            let fatal = &self.head.fatal;
            let mut hooks = HeadHooks { config, fatal, batch, position: Position::default() };
            match work.execution.run(store, batch.operations, events, &mut hooks)? {
                Some(intercepted) => self.begin_script(work, intercepted, batch, store)?,
                None => return Ok(true),
            }
        }
    }

    fn begin_script(
        &mut self,
        work: &mut Work,
        Intercepted { span, command, args, refusal }: Intercepted<'_>,
        batch: &Batch<'_>,
        store: &mut Store,
    ) -> Result<(), Malformed> {
        let used = work.logged.len() + batch.operations.len() - work.copied;
        let limits = self.script_limits();
        let room = limits.effects_bytes.saturating_sub(work.logged.len());
        let effects_bytes = room.min(OPERATIONS_BYTES_MAX.saturating_sub(used));
        let reply_bytes = limits.reply_bytes.min(work.execution.room_in_transaction());
        let limits = ScriptLimits { effects_bytes, reply_bytes, ..limits };
        let caller = work.execution.caller();
        let protocol = work.execution.protocol();
        let engine = &mut self.scripts.engine;
        let seed = self.random.next_u64();
        let started = match refusal {
            Some(error) => Err(error),
            None => store
                .keyspace()
                .start_script(engine, &caller, command, &args, protocol, seed, limits),
        };
        match started {
            Ok(script) => work.script = Some((script, span)),
            Err(error) => {
                let mut reply = Reply::default();
                reply.error(&error);
                let output =
                    ScriptOutput { reply: reply.bytes, effects: Vec::new(), is_stopped: false };
                work.replace(span, &output, batch, store)?;
            }
        }
        Ok(())
    }

    /// Runs a slice of a script, or stops it. Returns the script if it has paused.
    fn continue_script(
        &mut self,
        mut script: RunningScript,
        is_last: bool,
        store: &mut Store,
        events: &mut Vec<Event>,
    ) -> Result<ScriptOutput, Box<RunningScript>> {
        let stop = self.reason_to_stop();
        let mut slice = self.script_slice();
        let engine = &mut self.scripts.engine;
        let keyspace = store.keyspace_mut();
        let output = match stop.as_deref().or(is_last.then_some(NOT_HEAD)) {
            Some(error) => script.stop(engine, Some((keyspace, events)), error),
            None => match script.resume(engine, keyspace, events, &mut slice) {
                Some(output) => output,
                None => return Err(Box::new(script)),
            },
        };
        self.script_has_ended();
        Ok(output)
    }
}

/// The command of the operation at `span`.
fn command_at<'a>(batch: &Batch<'a>, span: Range<usize>) -> Result<Vec<&'a [u8]>, Malformed> {
    let mut input = WireReader::from_slice(&batch.operations[span]);
    let mut args = Vec::new();
    if Operation::decode(&mut input, &mut args)? == Operation::Tagged {
        args.drain(..2);
    }
    Ok(args)
}

/// Replaces the empty stamp of a proposal.
fn stamped(proposal: &Proposal, stamp: Stamp) -> Proposal {
    Proposal::encode(proposal.origin(), proposal.id(), |out: &mut WireWriter| {
        stamp.encode(out);
        out.raw(&proposal.command()[Stamp::BYTES..]);
    })
}
