//! A single invocation of `hadoop fs`. As in Hadoop, if an operation fails for one path, the
//! command reports the error and continues with the next path.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::str::FromStr;

use quorate_cli::failure::print_message;
use quorate_cli::terminal::printable;
use quorate_client::files::{Error, Files, Result, Status, resolve};

use crate::fs::session::{Session, invalid, missing};
use crate::fs::streams::is_broken_pipe;

/// The names of Hadoop's setting for the default file system, which applies to paths without a host.
pub(super) const DEFAULT_FILE_SYSTEM: [&str; 2] = ["fs.defaultFS", "fs.default.name"];

/// A parsed command line.
#[derive(Default)]
pub(super) struct Words {
    /// The flags and `-D` settings, keyed by name. Flag names include the leading dash.
    options: BTreeMap<String, String>,
    pub(super) operands: Vec<String>,
}

impl Words {
    /// Parses the generic options that precede the command name, and returns the remaining
    /// arguments.
    pub(super) fn take_generic<'a>(&mut self, mut words: &'a [String]) -> &'a [String] {
        loop {
            let (setting, rest) = match words {
                [flag, uri, rest @ ..] if flag == "-fs" => {
                    (Some(("fs.defaultFS", uri.as_str())), rest)
                }
                [flag, setting, rest @ ..] if flag == "-D" => (setting.split_once('='), rest),
                [flag, rest @ ..] if flag.starts_with("-D") => (flag[2..].split_once('='), rest),
                _ => return words,
            };
            self.options.extend(setting.map(|(key, value)| (key.to_owned(), value.to_owned())));
            words = rest;
        }
    }

    /// Parses flags and operands according to the command's usage string.
    pub(super) fn parse(
        &mut self,
        form: &str,
        words: &[String],
    ) -> std::result::Result<(), String> {
        let mut words = words.iter().cloned().peekable();
        let is_mode = |word: &str| form.contains("<mode>") && word != "-R" && word != "--";
        while let Some(flag) =
            words.next_if(|word| word.starts_with('-') && word != "-" && !is_mode(word))
        {
            let value = match flag.as_str() {
                "--" => break,
                _ if form.contains(&format!("[{flag}]")) => String::new(),
                _ if form.contains(&format!("[{flag}=")) => words.next().unwrap_or_default(),
                _ => return Err(format!("Illegal option {flag}")),
            };
            self.options.insert(flag, value);
        }
        self.operands = words.collect();
        let given = self.operands.len();
        let most = form.matches('<').count();
        let least = most - form.matches("[<").count();
        if given < least {
            return Err(format!("Not enough arguments: expected {least} but got {given}"));
        }
        if given > most && !form.contains("...") {
            return Err(format!("Too many arguments: expected {most} but got {given}"));
        }
        Ok(())
    }

    pub(super) fn default_file_system(&self) -> Option<&str> {
        DEFAULT_FILE_SYSTEM.iter().find_map(|name| self.value(name))
    }

    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }
}

/// A command with its arguments and its connection.
pub(super) struct Call {
    pub(super) name: &'static str,
    pub(super) session: Session,
    words: Words,
    has_failed: Cell<bool>,
}

impl Call {
    pub(super) fn new(name: &'static str, mut words: Words, session: Session) -> Self {
        if words.operands.is_empty() {
            words.operands.push(".".to_owned());
        }
        Self { name, session, words, has_failed: Cell::new(false) }
    }

    /// Runs the command and returns its exit code.
    pub(super) fn run(&self, command: fn(&Self) -> Result<()>) -> u8 {
        let done = command(self);
        self.session.problems.take().iter().for_each(|problem| self.report(problem));
        match done {
            Err(error) if !is_broken_pipe(&error) => self.report(&error),
            _ => {}
        }
        self.has_failed.get().into()
    }

    pub(super) fn files(&self) -> &Files {
        &self.session.files
    }

