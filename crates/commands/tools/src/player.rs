//! `quorate trace`: turns the trace of a simulated run into an HTML player.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_cli::failure::{Done, Failure, Kind, print_result};

/// A browser cannot open a larger page.
const TRACE_BYTES_MAX: u64 = 1 << 30;

/// Generate an HTML page that replays a simulation trace
#[derive(Args)]
#[command(after_help = "Examples:
  quorate sim raft --seed 5 --trace storm.jsonl
  quorate trace storm.jsonl --html storm.html")]
pub struct Trace {
    /// File written by `quorate sim ... --trace FILE`
    file: PathBuf,

    /// Output HTML file
    #[arg(long, value_name = "OUT")]
    html: PathBuf,
}

impl Trace {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let what = format!("read {}", self.file.display());
        let help = "`quorate sim raft --seed 5 --trace FILE` writes such a file";
        let trace = quorate_bulk::text::read_at_most(&self.file, TRACE_BYTES_MAX)
            .map_err(|error| Failure::new(Kind::Data, &what, error, help))?;
        if !is_trace(&trace) {
            let cause = "its first line is not an event of a run (docs/testing/trace.md)";
            return Err(Failure::new(Kind::BadInput, what, cause, help));
        }
        let name = self.file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        write_page(&self.html, &name, &trace)?;
        print_result(&format!("{}: open it in a browser", self.html.display()));
        Ok(Done::Yes)
    }
}

/// Writes a page that plays the trace.
pub(crate) fn write_page(page: &Path, title: &str, trace: &str) -> Result<(), Failure> {
    fs::write(page, quorate_admin::player_page(title, trace))
        .map_err(|error| unwritten("the page", page, &error))
}

pub(crate) fn unwritten(what: &str, file: &Path, error: &std::io::Error) -> Failure {
    let what = format!("write {what} to {}", file.display());
    Failure::new(Kind::Data, what, error, "choose a file in a writable directory")
}

fn is_trace(text: &str) -> bool {
    #[derive(serde::Deserialize)]
    #[expect(dead_code, reason = "only their presence matters")]
    struct Event {
        t: u64,
        e: String,
    }
    serde_json::from_str::<Event>(text.lines().next().unwrap_or_default()).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traces_are_distinguished_from_other_files() {
        assert!(is_trace("{\"t\":0,\"e\":\"healed\"}\n"));
        for other in ["", "hello\n", "{}\n", "{\"t\":\"0\",\"e\":\"healed\"}\n"] {
            assert!(!is_trace(other), "{other}");
        }
    }
}
