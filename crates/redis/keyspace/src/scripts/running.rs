//! A script between its start and its end: runs the commands that it calls, and keeps or undoes
//! their changes.

use std::sync::Arc;

use super::effects::{KeyEffect, Recorder};
use super::engine::text;
use super::permissions::{Permissions, may_call};
use super::{Script, ScriptEngine, ScriptLimits, failed};
use crate::command::Handler;
use crate::commands::database_index;
use crate::lua::Failure;
use crate::lua::sliced::{Answer, Request, Task, Worker};
use crate::notify::Class;
use crate::{Args, Caller, Command, Event, Keyspace, Protocol, Reply, Route};

/// A read deletes at most this many of the expired keys that it meets. Active expiry deletes the
/// others.
const EXPIRED_PER_READ_MAX: usize = 1000;

/// The hint that tells how to change the limits of a script.
const HINT: &str =
    "(it follows from memory_bytes in [budget.redis], or from a named instance's maxmemory)";

/// A script that has started. Resume it until it ends, or [stop](Self::stop) it. Dropping it
/// does not undo its writes.
pub struct RunningScript {
    /// `None` once the script has ended.
    worker: Option<Worker>,
    /// The answer that the worker receives when it resumes.
    answer: Answer,
    script: Arc<Script>,
    function: Option<String>,
    is_stored: bool,
    session: Session,
}

/// The result of a script.
#[derive(Debug)]
pub struct ScriptOutput {
    /// The encoded reply.
    pub reply: Vec<u8>,
    /// The input of [`Keyspace::apply_effects`]. It is empty if the script has changed nothing.
    pub effects: Vec<u8>,
    /// Whether the script was stopped and undone, by a limit or by a kill.
    pub is_stopped: bool,
}

/// How a script reaches the keyspace.
enum Access<'a> {
    Read(&'a Keyspace),
    Write(&'a mut Keyspace, &'a mut Vec<Event>),
}

impl Access<'_> {
    fn keyspace(&self) -> &Keyspace {
        match self {
            Self::Read(keyspace) => keyspace,
            Self::Write(keyspace, _) => keyspace,
        }
    }

    fn writable(&mut self) -> Option<(&mut Keyspace, &mut Vec<Event>)> {
        match self {
            Self::Read(_) => None,
            Self::Write(keyspace, events) => Some((keyspace, events)),
        }
    }
}

impl RunningScript {
    pub(super) fn compile(
        engine: &mut ScriptEngine,
        task: Task,
        session: Session,
        is_stored: bool,
    ) -> Result<Self, String> {
        let script = Arc::clone(&task.script);
        let function = task.function.clone();
        let mut running =
            Self { worker: None, answer: Answer::Continue, script, function, is_stored, session };
        running.worker = Some(compile(engine, task).map_err(|failure| running.describe(failure))?);
        Ok(running)
    }

    /// Runs until the script ends, or returns `None` when `should_pause` returns true. That is asked
    /// about every 1,000 instructions, after each `redis.call`, and inside long native loops.
    /// Until the script has ended, nothing else may change the keyspace or remove events.
    pub fn resume(
        &mut self,
        engine: &mut ScriptEngine,
        keyspace: &mut Keyspace,
        events: &mut Vec<Event>,
        should_pause: &mut dyn FnMut() -> bool,
    ) -> Option<ScriptOutput> {
        self.drive(engine, Access::Write(keyspace, events), should_pause)
    }

    /// Like [`resume`](Self::resume), for a [read-only](Keyspace::is_read_only_script) script on any
    /// replica. It changes nothing, so an expired key counts as missing and there are no effects.
    pub fn resume_read_only(
        &mut self,
        engine: &mut ScriptEngine,
        keyspace: &Keyspace,
        should_pause: &mut dyn FnMut() -> bool,
    ) -> Option<ScriptOutput> {
        self.session.permissions.may_write = false;
        self.drive(engine, Access::Read(keyspace), should_pause)
    }

    /// Ends a paused script, undoes its writes and removes its events. `pcall` cannot catch this.
    /// The reply is `error`, followed by the script's name. `keyspace` is `None` for a read-only
    /// run. The engine starts afresh, and so do the variables of function libraries.
    pub fn stop(
        mut self,
        engine: &mut ScriptEngine,
        keyspace: Option<(&mut Keyspace, &mut Vec<Event>)>,
        error: &str,
    ) -> ScriptOutput {
        engine.close();
        self.abort(keyspace, error)
    }

    /// Whether the script may have changed the keyspace so far.
    pub fn has_written(&self) -> bool {
        self.session.before.is_some()
    }

    /// Whether FCALL or FCALL_RO started the script.
    pub fn is_function(&self) -> bool {
        self.function.is_some()
    }

    /// The script's text, if it came with the command and was not in the cache.
    pub fn uncached_text(&self) -> Option<&[u8]> {
        (!self.is_stored).then_some(&self.script.text)
    }

