//! Walks all commands, and checks the conventions that their help follows.

use std::ffi::OsString;

use clap::{Arg, Command, CommandFactory, Parser};

use crate::Arguments;
use crate::help::{OVERVIEW, shows_flag, without_hidden_suggestions};

fn built() -> Command {
    let mut root = Arguments::command().disable_help_subcommand(true);
    root.build();
    root
}

/// A command, and all visible ones below it.
fn visible(command: &Command) -> Vec<&Command> {
    let below = command.get_subcommands().filter(|it| !it.is_hide_set()).flat_map(visible);
    std::iter::once(command).chain(below).collect()
}

/// A command's full name, such as `quorate node drain`.
fn path(command: &Command) -> &str {
    command.get_bin_name().unwrap_or("quorate")
}

/// The words of each call of `quorate` in the indented lines at the end of a command's help.
fn examples(command: &Command) -> Vec<Vec<String>> {
    let text = command.get_after_help().cloned();
    let text = text.unwrap_or_else(|| command.clone().render_help()).to_string();
    let lines = text.lines().filter_map(|line| line.strip_prefix("  ")?.split("  ").next());
    let calls = lines.filter_map(|line| match line.find("$(quorate ") {
        Some(at) => line[at + 2..].split(')').next(),
        None => Some(&line[line.find("quorate ")?..]),
    });
    let words = |call| {
        let words = shlex::Shlex::new(call);
        words.take_while(|word| !["|", ">", "<", "&&"].contains(&word.as_str())).collect()
    };
    calls.map(words).collect()
}

/// The examples that call the command itself, or one below it.
fn own_examples(command: &Command) -> Vec<Vec<String>> {
    let start: Vec<String> = path(command).split(' ').map(str::to_owned).collect();
    examples(command).into_iter().filter(|words| words.starts_with(&start)).collect()
}

#[test]
fn the_overview_fits_one_screen_and_lists_each_command_once() {
    let help = Arguments::command().render_long_help().to_string();
    assert!(help.lines().count() <= 24 && help.lines().all(|line| line.len() < 80), "{help}");
    let rows = OVERVIEW.lines().filter(|line| line.contains("  "));
    let cells = rows.filter_map(|row| row.split_once("  ")?.1.trim().split("  ").next());
    let mut listed: Vec<_> = cells.flat_map(|cell| cell.split(", ")).collect();
    let root = built();
    let commands = root.get_subcommands().filter(|it| !it.is_hide_set());
    let mut names: Vec<_> = commands.map(Command::get_name).collect();
    listed.sort_unstable();
    names.sort_unstable();
    assert_eq!(listed, names);
}

#[test]
fn every_command_has_an_example() {
    let root = built();
    let lacking = visible(&root).into_iter().filter(|command| own_examples(command).is_empty());
    assert_eq!(lacking.map(path).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn every_example_parses_and_uses_only_visible_names() {
    let root = built();
    let mut mistakes = Vec::new();
    for words in visible(&root).into_iter().flat_map(examples) {
        let line = words.join(" ");
        if let Err(error) = Arguments::try_parse_from(&words) {
            mistakes.push(format!("{line}: {error}"));
        }
        let mut command = &root;
        for word in words.iter().take_while(|word| *word != "--") {
            command = command.find_subcommand(word).unwrap_or(command);
            let passes_flags_on = command.get_positionals().any(Arg::is_trailing_var_arg_set);
            let is_flag = word.starts_with("--") && !passes_flags_on;
            if command.is_hide_set() || is_flag && !shows_flag(command, word) {
                mistakes.push(format!("{line}: {word} is hidden"));
            }
        }
    }
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
}

#[test]
fn the_cluster_flag_is_shown_where_it_is_accepted_and_has_no_visible_rival() {
    let root = built();
    for command in visible(&root).into_iter().filter(|it| !it.has_subcommands()) {
        let path = path(command);
        let mut calls = own_examples(command).into_iter().flat_map(Arguments::try_parse_from);
        let is_accepted = calls.any(|call| !call.verb.is_local());
        assert_eq!(shows_flag(command, "--cluster"), is_accepted, "{path}");
        let reaches_other_systems =
            matches!(path.split(' ').nth(1), Some("zk" | "kv" | "member" | "bench" | "verify"));
        assert!(reaches_other_systems || !shows_flag(command, "--servers"), "{path}");
    }
}

#[test]
fn every_duration_and_size_takes_units() {
    const QUANTITIES: [&str; 12] = [
        "timeout", "seconds", "ms", "days", "ttl", "wait", "interval", "lifetime", "duration",
        "size", "bytes", "memory",
    ];
    let root = built();
    for command in visible(&root) {
        for argument in command.get_arguments().filter(|it| it.get_action().takes_values()) {
            let name = argument.get_long().unwrap_or(argument.get_id().as_str());
            let place = format!("{}: {name}", path(command));
            let accepts = |text| {
                let value = Arg::new("value").value_parser(argument.get_value_parser().clone());
                Command::new("test").arg(value).try_get_matches_from(["test", text]).is_ok()
            };
            match argument.get_value_names().map(|names| names[0].as_str()) {
                Some("DURATION") => assert!(accepts("24h") && !accepts("1MiB"), "{place}"),
                Some("SIZE") => assert!(accepts("1MiB") && !accepts("24h"), "{place}"),
                _ => assert!(!QUANTITIES.contains(&name.rsplit('-').next().unwrap()), "{place}"),
            }
        }
    }
}

#[test]
fn a_typo_leads_only_to_visible_names() {
    for (line, name, is_suggested) in [
        ("quorate statsu", "'status'", true),
        ("quorate node drian", "'drain'", true),
        ("quorate status --clustr x", "'--cluster'", true),
        ("quorate mr-tsk", "mr-task", false),
        ("quorate redis-replic", "redis-replica", false),
        ("quorate backup schedule stepp", "'step'", false),
        ("quorate serve --die-wit 1", "--die-with", false),
    ] {
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let error = Arguments::command().try_get_matches_from(&words).unwrap_err();
        let text = without_hidden_suggestions(error, &words).to_string();
        assert_eq!(text.contains(name), is_suggested, "{line}: {text}");
    }
}
