//! The `quorate` binary: parses arguments, runs a command from `commands/` and sets the exit code.

#[cfg(test)]
mod compatibility_tests;
#[cfg(test)]
mod docs_tests;
mod first_process;
mod help;
#[cfg(test)]
mod help_tests;
mod shell;

use std::process::ExitCode;
use std::sync::LazyLock;

use clap::{Parser, Subcommand};
use quorate_cli::failure::{self, Done, Failure, Kind};
use quorate_cli::{admin, target, terminal};
use quorate_cli_clients as clients;
use quorate_cli_cluster as cluster;
use quorate_cli_tools as tools;
use quorate_server::BUILD_LEVEL;

/// One replicated cluster for ZooKeeper, etcd, Redis, S3, WebHDFS and MapReduce
#[derive(Parser)]
#[command(name = "quorate", version = &**VERSION, override_help = help::OVERVIEW)]
#[command(after_help = help::manual_sections())]
#[command(mut_subcommands(|command| help::hide_cluster_flag(command, "")))]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,

    /// The cluster to use: any node's admin address, a user's folder, or the directory of a voter or
    /// of `quorate up` [default: QUORATE_CLUSTER, or quorate-data, or this host's node]
    #[arg(long, global = true, value_name = "HOST[:PORT]|DIR")]
    cluster: Option<String>,

    /// Log format. `serve` logs to stdout, and all other commands log to stderr
    #[arg(long, global = true, value_enum, value_name = "FORMAT", default_value = "text")]
    log_format: LogFormat,
}

/// The format of log lines.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum LogFormat {
    /// Human-readable lines
    Text,
    /// One JSON object per line
    Json,
}

impl LogFormat {
    /// The arguments that select this format.
    fn arguments(self) -> &'static [&'static str] {
        match self {
            Self::Text => &[],
            Self::Json => &["--log-format", "json"],
        }
    }
}

/// The commit is unknown if the sources were not in a git checkout.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let commit = option_env!("QUORATE_COMMIT").map_or(String::new(), |it| format!("commit {it}, "));
    format!("{} ({commit}format level {BUILD_LEVEL})", env!("CARGO_PKG_VERSION"))
});

