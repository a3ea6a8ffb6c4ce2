//! Runs one attempt in a task process (see `quorate_jobs::task`). This module reads the process's reports and
//! stderr, and enforces its resource limits.

use std::collections::VecDeque;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use quorate_jobs::api::TaskFailure;
use quorate_jobs::task::{Report, TaskOrder};
use quorate_jobs::{Ending, Kind};
use rustix::io::ioctl_fionread;
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{ChildStderr, ChildStdout};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

use super::launcher::Launcher;
use super::setup::Setup;
use super::usage::{check_disk, check_memory, check_space, extra_memory};
use crate::sandbox::GAP;

/// The interval for checking limits and for forwarding progress and log output.
const TICK: Duration = Duration::from_millis(200);
/// The interval for checking memory on a node whose tasks have less than `AMPLE_BYTES`. A task could
/// fill such a node within one tick.
const MEMORY_TICK: Duration = Duration::from_millis(15);
const AMPLE_BYTES: u64 = 512 << 20;
const LOG_BYTES_MAX: usize = 256 << 10;
const REPORT_BYTES_MAX: u64 = 4 << 20;

/// Whether the node runs under a filter, such as systemd's, that kills a caller of `seccomp`.
static IS_SECCOMP_FATAL: AtomicBool = AtomicBool::new(false);
static GAP_WARNING: Once = Once::new();

pub(super) struct Process<'a> {
    setup: &'a Setup,
    order: &'a TaskOrder,
    pid: u32,
    /// The memory that the job asks for, if that is more than the usual limit.
    extra_memory: Option<u64>,
    started: Instant,
    reported: Instant,
    progress: f64,
    record: Option<u64>,
    log: VecDeque<u8>,
    is_log_saved: bool,
    /// Whether the process has reported a gap in its sandbox. Each attempt's log must say so.
    has_gap: bool,
}

/// Removes a process from the tasks' total memory when dropped, also after a panic.
struct RecordedMemory<'a> {
    setup: &'a Setup,
    pid: u32,
}

impl Drop for RecordedMemory<'_> {
    fn drop(&mut self) {
        self.setup.memory.forget(self.pid);
    }
}

impl<'a> Process<'a> {
    pub(super) async fn run(
        setup: &'a Setup,
        launcher: &Launcher,
        order: &'a TaskOrder,
        stop: &Notify,
        progress: &dyn Fn(f64),
    ) -> io::Result<Ending> {
        let _reservation = tokio::select! {
            reservation = setup.memory.reserve(extra_memory(setup, &order.assignment)) => reservation,
            () = stop.notified() => return Ok(Ending::Stopped),
        };
        let may_filter = !IS_SECCOMP_FATAL.load(Relaxed);
        let (ending, is_call_forbidden) =
            Self::run_once(setup, launcher, order, may_filter, stop, progress).await?;
        if !(may_filter && is_call_forbidden) {
            return Ok(ending);
        }
        IS_SECCOMP_FATAL.store(true, Relaxed);
        Ok(Self::run_once(setup, launcher, order, false, stop, progress).await?.0)
    }

    /// Also returns whether a forbidden system call killed the process before its first report.
    async fn run_once(
        setup: &'a Setup,
        launcher: &Launcher,
        order: &'a TaskOrder,
        may_filter: bool,
        stop: &Notify,
        progress: &dyn Fn(f64),
    ) -> io::Result<(Ending, bool)> {
        let started = Instant::now();
        let mut task = launcher.launch(setup, order, may_filter).await?;
        let pid = task.pid;
        let mut process = Self {
            setup,
            order,
            pid,
            extra_memory: extra_memory(setup, &order.assignment),
            started,
            reported: started,
            progress: 0.0,
            record: None,
            log: VecDeque::new(),
            is_log_saved: true,
            has_gap: false,
        };
        let recorded = RecordedMemory { setup, pid };
        let ending = tokio::select! {
            ending = process.watch(&mut task.stdout, &mut task.stderr, progress) => ending,
            () = stop.notified() => Some(Ending::Stopped),
        };
        drop(recorded);
        if let Some(done @ Ending::Done { .. }) = &ending
            && !process.has_gap
        {
            // The process has written its whole log before its last report.
            let is_unread = |stderr: &ChildStderr| ioctl_fionread(stderr).is_ok_and(|it| it > 0);
            let read = async {
                while is_unread(&task.stderr) && process.read_log(&mut task.stderr).await {}
            };
            _ = timeout(TICK, read).await;
            process.save_log();
            match launcher.keep(setup, order, task) {
                Some(returned) => task = returned,
                None => return Ok((done.clone(), false)),
            }
        }
        let status = task.end().await?;
        _ = timeout(TICK, async { while process.read_log(&mut task.stderr).await {} }).await;
        let is_call_forbidden =
            status.signal() == Some(Signal::SYS.as_raw()) && process.reported == started;
        Ok((process.conclude(ending, status), is_call_forbidden))
    }

