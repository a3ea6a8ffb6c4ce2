//! `quorate join` adds this host to a cluster.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{ArgGroup, Args};
use quorate_cli::data_dir::{explain_data_dir, unwritable};
use quorate_cli::failure::{Done, Failure, Kind, print_message, print_result};
use quorate_cli::units::parse_duration;
use quorate_contracts::NodeId;
use quorate_management::authority::NodeKey;
use quorate_management::enrolment::{self, Applicant, EnrolError, Replaces, Token, Welcome};
use quorate_server::DataDir;

use super::directory::Unfinished;
use super::host::Host;
use super::{read, read_secret};

const WHAT: &str = "join the cluster";
const RETRY: Duration = Duration::from_millis(500);

/// Add this host to a cluster, with a token from `quorate init` or `quorate invite`
#[derive(Args)]
#[command(group = ArgGroup::new("proof").args(["token", "token_file", "secret_file"]), after_help = "Examples:
  sudo quorate join qrt1_...                       with the package: starts the systemd unit
  quorate join --dir /data --token-file token      runs the node in the foreground
  sudo quorate join qrt1_... --replace 3           takes the place of the dead node 3

An interrupted join can be repeated. A node that has joined ignores its token, and just starts.")]
pub struct Join {
    /// The token
    token: Option<String>,

    /// Read the token from a file, which hides it from the host's other users
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,

    /// Use the secret that `init --secret-file` was given
    #[arg(long, value_name = "FILE", requires = "via")]
    secret_file: Option<PathBuf>,

    /// Admin addresses of voters [default: those in the token]
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = quorate_cli::servers::address)]
    via: Vec<String>,

    /// Remove this dead node, and take over its role under a new id
    #[arg(long, value_name = "ID")]
    replace: Option<u64>,

    /// Replace the dead node that has this host's address, if there is one
    #[arg(long, conflicts_with = "replace")]
    replace_same_address: bool,

    /// How long to keep trying while the cluster is unavailable
    #[arg(long = "timeout", value_name = "DURATION", default_value = "1m")]
    #[arg(value_parser = parse_duration)]
    wait: Duration,

    #[command(flatten)]
    host: Host,
}

impl Join {
    /// Runs the command. The node's child processes get `log_arguments`.
    pub fn run(self, log_arguments: &[&str]) -> Result<Done, Failure> {
        let create = |token, into: &Unfinished| self.create(&token, into);
        self.host.run(log_arguments, self.token.is_some(), || self.token(), create)
    }

    fn token(&self) -> Result<Token, Failure> {
        let text = self.token_file.as_deref().map(read).transpose()?.or(self.token.clone());
        let mut token = match (&self.secret_file, text) {
            (Some(file), _) => read_secret(file)?,
            (None, text) => {
                let token = text.map_or(Err("the token is missing"), |it| it.trim().parse());
                let help = "`quorate invite` on a node of the cluster prints one";
                token.map_err(|cause| Failure::new(Kind::Usage, WHAT, cause, help))?
            }
        };
        if !self.via.is_empty() {
            token.addresses.clone_from(&self.via);
        }
        Ok(token)
    }

    fn create(&self, token: &Token, directory: &Unfinished) -> Result<(), Failure> {
        directory.check_is_empty(WHAT)?;
        let unwritable = |error| unwritable(&directory.path, error);
        let (applicant, welcome) = self.ask(token, &directory.tls().key().map_err(unwritable)?)?;
        DataDir::format(&directory.data(), welcome.cluster, welcome.node)
            .map_err(|error| explain_data_dir(WHAT, error))?;
        let secrets = [self.secret_file.as_deref(), self.token_file.as_deref()];
        self.host.finish(directory, &applicant, &welcome, &secrets).map_err(unwritable)?;
        print_result(&format!("{} has joined as node {}.", applicant.hosts[0], welcome.node.0));
        if self.host.has_rack() {
            print_message(
                "a stripe has at most two fragments in a rack, so two racks take 2 times the size of the files, and a \
                 lone host in a second rack 3 times; `quorate fs health` shows the layout",
            );
        }
        Ok(())
    }

    /// Asks each voter in turn, because a voter may be down or lagging, or may belong to another cluster by
    /// now.
    fn ask(&self, token: &Token, key: &NodeKey) -> Result<(Applicant, Welcome), Failure> {
        let other =
            if self.replace_same_address { Replaces::SameAddress } else { Replaces::Nothing };
        let replaces = self.replace.map(NodeId).map_or(other, Replaces::Node);
        let start = Instant::now();
        let mut last_causes = Vec::new();
        loop {
            let mut refusal = None;
            let mut causes = Vec::new();
            for address in &token.addresses {
                match enrolment::join(address, token, key, replaces, |it| {
                    self.host.applicant(key, it)
                }) {
                    Ok(admitted) => return Ok(admitted),
                    Err(EnrolError::Unavailable(cause)) => {
                        causes.push(format!("{address}: {cause}"))
                    }
                    Err(error) => refusal = refusal.or(Some((address, error))),
                }
            }
            if let Some((address, error)) = refusal {
                let help = match error {
                    EnrolError::Denied(_) => {
                        "`quorate invite` on a node of the cluster prints a new token"
                    }
                    _ => "correct that, and repeat the command",
                };
                return Err(Failure::new(Kind::Refused, WHAT, format!("{address}: {error}"), help));
            }
            if start.elapsed() >= self.wait {
                let help = "are a majority of the voters running, and is their admin port open to \
                            this host? It is safe to repeat the command";
                return Err(Failure::new(Kind::Unreachable, WHAT, causes.join("; "), help));
            }
            if causes != last_causes {
                print_message(&format!("waiting for the cluster: {}", causes.join("; ")));
                last_causes = causes;
            }
            std::thread::sleep(RETRY);
        }
    }
}
