//! The rules that determine which commands a selector allows. They start with `+@all` or `-@all`,
//! followed by exceptions. The last matching rule wins.

use super::{Applied, SYNTAX};
use crate::args::is;
use crate::command::category;
use crate::table::named;
use crate::{Args, Command};

const UNKNOWN: &str = "Unknown command or category name in ACL";

#[derive(Clone, Default)]
pub(super) struct CommandRules {
    allows_all: bool,
    exceptions: Vec<Rule>,
}

#[derive(Clone)]
struct Rule {
    allows: bool,
    /// The text after the `+` or `-`, in lower case.
    name: String,
    target: Target,
}

#[derive(Clone, Copy, PartialEq)]
enum Target {
    Category(u32),
    /// A command with its subcommands, or one subcommand.
    Command,
    /// A command with a certain first argument, such as `select|0`.
    FirstArgument,
}

impl CommandRules {
    pub(super) fn all(allows_all: bool) -> Self {
        Self { allows_all, exceptions: Vec::new() }
    }

    pub(super) fn allows(&self, command: &Command, args: Args) -> bool {
        self.exceptions
            .iter()
            .rfind(|rule| rule.applies(command, args))
            .map_or(self.allows_all, |rule| rule.allows)
    }

    pub(super) fn add(&mut self, allows: bool, name: &[u8]) -> Applied {
        let name = str::from_utf8(name).map_err(|_| UNKNOWN)?.to_ascii_lowercase();
        let target = Target::parse(allows, &name)?;
        self.exceptions.retain(|rule| !is_within(&rule.name, &name));
        self.exceptions.push(Rule { allows, name, target });
        let redundant =
            self.exceptions.iter().take_while(|rule| rule.allows == self.allows_all).count();
        self.exceptions.drain(..redundant);
        Ok(())
    }

    pub(super) fn rules(&self) -> Vec<Vec<u8>> {
        let exceptions = self.exceptions.iter().map(|rule| (rule.allows, rule.name.as_str()));
        let rules = std::iter::once((self.allows_all, "@all")).chain(exceptions);
        rules
            .map(|(allows, name)| [if allows { b"+" } else { b"-" }, name.as_bytes()].concat())
            .collect()
    }
}

impl Rule {
    fn applies(&self, command: &Command, args: Args) -> bool {
        match self.target {
            Target::Category(bit) => command.categories & bit != 0,
            Target::Command => is_within(command.name, &self.name),
            Target::FirstArgument => self.name.split_once('|').is_some_and(|(name, first)| {
                name == command.name && args.get(1).is_some_and(|given| is(given, first))
            }),
        }
    }
}

impl Target {
    fn parse(allows: bool, name: &str) -> Applied<Self> {
        if let Some(category) = name.strip_prefix('@') {
            return category::named(category.as_bytes()).map(Self::Category).ok_or(UNKNOWN);
        }
        if named(name.as_bytes()).is_some() {
            return Ok(Self::Command);
        }
        if !allows {
            return Err(UNKNOWN);
        }
        let (command, argument) = name.rsplit_once('|').ok_or(UNKNOWN)?;
        match named(command.as_bytes()).ok_or(UNKNOWN)? {
            command if command.name.contains('|') => {
                Err("Allowing first-arg of a subcommand is not supported")
            }
            _ if argument.is_empty() => Err(SYNTAX),
            command if command.subcommands().len() > 0 => Err(UNKNOWN),
            _ => Ok(Self::FirstArgument),
        }
    }
}

/// Whether `name` is `outer` or one of its subcommands.
fn is_within(name: &str, outer: &str) -> bool {
    name.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
}
