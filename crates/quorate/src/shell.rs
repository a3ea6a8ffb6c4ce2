//! `quorate completions` and `quorate man`: generate completion scripts and manual pages from the command definitions.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Command, CommandFactory};
use clap_complete::Shell;
use quorate_cli::failure::{Done, Failure, Kind, tell};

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
        clap_complete::generate(self.shell, &mut Arguments::command(), "quorate", &mut script);
        // Ignore a closed pipe.
        let _ = io::stdout().write_all(&script);
        Ok(Done::Yes)
    }
}

impl Man {
    pub(crate) fn run(self) -> Result<Done, Failure> {
        let written = std::fs::create_dir_all(&self.directory)
            .and_then(|()| write_pages(&self.directory))
            .map_err(|error| {
                let what = format!("write manual pages to {}", self.directory.display());
                Failure::new(Kind::Data, what, error, "choose a writable directory")
            })?;
        tell(&format!("{written} pages in {}", self.directory.display()));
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

    fn paths(command: &Command, name: &str) -> Vec<String> {
        let verbs = command.get_subcommands().filter(|verb| !verb.is_hide_set());
        let below = verbs.flat_map(|verb| paths(verb, &format!("{name}-{}", verb.get_name())));
        std::iter::once(name.to_string()).chain(below).collect()
    }

    #[test]
    fn every_subcommand_has_a_man_page() {
        let name = format!("quorate-man-test-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&directory).unwrap();
        let written = write_pages(&directory).unwrap();
        let names = paths(&Arguments::command(), "quorate");
        assert_eq!(written, names.len());
        for name in names {
            let page = std::fs::read_to_string(directory.join(format!("{name}.1"))).unwrap();
            assert!(page.contains(".TH"), "{name}: {page}");
            assert!(page.contains(".SH SYNOPSIS"), "{name}: {page}");
        }
        let up = std::fs::read_to_string(directory.join("quorate-up.1")).unwrap();
        assert!(up.contains("Run a local cluster"), "{up}");
        std::fs::remove_dir_all(&directory).unwrap();
    }

    #[test]
    fn every_shell_completes_every_subcommand() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish, Shell::Elvish, Shell::PowerShell] {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Arguments::command(), "quorate", &mut script);
            let script = String::from_utf8(script).unwrap();
            for verb in Arguments::command().get_subcommands() {
                assert!(script.contains(verb.get_name()), "{shell}: {}", verb.get_name());
            }
        }
    }
}