    fn drive(
        &mut self,
        engine: &mut ScriptEngine,
        mut access: Access,
        should_pause: &mut dyn FnMut() -> bool,
    ) -> Option<ScriptOutput> {
        loop {
            let worker = self.worker.as_mut().expect("a script that has ended is not resumed");
            self.answer = match worker.answer(std::mem::replace(&mut self.answer, Answer::Continue))
            {
                Request::Compiled | Request::Pause => Answer::Continue,
                Request::MayCall(words) => Answer::Allowed(may_call(
                    access.keyspace(),
                    &self.session.user,
                    &words.to_args(),
                )),
                Request::Call(words, protocol) => {
                    match self.session.call(&mut access, &words.to_args(), protocol) {
                        Ok(reply) => Answer::Reply(reply),
                        Err(error) => return Some(self.abort(access.writable(), &error)),
                    }
                }
                Request::Ended(result) => return Some(self.end(engine, &mut access, result)),
            };
            if should_pause() {
                return None;
            }
        }
    }

    fn end(
        &mut self,
        engine: &mut ScriptEngine,
        access: &mut Access,
        result: Result<Vec<u8>, Failure>,
    ) -> ScriptOutput {
        self.worker.take().into_iter().for_each(|worker| engine.give_back(worker));
        let reply = match result {
            Ok(reply) => reply,
            Err(failure) if failure.is_stop() => {
                return self.abort(access.writable(), &self.session.stopped_by(&failure));
            }
            Err(failure) => error_reply(&self.describe(failure)),
        };
        match access.writable() {
            Some((keyspace, events)) => self.commit(keyspace, events, reply),
            None => ScriptOutput { reply, effects: Vec::new(), is_stopped: false },
        }
    }

    fn commit(
        &mut self,
        keyspace: &mut Keyspace,
        events: &mut Vec<Event>,
        reply: Vec<u8>,
    ) -> ScriptOutput {
        if !self.is_stored {
            self.session.recorder.record_script(&self.session.user, &self.script.text);
        }
        if let Err(error) = self.session.check_output(reply.len()) {
            return self.abort(Some((keyspace, events)), &error);
        }
        let limit = self.session.limits.reply_bytes;
        if reply.len() > limit {
            let cause =
                format!("its reply exceeded the {limit} bytes left of max_reply_bytes in [redis]");
            return self.abort(Some((keyspace, events)), &stopped(&cause));
        }
        if self.session.before.take().is_some() {
            keyspace.keep_changes();
        }
        if !self.is_stored {
            keyspace.scripts.insert(Arc::clone(&self.script), keyspace.bounds);
        }
        let effects = std::mem::take(&mut self.session.recorder.bytes);
        ScriptOutput { reply, effects, is_stopped: false }
    }

    fn abort(
        &mut self,
        keyspace: Option<(&mut Keyspace, &mut Vec<Event>)>,
        error: &str,
    ) -> ScriptOutput {
        self.worker = None;
        if let Some(((keyspace, events), before)) = keyspace.zip(self.session.before.take()) {
            keyspace.undo();
            events.truncate(before.events);
        }
        ScriptOutput {
            reply: error_reply(&self.named(error)),
            effects: Vec::new(),
            is_stopped: true,
        }
    }

    fn describe(&self, failure: Failure) -> String {
        if failure.is_stop() {
            return self.named(&self.session.stopped_by(&failure));
        }
        text(failed(failure, self.name()))
    }

    fn named(&self, error: &str) -> String {
        format!("{error} script: {}", self.name())
    }

    fn name(&self) -> &str {
        self.function.as_deref().unwrap_or(&self.script.sha)
    }
}

/// Returns a worker that has compiled the task and is about to run it.
fn compile(engine: &mut ScriptEngine, task: Task) -> Result<Worker, Failure> {
    let mut worker = engine.take_worker()?;
    let mut answer = Answer::Start(task);
    loop {
        match worker.answer(answer) {
            Request::Compiled => return Ok(worker),
            Request::Ended(result) => {
                engine.give_back(worker);
                return Err(result.err().unwrap_or(Failure::Interrupted));
            }
            _ => answer = Answer::Continue,
        }
    }
}

fn error_reply(text: &str) -> Vec<u8> {
    let mut reply = Reply::default();
    reply.error(text);
    reply.bytes
}

/// The error for a script that has exceeded a limit.
fn stopped(reason: &str) -> String {
    format!("ERR Script stopped and undone: {reason}.")
}

/// Runs the commands of one script.
pub(super) struct Session {
    user: String,
    /// SELECT inside a script does not change the client's database.
    db: usize,
    now_ms: i64,
    permissions: Permissions,
    limits: ScriptLimits,
    recorder: Recorder,
    /// Set when the keyspace starts to record changes for an undo.
    before: Option<InitialSizes>,
}

/// Sizes before the script's first change.
#[derive(Clone, Copy)]
struct InitialSizes {
    events: usize,
}

impl Session {
    pub(super) fn new(caller: &Caller, permissions: Permissions, task: &Task) -> Self {
        Self {
            user: caller.user.to_owned(),
            db: caller.db,
            now_ms: caller.now_ms,
            permissions,
            limits: task.limits,
            recorder: Recorder::new(task.seed),
            before: None,
        }
    }

