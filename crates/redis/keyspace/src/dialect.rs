//! The version of Redis whose commands and replies the keyspace has.
//!
//! Logs hold commands, so a command must keep the result that it had when it was logged. A keyspace therefore
//! begins with the dialect of the oldest logs, and a log entry upgrades it. Any change to a result or a reply
//! must be conditional on the dialect.

use crate::command::flag::{INTERNAL, SINCE_7_4};
use crate::{Command, Keyspace};

/// A version of the commands and their replies. It is replicated, and never goes back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Dialect {
    /// The commands of Redis 7.2, with the replies of 7.0.
    #[default]
    Redis72,
    /// Redis 7.4, and some commands of later versions.
    Redis74,
    /// Like `Redis74`, and a function library can use Valkey's name `server` while it loads. This dialect
    /// also adds `REPLAY`.
    Valkey,
}

impl Dialect {
    /// The dialect of a cluster whose members all run this build.
    pub const NEWEST: Self = Self::Valkey;

    /// The version that clients are told. They use it to decide which commands to send.
    pub fn version(self) -> &'static str {
        match self {
            Self::Redis72 => "7.2.0",
            Self::Redis74 | Self::Valkey => "7.4.0",
        }
    }

    /// Whether the dialect has the command.
    pub fn has(self, command: &Command) -> bool {
        match self {
            Self::Redis72 => !command.has(SINCE_7_4 | INTERNAL),
            Self::Redis74 => !command.has(INTERNAL),
            Self::Valkey => true,
        }
    }

    /// Whether clients are told of the command, and may name it in an ACL rule.
    pub(crate) fn lists(self, command: &Command) -> bool {
        self.has(command) && !command.has(INTERNAL)
    }

    /// The error for a command that the dialect lacks.
    pub fn refusal(command: &Command) -> String {
        format!("ERR '{}' is available once all members run this version", command.name)
    }
}

impl Keyspace {
    /// The current dialect.
    pub fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// Switches a keyspace that is not replicated yet to the newest dialect.
    pub fn upgrade(&mut self) {
        self.upgrade_to(Dialect::NEWEST);
    }

    /// Switches to a newer dialect. Every replica must do so at the same place in the log.
    pub fn upgrade_to(&mut self, dialect: Dialect) {
        self.dialect = self.dialect.max(dialect);
    }

    pub(crate) fn speaks_7_4(&self) -> bool {
        self.dialect >= Dialect::Redis74
    }
}
