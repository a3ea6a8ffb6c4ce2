//! Reports evidence that acknowledged writes are missing from the imported data. If there is any,
//! the import fails unless `--allow-incomplete` is given.

use std::fmt::Display;

use clap::Args;
use quorate_cli::failure::{Failure, Kind};

/// Whether an import may lack acknowledged writes.
#[derive(Args, Clone, Copy)]
pub(super) struct Completeness {
    /// Import the available data, even if acknowledged writes may be missing
    #[arg(long)]
    allow_incomplete: bool,
}

/// Signs that acknowledged writes are missing, each with a suggested remedy.
#[derive(Debug, Default)]
pub(super) struct MissingWrites(Vec<(String, &'static str)>);

impl MissingWrites {
    pub(super) fn add(&mut self, cause: impl Display, help: &'static str) {
        self.0.push((cause.to_string(), help));
    }

    pub(super) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub(super) fn causes(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(cause, _)| cause.as_str())
    }

    /// Formats each problem as a line of the import report.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        self.causes().map(|cause| format!("lacking   writes may be missing: {cause}"))
    }
}

impl Completeness {
    pub(super) fn allows_loss(self) -> bool {
        self.allow_incomplete
    }

    /// Fails if the import is incomplete, unless `--allow-incomplete` was given.
    pub(super) fn check(self, what: &str, lacks: &MissingWrites) -> Result<(), Failure> {
        if self.allow_incomplete {
            return Ok(());
        }
        let Some((cause, help)) = lacks.0.first() else { return Ok(()) };
        let cause = format!("acknowledged writes may be missing: {cause}");
        let help = format!("{help}; --allow-incomplete imports what is there. Nothing was written");
        Err(Failure::new(Kind::BadInput, what, cause, help))
    }
}
