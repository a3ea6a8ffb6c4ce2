//! `quorate zk lock` and `quorate zk elect`: run a command while this client holds a lock or is the
//! leader.

use clap::Args;
use quorate_cli::child::{Holding, Interrupts, Moment, Term};
use quorate_cli::failure::{Done, Failure, Kind, print_message};
use quorate_cli::servers::unreached;
use quorate_client::recipes::{Election, Held, Lock as ZkLock, Sharing};
use quorate_client::{Client, Options, Tls};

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
                    print_message("another client holds the lock");
                    Ok(Done::No)
                }
                Some(held) => hold(client, held, &self.command).await,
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
            print_message(&format!("leads, with token {:#x}", held.token().0));
            hold(client, held, &self.command).await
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

/// Holds the lock while the command runs, or until a signal arrives if there is no command.
async fn hold(client: &Client, held: Held, command: &[String]) -> Result<Done, Failure> {
    let asked = Moment::now();
    client.sync(held.path()).await.map_err(|error| failed("confirm the lock", &error))?;
    let term = Term::new(client.session_timeout(), asked);
    let lost = async {
        tokio::select! {
            () = held.lost() => "the session has ended".to_owned(),
            () = confirm(client, held.path(), &term) => "its znode was deleted".to_owned(),
        }
    };
    let token = held.token().0.to_string();
    let holding = Holding { term: &term, interrupts: &mut Interrupts::catch()? };
    let done = holding.run(command, &[("QUORATE_TOKEN", &token)], lost).await?;
    if done != Done::Undecided {
        held.release().await.map_err(|error| failed("release the lock", &error))?;
    }
    Ok(done)
}

/// Keeps extending the lock's term while the holder's znode exists. The check uses `sync`, because a
/// partitioned server still answers pings and reads.
async fn confirm(client: &Client, path: &str, term: &Term) {
    loop {
        let asked = Moment::now();
        if client.sync(path).await.is_ok() {
            if matches!(client.exists(path).await, Ok(None)) {
                return;
            }
            term.renew(asked);
        }
        tokio::time::sleep(term.pause()).await;
    }
}

const IF_DOWN: &str =
    "is the cluster running? name it with --cluster; with --servers, add --tls if they use TLS";

fn failed(what: &str, cause: &dyn std::fmt::Display) -> Failure {
    Failure::new(Kind::Unreachable, what, cause, IF_DOWN)
}