#[derive(Subcommand)]
enum Verb {
    /// Run a local cluster until interrupted
    Up(cluster::Up),
    /// Create a production cluster on this host
    Init(cluster::Init),
    /// Add this host to a cluster
    Join(cluster::Join),
    /// Print a token with which further hosts join
    Invite(cluster::Invite),
    /// Show or replace the cluster's certificate authority
    Authority(cluster::Authority),
    /// Show or change the address and the names of this host's node
    Address(cluster::Address),
    /// Run a production node
    Serve(cluster::Serve),
    /// Initialize a node's data directory
    Format(cluster::Format),
    /// Inspect and verify a node's log files, or skip an entry that cannot be applied
    #[command(subcommand)]
    Log(cluster::Log),
    /// List, add, drain and remove nodes, and change their roles
    #[command(subcommand)]
    Node(cluster::Node),
    /// Change the members through etcd's ports
    #[command(after_help = "Example:\n  quorate member remove 3 --servers 10.0.0.1:2379")]
    Member(cluster::Member),
    /// Show and change the settings that all nodes share
    Config(cluster::Config),
    /// Show the cluster's time, or confirm it after a jump
    Clock(cluster::Clock),
    /// Print a link that opens the dashboard and logs in
    Dashboard(cluster::Dashboard),
    /// Restart the nodes one by one, to load a new binary or new settings
    #[command(visible_alias = "restart")]
    Upgrade(cluster::Upgrade),
    /// Prepare a stopped node's data from version 0.1.0 for this build
    Migrate(cluster::Migrate),
    /// Show the state of each node
    Status(cluster::Status),
    /// Show which nodes serve each replication chain
    #[command(subcommand)]
    View(cluster::View),
    /// Monitor request rates, latencies and the busiest clients on each node
    Top(cluster::Top),
    /// Show who did what: the requests to S3, WebHDFS and the admin port, and all logins
    Audit(cluster::Audit),
    /// Check a node's configuration and host for problems and suggest fixes
    Doctor(cluster::Doctor),
    /// Read and write znodes on any ZooKeeper-compatible server
    Zk(clients::Zk),
    /// Read and write keys with exactly-once semantics
    Kv(clients::Kv),
    /// Create and manage Redis instances, one for each application
    Redis(cluster::Redis),
    /// Store, read and manage files
    Fs(clients::Fs),
    /// Run and inspect MapReduce jobs
    Mr(clients::Mr),
    /// Run a single task attempt (used internally by workers)
    #[command(hide = true)]
    MrTask,
    /// Run a node's Redis replica (used internally by nodes)
    #[command(hide = true)]
    RedisReplica,
    /// Run `hadoop` and `hdfs` commands without Java
    #[command(visible_alias = "hdfs")]
    Hadoop(clients::Hadoop),
    /// Crawl a website and store its pages in the cluster's file system
    Crawl(clients::Crawl),
    /// Run WebAssembly servers that survive machine failures
    #[command(subcommand)]
    Guest(cluster::Guest),
    /// Add users, and grant them access to services
    User(cluster::User),
    /// Trust OpenID issuers, whose tokens are exchanged for sessions
    Issuer(cluster::Issuer),
    /// Log in at an OpenID issuer, and write a folder with a session for all services
    Login(cluster::Login),
    /// Create the users, buckets and Redis instances that a file declares
    Apply(cluster::Apply),
    /// Generate CA, node and client certificates
    Certs(cluster::Certs),
    /// Generate an access token for the admin port or WebHDFS
    Token(cluster::Token),
    /// Back up a running cluster, or list, verify and prune its backups
    Backup(cluster::Backup),
    /// Restore a cluster from a backup, or a part of it into a running cluster
    Restore(cluster::Restore),
    /// Recover a cluster from one surviving member after permanent loss of quorum
    Recover(cluster::Recover),
    /// Create a cluster from ZooKeeper, etcd or Redis data
    #[command(subcommand)]
    Import(cluster::Import),
    /// Export a cluster's data in another system's format
    #[command(subcommand)]
    Export(cluster::Export),
    /// Benchmark a running cluster
    #[command(subcommand)]
    Bench(tools::Bench),
    /// Take a rule away from a protocol, and watch what breaks
    Lesson(tools::Lesson),
    /// Run a scenario in the simulator
    #[command(subcommand)]
    Sim(tools::Sim),
    /// Generate an HTML page that replays a simulation trace
    Trace(tools::Trace),
    /// Check a recorded history for linearizability (see also `verify`)
    Check(tools::Check),
    /// Run a consistency test against a live cluster (see also `check`)
    Verify(tools::Verify),
    /// Generate a shell completion script
    Completions(shell::Completions),
    /// Generate man pages for all commands
    Man(shell::Man),
    /// A topic of `quorate help`
    #[command(hide = true, override_help = admin::HELP)]
    Credentials,
    /// A topic of `quorate help`
    #[command(hide = true, override_help = failure::EXIT_CODES)]
    ExitCodes,
}

impl Verb {
    /// Whether the command works without a running cluster, or only with the processes and files of
    /// this machine.
    fn is_local(&self) -> bool {
        match self {
            Self::Node(node) => node.is_local(),
            Self::Bench(bench) => bench.is_local(),
            Self::Verify(verify) => verify.is_local(),
            Self::Log(log) => log.is_local(),
            Self::Up(_) | Self::Serve(_) | Self::Format(_) | Self::Doctor(_) => true,
            Self::MrTask | Self::RedisReplica | Self::Certs(_) | Self::Token(_) => true,
            Self::Restore(restore) => restore.is_local(),
            Self::Import(import) => import.is_local(),
            Self::Recover(_) | Self::Migrate(_) | Self::Address(_) => true,
            Self::Lesson(_) | Self::Sim(_) | Self::Trace(_) | Self::Check(_) => true,
            Self::Init(_) | Self::Join(_) | Self::Completions(_) | Self::Man(_) => true,
            _ => false,
        }
    }
}

