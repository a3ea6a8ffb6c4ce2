//! `quorate zk`: a command-line ZooKeeper client.

mod acl;
mod granted;
mod lock;

use std::io::BufRead;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use quorate_cli::failure::{Done, Failure, Kind, print, print_message};
use quorate_cli::servers::{Endpoints, IF_DISK_FULL, credentials, next_step};
use quorate_cli::target::Api;
use quorate_client::{ClientError, Connection, CreateMode, ErrorCode, Stat, is_distrust};
use serde_json::json;

use crate::zk::lock::Session;
use acl::Acl;

/// Read and write znodes on any ZooKeeper-compatible server
#[derive(Args)]
#[command(after_help = "Examples:
  quorate zk create /greeting hello
  quorate zk get /greeting
  quorate zk lock /locks/nightly -- ./backup.sh
  quorate zk ls -r / --cluster 10.0.0.1
  quorate zk --servers zk1.example:2281 --tls ls /       see `quorate help credentials`
  quorate zk --user ann:secret create --acl auth::cdrwa /private hello
  quorate zk shell")]
pub struct Zk {
    /// Servers of ZooKeeper, separated by commas, to use instead of a cluster
    #[arg(
        long,
        global = true,
        value_delimiter = ',',
        value_name = "HOST:PORT",
        value_parser = quorate_cli::servers::listed_address
    )]
    servers: Vec<String>,

    /// Connect over TLS (see `quorate help credentials`)
    #[arg(long, global = true)]
    tls: bool,

    /// Authenticate with the digest scheme. Set QUORATE_ZK_USER instead to hide the password from
    /// `ps`
    #[arg(long, global = true, value_name = "NAME:PASSWORD")]
    user: Option<String>,

    /// Print JSON
    #[arg(long, global = true)]
    json: bool,

    #[command(subcommand)]
    act: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Start an interactive session
    #[command(after_help = "Example:\n  quorate zk shell")]
    Shell,
    /// Run a command while holding a lock
    Lock(lock::Lock),
    /// Wait to be elected leader, then run a command
    Elect(lock::Elect),
    #[command(flatten)]
    Command(Command),
}

#[derive(Subcommand)]
enum Command {
    /// Print a znode's data
    #[command(after_help = "Example:\n  quorate zk get /greeting")]
    Get {
        /// Path of the znode
        path: String,
    },
    /// Set a znode's data
    #[command(after_help = "Example:\n  quorate zk set /greeting hello --version 3")]
    Set {
        /// Path of the znode
        path: String,
        /// New data
        data: String,
        /// Fail unless the znode has this version
        #[arg(short = 'v', long, default_value_t = -1, allow_negative_numbers = true)]
        version: i32,
    },
    /// Create a znode
    #[command(after_help = acl::HELP)]
    Create {
        /// Path of the znode
        path: String,
        /// Initial data
        #[arg(default_value = "")]
        data: String,
        /// Delete the znode when the session ends (useful in `quorate zk shell`)
        #[arg(short, long)]
        ephemeral: bool,
        /// Append a sequence number to the name
        #[arg(short, long)]
        sequential: bool,
        /// Delete the znode when its last child is deleted
        #[arg(short, long, conflicts_with_all = ["ephemeral", "sequential"])]
        container: bool,
        /// Access control list
        #[arg(long, default_value = "world:anyone:cdrwa")]
        acl: Acl,
    },
    /// Print a znode's access control list
    #[command(after_help = acl::HELP)]
    GetAcl {
        /// Path of the znode
        path: String,
    },
    /// Replace a znode's access control list
    #[command(after_help = acl::HELP)]
    SetAcl {
        /// Path of the znode
        path: String,
        /// New access control list
        acl: Acl,
        /// Fail unless the znode's ACL version (`aversion`) matches this value
        #[arg(short = 'v', long, default_value_t = -1, allow_negative_numbers = true)]
        version: i32,
    },
    /// List a znode's children
    #[command(after_help = "Example:\n  quorate zk ls -r /")]
    Ls {
        /// Path of the znode
        #[arg(default_value = "/")]
        path: String,
        /// List descendants recursively
        #[arg(short, long)]
        recursive: bool,
    },
    /// Print a znode's metadata
    #[command(after_help = "Example:\n  quorate zk stat /greeting")]
    Stat {
        /// Path of the znode
        path: String,
    },
    /// Delete a znode
    #[command(after_help = "Example:\n  quorate zk rm -r /app")]
    Rm {
        /// Path of the znode
        path: String,
        /// Delete descendants recursively
        #[arg(short, long)]
        recursive: bool,
        /// Fail unless the znode has this version
        #[arg(short = 'v', long, default_value_t = -1, allow_negative_numbers = true)]
        version: i32,
    },
    /// Watch a znode and its children for changes until interrupted
    #[command(after_help = "Example:\n  quorate zk watch /app -n 3")]
    Watch {
        /// Path of the znode
        path: String,
        /// Exit after this many events
        #[arg(short = 'n', long)]
        events: Option<u64>,
    },
}

