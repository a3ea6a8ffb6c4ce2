//! Mappers, combiners and reducers. Each reads a source to its end and writes to a sink.

mod aggregate;
mod environment;
mod mappers;
mod pattern;
mod pipeline;
mod pipes;
mod process;
mod reducers;
mod stdin;
mod word_block;
mod words;

pub(crate) use environment::{INPUT_FILE, Role, variable_name};
pub(crate) use pattern::Pattern;
pub(crate) use pipeline::hides_failures;
pub(crate) use pipes::GREETING;

use crate::context::Context;
use crate::error::Result;
use crate::job::{Builtin, Step};
use crate::record::{Sink, Source, each};

pub(crate) fn run(
    context: &Context<'_>,
    step: &Step,
    role: Role,
    input: &mut dyn Source,
    out: &mut dyn Sink,
) -> Result<()> {
    match step {
        Step::Builtin(builtin) => run_builtin(context, builtin, input, out),
        Step::Command(command) => pipes::run_command(context, command, role, input, out),
        Step::Program(name) => pipes::run_program(context, name, role, input, out),
    }
}

fn run_builtin(
    context: &Context<'_>,
    builtin: &Builtin,
    input: &mut dyn Source,
    out: &mut dyn Sink,
) -> Result<()> {
    match builtin {
        Builtin::Lines => mappers::lines(context, None, input, out),
        Builtin::Grep(pattern) => mappers::lines(context, Some(pattern), input, out),
        Builtin::Words(field) => mappers::words(context, *field, input, out),
        Builtin::Postings => mappers::postings(context, input, out),
        Builtin::Identity => each(input, |key, value| out.put(key, value)),
        Builtin::Sum => reducers::sums(input, |key, sum| reducers::put_number(out, key, sum)),
        Builtin::Top(limit) => reducers::top(*limit, input, out),
        Builtin::Index => reducers::index(input, out),
        Builtin::Aggregate => aggregate::run(input, out),
    }
}
