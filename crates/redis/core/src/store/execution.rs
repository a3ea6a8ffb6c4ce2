//! Runs the operations of one batch. Every replica runs them, but only the node that proposed the
//! batch uses the replies.
//!
//! A batch of version 2 stops at each script, and continues when it is given the script's reply. The
//! head gets that reply by running the script, and the other replicas find it in the entry.

mod retired;
mod undoing;

use std::ops::Range;

use quorate_contracts::{Malformed, NodeId, WireFormat, WireReader};
use quorate_keyspace::{
    Args, Block, Caller, ClientId, Command, Event, Keyspace, Outcome, Reply, Route, lookup,
};

use super::{Claim, Fill, Phase, RelayStep, Store, stages};
use crate::entry::{Batch, Operation, Origin, SUBSCRIPTIONS, Stamp};
use crate::frames::Ticket;
use crate::mover::Answer;
use crate::request::integer;
use undoing::{Refusal, Savepoint};

/// In a batch of version 1, any large reply after this many bytes is replaced by an error.
const REPLY_BYTES_MAX: usize = 512 << 20;
const SMALL_REPLY_BYTES: usize = 1 << 10;
const PREFETCHED_KEYS: usize = 32;

const STAGES_FULL: &str = "OOM too many large requests are in progress";
const OUT_OF_MEMORY: &str = "EXECABORT Transaction discarded because of: \
    OOM command not allowed when used memory > 'maxmemory'.";

/// The results of a batch. Every operation has one result, except `Origin` and the step that announces
/// a relayed request. A transaction counts as a single operation.
#[derive(Default)]
pub struct Results {
    /// All replies, concatenated.
    pub(crate) replies: Vec<u8>,
    /// The reply length and the outcome of each operation.
    pub(crate) endings: Vec<(usize, Ending)>,
    /// The users that the batch deleted. Every node closes their connections.
    pub(crate) deleted_users: Vec<Vec<u8>>,
    /// Whether the batch may have changed a password.
    pub(crate) changes_users: bool,
    pub(crate) attempts: Vec<Attempt>,
}

/// An operation that shows whether its client is blocked.
pub(crate) struct Attempt {
    pub(crate) client: ClientId,
    pub(crate) db: usize,
    /// Its index in [`Results::endings`].
    pub(crate) result: usize,
}

pub(crate) enum Ending {
    Done,
    /// A blocking command found no data and has to wait.
    Blocked(Box<Block>),
    /// A transaction ran and left database `db` selected. Its connection-level commands have not
    /// run yet. `gaps` lists them.
    Transaction {
        db: usize,
        gaps: Vec<Gap>,
    },
    /// A relayed connection has been taken over. The reply answers its requests up to the offset
    /// `until`, of which the last had this ending.
    Resumed {
        until: u64,
        last: Box<Ending>,
    },
    /// The operation has not run, because its connection belongs to another replica or to none.
    Fenced,
}

/// A command of a transaction that the connection must run itself.
pub(crate) struct Gap {
    /// The command's position in the transaction.
    pub(crate) position: usize,
    /// The offset in the reply where its result belongs.
    pub(crate) offset: usize,
}

/// Callbacks that let the head observe and refuse operations.
pub(crate) trait ExecutionHooks {
    /// Whether the batch is not logged yet, so that its commands can still be undone.
    const MAY_UNDO: bool = false;

    /// Announces the operation at this offset.
    fn begin(&mut self, _offset: usize, _: &Execution) {}

    /// Returns an error if the operation's command must not run.
    fn refusal(&self, _: &Keyspace, _: &Command, _: Args<'_>) -> Option<&'static str> {
        None
    }
}

/// The other replicas use no hooks.
impl ExecutionHooks for () {}

/// A permitted command that the execution leaves to the head: a script, or one that it refuses.
pub(crate) struct Intercepted<'a> {
    /// The byte range of its operation in the batch.
    pub(crate) span: Range<usize>,
    pub(crate) command: &'static Command,
    pub(crate) args: Vec<&'a [u8]>,
    pub(crate) refusal: Option<String>,
}

