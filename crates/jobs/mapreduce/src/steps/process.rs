//! Runs the user's executable: feeds its stdin, reads its stdout and stderr, and reports how it
//! exited.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;

use rustix::io::Errno;

use super::environment::{self, Role};
use super::pipeline::{self, Pipelines};
use super::stdin::Stdin;
use crate::context::{Context, Progress};
use crate::error::{Error, IoContext, Result};
use crate::input::Scanner;
use crate::record::{BATCH_BYTES, Source, each};
use crate::warnings::Warning;

/// The limit on counters per task. It is below the coordinator's limit, to leave room for the
/// built-in counters.
const COUNTERS_MAX: usize = 180;

/// A function that formats a key and value into the buffer for stdin.
pub(super) type Format<'a> = &'a (dyn Fn(&[u8], &[u8], &mut Vec<u8>) + Sync);

pub(super) struct Process<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) role: Role,
    /// The command as the user wrote it.
    pub(super) text: &'a str,
    pub(super) words: &'a [String],
    pub(super) ignores_exit_code: bool,
}

impl Process<'_> {
    /// Runs the process to completion. `read` must consume its stdout.
    pub(super) fn run(
        &self,
        input: &mut dyn Source,
        format: Format<'_>,
        read: &mut dyn FnMut(Scanner<'_>) -> Result<()>,
    ) -> Result<()> {
        let pipelines = Pipelines::find(self.words);
        let exits = self.context.spill_path();
        let mut child = self.start(pipelines.as_ref(), &exits)?;
        let (Some(stdin), Some(stdout), Some(stderr)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            unreachable!("all three are piped");
        };
        // Enlarge the pipes to reduce context switches. Ignore errors, because the default size
        // also works.
        let _ = rustix::pipe::fcntl_setpipe_size(&stdin, 4 * BATCH_BYTES);
        let _ = rustix::pipe::fcntl_setpipe_size(&stdout, 4 * BATCH_BYTES);
        let progress = &*self.context.progress;
        let status = thread::scope(|scope| {
            let (running, ended) = mpsc::channel();
            let threads = [
                scope.spawn(move || self.feed(input, format, stdin, &ended)),
                scope.spawn(|| self.listen(Active(stderr, progress))),
            ];
            let output =
                read(Scanner::new(Active(stdout, progress))).inspect_err(|_| drop(child.kill()));
            let status = child.wait().doing("wait for", self.text);
            drop(running);
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().expect("no panic"))
                .and(output)
                .and(status)
        })?;
        self.judge(status)?;
        pipelines
            .iter()
            .flat_map(|it| it.failures(&exits))
            .try_for_each(|(command, code)| self.judge_in_pipeline(command, code))
    }

    pub(super) fn failure(&self, what: &str) -> Error {
        Error::Code {
            message: format!("the {} `{}` {what}", self.role.name(), self.text),
            record: None,
        }
    }

    fn start(&self, pipelines: Option<&Pipelines<'_>>, exits: &Path) -> Result<Child> {
        let (name, arguments) = self.words.split_first().ok_or_else(|| self.failure("is empty"))?;
        let folder = &self.context.order.folder;
        let program = Some(folder.join(name))
            .filter(|path| path.is_file())
            .unwrap_or_else(|| PathBuf::from(name));
        if let Some(problem) = script_problem(&folder.join(name)) {
            return Err(Error::Invalid(self.failure(problem).to_string()));
        }
        let mut arguments = arguments.to_vec();
        if let Some(pipelines) = pipelines {
            arguments[1] = pipelines.script();
        }
        let spawn = |command: &mut Command| {
            command.envs(pipelines.map(|_| (pipeline::VARIABLE, exits)));
            environment::set(command, self.context, self.role);
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
            command.args(&arguments).current_dir(folder).spawn()
        };
        let started = match spawn(&mut Command::new(&program)) {
            // Use the shell to run a script that has no `#!` line.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::NOEXEC) => {
                spawn(Command::new("/bin/sh").arg(&program))
            }
            started => started,
        };
        started.map_err(|error| {
            self.failure(&format!("cannot start: {}", why_not_started(&program, &error)))
        })
    }

    /// Writes the input to stdin. If the process stops reading early, as `head` does, the remaining
    /// input is still consumed to keep the counters accurate.
    fn feed(
        &self,
        input: &mut dyn Source,
        format: Format<'_>,
        stdin: ChildStdin,
        ended: &Receiver<()>,
    ) -> Result<()> {
        let mut stdin = Stdin::new(stdin, &self.context.progress).doing("write to", self.text)?;
        let mut batch = Vec::new();
        each(input, |key, value| {
            format(key, value, &mut batch);
            if batch.len() >= BATCH_BYTES {
                stdin.write(&batch).doing("write to", self.text)?;
                batch.clear();
            }
            Ok(())
        })?;
        stdin.write(&batch).doing("write to", self.text)?;
        stdin.close(ended);
        Ok(())
    }

    fn listen(&self, stderr: impl Read) -> Result<()> {
        let mut stderr = BufReader::new(stderr);
        let mut line = Vec::new();
        while stderr
            .by_ref()
            .take(BATCH_BYTES as u64)
            .read_until(b'\n', &mut line)
            .doing("read from", self.text)?
            > 0
        {
            self.report(line.trim_ascii_end())?;
            line.clear();
        }
        Ok(())
    }

    fn report(&self, line: &[u8]) -> Result<()> {
        let log = self.context.host.log;
        let prefix = self.context.options.reporter_prefix.as_deref().unwrap_or("reporter:");
        let counter =
            line.strip_prefix(prefix.as_bytes()).and_then(|rest| rest.strip_prefix(b"counter:"));
        match counter.map(parse_counter) {
            None => log(line),
            Some(None) => log(&[b"ignored, because it is not GROUP,NAME,AMOUNT: ", line].concat()),
            Some(Some((group, name, amount))) => {
                if self.context.count_in(group, name, amount) > COUNTERS_MAX {
                    return Err(Error::BadData(format!(
                        "the task has more than {COUNTERS_MAX} counters"
                    )));
                }
            }
        }
        Ok(())
    }

    fn judge_in_pipeline(&self, command: &str, code: u32) -> Result<()> {
        if self.context.options.pipefail {
            return Err(self.failure(&format!(
                "failed, because `{command}` exited with code {code}; --no-pipefail accepts that"
            )));
        }
        if !self.ignores_exit_code {
            let details = "the output may be incomplete";
            self.context.warn(Warning::Pipeline(command, code), details);
        }
        Ok(())
    }

    fn judge(&self, status: ExitStatus) -> Result<()> {
        match status.code() {
            Some(code) if code == 0 || self.ignores_exit_code => Ok(()),
            Some(code) => Err(self.failure(&format!("exited with code {code}"))),
            None => Err(self
                .failure(&format!("was killed by signal {}", status.signal().unwrap_or_default()))),
        }
    }
}