fn parse_arguments() -> Result<Arguments, clap::Error> {
    let words = clients::command_line();
    // Building the parser takes milliseconds, which a job would pay for each of its tasks.
    if matches!(&words[..], [_, verb] if verb == "mr-task") {
        return Ok(Arguments { verb: Verb::MrTask, log_format: LogFormat::Text, cluster: None });
    }
    Arguments::try_parse_from(&words)
        .map_err(|error| help::without_hidden_suggestions(error, &words))
}

fn main() -> ExitCode {
    if let Some(code) =
        first_process::supervise_if_first().or_else(quorate_cli::child::run_if_keeper)
    {
        return code;
    }
    let arguments = match parse_arguments() {
        Ok(arguments) => arguments,
        Err(error) => {
            // Clap's message may quote an argument, such as a file name that a wildcard matched. If an
            // argument has control characters, do not let clap write them to the terminal.
            let mut words = std::env::args_os();
            if error.use_stderr()
                && words.any(|word| word.to_string_lossy().contains(char::is_control))
            {
                quorate_cli::failure::print_message(error.to_string().trim_end());
            } else {
                let _ = error.print();
            }
            return if error.use_stderr() {
                ExitCode::from(Kind::Usage.code())
            } else {
                ExitCode::SUCCESS
            };
        }
    };
    start_log_for(&arguments.verb, arguments.log_format);
    // `format` is local but accepts `--cluster`, because it has its own flag of that name, for the
    // cluster's id.
    if !arguments.verb.is_local() {
        target::select(arguments.cluster);
    } else if arguments.cluster.is_some() && !matches!(arguments.verb, Verb::Format(_)) {
        let cause = "this command does not connect to a named cluster";
        return Failure::new(Kind::Usage, "use --cluster", cause, "leave it out").report();
    }
    let done: Result<Done, Failure> = match arguments.verb {
        Verb::Up(up) => up.run(slow_build_note()),
        Verb::Serve(serve) => serve.run(arguments.log_format.arguments()),
        Verb::Init(init) => init.run(arguments.log_format.arguments()),
        Verb::Join(join) => join.run(arguments.log_format.arguments()),
        Verb::Invite(invite) => invite.run(),
        Verb::Authority(authority) => authority.run(),
        Verb::Address(address) => address.run(),
        Verb::RedisReplica => cluster::run_redis_replica(),
        Verb::View(view) => view.run(),
        Verb::Format(format) => format.run(),
        Verb::Log(log) => log.run(),
        Verb::Node(node) => node.run(),
        Verb::Member(member) => member.run(),
        Verb::Status(status) => status.run(),
        Verb::Config(config) => config.run(),
        Verb::Clock(clock) => clock.run(),
        Verb::Dashboard(dashboard) => dashboard.run(),
        Verb::Upgrade(upgrade) => upgrade.run(),
        Verb::Top(top) => top.run(),
        Verb::Audit(audit) => audit.run(),
        Verb::Issuer(issuer) => issuer.run(),
        Verb::Login(login) => login.run(),
        Verb::Doctor(doctor) => doctor.run(),
        Verb::Zk(zk) => zk.run(),
        Verb::Kv(kv) => kv.run(),
        Verb::Redis(redis) => redis.run(),
        Verb::Fs(fs) => fs.run(),
        Verb::Mr(mr) => mr.run(),
        Verb::MrTask => clients::run_task(quorate_server::enter_task()),
        Verb::Hadoop(hadoop) => return hadoop.run(),
        Verb::Crawl(crawl) => crawl.run(),
        Verb::Backup(backup) => backup.run(),
        Verb::Restore(restore) => restore.run(),
        Verb::Recover(recover) => recover.run(),
        Verb::Migrate(migrate) => migrate.run(),
        Verb::Import(import) => import.run(),
        Verb::Export(export) => export.run(),
        Verb::Bench(bench) => {
            bench.run().inspect(|_| slow_build_note().into_iter().for_each(failure::print_message))
        }
        Verb::Sim(sim) => sim.run(option_env!("QUORATE_COMMIT")),
        Verb::Lesson(lesson) => lesson.run(),
        Verb::Trace(trace) => trace.run(),
        Verb::Check(check) => check.run(),
        Verb::Verify(verify) => verify.run(),
        Verb::Guest(guest) => guest.run(),
        Verb::User(user) => user.run(),
        Verb::Apply(apply) => apply.run(),
        Verb::Certs(certs) => certs.run(),
        Verb::Token(token) => token.run(),
        Verb::Completions(completions) => completions.run(),
        Verb::Man(man) => man.run(),
        Verb::Credentials => help::print_topic(admin::HELP),
        Verb::ExitCodes => help::print_topic(failure::EXIT_CODES),
    };
    match done {
        Ok(Done::Yes) => ExitCode::SUCCESS,
        Ok(Done::No) => ExitCode::from(1),
        Ok(Done::Undecided) => ExitCode::from(2),
        Err(failure) => failure.report(),
    }
}