/// A command in a batch.
#[derive(Clone, Copy)]
struct Call<'a> {
    /// The offset of its operation.
    offset: usize,
    command: &'static Command,
    args: Args<'a>,
    /// The locations of its long arguments, if they are on the stage instead of in `args`.
    staged_at: Option<&'a [u8]>,
}

/// What the execution does after a command.
enum Step {
    /// The command has ended.
    End(Ending),
    /// The head must run the script, or log this error in the command's place.
    Intercept(Option<String>),
    /// The transaction has been undone, and continues with the operation at this offset.
    Rewind(usize),
}

/// The progress of a batch.
pub(crate) struct Execution {
    node: NodeId,
    stamp: Stamp,
    /// The offset of the next operation.
    next: usize,
    /// The origin of the current operation. Its protocol is that of `reply`.
    client: u64,
    db: usize,
    user: String,
    transaction: Option<Transaction>,
    /// The client's name and the sequence number of the current command, if it is tagged.
    tag: Option<(Vec<u8>, Vec<u8>)>,
    /// The connection and the end of the current request, if it comes from a gateway.
    relayed: Option<(Ticket, u64)>,
    reply: Reply,
    /// Where the reply to the current operation or transaction begins.
    reply_start: usize,
    savepoint: Option<Savepoint>,
    results: Results,
}

#[derive(Default)]
struct Transaction {
    /// The position of the next command.
    position: usize,
    gaps: Vec<Gap>,
    refusal: Option<Refusal>,
}

impl Execution {
    pub(crate) fn new(stamp: Stamp, batch: &Batch<'_>) -> Self {
        Self {
            node: batch.node,
            stamp: Stamp { evicts: stamp.evicts || batch.touches_any, ..stamp },
            next: 0,
            client: 0,
            db: 0,
            user: String::new(),
            transaction: None,
            tag: None,
            relayed: None,
            reply: Reply::default(),
            reply_start: 0,
            savepoint: None,
            results: Results::default(),
        }
    }

    /// Runs a batch from the log.
    pub(super) fn replay(
        mut self,
        store: &mut Store,
        batch: &Batch<'_>,
        events: &mut Vec<Event>,
    ) -> Result<Results, Malformed> {
        // The head found a reason not to run such a script, so this replica has diverged. The
        // comparison of digests deals with that.
        while self.run(store, batch.operations, events, &mut ())?.is_some() {
            self.answer(store, b"-ERR this node's state differs from the head's\r\n")?;
        }
        Ok(self.into_results())
    }