/// A line typed in the shell.
#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct ShellLine {
    #[command(subcommand)]
    command: Command,
}

const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

impl Zk {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let Endpoints { addresses, tls } =
            Endpoints::find(Api::ZooKeeper, &self.servers, self.tls)?;
        let user = credentials(self.user.as_deref(), "QUORATE_ZK_USER")?;
        let user = user.or_else(|| quorate_cli::servers::session_login(&self.servers));
        let digest = user.map(|(name, password)| format!("{name}:{password}"));
        let session = Session { servers: &addresses, tls, digest };
        match &self.act {
            Action::Lock(lock) => return lock.run(session),
            Action::Elect(elect) => return elect.run(session),
            _ => {}
        }
        let mut connection = Connection::connect(&addresses, session.tls.as_ref(), SESSION_TIMEOUT)
            .map_err(explain)?;
        if let Some(digest) = session.digest {
            connection.authenticate("digest", digest.as_bytes()).map_err(explain)?;
        }
        match &self.act {
            Action::Shell => shell(&mut connection, self.json),
            Action::Lock(_) | Action::Elect(_) => {}
            Action::Command(command @ Command::Rm { recursive: true, .. }) => {
                command.run(&mut connection, self.json).map_err(explain_removal)?;
            }
            Action::Command(command) => command.run(&mut connection, self.json).map_err(explain)?,
        }
        connection.close().map_err(explain)?;
        Ok(Done::Yes)
    }
}

fn explain(error: ClientError) -> Failure {
    let what = "complete the request";
    match error {
        ClientError::Unreachable { ref last, .. } => {
            let help = "is a majority of the nodes running? `quorate status` shows them, `quorate up` starts a cluster; name another with --cluster; with --servers, add --tls if they use TLS";
            let help = next_step(is_distrust(last), help);
            Failure::new(Kind::Unreachable, "reach a server", error, help)
        }
        ClientError::Refused(code) => Failure::new(Kind::Refused, what, error, advice(code)),
        ClientError::Unknown(_) => Failure::new(
            Kind::Unknown,
            what,
            error,
            "the change may have taken effect: check before trying again",
        ),
        ClientError::Malformed(_) => {
            Failure::new(Kind::BadInput, what, error, "is it the port of a ZooKeeper server?")
        }
    }
}

/// Explains the failure of `rm -r`, which is not atomic.
fn explain_removal(error: ClientError) -> Failure {
    const BEFORE_ANY_CHANGE: [i32; 2] = [ErrorCode::NoNode as i32, ErrorCode::BadVersion as i32];
    match error {
        ClientError::Refused(code) if !BEFORE_ANY_CHANGE.contains(&code) => {
            let help = advice(code).replace("nothing was changed", "a part may have been removed");
            Failure::new(Kind::Refused, "complete the request", error, help)
        }
        error => explain(error),
    }
}

/// Returns the advice to print when the server rejects a request with this error code.
fn advice(code: i32) -> &'static str {
    let known = [
        (ErrorCode::Throttled, IF_DISK_FULL),
        (ErrorCode::NoAuth, "nothing was changed: pass --user, or check its name and password"),
        (
            ErrorCode::InvalidAcl,
            "nothing was changed: check the schemes and ids; `auth` needs --user",
        ),
    ];
    let found = known.into_iter().find(|(known, _)| *known as i32 == code);
    found.map_or("nothing was changed", |(_, advice)| advice)
}

fn shell(connection: &mut Connection, json: bool) {
    print_message("get, set, create, ls, stat, rm, get-acl, set-acl, watch -n; Ctrl-D ends");
    for line in std::io::stdin().lock().lines() {
        let Ok(line) = line else { break };
        if line.trim().is_empty() {
            continue;
        }
        match ShellLine::try_parse_from(line.split_whitespace()) {
            Ok(ShellLine { command }) => match command.run(connection, json) {
                Ok(()) => {}
                Err(error @ ClientError::Unknown(_)) => return print_message(&error.to_string()),
                Err(error) => print_message(&error.to_string()),
            },
            Err(error) => print_message(&error.to_string()),
        }
    }
}