    /// Monitors the running task. Returns `None` if the process ends without a result.
    async fn watch(
        &mut self,
        stdout: &mut BufReader<ChildStdout>,
        stderr: &mut ChildStderr,
        progress: &dyn Fn(f64),
    ) -> Option<Ending> {
        let mut reports = stdout.take(REPORT_BYTES_MAX).lines();
        let mut tick = self.started + TICK;
        let mut has_stderr = true;
        let is_tight = self.setup.limits().worker_memory_bytes < AMPLE_BYTES;
        let mut memory_tick = self.started + MEMORY_TICK;
        loop {
            let step = tokio::select! {
                line = reports.next_line() => {
                    reports.get_mut().set_limit(REPORT_BYTES_MAX);
                    self.read_report(&line.ok()??)
                }
                is_open = self.read_log(stderr), if has_stderr => {
                    has_stderr = is_open;
                    Ok(None)
                }
                () = sleep_until(memory_tick), if is_tight => {
                    memory_tick = Instant::now() + MEMORY_TICK;
                    check_memory(self.setup, self.pid, self.extra_memory).map(|()| None)
                }
                () = sleep_until(tick) => {
                    progress(self.progress);
                    self.save_log();
                    let began = Instant::now();
                    let checked = self.check_limits();
                    // Check the limits less often if checking is slow, for example when a task has
                    // a very large number of files.
                    tick = began + (20 * began.elapsed()).clamp(TICK, 10 * TICK);
                    checked.map(|()| None)
                }
            };
            if let Some(ending) = step.unwrap_or_else(|cause| Some(self.failure(cause))) {
                return Some(ending);
            }
        }
    }

    fn read_report(&mut self, line: &str) -> Result<Option<Ending>, String> {
        self.reported = Instant::now();
        if let Some(gap) = line.strip_prefix(GAP) {
            GAP_WARNING.call_once(|| tracing::warn!("{gap}"));
            self.log.extend(format!("warning: {gap}\n").bytes());
            self.is_log_saved = false;
            self.has_gap = true;
            return Ok(None);
        }
        match serde_json::from_str(line)
            .map_err(|error| format!("the task's report is not valid: {error}"))?
        {
            Report::Progress(share) => self.progress = share,
            Report::Record(record) => self.record = Some(record),
            Report::Failed(failure) => return Ok(Some(Ending::Failed(failure))),
            Report::BadSegment(map) => return Ok(Some(Ending::BadSegment(map))),
            Report::Done { counters, partitions, is_published } => {
                self.record = None;
                self.keep_output(&partitions)
                    .map_err(|error| format!("cannot keep the map's output: {error}"))?;
                let ran_ms = self.started.elapsed().as_millis() as u64;
                return Ok(Some(Ending::Done { counters, ran_ms, is_published }));
            }
        }
        Ok(None)
    }

    fn keep_output(&self, partitions: &[u64]) -> io::Result<()> {
        let work = &self.order.assignment;
        if work.id.kind != Kind::Map || work.reduces == 0 {
            return Ok(());
        }
        if partitions.len() != work.reduces as usize {
            return Err(io::Error::other("it does not have one partition for each reduce"));
        }
        self.setup.folders.keep_output(work.id, &self.order.map_output, partitions)
    }

    fn check_limits(&mut self) -> Result<(), String> {
        let work = &self.order.assignment;
        let limit = Duration::from_millis(work.timeout_ms);
        if !limit.is_zero() && self.reported.elapsed() > limit {
            return Err(format!(
                "the task made no progress for {limit:?}, which is the job's task timeout"
            ));
        }
        check_memory(self.setup, self.pid, self.extra_memory)?;
        // Do not attribute a full disk to the current input record, because the record might then
        // be skipped as bad.
        check_disk(self.setup, &self.setup.folders.attempt(work.id), 0)
            .inspect_err(|_| self.record = None)
    }

    /// Reads more of the process's stderr into the log. Returns false at EOF.
    async fn read_log(&mut self, stderr: &mut ChildStderr) -> bool {
        let mut piece = [0; 8 << 10];
        let count = stderr.read(&mut piece).await.unwrap_or(0);
        self.log.drain(..(self.log.len() + count).saturating_sub(LOG_BYTES_MAX));
        self.log.extend(&piece[..count]);
        self.is_log_saved &= count == 0;
        count > 0
    }

    fn save_log(&mut self) {
        if !self.is_log_saved && check_space(self.setup, &self.order.folder, 0).is_ok() {
            let id = self.order.assignment.id;
            self.is_log_saved =
                self.setup.folders.write_log(id, self.log.make_contiguous()).is_ok();
        }
    }

    fn failure(&self, cause: String) -> Ending {
        Ending::Failed(TaskFailure { record: self.record, ..TaskFailure::new(cause) })
    }

    fn conclude(mut self, ending: Option<Ending>, status: ExitStatus) -> Ending {
        self.save_log();
        let mut ending = ending.unwrap_or_else(|| {
            self.failure(format!("the task's process ended without a result ({status})"))
        });
        if let Ending::Failed(failure) = &mut ending {
            failure.stderr = String::from_utf8_lossy(self.log.make_contiguous()).into();
            // The errors that name a user come from the file service.
            let is_denied = |text: &str| {
                text.replace("Permission denied: user=", "").contains("Permission denied")
            };
            if is_denied(&failure.stderr) || is_denied(&failure.message) {
                failure.message += "; tasks can use further paths of a node only if `readable` or `writable` of `[jobs]` lists them";
            }
        }
        ending
    }
}
