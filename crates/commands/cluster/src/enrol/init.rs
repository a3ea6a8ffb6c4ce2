//! `quorate init` creates a cluster of one node.

use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use clap::{ArgGroup, Args};
use quorate_cli::data_dir::unwritable;
use quorate_cli::failure::{Done, Failure, Kind, print_result};
use quorate_cli::units::parse_duration;
use quorate_contracts::ClusterId;
use quorate_management::authority::{Authority, RecoveryKey, Signer};
use quorate_management::enrolment::{Founding, JoinRole, Shape, Terms, Token};
use quorate_runtime::os::random_u64;
use quorate_server::CATALOG;

use super::directory::{ADMIN, Unfinished, create_private};
use super::host::{Host, own_address};
use super::manage::OwnCa;
use super::{administrator, read_secret, restored};
use crate::backup::{FirstStates, Password, RevisionOptions, Source, Without};
use crate::schedule::read_recovery_secret;

const PEER_TIMEOUT: Duration = Duration::from_secs(3);
const TOKEN_VALID_S: u64 = 86_400;
const COMPACTS: &str = "etcd's oldest history is compacted when its store is 80 % full.
To keep all history: quorate config set etcd.compact_when_full false";

/// Create a cluster on this host, and print the command for the next hosts
#[derive(Args)]
#[command(group(ArgGroup::new("partial").arg("without").requires("from")))]
#[command(after_help = "Examples:
  sudo quorate init                                    with the package: starts the systemd unit
  quorate init --dir /data --advertise a.example.com   runs the node in the foreground
  quorate init --services etcd,redis

Every port uses TLS and asks for a credential. Repeating the command starts the same node.")]
pub struct Init {
    #[command(flatten)]
    host: Host,

    /// The services of all nodes [default: all]
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = PossibleValuesParser::new(CATALOG.services().map(|it| it.name)))]
    services: Option<Vec<String>>,

    /// The number of nodes that become voters. With 1, a write needs only one copy
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    voters: u8,

    /// Admin addresses of the other hosts. If one of them runs a node, no cluster is created
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = quorate_cli::servers::address)]
    peers: Vec<String>,

    /// Print no token, and admit every host that has the random secret in this file
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,

    /// Begin with the data and the users in a repository or file from `quorate backup`
    #[arg(long, value_name = "PATH")]
    from: Option<PathBuf>,

    /// The backup's id in that repository, or its start [default: the latest]
    #[arg(long, value_name = "ID", requires = "from")]
    backup: Option<String>,

    #[command(flatten)]
    password: Password,

    /// File from `quorate backup authority keep`. With it, the users' folders stay valid
    #[arg(long, value_name = "FILE", requires = "from", conflicts_with = "ca")]
    recovery_secret_file: Option<PathBuf>,

    #[command(flatten)]
    revisions: RevisionOptions,

    #[command(flatten)]
    without: Without,

    /// How long the nodes' certificates last. They are renewed after half of that time
    #[arg(long, value_name = "DURATION", default_value = "90d", value_parser = lifetime)]
    certificate_lifetime: Duration,

    #[command(flatten)]
    own: OwnCa,
}

fn lifetime(text: &str) -> Result<Duration, String> {
    let is_sound = |it: &Duration| (20..=3_650 * 86_400).contains(&it.as_secs());
    Some(parse_duration(text)?).filter(is_sound).ok_or("it must be between 20s and 3650d".into())
}

/// The values that the options refer to, once addresses are resolved and files are read.
struct Input {
    address: IpAddr,
    secret: Option<Token>,
    ca: Option<Signer>,
    backup: Option<Source>,
    recovery: Option<RecoveryKey>,
}

impl Init {
    /// Runs the command. The node's child processes get `log_arguments`.
    pub fn run(self, log_arguments: &[&str]) -> Result<Done, Failure> {
        let mut is_partial = false;
        let done = self.host.run(
            log_arguments,
            false,
            || self.read(),
            |mut input, directory| {
                let mut backup = match input.backup.take() {
                    Some(source) => {
                        directory.check_is_empty("restore the backup")?;
                        source.load(self.revisions.jump())?
                    }
                    None => FirstStates::written_to(&directory.path)?,
                };
                is_partial = !backup.left_out.is_empty();
                let lifetime = self.certificate_lifetime;
                let kept =
                    restored::authority(&mut backup.records, input.recovery.as_ref(), lifetime)?;
                let created = self.create(input, backup, kept, directory);
                created
                    .map(|text| print_result(&text))
                    .map_err(|error| unwritable(&directory.path, error))
            },
        )?;
        Ok(if is_partial { Done::No } else { done })
    }

