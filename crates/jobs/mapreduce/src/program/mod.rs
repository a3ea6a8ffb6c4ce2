//! Jobs written in Rust. The program submits the job when a user starts it, and runs the map or
//! reduce function when a task starts it.

mod api;
mod encoding;
mod worker;

use std::env;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

pub use api::{Emitter, MapReduce, Outcome, Output, Record};
pub use encoding::{Decode, Encode};

use crate::steps::{GREETING, INPUT_FILE, Role};

/// The `main` function of a job.
///
/// When a user starts the program, this function passes the arguments to `quorate mr run`. It
/// locates `quorate` through the `QUORATE` environment variable, falling back to `PATH`. When a
/// task starts the program, this function runs `job`. Anything that the job prints goes to the
/// attempt's log.
pub fn main(job: impl MapReduce) -> ExitCode {
    let outcome = match env::var(Role::VARIABLE) {
        Ok(role) => work(job, &role),
        Err(_) => submit(),
    };
    let Err(error) = outcome else { return ExitCode::SUCCESS };
    let _ = writeln!(io::stderr(), "{error}");
    ExitCode::FAILURE
}

fn work(job: impl MapReduce, role: &str) -> Outcome {
    let mut pipe = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    rustix::stdio::dup2_stdout(io::stderr())?;
    writeln!(pipe, "{GREETING}")?;
    if role == Role::Mapper.name() {
        worker::map(job, &env::var(INPUT_FILE)?, io::stdin(), &mut pipe)
    } else {
        worker::reduce(job, io::stdin(), &mut pipe)
    }
}

fn submit() -> Outcome {
    let quorate = env::var_os("QUORATE").unwrap_or_else(|| "quorate".into());
    let mut command = Command::new(&quorate);
    let error = command
        .args(["mr", "run", "--program"])
        .arg(env::current_exe()?)
        .args(env::args_os().skip(1))
        .exec();
    Err(format!(
        "cannot run {}: {error}; add it to PATH, or set QUORATE to its path",
        quorate.display()
    )
    .into())
}
