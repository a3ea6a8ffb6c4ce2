//! The command table, which indexes the commands of all families by name.

use std::sync::LazyLock;

use hashbrown::HashMap;

use crate::args::{Keyword, shown};
use crate::command::{Command, category, connection, flag, inspect};
use crate::commands::FAMILIES;
use crate::error::{Result, wrong_arity};
use crate::view::View;
use crate::{Args, Dialect, Reply};

/// The ACL categories implied by command flags.
const IMPLIED: [(u32, u32); 6] = [
    (flag::WRITE, category::WRITE),
    (flag::READONLY, category::READ),
    (flag::ADMIN, category::ADMIN | category::DANGEROUS),
    (flag::PUBSUB, category::PUBSUB),
    (flag::FAST, category::FAST),
    (flag::BLOCKING, category::BLOCKING),
];

static TABLE: LazyLock<Table> = LazyLock::new(Table::build);

#[derive(Default)]
struct Table {
    commands: Vec<Command>,
    /// The index of each top-level command, keyed by name.
    by_name: HashMap<&'static [u8], usize>,
    /// For each command, the short names and indexes of its subcommands.
    children: Vec<Vec<(&'static str, usize)>>,
}

impl Table {
    fn build() -> Self {
        let mut table = Self::default();
        for (category, rows) in FAMILIES {
            rows.iter().for_each(|row| table.add(row.categories(*category), *category));
        }
        table
    }

    fn add(&mut self, row: Command, family: u32) {
        let Some((container, name)) = row.name.split_once('|') else {
            self.by_name.insert(row.name.as_bytes(), self.commands.len());
            return self.push(row);
        };
        if !self.by_name.contains_key(container.as_bytes()) {
            self.add(connection(container, -2), family);
        }
        let siblings = &mut self.children[self.by_name[container.as_bytes()]];
        let is_first = siblings.is_empty();
        siblings.push((name, self.commands.len()));
        self.push(row);
        if is_first {
            self.add(
                inspect(format!("{container}|help").leak(), 2, help).categories(family),
                family,
            );
        }
    }

    fn push(&mut self, row: Command) {
        let speed = if row.has(flag::FAST) { 0 } else { category::SLOW };
        let implied = IMPLIED
            .iter()
            .filter(|(flag, _)| row.has(*flag))
            .fold(speed, |all, (_, more)| all | more);
        // As in Redis, `+@read` does not grant EVAL_RO.
        let excluded = if row.categories & category::SCRIPTING == 0 { 0 } else { category::READ };
        self.commands
            .push(Command { index: self.commands.len(), ..row.categories(implied & !excluded) });
        self.children.push(Vec::new());
    }
}

/// Every command and subcommand, in the order of [`Command::index`].
pub fn commands() -> impl Iterator<Item = &'static Command> {
    TABLE.commands.iter()
}

/// Finds the command or subcommand and checks the number of arguments. On failure, returns the same
/// error message as Redis.
pub fn lookup(args: Args) -> Result<&'static Command, String> {
    let command = resolve(args)?;
    if command.accepts(args.len()) { Ok(command) } else { Err(wrong_arity(command.name)) }
}

/// Like [`lookup`], without checking the number of arguments.
pub(crate) fn resolve(args: Args) -> Result<&'static Command, String> {
    let command =
        args.first().and_then(|name| top_level(name)).ok_or_else(|| unknown_command(args))?;
    match args.get(1) {
        Some(name) if command.subcommands().len() > 0 => {
            command.subcommand(name).ok_or_else(|| {
                format!(
                    "ERR unknown subcommand '{}'. Try {} HELP.",
                    shown(name),
                    command.name.to_uppercase()
                )
            })
        }
        _ => Ok(command),
    }
}

/// Like [`resolve`], but finds only the commands of a dialect.
pub(crate) fn resolve_in(dialect: Dialect, args: Args) -> Result<&'static Command, String> {
    resolve(args).and_then(|it| if dialect.lists(it) { Ok(it) } else { Err(unknown_command(args)) })
}

/// Looks up a name such as `get` or `config|get`, ignoring case.
pub(crate) fn named(name: &[u8]) -> Option<&'static Command> {
    let mut parts = name.splitn(2, |byte| *byte == b'|');
    let command = top_level(parts.next()?)?;
    parts.next().map_or(Some(command), |name| command.subcommand(name))
}

fn top_level(name: &[u8]) -> Option<&'static Command> {
    TABLE.by_name.get(Keyword::new(name).as_bytes()).map(|index| &TABLE.commands[*index])
}

fn unknown_command(args: Args) -> String {
    let mut quoted = String::new();
    for arg in args.iter().skip(1) {
        let room @ 1.. = 128_usize.saturating_sub(quoted.len()) else { break };
        quoted += &format!("'{}' ", shown(&arg[..arg.len().min(room)]));
    }
    let name = shown(args.first().copied().unwrap_or_default());
    format!("ERR unknown command '{name}', with args beginning with: {quoted}")
}

fn help(view: View, args: Args, reply: &mut Reply) -> Result {
    let container = resolve(&args[..1])?;
    let children = TABLE.children[container.index].iter();
    let known = children.filter(|(_, index)| view.keyspace.dialect.lists(&TABLE.commands[*index]));
    let mut names: Vec<_> = known.map(|(name, _)| name.to_uppercase()).collect();
    names.sort();
    reply.array(names.len() + 1);
    let container = container.name.to_uppercase();
    reply.status(&format!("{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"));
    names.iter().for_each(|name| reply.status(name));
    Ok(())
}

impl Command {
    pub(crate) fn accepts(&self, args: usize) -> bool {
        let arity = self.arity.unsigned_abs() as usize;
        args == arity || (self.arity < 0 && args > arity)
    }

    pub(crate) fn subcommands(&self) -> impl ExactSizeIterator<Item = &'static Self> {
        TABLE.children[self.index].iter().map(|(_, index)| &TABLE.commands[*index])
    }

    fn subcommand(&self, name: &[u8]) -> Option<&'static Self> {
        let (_, index) =
            TABLE.children[self.index].iter().find(|(known, _)| crate::args::is(name, known))?;
        Some(&TABLE.commands[*index])
    }
}