    /// Runs operations until the batch ends or a command is intercepted.
    pub(crate) fn run<'a>(
        &mut self,
        store: &mut Store,
        operations: &'a [u8],
        events: &mut Vec<Event>,
        hooks: &mut impl ExecutionHooks,
    ) -> Result<Option<Intercepted<'a>>, Malformed> {
        let mut input = WireReader::from_slice(&operations[self.next..]);
        let mut strings = Vec::new();
        let offset = |input: &WireReader<'_>| operations.len() - input.clone().rest().len();
        let mut ahead = input.clone();
        while !input.is_empty() {
            // `run` is called again after each script. Only the first call prefetches, because later ones
            // would look at the same keys.
            if offset(&ahead) <= offset(&input) && self.next == 0 {
                self.prefetch(store, &mut ahead)?;
            }
            let start = offset(&input);
            let operation = Operation::decode(&mut input, &mut strings)?;
            if let (Operation::Origin, [numbers, user]) = (operation, &strings[..]) {
                self.set_origin(Origin::decode(numbers, user)?);
                store.keyspace.set_writer(self.client());
                continue;
            }
            if let (Operation::Relay, [step]) = (operation, &strings[..]) {
                let (claim, step) = <(Claim, RelayStep)>::from_slice(step)?;
                self.run_relay_step(store, claim, step, &mut input)?;
                continue;
            }
            hooks.begin(start, self);
            self.begin_operation(store, events);
            if store.phase() == Phase::Retired
                && self.hand_back(store, operation, &strings, &mut input)?
            {
                continue;
            }
            let mut args = &strings[..];
            let mut staged_at = None;
            match (operation, args) {
                (Operation::Command, _) => {}
                (Operation::Tagged, [name, sequence, command @ ..]) => {
                    if !self.begin_tagged(store, name, sequence)? {
                        continue;
                    }
                    args = command;
                }
                (Operation::Staged, [places, others @ ..]) => {
                    staged_at = Some(*places);
                    args = others;
                }
                (Operation::Multi, []) => {
                    self.begin_transaction(store, &mut input)?;
                    continue;
                }
                _ => {
                    self.run_operation(store, events, operation, args)?;
                    continue;
                }
            }
            let command = find(args)?;
            let call = Call { offset: start, command, args, staged_at };
            match self.run_command(store, events, hooks, call) {
                Step::End(ending) => self.end_operation(store, ending)?,
                Step::Rewind(to) => input = WireReader::from_slice(&operations[to..]),
                Step::Intercept(refusal) => {
                    self.release_savepoint(store);
                    self.next = offset(&input);
                    let span = start..self.next;
                    return Ok(Some(Intercepted { span, command, args: args.to_vec(), refusal }));
                }
            }
        }
        self.evict(store, events);
        Ok(None)
    }

    fn run_command<H: ExecutionHooks>(
        &mut self,
        store: &mut Store,
        events: &mut Vec<Event>,
        hooks: &H,
        call: Call<'_>,
    ) -> Step {
        let Call { command, args, staged_at, .. } = call;
        if command.is_blocking() {
            self.note_attempt();
        }
        if let Some(error) = self.refusal_of_rest() {
            return Step::Intercept(Some(error));
        }
        if staged_at.is_none() && !self.admit(store, command, args) {
            return Step::End(Ending::Done);
        }
        // The head's refusal of a staged command depends on none of its arguments.
        if let Some(error) = hooks.refusal(&store.keyspace, command, args) {
            return Step::Intercept(Some(error.into()));
        }
        if staged_at.is_none() && self.stamp.bounds.is_some() && command.runs_script() {
            return Step::Intercept(None);
        }
        if H::MAY_UNDO {
            self.prepare_undo(store, events, call);
        }
        let reply_at = self.reply.bytes.len();
        let ending = match staged_at {
            Some(places) => self.execute_staged(store, events, command, places, args),
            None => self.execute(store, events, command, args),
        };
        self.undo_at_limit(store, events, reply_at).unwrap_or(Step::End(ending))
    }

    /// Gives the intercepted command its reply.
    pub(crate) fn answer(&mut self, store: &mut Store, reply: &[u8]) -> Result<(), Malformed> {
        self.reply.bytes.extend_from_slice(reply);
        self.end_operation(store, Ending::Done)
    }

    /// Encodes the operation that takes the place of the intercepted command in the log.
    pub(crate) fn encode_effects(&self, reply: &[u8], effects: &[u8], out: &mut Vec<u8>) {
        match &self.tag {
            Some((name, sequence)) => {
                Operation::Effects.encode(&[reply, effects, name, sequence], out)
            }
            None => Operation::Effects.encode(&[reply, effects], out),
        }
    }

    /// Identifies the current command of a relayed request: its connection, the end of the request,
    /// and its position in a transaction.
    pub(crate) fn relayed(&self) -> Option<(Ticket, u64, usize)> {
        let position = self.transaction.as_ref().map_or(0, |it| it.position);
        self.relayed.map(|(ticket, end)| (ticket, end, position))
    }

    /// Whether the current operation is the batch's first, and not in a transaction.
    pub(crate) fn is_at_start(&self) -> bool {
        self.results.endings.is_empty() && self.transaction.is_none()
    }

    /// The context of the current command.
    pub(crate) fn caller(&self) -> Caller<'_> {
        Caller { db: self.db, user: &self.user, now_ms: self.stamp.now_ms, may_block: false }
    }

    pub(crate) fn protocol(&self) -> quorate_keyspace::Protocol {
        self.reply.protocol
    }

    pub(crate) fn into_results(self) -> Results {
        Results { replies: self.reply.bytes, ..self.results }
    }

    /// Prefetches the keys of the next operations. It guesses that each key is a command's first
    /// argument, in the selected database. A wrong guess only wastes a little time.
    fn prefetch(&self, store: &Store, ahead: &mut WireReader<'_>) -> Result<(), Malformed> {
        let mut strings = Vec::new();
        let mut keys = Vec::with_capacity(PREFETCHED_KEYS);
        while keys.len() < PREFETCHED_KEYS && !ahead.is_empty() {
            if Operation::decode(ahead, &mut strings)? == Operation::Command {
                keys.extend(strings.get(1));
            }
        }
        if keys.len() > 1 {
            store.keyspace.prefetch(self.db, &keys);
        }
        Ok(())
    }

    fn set_origin(&mut self, origin: Origin<'_>) {
        self.client = origin.client;
        self.db = origin.db;
        self.reply.protocol = origin.protocol;
        origin.user.clone_into(&mut self.user);
    }

    fn client(&self) -> ClientId {
        ClientId { node: self.node.0, client: self.client }
    }

    fn note_attempt(&mut self) {
        let client = self.client();
        let result = self.results.endings.len();
        self.results.attempts.push(Attempt { client, db: self.db, result });
    }

    fn evict(&self, store: &mut Store, events: &mut Vec<Event>) {
        if self.stamp.evicts && store.phase() == Phase::Serving {
            store.keyspace.evict(self.stamp.now_ms, events);
        }
    }

    /// A reply may have the size that the head allows, and all replies of a batch twice that size.
    fn begin_operation(&mut self, store: &mut Store, events: &mut Vec<Event>) {
        if self.transaction.is_some() {
            return;
        }
        self.evict(store, events);
        self.reply_start = self.reply.bytes.len();
        if let Some(bounds) = self.stamp.bounds {
            self.reply.limit =
                self.reply_start.min(bounds.reply_bytes).saturating_add(bounds.reply_bytes);
        }
    }

    fn end_operation(&mut self, store: &mut Store, ending: Ending) -> Result<(), Malformed> {
        if let Some(transaction) = &mut self.transaction {
            transaction.position += 1;
            return Ok(());
        }
        self.release_savepoint(store);
        let reply = &self.reply.bytes[self.reply_start..];
        if let Some((name, sequence)) = self.tag.take() {
            let (client, sequence) = self.tagged_as(&name, &sequence)?;
            store.tags.remember(&client, sequence, self.stamp.now_ms, reply);
        }
        if let Some((ticket, end)) = self.relayed.take() {
            store.receipts.remember(ticket, end, reply, &ending);
        }
        self.results.endings.push((reply.len(), ending));
        Ok(())
    }

    fn run_relay_step(
        &mut self,
        store: &mut Store,
        claim: Claim,
        step: RelayStep,
        input: &mut WireReader<'_>,
    ) -> Result<(), Malformed> {
        self.reply_start = self.reply.bytes.len();
        let ending = match step {
            RelayStep::Request(end) if store.receipts.admit(claim) => {
                self.relayed = Some((claim.ticket, end));
                return Ok(());
            }
            RelayStep::Request(_) => self.skip_request(store, input).map(|()| Ending::Fenced)?,
            _ => {
                let node = self.node;
                let now_ms = self.stamp.now_ms;
                store.receipts.run(claim, step, node, now_ms, &mut self.reply.bytes)
            }
        };
        self.end_operation(store, ending)
    }

    /// Skips a command or a whole transaction.
    fn skip_request(&self, store: &mut Store, input: &mut WireReader<'_>) -> Result<(), Malformed> {
        let strings = &mut Vec::new();
        if Operation::decode(input, strings)? == Operation::Multi {
            while Operation::decode(input, strings)? != Operation::Exec {}
            store.keyspace.unwatch(self.client(), self.stamp.now_ms);
        }
        Ok(())
    }

    /// Runs a write whose long arguments are on its node's stage.
    fn execute_staged(
        &mut self,
        store: &mut Store,
        events: &mut Vec<Event>,
        command: &'static Command,
        places: &[u8],
        others: Args<'_>,
    ) -> Ending {
        let stage = store.stages.get(self.node);
        match stages::assemble(&stage, places, others) {
            Some(args) if self.admit(store, command, &args) => {
                self.execute(store, events, command, &args);
            }
            Some(_) => {}
            None => self.reply.error(STAGES_FULL),
        }
        Ending::Done
    }

    /// Runs an operation that cannot be intercepted.
    fn run_operation(
        &mut self,
        store: &mut Store,
        events: &mut Vec<Event>,
        operation: Operation,
        strings: Args<'_>,
    ) -> Result<(), Malformed> {
        let client = self.client();
        let db = self.db;
        let now_ms = self.stamp.now_ms;
        let keyspace = &mut store.keyspace;
        let mut ending = Ending::Done;
        match (operation, strings) {
            (Operation::Exec, []) => {
                let transaction = self.transaction.take().ok_or(Malformed("EXEC without MULTI"))?;
                ending = Ending::Transaction { db, gaps: transaction.gaps };
            }
            (Operation::Effects, [reply, effects, tag @ ..]) => {
                if !effects.is_empty() {
                    keyspace.apply_effects(effects, now_ms, events)?;
                }
                self.reply.bytes.extend_from_slice(reply);
                if let [name, sequence] = tag {
                    store.tags.expire(now_ms);
                    self.tag = Some((name.to_vec(), sequence.to_vec()));
                }
            }
            (Operation::Stage, []) => store.stages.clear(self.node),
            (Operation::Stage, [range, piece]) => {
                let mut range = WireReader::from_slice(range);
                store.stages.add(self.node, range.u64()?, range.u64()?, piece);
            }
            (Operation::Fill, [fill]) => {
                let answer = store
                    .fill(&Fill::from_slice(fill)?)
                    .map_or_else(Answer::Failed, |()| Answer::Done);
                self.reply.bulk(&answer.to_bytes());
            }
            (Operation::CacheScript, [text]) => keyspace.cache_script(text),
            (Operation::Touch, args) => _ = self.execute(store, events, find(args)?, args),
            (Operation::Watch, keys) => {
                keys.iter().for_each(|key| keyspace.watch(client, db, key, now_ms));
            }
            (Operation::Unwatch, []) => {
                keyspace.unwatch(client, now_ms);
                self.note_attempt();
            }
            (Operation::Subscribe | Operation::Unsubscribe, [[kind @ 0..3], name]) => {
                let delta = if operation == Operation::Subscribe { 1 } else { -1 };
                keyspace.subscribe(client.node, SUBSCRIPTIONS[usize::from(*kind)], name, delta);
            }
            _ => return Err(Malformed("an operation has the wrong arguments")),
        }
        self.end_operation(store, ending)
    }

    /// Returns whether a command runs here. The user's permissions may have changed since the node
    /// accepted it.
    fn admit(&mut self, store: &Store, command: &'static Command, args: Args<'_>) -> bool {
        if let Some(Transaction { position, gaps, .. }) = &mut self.transaction
            && matches!(command.route, Route::Connection)
            && command.name != "select"
        {
            let offset = self.reply.bytes.len() - self.reply_start;
            gaps.push(Gap { position: *position, offset });
            return false;
        }
        let allowed = store.keyspace.users().check(&self.user, command, args);
        allowed.inspect_err(|denied| self.reply.error(denied)).is_ok()
    }

    /// In a transaction a command ignores `maxmemory`, because a transaction must not stop halfway.
    /// There, and with a tag, it never blocks.
    fn execute(
        &mut self,
        store: &mut Store,
        events: &mut Vec<Event>,
        command: &'static Command,
        args: Args<'_>,
    ) -> Ending {
        let Self { reply, stamp, results, .. } = self;
        let may_block = self.transaction.is_none() && self.tag.is_none();
        let mut caller = Caller { db: self.db, user: &self.user, now_ms: stamp.now_ms, may_block };
        let start = reply.bytes.len();
        let run = if self.transaction.is_some() { Keyspace::run } else { Keyspace::execute };
        let outcome = run(&mut store.keyspace, &mut caller, command, args, reply, events);
        self.db = caller.db;
        if command.is_admin() {
            results.changes_users = true;
            if command.name == "acl|deluser" && reply.bytes[start..].starts_with(b":") {
                results.deleted_users.extend(args[2..].iter().map(|name| name.to_vec()));
            }
        }
        let is_large = reply.bytes.len() - start > SMALL_REPLY_BYTES;
        if start > REPLY_BYTES_MAX && is_large && stamp.bounds.is_none() {
            reply.bytes.truncate(start);
            reply.error("ERR the command has run, but the replies of this pipeline are too large");
        }
        match outcome {
            Outcome::Blocked(block) => Ending::Blocked(Box::new(block)),
            Outcome::Done | Outcome::NeedsLog => Ending::Done,
        }
    }

    /// Begins a transaction, or answers it and skips its commands.
    fn begin_transaction(
        &mut self,
        store: &mut Store,
        input: &mut WireReader<'_>,
    ) -> Result<(), Malformed> {
        let mut after = input.clone();
        let mut args = Vec::new();
        let mut count = 0;
        let mut is_refused = false;
        let is_full = store.keyspace.is_out_of_memory();
        loop {
            match Operation::decode(&mut after, &mut args)? {
                Operation::Exec => break,
                Operation::Command if is_full => is_refused |= find(&args)?.denies_oom(),
                Operation::Staged if is_full => {
                    is_refused |= find(args.get(1..).unwrap_or_default())?.denies_oom();
                }
                _ => {}
            }
            count += 1;
        }
        if store.keyspace.unwatch(self.client(), self.stamp.now_ms) {
            self.reply.null_array();
        } else if is_refused {
            self.reply.error(OUT_OF_MEMORY);
        } else {
            self.reply.array(count);
            self.transaction = Some(Transaction::default());
            return Ok(());
        }
        *input = after;
        self.end_operation(store, Ending::Done)
    }

    /// Returns whether a tagged command must run. Otherwise it has been answered.
    fn begin_tagged(
        &mut self,
        store: &mut Store,
        name: &[u8],
        sequence: &[u8],
    ) -> Result<bool, Malformed> {
        let (client, number) = self.tagged_as(name, sequence)?;
        store.tags.expire(self.stamp.now_ms);
        let Some(reply) = store.tags.answer(&client, number) else {
            self.tag = Some((name.to_vec(), sequence.to_vec()));
            return Ok(true);
        };
        self.reply.bytes.extend_from_slice(reply);
        self.end_operation(store, Ending::Done).map(|()| false)
    }

    /// Client names are scoped to the user, so that no user can read another user's reply.
    fn tagged_as(&self, name: &[u8], sequence: &[u8]) -> Result<(Vec<u8>, i64), Malformed> {
        let sequence = integer(sequence).ok_or(Malformed("a sequence number is not a number"))?;
        Ok(([crate::Granted::name_of(&self.user).as_bytes(), name].join(&b' '), sequence))
    }
}

/// Looks up a command from the log. A replica that does not recognize the command must stop,
/// because it would otherwise diverge from the node that proposed it.
fn find(args: Args<'_>) -> Result<&'static Command, Malformed> {
    lookup(args).map_err(|_| Malformed("a newer build logged a command that this one lacks"))
}
