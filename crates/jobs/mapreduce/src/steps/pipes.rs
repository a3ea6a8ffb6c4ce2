//! The data formats of the pipes: lines for a streaming command, and length-prefixed records for a
//! Rust program.

use std::io::ErrorKind;

use super::environment::Role;
use super::process::Process;
use crate::context::Context;
use crate::definition::Parts;
use crate::error::{IoContext, Result};
use crate::fields::cut;
use crate::job::Command;
use crate::record::{self, Sink, Source};

/// The line that a Rust program prints before its records. It ends with the protocol version.
pub(crate) const GREETING: &str = "quorate-mapreduce 1";

pub(super) fn run_command(
    context: &Context<'_>,
    command: &Command,
    role: Role,
    input: &mut dyn Source,
    out: &mut dyn Sink,
) -> Result<()> {
    let Command { text, words, ignores_exit_code, .. } = command;
    let parts = match role {
        Role::Mapper if context.job.has_input_keys() => {
            context.options.map_input.unwrap_or(Parts::Both)
        }
        Role::Mapper => context.options.map_input.unwrap_or(Parts::Value),
        Role::Combiner | Role::Reducer => context.options.reduce_input.unwrap_or(Parts::Both),
    };
    let format = |key: &[u8], value: &[u8], batch: &mut Vec<u8>| {
        if parts == Parts::Both {
            batch.extend_from_slice(key);
            command.input_separator.bytes().for_each(|byte| batch.push(byte));
        }
        batch.extend_from_slice(if parts == Parts::Key { key } else { value });
        batch.push(b'\n');
    };
    let process = Process { context, role, text, words, ignores_exit_code: *ignores_exit_code };
    process.run(input, &format, &mut |mut stdout| {
        while let Some(line) = stdout.line().doing("read the output of", text)? {
            let (key, value) =
                cut(&stdout.bytes()[line], &command.output_separator, command.key_fields);
            out.put(key, value)?;
        }
        Ok(())
    })
}

pub(super) fn run_program(
    context: &Context<'_>,
    name: &str,
    role: Role,
    input: &mut dyn Source,
    out: &mut dyn Sink,
) -> Result<()> {
    let process =
        Process { context, role, text: name, words: &[name.to_owned()], ignores_exit_code: false };
    let mut is_complete = false;
    process.run(input, &record::encode, &mut |mut stdout| {
        // Log any lines before the greeting, because the program may print before it calls `main`.
        loop {
            match stdout.line().doing("read the output of", name)?.map(|line| &stdout.bytes()[line])
            {
                Some(line) if line == GREETING.as_bytes() => break,
                Some(line) => (context.host.log)(line),
                None => return Ok(()),
            }
        }
        loop {
            let span = match stdout.record() {
                // Ignore truncated output here, because the exit status gives a better error
                // message.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(()),
                span => span.doing("read the output of", name)?,
            };
            let Some((key, value)) = span.map(|span| span.of(stdout.bytes())) else { break };
            out.put(key, value)?;
        }
        is_complete = true;
        Ok(())
    })?;
    if is_complete {
        Ok(())
    } else {
        Err(process.failure("does not speak the protocol of `quorate_mapreduce::main`"))
    }
}
