//! Collects the errors of individual entries. Like `cp` and `rsync`, a command continues with the other
//! entries, lists the errors at the end, and then fails.

use std::io::{self, ErrorKind};
use std::sync::{Mutex, MutexGuard};

use quorate_client::files::{Error, Result};

#[derive(Default)]
pub(crate) struct Problems(Mutex<Vec<Error>>);

impl Problems {
    /// Records an error that affects only one entry, and returns `Ok(None)` for it. Fatal errors are
    /// propagated.
    pub(crate) fn value<T>(&self, outcome: Result<T>) -> Result<Option<T>> {
        match outcome {
            Err(error) if !is_fatal(&error) => {
                self.list().push(error);
                Ok(None)
            }
            outcome => outcome.map(Some),
        }
    }

    pub(crate) fn tolerate(&self, outcome: Result<()>) -> Result<()> {
        self.value(outcome).map(drop)
    }

    pub(crate) fn count(&self) -> usize {
        self.list().len()
    }

    pub(crate) fn messages(&self) -> Vec<String> {
        let mut messages: Vec<String> = self.list().iter().map(Error::to_string).collect();
        messages.sort();
        messages
    }

    /// Removes and returns the errors, sorted by their messages.
    pub(crate) fn take(&self) -> Vec<Error> {
        let mut errors = std::mem::take(&mut *self.list());
        errors.sort_by_cached_key(Error::to_string);
        errors
    }

    fn list(&self) -> MutexGuard<'_, Vec<Error>> {
        self.0.lock().expect("no thread has panicked")
    }
}

/// Whether the next entry would fail too, because the cluster is unreachable or out of space.
pub(crate) fn is_fatal(error: &Error) -> bool {
    match error {
        Error::Unreachable(_) | Error::Unknown(_) => true,
        Error::Local(error) => matches!(
            error.kind(),
            ErrorKind::StorageFull
                | ErrorKind::QuotaExceeded
                | ErrorKind::ReadOnlyFilesystem
                | ErrorKind::BrokenPipe
        ),
        Error::Refused { exception, message } => match exception.as_str() {
            "IOException" => message.contains(" chunkservers"),
            other => other == "SecurityException" || other.ends_with("QuotaExceededException"),
        },
    }
}

/// Changes the message of a refusal or of a local error.
pub(crate) fn reworded(error: Error, reword: impl FnOnce(String) -> String) -> Error {
    match error {
        Error::Refused { exception, message } => {
            Error::Refused { exception, message: reword(message) }
        }
        Error::Local(error) => {
            Error::Local(io::Error::new(error.kind(), reword(error.to_string())))
        }
        other => other,
    }
}