impl Command {
    fn run(&self, connection: &mut Connection, json: bool) -> Result<(), ClientError> {
        match self {
            Self::Get { path } => {
                let (data, stat) = connection.get(path, false)?;
                let text =
                    String::from_utf8_lossy(data.as_deref().unwrap_or_default()).into_owned();
                let value = json!({"path": path, "data": text, "stat": stat_json(&stat)});
                if json {
                    print(json, &value, "")
                } else {
                    quorate_cli::terminal::print_value(&text)
                }
            }
            Self::Set { path, data, version } => {
                let stat = connection.set(path, data.as_bytes(), *version)?;
                let text = format!("version {}", stat.version);
                print(json, &json!({"path": path, "stat": stat_json(&stat)}), &text);
            }
            Self::Create { path, data, ephemeral, sequential, container, acl } => {
                let mode = match (ephemeral, sequential, container) {
                    (false, false, false) => CreateMode::Persistent,
                    (true, false, _) => CreateMode::Ephemeral,
                    (false, true, _) => CreateMode::PersistentSequential,
                    (true, true, _) => CreateMode::EphemeralSequential,
                    (false, false, true) => CreateMode::Container,
                };
                let data = data.as_bytes();
                let path = match connection.create_with_acl(path, data, mode, acl.0.clone()) {
                    Err(ClientError::Refused(granted::EXISTS))
                        if mode == CreateMode::Persistent =>
                    {
                        granted::take_over(connection, path, data, &acl.0)?;
                        path.clone()
                    }
                    created => created?,
                };
                print(json, &json!({"path": path}), &path);
            }
            Self::GetAcl { path } => {
                let (entries, stat) = connection.acl(path)?;
                let acl = Acl(entries);
                let value = json!({"path": path, "acl": acl.json(), "stat": stat_json(&stat)});
                print(json, &value, &acl.to_string());
            }
            Self::SetAcl { path, acl, version } => {
                let stat = connection.set_acl(path, acl.0.clone(), *version)?;
                let text = format!("aversion {}", stat.aversion);
                print(json, &json!({"path": path, "stat": stat_json(&stat)}), &text);
            }
            Self::Ls { path, recursive } => list(connection, path, *recursive, json)?,
            Self::Stat { path } => {
                let (_, stat) = connection.get(path, false)?;
                print(json, &stat_json(&stat), &stat_text(&stat));
            }
            Self::Rm { path, recursive, version } => {
                let removed = if *recursive {
                    connection.delete_tree(path, *version)?
                } else {
                    connection.delete(path, *version).map(|()| 1)?
                };
                print(json, &json!({"removed": removed}), &format!("{removed} removed"));
            }
            Self::Watch { path, events } => watch(connection, path, *events, json)?,
        }
        Ok(())
    }
}

fn child_path(parent: &str, name: &str) -> String {
    if parent == "/" { format!("/{name}") } else { format!("{parent}/{name}") }
}

fn list(c: &mut Connection, path: &str, recursive: bool, json: bool) -> Result<(), ClientError> {
    let mut open = vec![path.to_string()];
    while let Some(parent) = open.pop() {
        let names = c.children(&parent, false)?;
        for name in &names {
            let full = child_path(&parent, name);
            print(json, &json!({"path": full}), if recursive { &full } else { name });
        }
        if recursive {
            open.extend(names.iter().rev().map(|name| child_path(&parent, name)));
        }
    }
    Ok(())
}

/// Prints watch events. Watches fire only once, so they are registered again on each iteration.
fn watch(
    c: &mut Connection,
    path: &str,
    events: Option<u64>,
    json: bool,
) -> Result<(), ClientError> {
    let mut left = events.unwrap_or(u64::MAX);
    while left > 0 {
        if c.exists(path, true)?.is_some() {
            c.children(path, true)?;
        }
        let event = c.next_event()?;
        let kind = match event.kind {
            1 => "created",
            2 => "deleted",
            3 => "changed",
            4 => "children",
            _ => "something",
        };
        print(json, &json!({"event": kind, "path": event.path}), &format!("{kind} {}", event.path));
        left -= 1;
    }
    Ok(())
}

fn stat_json(stat: &Stat) -> serde_json::Value {
    json!({
        "czxid": stat.czxid.0, "mzxid": stat.mzxid.0, "pzxid": stat.pzxid.0,
        "ctime": stat.ctime, "mtime": stat.mtime,
        "version": stat.version, "cversion": stat.cversion, "aversion": stat.aversion,
        "ephemeralOwner": stat.ephemeral_owner,
        "dataLength": stat.data_length, "numChildren": stat.num_children,
    })
}

fn stat_text(stat: &Stat) -> String {
    format!(
        "created 0x{:x}  changed 0x{:x}  children changed 0x{:x}\nversion {}  cversion {}  aversion {}\n\
         {} bytes  {} children  owner 0x{:x}",
        stat.czxid.0,
        stat.mzxid.0,
        stat.pzxid.0,
        stat.version,
        stat.cversion,
        stat.aversion,
        stat.data_length,
        stat.num_children,
        stat.ephemeral_owner
    )
}
