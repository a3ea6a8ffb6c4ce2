//! Tests that the commands, flags, flag values and exit codes of the last release still exist.
//! `tests/suite/up/compatibility.rs` does the same for configuration keys and HTTP responses.

use std::collections::BTreeSet;

use clap::{Arg, Command, CommandFactory};
use quorate_cli::failure::Kind;

use crate::Arguments;

#[path = "../tests/released/list.rs"]
mod list;

#[test]
fn released_subcommands_and_flags_are_stable() {
    let mut found = BTreeSet::new();
    let mut command = Arguments::command();
    // This propagates global flags to subcommands.
    command.build();
    add(&mut found, "quorate", &command);
    list::check("command-line.txt", found);
}

#[test]
fn released_exit_codes_are_stable() {
    let kinds = [
        ("refused", Kind::Refused),
        ("unknown whether it happened", Kind::Unknown),
        ("usage", Kind::Usage),
        ("bad input", Kind::BadInput),
        ("nobody answers", Kind::Unreachable),
        ("files", Kind::Data),
        ("configuration", Kind::Config),
    ];
    let help = Arguments::command().try_get_matches_from(["quorate", "help", "exit-codes"]);
    let help = help.unwrap_err().to_string();
    for (name, kind) in kinds {
        assert!(
            help.contains(&format!("\n{:4}  ", kind.code())),
            "the help lacks the code for: {name}"
        );
    }
    let line = |(name, kind): (&str, Kind)| format!("{:2} {name}", kind.code());
    list::check("exit-codes.txt", kinds.map(line).into());
}

/// Adds a command and its subcommands, with all argument names and possible values.
fn add(found: &mut BTreeSet<String>, verb: &str, command: &Command) {
    found.insert(verb.to_owned());
    for (place, arg) in (1..).zip(command.get_positionals()) {
        add_argument(found, &format!("{verb} <{place}>"), arg);
    }
    for arg in command.get_arguments() {
        let long = arg.get_long_and_visible_aliases().unwrap_or_default();
        let names = long.into_iter().chain(arg.get_all_aliases().unwrap_or_default());
        names.for_each(|name| add_argument(found, &format!("{verb} --{name}"), arg));
        let short = arg.get_short_and_visible_aliases().unwrap_or_default();
        found.extend(short.into_iter().map(|name| format!("{verb} -{name}")));
    }
    for below in command.get_subcommands() {
        for name in std::iter::once(below.get_name()).chain(below.get_all_aliases()) {
            add(found, &format!("{verb} {name}"), below);
        }
    }
}

fn add_argument(found: &mut BTreeSet<String>, name: &str, arg: &Arg) {
    if arg.get_action().takes_values() {
        let words = arg.get_possible_values().into_iter();
        found.extend(words.map(|word| format!("{name}={}", word.get_name())));
    }
    found.insert(name.to_owned());
}
