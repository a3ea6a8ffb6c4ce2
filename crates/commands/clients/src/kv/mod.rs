//! `quorate kv`: a command-line client for the key/value service. It also works with etcd.
//!
//! Writes are sent through the client library's Clerk, which ensures that a retried write takes
//! effect only once.

mod alarm;
mod diagnose;
mod lock;
mod subcommands;
mod text;
mod txn;

use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_cli::failure::{Done, Failure, Kind};
use quorate_cli::servers::Endpoints;
use quorate_cli::target::Api;
use quorate_cli::units;
use quorate_client::kv::{Kv as Client, KvError, Options, Refusal};

/// Read and write keys with exactly-once semantics
#[derive(Args)]
#[command(after_help = "Examples:
  quorate kv put greeting hello
  quorate kv get --prefix \"\"                 print all keys
  quorate kv txn --if 'version(counter) = 3' --then 'put counter 4' --else 'get counter'
  quorate kv watch --prefix jobs/ --rev 1    watch from the first revision
  quorate kv lock backup -- ./backup.sh      run on one machine at a time
  quorate kv status --cluster 10.0.0.1
  quorate kv --servers etcd1:2379 --plain put greeting hello    write to an etcd server
  quorate kv --servers etcd1:2379 --tls status                  see `quorate help credentials`")]
pub struct Kv {
    #[command(flatten)]
    reach: Reach,

    #[command(subcommand)]
    act: Action,
}

/// Connection and output options.
#[derive(Args)]
pub struct Reach {
    /// Servers of etcd, separated by commas, to use instead of a cluster
    #[arg(
        long,
        global = true,
        value_delimiter = ',',
        value_name = "HOST:PORT",
        value_parser = quorate_cli::servers::listed_address
    )]
    servers: Vec<String>,

    /// Connect over TLS (see `quorate help credentials`). Implied by https://
    /// addresses
    #[arg(long, global = true)]
    tls: bool,

    /// Disable write retries and deduplication (required for etcd servers). If a reply is lost, the
    /// write may or may not have been applied
    #[arg(long, global = true)]
    plain: bool,

    #[command(flatten)]
    request: RequestOptions,
}

/// The options that do not concern other systems' servers.
#[derive(Args, Clone)]
pub struct RequestOptions {
    /// Authenticate as this user. Set QUORATE_KV_USER instead to hide the password from `ps`
    #[arg(long, global = true, value_name = "NAME:PASSWORD")]
    user: Option<String>,

