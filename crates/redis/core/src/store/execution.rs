//! Runs the operations of one batch. Every replica runs them, but only the node that proposed the
//! batch uses the replies.

use quorate_contracts::{Malformed, NodeId, WireReader};
use quorate_keyspace::{
    Args, Block, Caller, ClientId, Command, Event, Keyspace, Outcome, Reply, Route, lookup,
};

use super::Store;
use crate::entry::{Batch, Operation, Origin, SUBSCRIPTIONS, Stamp};
use crate::request::integer;

/// Once a batch's replies reach this total size, any further large reply is replaced by an error.
const REPLY_BYTES_MAX: usize = 512 << 20;
const SMALL_REPLY_BYTES: usize = 1 << 10;
const PREFETCHED_KEYS: usize = 32;

const OUT_OF_MEMORY: &str = "EXECABORT Transaction discarded because of: \
    OOM command not allowed when used memory > 'maxmemory'.";

/// The results of a batch. Every operation except `Origin` has one result, and a transaction counts
/// as a single operation.
pub struct Results {
    /// All replies, concatenated.
    pub(crate) replies: Vec<u8>,
    /// The reply length and the outcome of each operation.
    pub(crate) endings: Vec<(usize, Ending)>,
    /// The users that the batch deleted. Every node closes their connections.
    pub(crate) deleted_users: Vec<Vec<u8>>,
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
}

/// A command of a transaction that the connection must run itself.
pub(crate) struct Gap {
    /// The command's position in the transaction.
    pub(crate) position: usize,
    /// The offset in the reply where its result belongs.
    pub(crate) offset: usize,
}

/// The context in which a command runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    MayBlock,
    Immediate,
    /// The command never blocks and ignores `maxmemory`, because a transaction must not stop
    /// halfway.
    InTransaction,
}

pub(super) struct Execution<'a> {
    store: &'a mut Store,
    events: &'a mut Vec<Event>,
    input: WireReader<'a>,
    node: NodeId,
    stamp: Stamp,
    origin: Origin<'a>,
    reply: Reply,
    deleted_users: Vec<Vec<u8>>,
}

impl<'a> Execution<'a> {
    pub(super) fn run(
        store: &'a mut Store,
        stamp: Stamp,
        batch: &Batch<'a>,
        events: &'a mut Vec<Event>,
    ) -> Result<Results, Malformed> {
        let stamp = Stamp { evicts: stamp.evicts || batch.touches_any, ..stamp };
        let (input, node) = (WireReader::from_slice(batch.operations), batch.node);
        let (origin, reply, deleted_users) = Default::default();
        Self { store, events, input, node, stamp, origin, reply, deleted_users }.run_all()
    }

    fn run_all(mut self) -> Result<Results, Malformed> {
        let (mut strings, mut endings) = (Vec::new(), Vec::new());
        let mut ahead = self.input.clone();
        while !self.input.is_empty() {
            if ahead.clone().rest().len() >= self.input.clone().rest().len() {
                self.prefetch(&mut ahead)?;
            }
            let operation = Operation::decode(&mut self.input, &mut strings)?;
            if let (Operation::Origin, [numbers, user]) = (operation, &strings[..]) {
                self.origin = Origin::decode(numbers, user)?;
                self.reply.protocol = self.origin.protocol;
                continue;
            }
            self.evict();
            let start = self.reply.bytes.len();
            let ending = self.run_operation(operation, &strings)?;
            endings.push((self.reply.bytes.len() - start, ending));
        }
        self.evict();
        Ok(Results { replies: self.reply.bytes, endings, deleted_users: self.deleted_users })
    }

    /// Prefetches the keys of the next operations. It guesses that each key is a command's first
    /// argument, in the selected database. A wrong guess only wastes a little time.
    fn prefetch(&self, ahead: &mut WireReader<'a>) -> Result<(), Malformed> {
        let (mut strings, mut keys) = (Vec::new(), Vec::with_capacity(PREFETCHED_KEYS));
        while keys.len() < PREFETCHED_KEYS && !ahead.is_empty() {
            if Operation::decode(ahead, &mut strings)? == Operation::Command {
                keys.extend(strings.get(1));
            }
        }
        if keys.len() > 1 {
            self.store.keyspace.prefetch(self.origin.db, &keys);
        }
        Ok(())
    }

    fn evict(&mut self) {
        if self.stamp.evicts {
            self.store.keyspace.evict(self.stamp.now_ms, self.events);
        }
    }

    fn client(&self) -> ClientId {
        ClientId { node: self.node.0, client: self.origin.client }
    }