    /// Returns the reply to a command, or the error with which the script must be stopped.
    fn call(
        &mut self,
        access: &mut Access,
        args: Args,
        protocol: Protocol,
    ) -> Result<Vec<u8>, String> {
        let mut reply = Reply::new(protocol);
        reply.limit = self.limits.reply_bytes;
        let recorded = self.recorder.bytes.len();
        match self.permissions.permit(access.keyspace(), &self.user, args) {
            Ok(command) => self.run(access, command, args, &mut reply),
            Err(refusal) => reply.error(&refusal),
        }
        if let Some(error) = reply.limit_error(0) {
            return Err(refused(&error));
        }
        if self.recorder.bytes.len() > recorded {
            self.check_output(0)?;
            self.check_undo(access.keyspace())?;
        }
        Ok(reply.bytes)
    }

    fn run(
        &mut self,
        access: &mut Access,
        command: &'static Command,
        args: Args,
        reply: &mut Reply,
    ) {
        match (command.handler, access) {
            // TOUCH has a read handler, but its purpose is to change its keys' access statistics.
            (Handler::Read(_), access @ Access::Read(_)) => self.read(access, command, args, reply),
            (Handler::Read(_), access) if command.route != Route::Write => {
                self.read(access, command, args, reply)
            }
            _ if command.name == "select" => match database_index(args[1]) {
                Ok(db) => {
                    self.db = db;
                    reply.ok();
                }
                Err(error) => reply.error(&text(error)),
            },
            (_, Access::Write(keyspace, events)) => {
                self.begin_undo(keyspace, events);
                let caller = &mut caller(&self.user, self.db, self.now_ms);
                self.recorder.run(keyspace, caller, command, args, reply, events);
            }
            // Only MEMORY PURGE gets here, and it may do nothing.
            (_, Access::Read(_)) => reply.ok(),
        }
    }

    fn read(
        &mut self,
        access: &mut Access,
        command: &'static Command,
        args: Args,
        reply: &mut Reply,
    ) {
        let reader = caller(&self.user, self.db, self.now_ms);
        let expired = access.keyspace().read_live_keys(&reader, command, args, reply);
        let Some((keyspace, events)) = access.writable() else { return };
        for (db, key) in expired.iter().take(EXPIRED_PER_READ_MAX) {
            self.affect_key(keyspace, events, *db, KeyEffect::Expired, key);
        }
        command.for_each_key(args, |key| {
            if let Some(effect) = self.effect_of_read(keyspace, command, key) {
                self.affect_key(keyspace, events, self.db, effect, key);
            }
        });
    }

    fn effect_of_read(
        &self,
        keyspace: &Keyspace,
        command: &Command,
        key: &[u8],
    ) -> Option<KeyEffect> {
        let is_live = || keyspace.databases[self.db].holds_live(key, self.now_ms);
        if keyspace.settings.notifications.includes(Class::Miss) && !is_live() {
            return Some(KeyEffect::Missed);
        }
        (command.touches_keys() && keyspace.wants_touch(self.db, key, self.now_ms))
            .then_some(KeyEffect::Touched)
    }

    fn affect_key(
        &mut self,
        keyspace: &mut Keyspace,
        events: &mut Vec<Event>,
        db: usize,
        effect: KeyEffect,
        key: &[u8],
    ) {
        self.begin_undo(keyspace, events);
        self.recorder.affect_key(
            keyspace,
            caller(&self.user, db, self.now_ms),
            effect,
            key,
            events,
        );
    }

    fn begin_undo(&mut self, keyspace: &mut Keyspace, events: &[Event]) {
        if self.before.is_none() {
            keyspace.begin_undo();
            self.before = Some(InitialSizes { events: events.len() });
        }
    }

    fn check_output(&self, reply_bytes: usize) -> Result<(), String> {
        if self.recorder.bytes.len() + reply_bytes > self.limits.effects_bytes {
            return Err(self.stopped_by(&Failure::OutputTooLarge));
        }
        Ok(())
    }

    fn check_undo(&self, keyspace: &Keyspace) -> Result<(), String> {
        let limit = self.limits.effects_bytes.saturating_mul(2).max(self.limits.heap_bytes);
        if keyspace.undo_extra_bytes() > limit {
            return Err(stopped(&format!(
                "the data that it replaced exceeded {limit} bytes {HINT}"
            )));
        }
        Ok(())
    }

    fn stopped_by(&self, failure: &Failure) -> String {
        let ScriptLimits { heap_bytes, effects_bytes, .. } = self.limits;
        stopped(&match failure {
            Failure::OutputTooLarge => {
                format!("its writes and its reply exceeded {effects_bytes} bytes {HINT}")
            }
            Failure::TooDeep => "it stayed on the edge of a stack overflow".to_owned(),
            _ => format!("its memory exceeded {heap_bytes} bytes {HINT}"),
        })
    }
}

fn caller(user: &str, db: usize, now_ms: i64) -> Caller<'_> {
    Caller { db, user, now_ms, may_block: false }
}

/// Turns a command's limit error into the script's error, with the same error code.
fn refused(error: &str) -> String {
    let (code, reason) = error.split_once(' ').unwrap_or(("ERR", error));
    format!("{code} Script stopped and undone: {reason}.")
}
