//! FCALL and FUNCTION.

use std::sync::Arc;

use super::scripting::{invocation, is_flush_mode, kill};
use crate::args::{Keyword, Options, is, last_optional, shown};
use crate::command::Access::{Read, ReadUpdate};
use crate::command::flag::{DENY_OOM, NO_SCRIPT, READONLY, WRITE};
use crate::command::{Command, control, inspect};
use crate::context::Context;
use crate::error::Result;
use crate::lua::Deadline;
use crate::lua::deterministic::Engine;
use crate::rdb::payload;
use crate::scripts::{Invocation, Libraries, Library, NO_FUNCTION};
use crate::view::View;
use crate::{Args, Keyspace, Replayed, Reply, glob_matches};

pub(super) const COMMANDS: &[Command] = &[
    invocation("fcall", fcall, ReadUpdate),
    invocation("fcall_ro", fcall, Read).flags(READONLY),
    control("function|load", -3, load).flags(NO_SCRIPT | WRITE | DENY_OOM),
    control("function|restore", -3, restore).flags(NO_SCRIPT | WRITE | DENY_OOM),
    control("function|delete", 3, delete).flags(NO_SCRIPT | WRITE),
    control("function|flush", -2, flush).flags(NO_SCRIPT | WRITE),
    inspect("function|dump", 2, dump).flags(NO_SCRIPT),
    inspect("function|list", -2, list).flags(NO_SCRIPT),
    inspect("function|stats", 2, stats).flags(NO_SCRIPT),
    inspect("function|kill", 2, kill).flags(NO_SCRIPT),
];

fn fcall(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let found = context.keyspace.scripts.libraries.function(args[1]);
    let (library, function) = found.ok_or(NO_FUNCTION)?;
    let script = Arc::clone(&library.script);
    let name = function.name.clone();
    let flags = function.flags;
    Invocation::from_fcall(args)?.run(context, &script, Some(&name), Some(flags), reply)
}

fn load(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let options = &args[2..args.len() - 1];
    let text = args[args.len() - 1];
    if let Some(unknown) = options.iter().find(|option| !is(option, "replace")) {
        return Err(format!("ERR Unknown option given: {}", shown(unknown)).into());
    }
    let Keyspace { scripts, dialect, bounds, .. } = &mut *context.keyspace;
    let library = Library::load(text, &mut scripts.engine, *dialect, *bounds)?;
    let mut libraries = scripts.libraries.clone();
    if libraries.remove(&library.name) && options.is_empty() {
        return Err(format!("ERR Library '{}' already exists", library.name).into());
    }
    reply.bulk(library.name.as_bytes());
    libraries.insert(library)?;
    scripts.libraries.replace(libraries, *bounds)
}

fn restore(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let room = context.keyspace.scratch_room();
    let Keyspace { scripts, dialect, bounds, .. } = &mut *context.keyspace;
    let policy = Keyword::new(last_optional(args, 3)?.unwrap_or(b"append"));
    let mut libraries =
        match policy.as_str() {
            "append" | "replace" => scripts.libraries.clone(),
            "flush" => Libraries::default(),
            _ => return Err(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE."
                    .into(),
            ),
        };
    let texts = payload::to_libraries(args[2], room, *dialect)?;
    let restored = Library::load_all(&texts, &mut scripts.engine, *dialect, *bounds)?;
    if policy.as_str() == "replace" {
        for library in &restored {
            libraries.remove(&library.name);
        }
    }
    restored.into_iter().try_for_each(|library| libraries.insert(library))?;
    scripts.libraries.replace(libraries, *bounds)?;
    reply.ok();
    Ok(())
}