/// A command's stdout or stderr. Any output counts as progress, even without a line end.
struct Active<'a, R>(R, &'a Progress);

impl<R: Read> Read for Active<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|_| self.1.touch())
    }
}

fn parse_counter(text: &[u8]) -> Option<(&str, &str, i64)> {
    let (group, rest) = str::from_utf8(text).ok()?.split_once(',')?;
    let (name, amount) = rest.split_once(',')?;
    Some((group.trim_start(), name, amount.trim().parse().ok()?))
}

/// Detects scripts saved by a Windows editor, because the operating system reports a misleading
/// error for them.
fn script_problem(script: &Path) -> Option<&'static str> {
    let mut line = Vec::new();
    BufReader::new(File::open(script).ok()?.take(256)).read_until(b'\n', &mut line).ok()?;
    match line[..] {
        [b'#', b'!', .., b'\r', b'\n'] => Some("has Windows line ends (CRLF): save it with LF"),
        [0xef, 0xbb, 0xbf, b'#', b'!', ..] => {
            Some("starts with a byte order mark: save it without one")
        }
        _ => None,
    }
}

fn why_not_started(program: &Path, error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::NotFound if program.is_absolute() && program.exists() => {
            "its interpreter is not installed".into()
        }
        ErrorKind::NotFound => {
            "it is neither among the job's files nor installed on the worker".into()
        }
        _ => error.to_string(),
    }
}
