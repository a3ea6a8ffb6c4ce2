//! Tests that run the `quorate` binary.

mod check;
mod lesson;
mod log;
mod paths;
mod sim;
mod up;

use std::process::{Command, Stdio};

/// The exit code and output of a command.
#[derive(Debug)]
struct Ran {
    code: i32,
    stdout: String,
    stderr: String,
}

fn binary() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.stdin(Stdio::null());
    command
}

/// Runs the binary and waits for it to exit.
fn quorate(words: &[&str]) -> Ran {
    let output = binary().args(words).output().unwrap();
    Ran {
        code: output.status.code().unwrap_or(-1),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// Runs the binary, and checks its exit code.
#[track_caller]
fn exits_with(code: i32, words: &[&str]) -> Ran {
    let ran = quorate(words);
    assert_eq!(ran.code, code, "{words:?}: {ran:?}");
    ran
}