    fn read(&self) -> Result<Input, Failure> {
        let what = "create a cluster";
        // A host listens only once it belongs to a cluster.
        let listens = |peer: &&String| {
            let mut found = peer.to_socket_addrs().into_iter().flatten();
            found.any(|at| TcpStream::connect_timeout(&at, PEER_TIMEOUT).is_ok())
        };
        if let Some(peer) = self.peers.iter().find(listens) {
            let cause = format!("the peer {peer} answers, so it belongs to a cluster");
            return Err(Failure::new(Kind::Refused, what, cause, "use `quorate join`"));
        }
        let has = |name: &str| self.services.iter().flatten().any(|it| it == name);
        if let Some(name) = ["jobs", "s3"].into_iter().find(|it| has(it) && !has("files")) {
            let cause = format!("the service {name} needs the service files");
            return Err(Failure::new(Kind::Usage, what, cause, "add it to --services"));
        }
        let unused = self.host.advertise.as_ref().map(|_| Ipv4Addr::UNSPECIFIED);
        let address = unused.or_else(own_address).ok_or_else(|| {
            let cause = "it is not clear by which address others reach this host";
            Failure::new(Kind::Usage, what, cause, "name it with --advertise")
        })?;
        let import = |(chain, key): (String, String)| {
            let help = "--ca takes a CA's certificate in PEM, and --ca-key its key";
            Signer::import(&chain, &key).map_err(|it| Failure::new(Kind::BadInput, what, it, help))
        };
        let open = |path| Source::open(path, &self.password, self.backup.as_deref(), &self.without);
        Ok(Input {
            address: address.into(),
            recovery: self.recovery_secret_file.as_deref().map(read_recovery_secret).transpose()?,
            backup: self.from.as_deref().map(open).transpose()?,
            secret: self.secret_file.as_deref().map(read_secret).transpose()?,
            ca: self.own.read()?.map(import).transpose()?,
        })
    }

    /// Writes the node's directory, and returns the message for the operator.
    fn create(
        &self,
        input: Input,
        mut backup: FirstStates,
        kept: Option<Authority>,
        directory: &Unfinished,
    ) -> io::Result<String> {
        let applicant = self.host.applicant(&directory.tls().key()?, input.address);
        let is_kept = kept.is_some();
        let authority =
            kept.map_or_else(|| Authority::create(input.ca, self.certificate_lifetime), Ok)?;
        let warning = restored::warning(&backup.records, is_kept);
        let records = std::mem::take(&mut backup.records);
        let began_empty = self.from.is_none() && backup.written.is_none();
        let shape =
            Shape { voters: self.voters.into(), services: self.services.clone(), began_empty };
        let id = backup.written.map_or(ClusterId(random_u64()?), |identity| identity.cluster);
        let mut cluster = Founding::new(id, records, &authority, shape, applicant.clone())?;
        let admin = self.host.admin_address(&applicant);
        let folder = directory.path.join(ADMIN);
        create_private(&folder)?;
        administrator::create(&mut cluster.records, &folder, &admin, is_kept)?;

        let role = JoinRole::Auto;
        let others = u32::from(self.voters) - 1;
        let next = match input.secret {
            Some(secret) => {
                cluster.accept(&secret, Terms { role, uses: None, valid_s: None })?;
                "Hosts join with the same --secret-file.".to_owned()
            }
            None if others == 0 => "`quorate invite` prints a token for a further host.".to_owned(),
            None => {
                let terms = Terms { role, uses: Some(others), valid_s: Some(TOKEN_VALID_S) };
                let token = cluster.invite(admin, terms)?.text();
                format!(
                    "Within a day, run this on {others} more hosts:\n\n  quorate join {token}\n"
                )
            }
        };
        match backup.written {
            Some(identity) => cluster.complete(&directory.data(), identity)?,
            None => cluster
                .write(&directory.data(), |new| backup.write(new).map_err(io::Error::other))?,
        }
        let secrets = [
            self.secret_file.as_deref(),
            self.own.key_file(),
            self.from.as_deref(),
            self.password.file(),
            self.recovery_secret_file.as_deref(),
        ];
        self.host.finish(directory, &applicant, &cluster.welcome, &secrets)?;
        let host = &applicant.hosts[0];
        let folder = folder.display();
        let has_etcd = self.services.as_ref().is_none_or(|all| all.iter().any(|it| it == "etcd"));
        let compacts = (began_empty && has_etcd).then(|| COMPACTS.to_owned());
        let notes = [&compacts, &warning, &backup.next_step].into_iter().flatten();
        let rest: String = notes.flat_map(|it| ["\n\n", it]).collect();
        Ok(format!(
            "{host} is node 1 of a new cluster. {next}\nThe administrator's folder is {folder}{rest}"
        ))
    }
}