impl Keyspace {
    /// Refuses a command whose libraries take too long to load. Every replica loads them, also at
    /// each start, and the step budget alone does not bound the time. Other commands pass.
    pub fn try_libraries(
        &self,
        command: &Command,
        args: Args,
        stopwatch_us: fn() -> u64,
    ) -> Result<(), &'static str> {
        const LOAD_US_MAX: u64 = 2_000_000;
        let texts = match command.name {
            "function|load" => vec![args[args.len() - 1].to_vec()],
            "function|restore" => {
                let texts = payload::to_libraries(args[2], self.scratch_room(), self.dialect);
                texts.into_iter().flatten().map(|text| text.to_vec()).collect()
            }
            "replay" => return self.try_replayed_libraries(args[4], stopwatch_us),
            _ => return Ok(()),
        };
        let deadline = Deadline { stopwatch_us, at_us: stopwatch_us() + LOAD_US_MAX };
        // The command itself reports all other errors.
        _ = Library::load_all(&texts, &mut Engine::until(deadline), self.dialect, self.bounds);
        match deadline.has_passed() {
            true => Err("ERR Error registering functions: ERR FUNCTION LOAD timeout"),
            false => Ok(()),
        }
    }

    fn try_replayed_libraries(
        &self,
        batch: &[u8],
        stopwatch_us: fn() -> u64,
    ) -> Result<(), &'static str> {
        for write in Replayed::decode_all(batch).unwrap_or_default() {
            if write.args.first().is_some_and(|name| is(name, "function"))
                && let Ok(command) = write.command()
            {
                self.try_libraries(command, &write.args, stopwatch_us)?;
            }
        }
        Ok(())
    }
}

fn delete(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    if !context.keyspace.scripts.libraries.remove(&String::from_utf8_lossy(args[2])) {
        return Err("ERR Library not found".into());
    }
    reply.ok();
    Ok(())
}

fn flush(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    if !is_flush_mode(last_optional(args, 2)?) {
        return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into());
    }
    context.keyspace.scripts.libraries = Libraries::default();
    reply.ok();
    Ok(())
}

fn dump(view: View, _: Args, reply: &mut Reply) -> Result {
    reply.bulk(&payload::from_libraries(&view.keyspace.scripts.libraries));
    Ok(())
}

fn list(view: View, args: Args, reply: &mut Reply) -> Result {
    let mut options = Options::new(&args[2..]);
    let mut with_code = false;
    let mut pattern = None;
    while let Ok(option) = options.value() {
        match Keyword::new(option).as_str() {
            "withcode" if !with_code => with_code = true,
            "libraryname" if pattern.is_none() => {
                pattern =
                    Some(options.value().map_err(|_| "ERR library name argument was not given")?);
            }
            _ => return Err(format!("ERR Unknown argument {}", shown(option)).into()),
        }
    }
    let pattern = pattern.unwrap_or(b"*").to_ascii_lowercase();
    let mut libraries: Vec<_> = view.keyspace.scripts.libraries.iter().collect();
    libraries
        .retain(|library| glob_matches(&pattern, library.name.to_ascii_lowercase().as_bytes()));
    reply.array(libraries.len());
    libraries.iter().for_each(|library| describe(library, with_code, reply));
    Ok(())
}

fn describe(library: &Library, with_code: bool, reply: &mut Reply) {
    reply.map(3 + usize::from(with_code));
    reply.field("library_name").bulk(library.name.as_bytes());
    reply.field("engine").bulk(b"LUA");
    reply.field("functions").array(library.functions.len());
    for function in library.functions.values() {
        let flags = function.flags.names();
        reply.map(3);
        reply.field("name").bulk(function.name.as_bytes());
        reply.field("description").bulk_or_null(function.description.as_deref());
        reply.field("flags").set(flags.len());
        flags.iter().for_each(|flag| reply.status(flag));
    }
    if with_code {
        reply.field("library_code").bulk(&library.script.text);
    }
}

fn stats(view: View, _: Args, reply: &mut Reply) -> Result {
    view.keyspace.describe_functions(reply, Reply::null);
    Ok(())
}

impl Keyspace {
    /// Writes the reply to FUNCTION STATS. `running` writes the function that is running.
    pub fn describe_functions(&self, reply: &mut Reply, running: impl FnOnce(&mut Reply)) {
        let libraries = &self.scripts.libraries;
        reply.map(2);
        running(reply.field("running_script"));
        reply.field("engines").map(1);
        reply.field("LUA").map(2);
        reply.field("libraries_count").count(libraries.iter().len());
        reply.field("functions_count").count(libraries.function_count());
    }
}
