//! COMMAND DOCS, from which `redis-cli` and other consoles make their hints.
//!
//! Each line of `syntax.txt` has a command's name, its group, and its arguments:
//!
//! ```text
//! argument = name ["=" token] ":" type ["?"] ["*" | "+"] ["(" argument... ")"]
//! ```
//!
//! `?` marks an optional argument, `*` a repeatable one, and `+` one that repeats with its token.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Split;
use std::sync::LazyLock;

use super::introspection::top_level;
use crate::error::Result;
use crate::table::named;
use crate::view::View;
use crate::{Args, Command, Reply};

type Words<'a> = Peekable<Split<'a, char>>;

static SYNTAX: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    include_str!("syntax.txt").lines().filter_map(|line| line.split_once(' ')).collect()
});

pub(super) fn docs(view: View, args: Args, reply: &mut Reply) -> Result {
    let listed: Vec<_> = match args.len() {
        2 => top_level(view.keyspace.dialect).collect(),
        _ => args[2..].iter().filter_map(|name| named(name)).collect(),
    };
    describe_all(listed.into_iter(), reply);
    Ok(())
}

fn describe_all(commands: impl ExactSizeIterator<Item = &'static Command>, reply: &mut Reply) {
    reply.map(commands.len());
    for command in commands {
        if !reply.has_overflowed() {
            describe(command, reply.field(command.name));
        }
    }
}

fn describe(command: &Command, reply: &mut Reply) {
    let words = &mut SYNTAX.get(command.name).unwrap_or(&"server").split(' ').peekable();
    let group = words.next().unwrap_or_default();
    let has_arguments = words.peek().is_some();
    let has_subcommands = command.subcommands().len() > 0;
    reply.map(2 + usize::from(has_arguments) + usize::from(has_subcommands));
    let page = command.name.replace('|', "-");
    reply.field("summary").bulk(format!("See https://redis.io/commands/{page}").as_bytes());
    reply.field("group").bulk(group.as_bytes());
    if has_arguments {
        describe_arguments(words, reply.field("arguments"));
    }
    if has_subcommands {
        describe_all(command.subcommands(), reply.field("subcommands"));
    }
}

/// Describes the arguments up to a closing parenthesis or the end of the line.
fn describe_arguments(words: &mut Words, reply: &mut Reply) {
    let start = reply.bytes.len();
    let mut count = 0;
    while let Some((label, kind)) = words.next().and_then(|word| word.rsplit_once(':')) {
        let (name, token) = label.split_once('=').map_or((label, None), |it| (it.0, Some(it.1)));
        let marks = [("?", "optional"), ("*+", "multiple"), ("+", "multiple_token")];
        let flags = marks.iter().filter(|(marks, _)| marks.chars().any(|it| kind.contains(it)));
        let flags = Vec::from_iter(flags);
        let is_nested = words.next_if_eq(&"(").is_some();
        let extras = [token.is_some(), !flags.is_empty(), is_nested];
        reply.map(2 + extras.into_iter().map(usize::from).sum::<usize>());
        reply.field("name").bulk(name.as_bytes());
        reply.field("type").bulk(kind.trim_end_matches(['?', '*', '+']).as_bytes());
        token.into_iter().for_each(|token| reply.field("token").bulk(token.as_bytes()));
        if !flags.is_empty() {
            reply.field("flags").set(flags.len());
            flags.iter().for_each(|(_, flag)| reply.status(flag));
        }
        if is_nested {
            describe_arguments(words, reply.field("arguments"));
        }
        count += 1;
    }
    reply.insert_header(start, |reply| reply.array(count));
}
