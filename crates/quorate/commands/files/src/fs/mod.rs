//! `quorate fs`: the command-line client for the file system. Its transfer and formatting code is
//! also used by `quorate hadoop fs`.

mod arguments;
mod chunkservers;
mod connection;
mod download;
mod health;
mod listing;
pub(crate) mod mode;
pub(crate) mod progress;
pub(crate) mod session;
pub(crate) mod streams;
pub(crate) mod text;
pub(crate) mod transfer;
mod upload;
mod verbs;

pub use arguments::Fs;
pub(crate) use connection::{client, failure};
pub(crate) use download::Download;
pub(crate) use upload::Upload;

use quorate_cli::failure::{Done, Failure};

impl Fs {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let files = client(&self.servers, self.tls, Some(self.timeout))?;
        let what = self.verb.action();
        match verbs::run(&session::Session { files, json: self.json }, self.verb) {
            Err(error) if streams::is_broken_pipe(&error) => Ok(Done::Yes),
            done => done.map_err(|error| failure(what, &error)),
        }
    }
}
