//! Runs a command while a lock is held, so that none of its processes outlasts the lock.
//!
//! ```text
//! quorate ── the end of the term ──▶ keeper ──▶ the command ──▶ its descendants
//! ```
//!
//! | file | what it does |
//! | --- | --- |
//! | `keeper` | the command's parent: ends its processes in time, also if `quorate` is killed or paused |
//! | `term` | how long the lock is certain to last |
//!
//! The command stays in the process group of `quorate`, so it can read the terminal.

mod keeper;
mod term;

use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::pin::pin;
use std::process::{Child, Command};
use std::time::Duration;

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{Signal, getpid, set_child_subreaper};
use tokio::signal::unix::{self, SignalKind};

pub use keeper::run_if_keeper;
pub use term::{Moment, Term};

use crate::failure::{Done, Failure, Kind, print_message};

const POLL: Duration = Duration::from_millis(20);
const NOT_RENEWED: &str = "no server has confirmed it in time";

/// Catches SIGINT and SIGTERM. Other signals keep their action, so `nohup` works; if one of them
/// kills this process, the keeper ends the command.
pub struct Interrupts {
    interrupt: unix::Signal,
    terminate: unix::Signal,
}

impl Interrupts {
    /// Installs the handlers.
    pub fn catch() -> Result<Self, Failure> {
        let catch = |kind| unix::signal(kind).map_err(|error| failed("catch signals", error));
        Ok(Self {
            interrupt: catch(SignalKind::interrupt())?,
            terminate: catch(SignalKind::terminate())?,
        })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.terminate.recv() => Signal::TERM,
        }
    }
}

/// A lock that this process holds.
pub struct Holding<'a> {
    /// How long the lock is guaranteed to be held. The caller extends it.
    pub term: &'a Term,
    /// A signal is passed on to the command's processes.
    pub interrupts: &'a mut Interrupts,
}

impl Holding<'_> {
    /// Returns when the last process of the command has ended. Without a command, it waits for a
    /// signal. `lost` gives the cause once the lock is known to be gone; the result is then
    /// [`Done::Undecided`].
    pub async fn run(
        self,
        command: &[String],
        variables: &[(&str, &str)],
        lost: impl Future<Output = String>,
    ) -> Result<Done, Failure> {
        let Some(program) = command.first() else {
            return Ok(tokio::select! {
                _ = self.interrupts.next() => Done::Yes,
                cause = lost => report_loss(&cause),
                () = self.term.ended() => report_loss(NOT_RENEWED),
            });
        };
        let what = format!("run {program}");
        let keeper = Keeper::start(command, variables, self.term);
        let mut keeper = keeper.map_err(|error| failed(&what, error))?;
        let mut lost = pin!(lost);
        let mut loss = None;
        let status = loop {
            tokio::select! {
                signal = self.interrupts.next() => crate::process::send(keeper.process.id(), signal),
                cause = &mut lost, if loss.is_none() => loss = Some(cause),
                () = tokio::time::sleep(POLL) => {}
            }
            keeper.set_end(if loss.is_some() { Moment::PAST } else { self.term.end() });
            let status = keeper.process.try_wait().map_err(|error| failed(&what, error))?;
            keeper.read_report(program)?;
            if let Some(status) = status {
                break status;
            }
        };
        if status.code().is_none() {
            keeper::kill_descendants();
        }
        Ok(match (loss, status.code().and_then(|code| u8::try_from(code).ok())) {
            (Some(cause), _) => report_loss(&cause),
            (None, Some(keeper::SUCCEEDED)) => Done::Yes,
            (None, Some(keeper::TERM_ENDED)) => report_loss(NOT_RENEWED),
            (None, _) => Done::No,
        })
    }
}

fn report_loss(cause: &str) -> Done {
    print_message(&format!("the lock is lost: {cause}"));
    Done::Undecided
}

fn failed(what: &str, error: io::Error) -> Failure {
    Failure::new(Kind::Data, what, error, "can this user start another process?")
}

/// The keeper's process. When `link` closes, it ends the command.
struct Keeper {
    process: Child,
    link: UnixStream,
    /// The expiry time that was last sent to the keeper.
    end: Moment,
}

impl Keeper {
    fn start(command: &[String], variables: &[(&str, &str)], term: &Term) -> io::Result<Self> {
        // If the keeper is killed, its descendants become ours.
        set_child_subreaper(Some(getpid()))?;
        let (mut link, far) = UnixStream::pair()?;
        link.write_all(&term.end().to_bytes())?;
        link.set_nonblocking(true)?;
        fcntl_setfd(&far, FdFlags::empty())?;
        let process = Command::new("/proc/self/exe")
            .arg0(keeper::NAME)
            .args([far.as_raw_fd().to_string(), term.grace().as_millis().to_string()])
            .args(command)
            .envs(variables.iter().copied())
            .spawn()?;
        Ok(Self { process, link, end: term.end() })
    }

    fn set_end(&mut self, end: Moment) {
        if end != self.end && self.link.write_all(&end.to_bytes()).is_ok() {
            self.end = end;
        }
    }

    fn read_report(&mut self, program: &str) -> Result<(), Failure> {
        let mut report = [0];
        match (self.link.read(&mut report), report) {
            (Ok(1), [keeper::OTHERS_RUN]) => print_message(&format!(
                "{program} has exited; holding the lock until the processes that it started have ended"
            )),
            (Ok(1), [code]) => {
                let cause = io::Error::from_raw_os_error(code.into());
                let help = "does it exist, and is it executable?";
                return Err(Failure::new(Kind::Usage, format!("run {program}"), cause, help));
            }
            _ => {}
        }
        Ok(())
    }
}
