//! `MULTI`, `EXEC` and `WATCH`. Commands are queued here, and go through the log as one operation.
//! Watches are replicated, so that every replica reaches the same decision at `EXEC`.

use quorate_keyspace::{Args, Command, Route};

use super::connection::{OwnedArgs, Wait, borrow, own};
use super::executor::{Stop, Turn};
use super::local::Handled;
use super::pipeline::Pending;
use super::staging::Sizes;
use crate::entry::Operation;
use crate::store::{Ending, Gap};

/// An upper bound on the encoding overhead of one argument in the log.
const ARG_OVERHEAD_BYTES: usize = 12;

#[derive(Default)]
pub(super) struct Transaction {
    pub(super) commands: Vec<(&'static Command, OwnedArgs)>,
    pub(super) bytes: usize,
    /// The part of `bytes` that cannot be sent in pieces.
    unstaged_bytes: usize,
    /// A command was rejected, so `EXEC` will fail.
    pub(super) is_aborted: bool,
}

impl Transaction {
    pub(super) fn new(is_aborted: bool) -> Self {
        Self { is_aborted, ..Self::default() }
    }

    pub(super) fn push(&mut self, sizes: Sizes, command: &'static Command, args: Args<'_>) {
        self.bytes += Self::bytes_of(args);
        self.unstaged_bytes += sizes.unstaged_bytes(command, args);
        self.commands.push((command, own(args)));
    }

    pub(super) fn bytes_of(args: Args<'_>) -> usize {
        args.iter().map(|arg| ARG_OVERHEAD_BYTES + arg.len()).sum()
    }
}

impl Turn<'_> {
    pub(super) fn queues(&self, command: &Command) -> bool {
        self.connection.transaction.is_some()
            && !matches!(command.name, "exec" | "discard" | "multi" | "watch" | "quit" | "reset")
    }

    pub(super) fn enqueue(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
    ) -> Result<(), Stop> {
        let keyspace = self.store.keyspace();
        // `AUTH` and `HELLO` are rejected too, because the user and the protocol version cannot
        // change within a transaction.
        if !command.allows_multi() || matches!(command.name, "auth" | "hello") {
            return Err("ERR Command not allowed inside a transaction".into());
        }
        if command.denies_oom() && keyspace.is_out_of_memory() {
            return Err("OOM command not allowed when used memory > 'maxmemory'.".into());
        }
        let sizes = self.server.sizes();
        let limit = self.server.request_bytes_max();
        let transaction = self.connection.transaction.get_or_insert_default();
        let limit = limit.max(sizes.entry);
        if transaction.bytes + Transaction::bytes_of(args) > limit {
            return Err(format!("ERR a transaction is limited to {limit} bytes").into());
        }
        if transaction.unstaged_bytes + sizes.unstaged_bytes(command, args) > sizes.entry {
            return Err(sizes.refusal());
        }
        transaction.push(sizes, command, args);
        self.connection.reply.status("QUEUED");
        Ok(())
    }

    /// Succeeds once `EXEC` can be proposed in one entry.
    pub(super) fn require_transaction_staged(&mut self) -> Result<(), Stop> {
        let is_large =
            |it: &mut Transaction| it.bytes > self.server.sizes().entry && !it.is_aborted;
        let Some(transaction) = self.connection.transaction.take_if(is_large) else {
            return Ok(());
        };
        let commands = transaction.commands.iter().map(|(command, args)| (*command, borrow(args)));
        let result = self.require_staged(&Vec::from_iter(commands));
        self.connection.transaction = Some(transaction);
        result
    }

    /// Handles a rejected command. Returns true if the rejection ended a transaction, in which case
    /// the reply has already been written.
    pub(super) fn abort_transaction(&mut self, command: Option<&Command>, error: &str) -> bool {
        let Some(transaction) = &mut self.connection.transaction else { return false };
        transaction.is_aborted = true;
        let is_exec = command.is_some_and(|command| command.name == "exec");
        if is_exec {
            self.end_transaction();
            self.connection
                .reply
                .error(&format!("EXECABORT Transaction discarded because of: {error}"));
        }
        is_exec
    }