    /// Returns the operands, or the home directory if none were given.
    pub(super) fn operands(&self) -> &[String] {
        &self.words.operands
    }

    /// Returns the source operands and the destination. The destination defaults to the current
    /// directory.
    pub(super) fn route(&self) -> (&[String], &str) {
        match self.operands() {
            [sources @ .., to] if !sources.is_empty() => (sources, to),
            sources => (sources, "./"),
        }
    }

    pub(super) fn has(&self, flag: &str) -> bool {
        self.words.value(flag).is_some()
    }

    /// The value of a flag or of a `-D` setting.
    pub(super) fn option<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        self.words.value(name).map(|text| parsed(text, name)).transpose()
    }

    /// Marks the command as failed without printing a message.
    pub(super) fn fail(&self) {
        self.has_failed.set(true);
    }

    /// If the request was refused, prints the error and lets the command continue. Other errors are
    /// returned, because they would also affect the next path.
    pub(super) fn tolerate(&self, outcome: Result<()>) -> Result<()> {
        if let Err(error @ Error::Refused { .. }) = &outcome {
            self.report(error);
            return Ok(());
        }
        outcome
    }

    /// Expands each operand, and calls `act` with every matching file and the operand that matched
    /// it.
    pub(super) fn each(
        &self,
        operands: &[String],
        act: &dyn Fn(Status, &str) -> Result<()>,
    ) -> Result<()> {
        let may_be_missing = self.name.starts_with("rm") && self.has("-f");
        operands.iter().try_for_each(|operand| match self.session.matches(operand) {
            Ok(found) if found.is_empty() && !may_be_missing => {
                self.tolerate(Err(missing(operand)))
            }
            Ok(found) => found.into_iter().try_for_each(|entry| self.tolerate(act(entry, operand))),
            Err(error) => self.tolerate(Err(error)),
        })
    }

    /// Formats a path in the same style as the user's operand: as an absolute path, a relative path
    /// or a URI. Control characters are escaped.
    pub(super) fn shown(&self, entry: &Status, operand: &str) -> String {
        let path = &printable(&entry.path);
        if let Some((scheme, rest)) = operand.split_once("://") {
            return format!("{scheme}://{}{path}", rest.split('/').next().unwrap_or_default());
        }
        match path.strip_prefix(&resolve(".", self.files().user())) {
            Some("") if !operand.starts_with('/') => ".",
            Some(below) if !operand.starts_with('/') => below.strip_prefix('/').unwrap_or(path),
            _ => path,
        }
        .to_owned()
    }

    fn report(&self, error: &Error) {
        print_message(&format!("{}: {}", self.name, printable(error.to_string())));
        if let Error::Unreachable(_) = error {
            print_message("Start a cluster with `quorate up`, or name one in QUORATE_CLUSTER.");
        }
        self.fail();
    }
}

pub(super) fn parsed<T: FromStr>(text: &str, what: &str) -> Result<T> {
    text.parse().map_err(|_| invalid(text, &format!("Illegal value for {what}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usage_text_defines_the_arguments() {
        let put = "[-f] [-t=threads] <src> [<dst>]";
        for (form, line, expected) in [
            (put, "-Da=b -D c=d=e -t 4 - x", r#"{"-t": "4", "a": "b", "c": "d=e"} ["-", "x"]"#),
            (put, "-f -- -x", r#"{"-f": ""} ["-x"]"#),
            (put, "-x a", "Illegal option -x"),
            (put, "-t", "Not enough arguments: expected 1 but got 0"),
            (put, "a b c", "Too many arguments: expected 2 but got 3"),
            ("[-R] <mode> <path>...", "-R -w a b", r#"{"-R": ""} ["-w", "a", "b"]"#),
        ] {
            let line: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let mut words = Words::default();
            let rest = words.take_generic(&line);
            let error = words.parse(form, rest).err();
            assert_eq!(
                error.unwrap_or(format!("{:?} {:?}", words.options, words.operands)),
                expected
            );
        }
    }
}