    /// Request timeout, including retries
    #[arg(long, global = true, value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = units::SECONDS.parser::<u64>(..))]
    timeout: u64,

    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum Action {
    /// Set a key
    #[command(after_help = "Example:\n  quorate kv put --lease 694d7a1c greeting hello")]
    Put {
        /// Key to set
        key: String,
        /// Value to store
        value: String,
        /// Attach the key to this lease
        #[arg(long, value_name = "HEX", value_parser = text::lease)]
        lease: Option<i64>,
        /// Print the previous value
        #[arg(long)]
        prev: bool,
    },
    /// Print keys and their values
    #[command(after_help = "Example:\n  quorate kv get --prefix jobs/ --limit 10 --rev 42")]
    Get(Get),
    /// Delete keys
    #[command(after_help = "Example:\n  quorate kv del --prefix jobs/")]
    Del {
        /// Key to delete
        key: String,
        /// Match all keys that start with KEY
        #[arg(long)]
        prefix: bool,
        /// Print the deleted key-value pairs
        #[arg(long)]
        prev: bool,
    },
    /// Run an if/then/else transaction. Exits with 1 if a condition is false
    #[command(after_help = txn::EXAMPLES)]
    Txn {
        /// Condition to test, such as `value(KEY) = TEXT`. Fields: value, version, create, mod,
        /// lease. Operators: =, !=, <, >
        #[arg(long = "if", value_name = "COMPARISON")]
        compare: Vec<String>,
        /// Operation to run if all conditions are true: `put KEY VALUE`, `get KEY` or `del KEY`
        #[arg(long, value_name = "OPERATION")]
        then: Vec<String>,
        /// Operation to run if any condition is false
        #[arg(long = "else", value_name = "OPERATION")]
        otherwise: Vec<String>,
    },
    /// Watch keys for changes until interrupted
    #[command(after_help = "Example:\n  quorate kv watch --prefix jobs/ --rev 42 -n 3")]
    Watch {
        /// Key to watch
        key: String,
        /// Match all keys that start with KEY
        #[arg(long)]
        prefix: bool,
        /// Start at this revision
        #[arg(long, value_name = "REVISION", default_value_t = 0)]
        rev: i64,
        /// Print the previous value
        #[arg(long)]
        prev: bool,
        /// Exit after this many events
        #[arg(short = 'n', long)]
        events: Option<u64>,
    },
    /// Manage leases; when a lease expires, its keys are deleted
    #[command(subcommand)]
    Lease(Lease),
    /// Acquire a lock and hold it until all processes of the command have ended, or you press Ctrl-C
    #[command(
        after_help = "Example:\n  quorate kv lock backup -- ./backup.sh\n\nThe lock's key and revision are passed to the command in QUORATE_LOCK_KEY and QUORATE_LOCK_REVISION.\nTo fence the command's writes, use transactions that check that the key's create revision equals QUORATE_LOCK_REVISION.\nIf the lock is lost, the command's processes are ended and quorate exits with 2."
    )]
    Lock {
        /// Lock name
        name: String,
        /// Lease TTL. If this process dies, the lock is released when the lease expires
        #[arg(long, value_name = "DURATION", default_value = "10s")]
        #[arg(value_parser = units::SECONDS.parser::<i64>(..))]
        ttl: i64,
        /// Command to run while holding the lock
        #[arg(last = true)]
        command: Vec<String>,
    },
    /// Wait to be elected, then hold leadership until all processes of the command have ended, or you press Ctrl-C
    #[command(
        after_help = "Example:\n  quorate kv elect controller $(hostname) -- ./controller.sh"
    )]
    Elect {
        /// Election name
        election: String,
        /// The value to publish while this process is the leader
        value: String,
        /// Lease TTL. If this process dies, another candidate takes over when the lease
        /// expires
        #[arg(long, value_name = "DURATION", default_value = "10s")]
        #[arg(value_parser = units::SECONDS.parser::<i64>(..))]
        ttl: i64,
        /// Command to run once elected
        #[arg(last = true)]
        command: Vec<String>,
    },
    /// Print the leader of an election
    #[command(after_help = "Example:\n  quorate kv leader --follow controller")]
    Leader {
        /// Election name
        election: String,
        /// Print leader changes until interrupted
        #[arg(long)]
        follow: bool,
    },
    /// Discard the history before a revision
    #[command(after_help = "Example:\n  quorate kv compact 1234")]
    Compact {
        /// Oldest revision to keep
        revision: i64,
    },
    /// List and disarm alarms. An active NOSPACE alarm blocks puts
    #[command(subcommand)]
    Alarm(alarm::Alarm),
    /// Show the status of each server
    #[command(after_help = "Example:\n  quorate kv status")]
    Status,
    /// List the cluster members, as reported by a single server
    #[command(after_help = "Example:\n  quorate kv members")]
    Members,
}

#[derive(Args)]
struct Get {
    /// Key to read
    key: String,
    /// Match all keys that start with KEY
    #[arg(long)]
    prefix: bool,
    /// Print at most this many keys
    #[arg(long, value_name = "N", default_value_t = 0)]
    limit: i64,
    /// Read at this revision
    #[arg(long, value_name = "REVISION", default_value_t = 0)]
    rev: i64,
    /// Print keys without values
    #[arg(long)]
    keys_only: bool,
    /// Print only the number of keys
    #[arg(long)]
    count_only: bool,
    /// Use serializable reads, which are served locally and may be stale
    #[arg(long)]
    serializable: bool,
}