    pub(super) fn multi(&mut self) -> Handled {
        if self.connection.transaction.is_some() {
            return Err("ERR MULTI calls can not be nested".into());
        }
        self.connection.transaction = Some(Transaction::default());
        self.ok()
    }

    pub(super) fn discard(&mut self) -> Handled {
        self.connection.transaction.as_ref().ok_or("ERR DISCARD without MULTI")?;
        self.end_transaction();
        self.ok()
    }

    pub(super) fn exec(&mut self) -> Handled {
        let transaction = self.connection.transaction.take().ok_or("ERR EXEC without MULTI")?;
        if transaction.is_aborted {
            self.end_transaction();
            return Err("EXECABORT Transaction discarded because of previous errors.".into());
        }
        self.check_transaction_slots(&transaction).inspect_err(|_| self.end_transaction())?;
        if self.connection.relay.as_ref().is_some_and(|relay| relay.has_lost_watch) {
            self.end_transaction();
            self.connection.reply.null_array();
            return Ok(());
        }
        self.note_exec();
        // Keep the arguments only for commands that the connection layer runs.
        let kept = transaction.commands.iter().map(|(command, args)| match command.route {
            Route::Connection => (*command, args.clone()),
            _ => (*command, Vec::new()),
        });
        let sizes = self.server.sizes();
        let mut offset = 0;
        let batch = self.server.pipeline.add(self.connection, Pending::Transaction(kept.collect()));
        batch.push(Operation::Multi, &[]);
        let commands =
            || transaction.commands.iter().map(|(command, args)| (*command, borrow(args)));
        for (command, args) in commands() {
            match transaction.bytes > sizes.entry {
                true => sizes.push(batch, command, &args, &mut offset),
                false => batch.push_command(command, &args),
            }
        }
        batch.push(Operation::Exec, &[]);
        self.release_stage();
        commands().for_each(|(command, args)| self.track_when_applied(command, &args));
        if !self.server.monitors.is_empty() {
            commands().for_each(|(command, args)| self.feed_monitors(command, &args));
        }
        // Later commands must wait for the result, because the transaction may select a different
        // database.
        self.connection.is_watching = false;
        self.connection.wait = Wait::Results;
        Ok(())
    }

    /// Sends the reply to `EXEC`. Connection-level commands run now, and their results are inserted
    /// at the right positions in that reply.
    pub(super) fn finish_transaction(
        &mut self,
        commands: &[(&'static Command, OwnedArgs)],
        reply: &[u8],
        ending: Ending,
    ) {
        let mut sent = 0;
        if let Ending::Transaction { db, gaps } = ending {
            self.connection.db = db;
            for Gap { position, offset } in gaps {
                self.connection.reply.bytes.extend_from_slice(&reply[sent..offset]);
                sent = offset;
                let (command, args) = &commands[position];
                self.answer_local(command, &borrow(args));
            }
            commands
                .iter()
                .for_each(|(command, _)| self.server.statistics.count_call(command, 0, b""));
        }
        self.connection.reply.bytes.extend_from_slice(&reply[sent..]);
    }

    pub(super) fn watch(&mut self, keys: Args<'_>) -> Handled {
        if self.connection.transaction.is_some() {
            return Err("ERR WATCH inside MULTI is not allowed".into());
        }
        self.require_room_for_listeners(keys)?;
        self.connection.is_watching = true;
        self.server
            .pipeline
            .add(self.connection, Pending::Confirmation)
            .push(Operation::Watch, keys);
        self.server.pipeline.count_listeners(keys.len());
        self.ok()
    }

    /// Discards the queued commands and unwatches all keys.
    pub(super) fn end_transaction(&mut self) {
        self.connection.transaction = None;
        self.release_stage();
        self.connection.relay.iter_mut().for_each(|relay| relay.has_lost_watch = false);
        if std::mem::take(&mut self.connection.is_watching) {
            self.server
                .pipeline
                .add(self.connection, Pending::Nothing)
                .push(Operation::Unwatch, &[]);
        }
    }
}
