//! The output files of a simulated run: its trace, an HTML player and the clients' history.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_cli::failure::Failure;
use quorate_scenarios::{Report, TraceEvent};

use crate::player::{unwritten, write_page};

/// The default output directory. Files for the first failing seed are saved in a subdirectory.
pub(super) const FOLDER: &str = "target/sim";

/// Output files for a run
#[derive(Args)]
pub(crate) struct TraceFiles {
    /// Save the trace as JSON lines (see docs/testing/trace.md). Uses the first failing seed, or the first
    /// seed if all pass
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,

    /// Generate an HTML page that replays the run
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

impl TraceFiles {
    pub(super) fn are_wanted(&self) -> bool {
        self.trace.is_some() || self.html.is_some()
    }

    pub(super) fn write(&self, title: &str, trace: &[TraceEvent]) -> Result<(), Failure> {
        if let Some(file) = &self.trace {
            write_trace(file, trace)?;
        }
        self.html.as_ref().map_or(Ok(()), |page| write_player(page, title, trace))
    }
}

/// Saves the output files for a failed run under `folder`, and lists them in the report.
pub(super) fn keep(report: &mut Report, folder: &Path) -> Result<(), Failure> {
    let name = report.scenario.replace(" --", "-").replace(' ', "-");
    let title = format!("{}, seed {}", report.scenario, report.seed);
    let folder = folder.join(format!("{name}-{}", report.seed));
    fs::create_dir_all(&folder).map_err(|error| unwritten("a failure's files", &folder, &error))?;
    let trace = folder.join("trace.jsonl");
    let page = folder.join("trace.html");
    write_trace(&trace, &report.trace)?;
    write_player(&page, &title, &report.trace)?;
    report.files.extend([trace, page].map(|file| file.display().to_string()));
    if let Some(history) = &report.history {
        let file = folder.join("history.jsonl");
        write_history(&file, history)?;
        report.files.push(file.display().to_string());
    }
    Ok(())
}

pub(super) fn write_history(file: &Path, history: &str) -> Result<(), Failure> {
    fs::write(file, history).map_err(|error| unwritten("the history", file, &error))
}

fn write_player(page: &Path, title: &str, trace: &[TraceEvent]) -> Result<(), Failure> {
    let lines: String = trace.iter().map(|event| format!("{}\n", event.to_json())).collect();
    write_page(page, title, &lines)
}

fn write_trace(file: &Path, trace: &[TraceEvent]) -> Result<(), Failure> {
    let write = || -> std::io::Result<()> {
        let mut out = std::io::BufWriter::new(fs::File::create(file)?);
        trace.iter().try_for_each(|event| writeln!(out, "{}", event.to_json()))?;
        out.flush()
    };
    write().map_err(|error| unwritten("the trace", file, &error))
}
