//! `quorate completions` and `quorate man`: generate completion scripts and manual pages from the command definitions.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use clap::{Arg, Args, Command, CommandFactory};
use clap_complete::Shell;
use quorate_cli::failure::{Done, Failure, Kind, print_result};

use crate::Arguments;

/// Generate a shell completion script
#[derive(Args)]
#[command(after_help = "Examples:
  quorate completions bash > /etc/bash_completion.d/quorate
  quorate completions fish > ~/.config/fish/completions/quorate.fish")]
pub(crate) struct Completions {
    /// Shell to generate completions for
    #[arg(value_name = "SHELL")]
    shell: Shell,
}

/// Generate man pages for all commands
#[derive(Args)]
#[command(after_help = "Example:
  quorate man /usr/local/share/man/man1      then: man quorate-up")]
pub(crate) struct Man {
    /// Output directory (created if missing)
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

impl Completions {
    pub(crate) fn run(self) -> Result<Done, Failure> {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut completed_command(), "quorate", &mut script);
        // Ignore a closed pipe.
        let _ = io::stdout().write_all(&script);
        Ok(Done::Yes)
    }
}

/// The command definition without hidden commands and flags, which `clap_complete` would otherwise offer.
fn completed_command() -> Command {
    static WHOLE: LazyLock<Command> = LazyLock::new(|| {
        let mut command = Arguments::command();
        command.build();
        command
    });
    visible_part(&WHOLE).version(env!("CARGO_PKG_VERSION"))
}

/// Copies the visible part of a built command, because clap cannot remove anything from one.
fn visible_part(command: &'static Command) -> Command {
    Command::new(command.get_name())
        .about(command.get_about().cloned().unwrap_or_default())
        .visible_aliases(command.get_visible_aliases())
        .disable_help_flag(true)
        .disable_version_flag(true)
        .disable_help_subcommand(true)
        .args(command.get_arguments().filter(|it| !it.is_hide_set()).map(without_relations))
        .subcommands(command.get_subcommands().filter(|it| !it.is_hide_set()).map(visible_part))
}

/// Copies an argument without its conflicts and requirements, which may name hidden ones.
fn without_relations(argument: &'static Arg) -> Arg {
    let copy = Arg::new(argument.get_id())
        .short(argument.get_short())
        .long(argument.get_long())
        .help(argument.get_help().cloned().unwrap_or_default())
        .action(argument.get_action().clone());
    if !argument.get_action().takes_values() {
        return copy;
    }
    copy.value_parser(argument.get_value_parser().clone())
        .value_names(argument.get_value_names().unwrap_or_default())
        .num_args(argument.get_num_args().unwrap_or_default())
        .required(argument.is_required_set())
        .last(argument.is_last_set())
}

impl Man {
    pub(crate) fn run(self) -> Result<Done, Failure> {
        let written = std::fs::create_dir_all(&self.directory)
            .and_then(|()| write_pages(&self.directory))
            .map_err(|error| {
                let what = format!("write manual pages to {}", self.directory.display());
                Failure::new(Kind::Data, what, error, "choose a writable directory")
            })?;
        print_result(&format!("{written} pages in {}", self.directory.display()));
        Ok(Done::Yes)
    }
}

/// Writes a man page for each command, and returns the number of pages.
fn write_pages(directory: &Path) -> io::Result<usize> {
    let mut command = Arguments::command().disable_help_subcommand(true);
    command.build();
    write_page(directory, &command, "quorate")
}

/// Writes the pages of a command and its subcommands, with git-style names such as `quorate-log`.
fn write_page(directory: &Path, command: &Command, name: &str) -> io::Result<usize> {
    let page = clap_mangen::Man::new(command.clone().display_name(name.to_string()));
    page.render(&mut File::create(directory.join(format!("{name}.1")))?)?;
    let mut written = 1;
    for verb in command.get_subcommands().filter(|verb| !verb.is_hide_set()) {
        written += write_page(directory, verb, &format!("{name}-{}", verb.get_name()))?;
    }
    Ok(written)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HIDDEN: [&str; 3] = ["mr-task", "redis-replica", "die-with"];

    fn paths(command: &Command, name: &str) -> Vec<String> {
        let verbs = command.get_subcommands().filter(|verb| !verb.is_hide_set());
        let below = verbs.flat_map(|verb| paths(verb, &format!("{name}-{}", verb.get_name())));
        std::iter::once(name.to_string()).chain(below).collect()
    }

    #[test]
    fn every_subcommand_has_a_man_page() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path();
        let written = write_pages(directory).unwrap();
        let names = paths(&Arguments::command(), "quorate");
        assert_eq!(written, names.len());
        for name in names {
            let page = std::fs::read_to_string(directory.join(format!("{name}.1"))).unwrap();
            assert!(page.contains(".TH"), "{name}: {page}");
            assert!(page.contains(".SH SYNOPSIS"), "{name}: {page}");
            for hidden in HIDDEN {
                assert!(!page.replace("\\-", "-").contains(hidden), "{name}: {hidden}");
            }
        }
        let up = std::fs::read_to_string(directory.join("quorate-up.1")).unwrap();
        assert!(up.contains("Run a local cluster"), "{up}");
    }

    #[test]
    fn every_shell_completes_only_the_visible_commands() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish, Shell::Elvish, Shell::PowerShell] {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut completed_command(), "quorate", &mut script);
            let script = String::from_utf8(script).unwrap();
            for verb in Arguments::command().get_subcommands().filter(|it| !it.is_hide_set()) {
                assert!(script.contains(verb.get_name()), "{shell}: {}", verb.get_name());
            }
            for hidden in HIDDEN {
                assert!(!script.contains(hidden), "{shell}: {hidden}");
            }
        }
    }
}