/// A warning that this is a dev build, which is slower than a release build.
fn slow_build_note() -> Option<&'static str> {
    let note =
        "This build compiles quickly but runs slowly. For full speed, use `cargo run --release`.";
    (env!("QUORATE_PROFILE") == "debug").then_some(note)
}

/// Chooses where the log of this command goes.
fn start_log_for(verb: &Verb, format: LogFormat) {
    match verb {
        // A node logs to stdout, which it does not use for anything else. The service manager is
        // responsible for storing and rotating the log.
        Verb::Serve(_) | Verb::Init(_) | Verb::Join(_) | Verb::RedisReplica => {
            start_log(format, std::io::stdout)
        }
        // Logging is off, because the logs of the simulated nodes would hide the report.
        Verb::Sim(_) => {}
        _ => start_log(format, std::io::stderr),
    }
}

/// Sets up logging. `QUORATE_LOG` selects the level.
fn start_log<W>(format: LogFormat, to: fn() -> W)
where
    W: terminal::RawStream + 'static,
{
    let filter = tracing_subscriber::EnvFilter::try_from_env("QUORATE_LOG")
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new("info"));
    let events = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(to)
        .with_target(false)
        // Do not report failed log writes, because that would panic if stderr is redirected to the
        // same full disk.
        .log_internal_errors(false)
        .with_ansi(terminal::shows_colours(&to()));
    // Avoid `init`, which would also print the records that other libraries send to the `log` crate.
    let subscriber = match format {
        LogFormat::Text => tracing::Dispatch::new(events.finish()),
        LogFormat::Json => tracing::Dispatch::new(events.json().flatten_event(true).finish()),
    };
    tracing::dispatcher::set_global_default(subscriber).expect("logging starts once");
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::Arguments;

    /// Checks the command-line definition for mistakes such as conflicting argument names.
    #[test]
    fn the_clap_definition_is_valid() {
        Arguments::command().debug_assert();
    }

    /// RAFT-25: the replay command printed in a failure report can specify the number of servers.
    #[test]
    fn sim_accepts_a_positive_node_count_for_raft_but_not_for_zk() {
        let understood = |line: &str| Arguments::try_parse_from(line.split(' ')).is_ok();
        assert!(understood("quorate sim raft --nodes 5 --seed 7"));
        assert!(understood("quorate sim raft --seed 7"));
        assert!(!understood("quorate sim raft --nodes 0"), "a cluster needs a node");
        assert!(!understood("quorate sim zk --nodes 5"), "its clients know three servers");
    }
}
