//! Exit codes and error messages. Each message states what failed, why it failed and what to do
//! next.

use std::fmt::{self, Display, Formatter};
use std::path::PathBuf;
use std::process::ExitCode;

use crate::terminal::{colours, harmless, shows_colours};

/// The exit codes, for `--help`.
pub const EXIT_CODES: &str = "Exit codes:
   0  success
   1  negative result: the request was refused, the cluster is unhealthy, or a check failed
   2  unknown outcome: a change may have taken effect, or a check reached its limit
  64  invalid command line
  65  invalid input data
  69  the cluster is unavailable, or a port is in use
  74  a file is damaged, or cannot be read or written
  78  invalid configuration";

/// The result of a command that ran to completion.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Done {
    /// The command succeeded, or the answer is yes.
    Yes,
    /// The answer is no, for example because the cluster is unhealthy or a property was violated.
    No,
    /// A limit was reached before the answer was known.
    Undecided,
}

/// Why a command failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// The server refused the request, and nothing changed.
    Refused,
    /// The request may have taken effect.
    Unknown,
    /// The command line is invalid.
    Usage,
    /// The input data is invalid.
    BadInput,
    /// No server answers, or a port is in use.
    Unreachable,
    /// Files cannot be read or written, or are damaged.
    Data,
    /// The configuration is wrong.
    Config,
}

impl Kind {
    /// The exit code. Codes of 64 and above follow `sysexits.h`.
    pub fn code(self) -> u8 {
        match self {
            Self::Refused => 1,
            Self::Unknown => 2,
            Self::Usage => 64,
            Self::BadInput => 65,
            Self::Unreachable => 69,
            Self::Data => 74,
            Self::Config => 78,
        }
    }
}

/// The error of a failed command.
#[derive(Clone, Debug)]
pub struct Failure {
    kind: Kind,
    what: String,
    cause: String,
    help: String,
    is_failed_login: bool,
}

impl Failure {
    /// Creates a failure. `what` is the action that failed, and is printed after "quorate: cannot".
    pub fn new(kind: Kind, what: impl Display, cause: impl Display, help: impl Display) -> Self {
        Self {
            kind,
            what: what.to_string(),
            cause: cause.to_string(),
            help: help.to_string(),
            is_failed_login: false,
        }
    }

    /// Records whether the cause is an authentication failure, on either side.
    pub(crate) fn with_failed_login(self, is_failed_login: bool) -> Self {
        Self { is_failed_login, ..self }
    }

    /// Whether the cause is an authentication failure, on either side.
    pub fn is_failed_login(&self) -> bool {
        self.is_failed_login
    }

    /// The kind of failure, which determines the exit code.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Why the command failed.
    pub fn cause(&self) -> &str {
        &self.cause
    }

    /// Prints the message to stderr and returns the exit code.
    pub fn report(&self) -> ExitCode {
        print_message(&format!("quorate: {self}"));
        ExitCode::from(self.kind.code())
    }
}

impl Display for Failure {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let Self { what, cause, help, .. } = self;
        let [what, cause, help] = [what, cause, help].map(|text| harmless(text, false));
        write!(out, "cannot {what}\n  cause: {cause}\n  help:  {help}")
    }
}

/// Prints a message to stderr, made [`harmless`]. Ignores a closed pipe.
pub fn print_message(text: &str) {
    use std::io::Write;
    let colours = text.contains('\x1b') && shows_colours(&std::io::stderr());
    let _ = writeln!(std::io::stderr(), "{}", harmless(text, colours));
}

/// Prints a result to stdout, made [`harmless`]. Ignores a closed pipe.
pub fn print_result(text: &str) {
    use std::io::Write;
    let _ = writeln!(std::io::stdout(), "{}", harmless(text, text.contains('\x1b') && colours()));
}

/// Paths for a JSON result. `json!` would panic on one that is not UTF-8.
pub fn json_paths(paths: &[PathBuf]) -> serde_json::Value {
    paths.iter().map(|path| path.to_string_lossy()).collect()
}

/// Prints a result to stdout, as JSON or as text.
pub fn print(as_json: bool, value: &serde_json::Value, text: &str) {
    if as_json { print_result(&value.to_string()) } else { print_result(text) }
}
