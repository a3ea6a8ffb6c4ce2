//! Runs a script from the log against the keyspace.

use super::Job;
use crate::context::Context;
use crate::error::Result;
use crate::scripts::{Flags, Invocation, Permissions, Script, failed, may_call};
use crate::{Args, Caller, Event, Keyspace, Reply};

impl Invocation<'_> {
    /// Runs a script, or one function of a library.
    pub(crate) fn run(
        &self,
        context: &mut Context,
        script: &Script,
        function: Option<&str>,
        flags: Option<Flags>,
        reply: &mut Reply,
    ) -> Result {
        let mut session = Session {
            permissions: Permissions::admit(context.keyspace, self, flags)?,
            keyspace: context.keyspace,
            caller: Caller { may_block: false, ..context.caller },
            events: context.events,
        };
        let job = Job {
            source: script.source(),
            function,
            keys: self.keys,
            arguments: self.arguments,
            seed: session.keyspace.random.get_mut().next_u64(),
            steps_max: session.keyspace.settings.script_steps_max,
        };
        let mut engine = std::mem::take(&mut session.keyspace.scripts.engine);
        let result = engine.run(&job, &mut session, reply);
        session.keyspace.scripts.engine = engine;
        result.map_err(|failure| failed(failure, function.unwrap_or(&script.sha)))
    }
}

pub(super) struct Session<'a> {
    keyspace: &'a mut Keyspace,
    /// A copy of the caller, so that SELECT inside a script does not change the client's database.
    caller: Caller<'a>,
    events: &'a mut Vec<Event>,
    permissions: Permissions,
}

impl Session<'_> {
    /// Runs a command and appends exactly one reply.
    pub(super) fn call(&mut self, args: Args, reply: &mut Reply) {
        match self.permissions.permit(self.keyspace, self.caller.user, args) {
            Ok(command) => {
                self.keyspace.run(&mut self.caller, command, args, reply, self.events);
            }
            Err(refusal) => reply.error(&refusal),
        }
    }

    pub(super) fn may_call(&self, args: Args) -> Option<bool> {
        may_call(self.keyspace, self.caller.user, args)
    }
}
