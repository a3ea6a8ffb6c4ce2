//! `quorate zk lock` and `quorate zk elect`: run a command while this client holds a lock or is the
//! leader.

use std::process::{Command, ExitStatus};
use std::time::Duration;

use clap::Args;
use quorate_cli::failure::{Done, Failure, Kind, say};
use quorate_cli::servers::unreached;
use quorate_client::recipes::{Election, Held, Lock as ZkLock, Sharing};
use quorate_client::{Client, Options, Tls};
use tokio::signal::unix::{SignalKind, signal};

/// Run a command while holding a lock. The command receives a fencing token in QUORATE_TOKEN. Each
/// new lock holder gets a higher token
#[derive(Args)]
#[command(after_help = "Example:\n  quorate zk lock /locks/nightly -- ./backup.sh")]
pub(crate) struct Lock {
    /// Path of the lock znode (created if missing)
    path: String,

    /// Take a shared lock
    #[arg(long)]
    shared: bool,

    /// Exit with 1 instead of waiting if the lock is held
    #[arg(long = "try", conflicts_with = "shared")]
    at_once: bool,

    /// The command to run
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Wait to be elected leader, then run a command. Without a command, hold leadership until Ctrl-C
#[derive(Args)]
#[command(
    after_help = "Example:\n  quorate zk elect /elections/scheduler --name host7 -- ./scheduler"
)]
pub(crate) struct Elect {
    /// Path of the election znode (created if missing)
    path: String,

    /// Candidate name, visible to other clients
    #[arg(long, default_value = "")]
    name: String,

    /// The command to run
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// After the lock is lost, the command has this long to exit before it is killed.
const GRACE: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

/// The settings for opening a ZooKeeper session.
pub(crate) struct Session<'a> {
    pub(crate) servers: &'a [String],
    pub(crate) tls: Option<Tls>,
    /// `name:password` for the digest scheme.
    pub(crate) digest: Option<String>,
}

impl Lock {
    pub(crate) fn run(&self, session: Session<'_>) -> Result<Done, Failure> {
        with_client(session, async |client| {
            let lock = ZkLock::new(client, &self.path);
            let sharing = if self.shared { Sharing::Shared } else { Sharing::Alone };
            let held = if self.at_once {
                lock.try_acquire().await
            } else {
                lock.acquire_as(sharing).await.map(Some)
            };
            match held.map_err(|error| failed("get the lock", &error))? {
                None => {
                    say("another client holds the lock");
                    Ok(Done::No)
                }
                Some(held) => hold(held, &self.command).await,
            }
        })
    }
}

impl Elect {
    pub(crate) fn run(&self, session: Session<'_>) -> Result<Done, Failure> {
        with_client(session, async |client| {
            let election = Election::new(client, &self.path);
            let lead = election.lead(self.name.as_bytes()).await;
            let held = lead.map_err(|error| failed("stand for election", &error))?;
            say(&format!("leads, with token {:#x}", held.token().0));
            hold(held, &self.command).await
        })
    }
}

/// Opens a session, runs `work` and closes the session.
fn with_client(
    Session { servers, tls, digest }: Session<'_>,
    work: impl AsyncFnOnce(&Client) -> Result<Done, Failure>,
) -> Result<Done, Failure> {
    let runtime = quorate_cli::process::runtime().map_err(|error| failed("start", &error))?;
    runtime.block_on(async {
        let client = Client::connect(servers, Options { tls, ..Options::default() })
            .await
            .map_err(|error| unreached("reach a server", &error, IF_DOWN))?;
        if let Some(digest) = digest {
            let added = client.authenticate("digest", digest.as_bytes()).await;
            added.map_err(|error| failed("authenticate", &error))?;
        }
        let done = work(&client).await;
        let _ = client.close().await; // closing the session releases any remaining lock
        done
    })
}

/// Holds the lock while the command runs, or until Ctrl-C if there is no command. If the lock is
/// lost, the command is interrupted and its outcome is reported as unknown.
async fn hold(held: Held, command: &[String]) -> Result<Done, Failure> {
    let done = tokio::select! {
        done = run(command, &held) => done?,
        () = held.lost() => {
            say("the lock is lost: the session has ended");
            return Ok(Done::Undecided);
        }
    };
    held.release().await.map_err(|error| failed("release the lock", &error))?;
    Ok(done)
}

async fn run(command: &[String], held: &Held) -> Result<Done, Failure> {
    if command.is_empty() {
        return interrupted().await;
    }
    let token = held.token().0.to_string();
    Ok(Running::start(command, &[("QUORATE_TOKEN", &token)])?.done().await)
}

async fn interrupted() -> Result<Done, Failure> {
    let failed = |error: std::io::Error| failed("wait for Ctrl-C", &error);
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Ok(Done::Yes)
}

/// A child process that is interrupted on drop, and killed if it does not exit within two seconds.
pub(crate) struct Running(std::process::Child);

impl Running {
    /// Starts a command with these variables in its environment.
    ///
    /// # Panics
    /// Panics if `command` is empty.
    pub(crate) fn start(command: &[String], variables: &[(&str, &str)]) -> Result<Self, Failure> {
        let (program, arguments) = command.split_first().expect("the command is missing");
        let child = Command::new(program).args(arguments).envs(variables.iter().copied()).spawn();
        child.map(Self).map_err(|error| {
            let help = "does it exist, and is it executable?";
            Failure::new(Kind::Usage, format!("run {program}"), error, help)
        })
    }

    /// Waits for the process to exit, and returns whether it succeeded.
    pub(crate) async fn done(&mut self) -> Done {
        loop {
            if let Some(status) = self.ended() {
                return if status.success() { Done::Yes } else { Done::No };
            }
            tokio::time::sleep(POLL).await;
        }
    }

    fn ended(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok().flatten()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.ended().is_some() {
            return;
        }
        quorate_cli::process::interrupt(self.0.id());
        let end = std::time::Instant::now() + GRACE;
        while self.ended().is_none() && std::time::Instant::now() < end {
            std::thread::sleep(POLL);
        }
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

const IF_DOWN: &str =
    "is the cluster running? choose its servers with --servers, and add --tls if they use TLS";

fn failed(what: &str, cause: &dyn std::fmt::Display) -> Failure {
    Failure::new(Kind::Unreachable, what, cause, IF_DOWN)
}