    fn run_operation(
        &mut self,
        operation: Operation,
        strings: Args<'_>,
    ) -> Result<Ending, Malformed> {
        let (client, db, now_ms) = (self.client(), self.origin.db, self.stamp.now_ms);
        let keyspace = &mut self.store.keyspace;
        match (operation, strings) {
            (Operation::Command, args) => {
                return Ok(self.run_command(find(args)?, args, Mode::MayBlock));
            }
            (Operation::Multi, []) => return self.run_transaction(),
            (Operation::Tagged, [name, sequence, args @ ..]) => {
                self.run_tagged(name, sequence, args)?
            }
            (Operation::Touch, args) => _ = self.execute(find(args)?, args, Mode::Immediate),
            (Operation::Watch, keys) => {
                keys.iter().for_each(|key| keyspace.watch(client, db, key, now_ms));
            }
            (Operation::Unwatch, []) => _ = keyspace.unwatch(client, now_ms),
            (Operation::Subscribe | Operation::Unsubscribe, [[kind @ 0..3], name]) => {
                let delta = if operation == Operation::Subscribe { 1 } else { -1 };
                keyspace.subscribe(client.node, SUBSCRIPTIONS[usize::from(*kind)], name, delta);
            }
            _ => return Err(Malformed("an operation has the wrong arguments")),
        }
        Ok(Ending::Done)
    }

    /// Runs a command after rechecking the user's permissions, which may have changed since the
    /// node accepted the command.
    fn run_command(&mut self, command: &'static Command, args: Args<'_>, mode: Mode) -> Ending {
        if let Err(denied) = self.store.keyspace.users().check(self.origin.user, command, args) {
            self.reply.error(&denied);
            return Ending::Done;
        }
        self.execute(command, args, mode)
    }

    fn execute(&mut self, command: &'static Command, args: Args<'_>, mode: Mode) -> Ending {
        let Self { store, origin, reply, events, stamp, .. } = self;
        let mut caller = Caller {
            db: origin.db,
            user: origin.user,
            now_ms: stamp.now_ms,
            may_block: mode == Mode::MayBlock,
        };
        let start = reply.bytes.len();
        let run = if mode == Mode::InTransaction { Keyspace::run } else { Keyspace::execute };
        let outcome = run(&mut store.keyspace, &mut caller, command, args, reply, events);
        origin.db = caller.db;
        if command.name == "acl|deluser" && reply.bytes[start..].starts_with(b":") {
            self.deleted_users.extend(args[2..].iter().map(|name| name.to_vec()));
        }
        if start > REPLY_BYTES_MAX && reply.bytes.len() - start > SMALL_REPLY_BYTES {
            reply.bytes.truncate(start);
            reply.error("ERR the command has run, but the replies of this pipeline are too large");
        }
        match outcome {
            Outcome::Blocked(block) => Ending::Blocked(Box::new(block)),
            Outcome::Done | Outcome::NeedsLog => Ending::Done,
        }
    }

    fn run_transaction(&mut self) -> Result<Ending, Malformed> {
        let (mut commands, mut args) = (Vec::new(), Vec::new());
        while Operation::decode(&mut self.input, &mut args)? != Operation::Exec {
            commands.push((find(&args)?, std::mem::take(&mut args)));
        }
        let client = self.client();
        if self.store.keyspace.unwatch(client, self.stamp.now_ms) {
            self.reply.null_array();
            return Ok(Ending::Done);
        }
        if self.store.keyspace.is_out_of_memory() && commands.iter().any(|(it, _)| it.denies_oom())
        {
            self.reply.error(OUT_OF_MEMORY);
            return Ok(Ending::Done);
        }
        let (start, mut gaps) = (self.reply.bytes.len(), Vec::new());
        self.reply.array(commands.len());
        for (position, (command, args)) in commands.iter().enumerate() {
            if matches!(command.route, Route::Connection) && command.name != "select" {
                gaps.push(Gap { position, offset: self.reply.bytes.len() - start });
            } else {
                self.run_command(command, args, Mode::InTransaction);
            }
        }
        Ok(Ending::Transaction { db: self.origin.db, gaps })
    }

    fn run_tagged(
        &mut self,
        name: &[u8],
        sequence: &[u8],
        args: Args<'_>,
    ) -> Result<(), Malformed> {
        let sequence = integer(sequence).ok_or(Malformed("a sequence number is not a number"))?;
        // Client names are scoped to the user, so that no user can read another user's reply.
        let client = [self.origin.user.as_bytes(), name].join(&b' ');
        self.store.tags.expire(self.stamp.now_ms);
        if let Some(reply) = self.store.tags.answer(&client, sequence) {
            self.reply.bytes.extend_from_slice(reply);
            return Ok(());
        }
        let start = self.reply.bytes.len();
        self.run_command(find(args)?, args, Mode::Immediate);
        self.store.tags.remember(&client, sequence, self.stamp.now_ms, &self.reply.bytes[start..]);
        Ok(())
    }
}

/// Looks up a command from the log. A replica that does not recognize the command must stop,
/// because it would otherwise diverge from the node that proposed it.
fn find(args: Args<'_>) -> Result<&'static Command, Malformed> {
    lookup(args).map_err(|_| Malformed("a newer build logged a command that this one lacks"))
}
