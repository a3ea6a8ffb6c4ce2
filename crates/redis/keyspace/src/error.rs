//! Handler errors, and the error messages that several command families share.

use std::borrow::Cow;

use crate::Block;

pub(crate) type Result<T = (), E = Error> = std::result::Result<T, E>;

/// When a handler returns an error, whatever it has written to the reply is discarded.
#[derive(Debug)]
pub(crate) enum Error {
    /// An error reply, starting with its code.
    Message(Cow<'static, str>),
    /// The command must wait for data.
    Blocked(Box<Block>),
}

impl Error {
    pub(crate) const SYNTAX: Self = Self::new("ERR syntax error");
    pub(crate) const WRONG_TYPE: Self =
        Self::new("WRONGTYPE Operation against a key holding the wrong kind of value");
    pub(crate) const NOT_INTEGER: Self = Self::new("ERR value is not an integer or out of range");
    pub(crate) const NOT_FLOAT: Self = Self::new("ERR value is not a valid float");
    pub(crate) const NOT_POSITIVE: Self = Self::new("ERR value is out of range, must be positive");
    pub(crate) const OUT_OF_RANGE: Self = Self::new("ERR value is out of range");
    pub(crate) const OVERFLOW: Self = Self::new("ERR increment or decrement would overflow");
    pub(crate) const NO_SUCH_KEY: Self = Self::new("ERR no such key");

    pub(crate) const fn new(text: &'static str) -> Self {
        Self::Message(Cow::Borrowed(text))
    }

    /// Returns the "wrong number of arguments" error for the command `name`.
    pub(crate) fn arity(name: &str) -> Self {
        wrong_arity(name).into()
    }
}

impl From<&'static str> for Error {
    fn from(text: &'static str) -> Self {
        Self::new(text)
    }
}

impl From<String> for Error {
    fn from(text: String) -> Self {
        Self::Message(Cow::Owned(text))
    }
}

pub(crate) const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

pub(crate) fn wrong_arity(name: &str) -> String {
    format!("ERR wrong number of arguments for '{name}' command")
}