#[derive(Subcommand)]
#[command(after_help = "Example:\n  quorate kv lease grant 5m")]
enum Lease {
    /// Create a lease
    #[command(after_help = "Example:\n  quorate kv lease grant 5m")]
    Grant {
        /// Time to live
        #[arg(value_name = "DURATION", value_parser = units::SECONDS.parser::<i64>(..))]
        ttl: i64,
    },
    /// Revoke a lease and delete its keys
    #[command(after_help = "Example:\n  quorate kv lease revoke 694d7a1c")]
    Revoke {
        /// Lease ID
        #[arg(value_parser = text::lease)]
        id: i64,
    },
    /// Keep a lease alive until Ctrl-C
    #[command(after_help = "Example:\n  quorate kv lease keep-alive 694d7a1c")]
    KeepAlive {
        /// Lease ID
        #[arg(value_parser = text::lease)]
        id: i64,
        /// Renew the lease once and exit
        #[arg(long)]
        once: bool,
    },
    /// Show a lease's remaining time and its keys
    #[command(after_help = "Example:\n  quorate kv lease show 694d7a1c")]
    Show {
        /// Lease ID
        #[arg(value_parser = text::lease)]
        id: i64,
    },
    /// List all leases
    #[command(after_help = "Example:\n  quorate kv lease ls")]
    Ls,
}

impl Kv {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let (servers, options) = self.reach.find()?;
        let json = self.reach.json();
        Reach::connect(servers.clone(), options.clone(), async move |client| {
            self.act.run(&client, &servers, &options, json).await
        })
    }
}

impl Reach {
    /// The default options for these servers.
    pub fn of(Endpoints { addresses, tls }: Endpoints) -> Self {
        let request = RequestOptions { user: None, timeout: 10, json: false };
        Self { servers: addresses, tls: tls.is_some(), plain: false, request }
    }

    /// The servers of the selected cluster.
    pub fn of_cluster(request: RequestOptions) -> Self {
        Self { servers: Vec::new(), tls: false, plain: false, request }
    }

    /// Whether to print JSON.
    pub fn json(&self) -> bool {
        self.request.json
    }

    /// Runs `act` with a client. If `act` fails, queries the servers to diagnose the failure.
    pub fn with_client<T>(
        &self,
        act: impl AsyncFnOnce(Client) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (servers, options) = self.find()?;
        Self::connect(servers, options, act)
    }

    fn connect<T>(
        servers: Vec<String>,
        options: Options,
        act: impl AsyncFnOnce(Client) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let runtime = quorate_cli::process::runtime();
        let failed = |error: std::io::Error| {
            Failure::new(Kind::Data, "start", error, "check the limit of open files")
        };
        runtime.map_err(failed)?.block_on(async {
            match act(Client::new(&servers, options.clone()).map_err(failed)?).await {
                Err(failure) => Err(diagnose::diagnose(failure, &servers, &options).await),
                done => done,
            }
        })
    }

    /// Returns the server addresses and the client options.
    fn find(&self) -> Result<(Vec<String>, Options), Failure> {
        let user =
            quorate_cli::servers::credentials(self.request.user.as_deref(), "QUORATE_KV_USER")?;
        let patience = Duration::from_secs(self.request.timeout);
        let Endpoints { addresses, tls } = Endpoints::find(Api::Etcd, &self.servers, self.tls)?;
        let user = user.or_else(|| quorate_cli::servers::session_login(&self.servers));
        Ok((addresses, Options { user, patience, exactly_once: !self.plain, tls }))
    }
}

fn explain(error: KvError) -> Failure {
    let what = "complete the request";
    match error {
        KvError::Unreachable(_) => {
            let help = "is the cluster running? `quorate up` starts one; name another with --cluster; with --servers, add --tls if they use TLS";
            Failure::new(Kind::Unreachable, "reach a server", error, help)
        }
        KvError::Refused(Refusal::CallsNotCounted) => {
            let help = "nothing was changed; --plain writes like an ordinary etcd client";
            Failure::new(Kind::Refused, what, error, help)
        }
        KvError::Ended(_) => {
            Failure::new(Kind::Refused, "continue", error, "run the command again")
        }
        KvError::DoneBefore(_) => {
            let help = "do not repeat the change; read the keys again";
            Failure::new(Kind::Unknown, "show the full reply", error, help)
        }
        KvError::Refused(_) | KvError::Failed(_) => {
            Failure::new(Kind::Refused, what, error, "nothing was changed")
        }
        KvError::Unknown => {
            let help = "the change may have taken effect: check before trying again";
            Failure::new(Kind::Unknown, what, error, help)
        }
    }
}
