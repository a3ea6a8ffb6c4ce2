//! `quorate fs`: the command-line client for the file system. Its transfer and formatting code is
//! also used by `quorate hadoop fs`.

mod arguments;
mod chunkservers;
mod connection;
mod copying;
mod fsck;
mod health;
mod listing;
pub(crate) mod mode;
mod problems;
mod rewind;
pub(crate) mod session;
pub(crate) mod streams;
pub(crate) mod transfer;
mod verbs;

pub use arguments::Fs;
pub(crate) use connection::{client, client_beside, failure};

use problems::reworded;
use quorate_cli::failure::{Done, Failure, print_message};
use quorate_cli::terminal::printable;

impl Fs {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let files = client(&[], false, Some(self.timeout))?;
        let what = self.verb.action();
        let session = session::Session::new(files, self.json);
        let done = verbs::run(&session, self.verb);
        let problems = session.problems.take();
        let count = problems.len();
        // If there is only one problem, it is reported as the cause of the failure. Otherwise each problem is
        // printed on its own line.
        if count > 1 || done.is_err() {
            problems.iter().for_each(|problem| {
                print_message(&format!("quorate: {}", printable(problem.to_string())))
            });
        }
        let summary = |own| {
            if count > 1 {
                format!("the {count} entries above were left out or are incomplete")
            } else {
                own
            }
        };
        let first = problems.into_iter().next().map(|first| reworded(first, summary));
        match done.and_then(|done| first.map_or(Ok(done), Err)) {
            Err(error) if streams::is_broken_pipe(&error) => Ok(Done::Yes),
            done => done.map_err(|error| failure(what, &error)),
        }
    }
}
