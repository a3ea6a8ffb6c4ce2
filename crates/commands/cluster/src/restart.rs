//! Re-executes a node's program in the same process, so that supervisors do not see an exit.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_cli::process::kernel_pid;
use quorate_management::roles::RestartCheck;
use quorate_runtime::threads::supervision::{HISTORY_VARIABLE, history_for_next_run};
use quorate_server::Ended;
use rustix::process::{Signal, WaitOptions, kill_process, waitpid};

use crate::serve::Source;

/// How long child processes get to exit on their own. A task's keeper needs the time to kill the task's
/// processes.
const CHILDREN_GRACE: Duration = Duration::from_secs(2);

/// The process state from before the node started, which a restart needs.
pub(crate) struct Restart {
    /// The children that the node has not started, such as the logger of a shell that executed it.
    inherited: BTreeSet<u32>,
    /// The path by which the program was started. An upgrade puts a new program there.
    installed: Option<PathBuf>,
}

impl Restart {
    pub(crate) fn prepare() -> Self {
        // Prefer `argv[0]` to the resolved executable, because an upgrade may redirect a symbolic link.
        let named = std::env::args_os().next().map(PathBuf::from);
        let named = named.filter(|path| path.is_absolute() && path.exists());
        Self { inherited: children(), installed: named.or_else(|| std::env::current_exe().ok()) }
    }

    /// Returns a function that checks whether the node would survive a restart, and if not, gives the reason.
    pub(crate) fn check(&self, source: Source) -> RestartCheck {
        let installed = self.installed.clone();
        Arc::new(move |level| match installed.as_deref().filter(|path| is_other_program(path)) {
            Some(program) => check_with(program, &source, level),
            None => source.check().map_err(|failure| failure.cause().to_owned()),
        })
    }

    /// Replaces this process with a new run of the same command. At an operator's request, it runs
    /// the program that is installed, and otherwise the one that is running. It returns only on
    /// failure.
    pub(crate) fn execute(self, ended: Ended, run: Duration) -> io::Error {
        // The new program would neither supervise nor reap the old one's children.
        let own = children();
        let mut own =
            Vec::from_iter(own.difference(&self.inherited).filter_map(|it| kernel_pid(*it)));
        let deadline = Instant::now() + CHILDREN_GRACE;
        while !own.is_empty() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
            own.retain(|child| matches!(waitpid(Some(*child), WaitOptions::NOHANG), Ok(None)));
        }
        for child in own {
            _ = kill_process(child, Signal::KILL);
            _ = waitpid(Some(child), WaitOptions::empty());
        }
        // Executing the installed path preserves the process name. The link in `/proc` still leads to the
        // running program after an upgrade has replaced the file.
        let upgrades = ended == Ended::ToRestart;
        let path = if upgrades { self.installed } else { std::env::current_exe().ok() };
        let path = path.filter(|path| path.exists());
        let mut arguments = std::env::args_os();
        Command::new(path.unwrap_or_else(|| "/proc/self/exe".into()))
            .arg0(arguments.next().unwrap_or_default())
            .args(arguments)
            .env_remove(HISTORY_VARIABLE)
            .envs((ended == Ended::Failed).then(|| (HISTORY_VARIABLE, history_for_next_run(run))))
            .exec()
    }
}

fn is_other_program(path: &Path) -> bool {
    let file = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    file(path).is_some_and(|installed| Some(installed) != file(Path::new("/proc/self/exe")))
}

/// Asks a newly installed program whether it can run with the node's files.
fn check_with(program: &Path, source: &Source, level: u32) -> Result<(), String> {
    let run = |command: &mut Command| match command.stdin(Stdio::null()).output() {
        Ok(Output { status, stdout, .. }) if status.success() => Ok(stdout),
        Ok(Output { status, stderr, .. }) => {
            let cause = String::from_utf8_lossy(&stderr);
            Err(format!("{} ends with {status}: {}", program.display(), cause.trim()))
        }
        Err(error) => Err(format!("{} does not run: {error}", program.display())),
    };
    let version = run(Command::new(program).arg("--version"))?;
    let known = level_in(&String::from_utf8_lossy(&version))
        .ok_or_else(|| format!("{} --version names no format level", program.display()))?;
    if known < level {
        return Err(format!(
            "{} knows only level {known}, and the cluster has level {level}",
            program.display()
        ));
    }
    let (option, path) = source.option();
    run(Command::new(program).args(["serve", "--check", option]).arg(path)).map(drop)
}

/// The level in the output of `--version`.
fn level_in(version: &str) -> Option<u32> {
    version.split_once("format level ")?.1.trim().trim_end_matches(')').parse().ok()
}

/// The children of all threads. Without `CONFIG_PROC_CHILDREN` the kernel lists none; they then end
/// by themselves when their connections to the node close.
fn children() -> BTreeSet<u32> {
    let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let lists = threads.filter_map(|it| std::fs::read_to_string(it.path().join("children")).ok());
    lists.collect::<String>().split_whitespace().filter_map(|pid| pid.parse().ok()).collect()
}
