//! Decides which cluster a command talks to. Unless a flag or variable lists a service's ports, it uses the
//! first of:
//!
//! 1. `--cluster`, or `QUORATE_CLUSTER`;
//! 2. `./quorate-data`, from `quorate up`;
//! 3. a node of this host that `init` or `join` has made;
//! 4. the usual ports of this machine.
//!
//! That gives admin addresses, and often a user's folder with credentials.
//!
//! | file | what it does |
//! | --- | --- |
//! | `host` | finds the nodes of this host, and their folders |
//! | `processes` | lists the nodes that run in this network namespace |
//! | `trust` | decides which users' nodes a command may use by default |
//! | `ports` | asks the cluster for its other ports |
//! | `voters` | keeps a folder's addresses current |

mod host;
mod ports;
mod processes;
mod trust;
mod voters;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use quorate_runtime::config::address::check_address;

use crate::admin::{self, Address};
use crate::cluster::ports::{ADMIN_PORT, loopback};
use crate::cluster::{ClusterFile, DEFAULT_DIRECTORY, Role};
use crate::failure::{Failure, Kind};
use crate::servers::host_and_port;
use crate::user_folder::UserFile;

pub(crate) use ports::is_reachable;
pub use ports::{Api, Survey};
pub use processes::running_configurations;
pub(crate) use voters::learn_voters;

/// The variable that names a cluster.
pub const VARIABLE: &str = "QUORATE_CLUSTER";
/// The file that marks a user's folder.
const USER_FILE: &str = "user.json";

/// The cluster that the user has selected. It is unset for commands that work without a cluster.
static SELECTED: OnceLock<Option<Selected>> = OnceLock::new();
/// The cluster that [`resolve`] has found in a directory. Its credentials replace any others.
static FOUND: OnceLock<Target> = OnceLock::new();

struct Selected {
    name: String,
    is_flag: bool,
    target: Result<Target, Failure>,
}

/// Sets the cluster for this process, from the flag or else from the environment. A wrong name is
/// reported when a command needs the cluster.
pub fn select(flag: Option<String>) {
    let is_flag = flag.is_some();
    let name = flag.or_else(|| std::env::var(VARIABLE).ok().filter(|it| !it.is_empty()));
    SELECTED
        .get_or_init(|| name.map(|name| Selected { target: Target::parse(&name), name, is_flag }));
}

fn selection() -> Option<&'static Selected> {
    SELECTED.get()?.as_ref()
}

/// Where a command's cluster is.
pub enum Resolved {
    /// At these admin ports, from which the other ports can be discovered.
    Target(&'static Target),
    /// In a directory of `quorate up`, whose file lists all ports. It has no users.
    Up(ClusterFile),
    /// At the usual ports of this machine, if anywhere.
    Usual,
}

/// Finds the cluster, whose credentials all later requests use.
pub fn resolve() -> Result<Resolved, Failure> {
    let found = |target| Ok(Resolved::Target(FOUND.get_or_init(|| target)));
    if let Some(target) = Target::in_use()? {
        return Ok(Resolved::Target(target));
    }
    let Some(directory) = ClusterFile::locate(None) else {
        return Target::of_host().clone()?.map_or(Ok(Resolved::Usual), found);
    };
    match ClusterFile::read(directory)? {
        file if file.admin_folder.is_none() => Ok(Resolved::Up(file)),
        _ => found(Target::of_directory(directory)?),
    }
}

/// Makes later requests use the administrator's folder in a node's directory. Returns false if it has none.
pub fn use_node(directory: &Path) -> bool {
    host::is_node(directory)
        && Target::of_directory(directory).map(|target| FOUND.get_or_init(|| target)).is_ok()
}

/// The directory of `quorate up` for a command without `--dir`: `./quorate-data`, or that of a
/// secure cluster that runs here.
pub fn up_directory() -> Result<PathBuf, Failure> {
    let running = ClusterFile::locate(None).is_none().then(host::find).transpose()?.flatten();
    Ok(running.filter(|it| ClusterFile::path(it).exists()).unwrap_or(DEFAULT_DIRECTORY.into()))
}

/// The directory of the node that `init` or `join` has made on this host, if there is one.
pub fn own_node() -> Result<Option<PathBuf>, Failure> {
    Ok(host::find()?.filter(|directory| host::is_node(directory)))
}

/// The selected cluster's name, in a form that is valid in every working directory.
pub fn absolute_name() -> Option<String> {
    let name = &selection()?.name;
    Some(std::fs::canonicalize(name).map_or_else(|_| name.clone(), |it| it.display().to_string()))
}

/// Reads a variable that lists the addresses of one service. It takes precedence over
/// `QUORATE_CLUSTER`, but not over `--cluster`.
pub fn service_variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?.trim().to_owned();
    (!value.is_empty() && !selection().is_some_and(|it| it.is_flag)).then_some(value)
}

/// Some admin ports of a cluster, and the credentials for them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// `HOST:PORT` of some admin ports. Never empty.
    admins: Vec<String>,
    /// The user's folder, if there is one.
    pub folder: Option<PathBuf>,
    /// Whether the name asks for TLS.
    pub(crate) needs_tls: bool,
}

impl Target {
    /// The cluster that is named or found, unless it is a local one without users.
    pub fn selected() -> Result<Option<&'static Self>, Failure> {
        Ok(match resolve()? {
            Resolved::Target(target) => Some(target),
            Resolved::Up(_) | Resolved::Usual => None,
        })
    }

    /// The cluster whose credentials requests use. This does not search for a cluster, so a command that is
    /// given the ports of another system never sends it this host's credentials.
    pub fn in_use() -> Result<Option<&'static Self>, Failure> {
        let named = || selection().map(|it| it.target.as_ref().map_err(Failure::clone));
        FOUND.get().map(Ok).or_else(named).transpose()
    }

    /// Whether the cluster in use was found in a directory, rather than named.
    pub(crate) fn is_found() -> bool {
        FOUND.get().is_some()
    }

    /// Uses this host's credentials for an admin address from a flag or variable, provided that the address
    /// belongs to this host's cluster.
    pub(crate) fn use_host_if_it_lists(admin: &str) {
        if selection().is_none()
            && !Self::is_found()
            && let Ok(Some(target)) = Self::of_host()
            && target.admins.iter().any(|it| it == admin)
        {
            FOUND.get_or_init(|| target.clone());
        }
    }

    /// The cluster of this host's node. Credentials in the environment turn the search off.
    fn of_host() -> &'static Result<Option<Self>, Failure> {
        static HOST: OnceLock<Result<Option<Target>, Failure>> = OnceLock::new();
        HOST.get_or_init(|| match SELECTED.get().is_some() && !admin::has_variables() {
            true => host::find()?.as_deref().map(Self::of_directory).transpose(),
            false => Ok(None),
        })
    }

    /// Reads a name: admin addresses, or the directory of a user, a node or `quorate up`.
    pub fn parse(name: &str) -> Result<Self, Failure> {
        if Path::new(name).is_dir() || name.contains('/') && !name.contains("://") {
            return Self::of_directory(Path::new(name));
        }
        Self::checked(name, Self::of_list(name))
    }

    fn of_directory(directory: &Path) -> Result<Self, Failure> {
        let folder = host::is_node(directory).then(|| host::folder_of(directory)).transpose()?;
        let target = Self::of_folder(folder.as_deref().unwrap_or(directory));
        Self::checked(&directory.to_string_lossy(), target)
    }

    fn checked(name: &str, target: Result<Self, String>) -> Result<Self, Failure> {
        let target = target.and_then(|it| match it.admins.is_empty() {
            true => Err("it names no node".to_owned()),
            false => Ok(it),
        });
        target.map_err(|cause| {
            let help = format!(
                "--cluster and {VARIABLE} take the HOST[:PORT] of any node's admin port, a user's folder, a voter's directory, or the directory of `quorate up`"
            );
            Failure::new(Kind::Usage, format!("use the cluster {name:?}"), cause, help)
        })
    }

    fn of_list(list: &str) -> Result<Self, String> {
        let with_port = |text: &str| {
            let address = match host_and_port(text) {
                ip if ip.parse::<std::net::Ipv6Addr>().is_ok() => format!("[{ip}]:{ADMIN_PORT}"),
                host if host.ends_with(']') || !host.contains(':') => {
                    format!("{host}:{ADMIN_PORT}")
                }
                address => address,
            };
            check_address(&address).map(|()| address)
        };
        let given = list.split(',').map(str::trim).filter(|text| !text.is_empty());
        let admins = given.map(with_port).collect::<Result<_, _>>()?;
        Ok(Self { admins, folder: None, needs_tls: list.contains("https://") })
    }

    fn of_folder(folder: &Path) -> Result<Self, String> {
        if ClusterFile::path(folder).exists() {
            return ClusterFile::read(folder)
                .map(|file| Self::of_up(folder, file))
                .map_err(|it| it.cause().to_owned());
        }
        let path = folder.join(USER_FILE);
        let user = UserFile::read(&path);
        let admins = user.map_err(|error| format!("{}: {error}", path.display()))?.admin;
        Ok(Self { admins, folder: Some(folder.to_owned()), needs_tls: true })
    }

    fn of_up(directory: &Path, mut file: ClusterFile) -> Self {
        file.nodes.sort_by_key(|node| node.role == Role::Worker);
        let admins = file.nodes.iter().map(|node| node.admin.to_string()).collect();
        let folder = file.admin_folder.map(|folder| directory.join(folder));
        Self { admins, needs_tls: folder.is_some(), folder }
    }

    /// The named admin ports. A host that does not resolve is left out, unless all fail.
    pub fn addresses(&self) -> Result<Vec<Address>, Failure> {
        let found: Vec<_> = self.admins.iter().map(|admin| Address::resolve(admin)).collect();
        let is_any_found = found.iter().any(Result::is_ok);
        found.into_iter().filter(|it| it.is_ok() || !is_any_found).collect()
    }

    /// The admin port of a voter that is up.
    fn voter(&self) -> Result<Address, Failure> {
        let addresses = self.addresses()?;
        match <Survey>::take(&addresses) {
            Ok(survey) => Ok(survey.voter()),
            Err(failure) if self.folder.is_some() => Err(failure),
            // Ignore the error, because the command's own request will report it.
            Err(_) => Ok(addresses[0].clone()),
        }
    }
}

/// The admin port for a command that needs one voter.
pub fn voter_address() -> Result<Address, Failure> {
    match resolve()? {
        Resolved::Target(target) => target.voter(),
        Resolved::Up(file) if !file.nodes.is_empty() => Target::of_up(Path::new(""), file).voter(),
        _ => Ok(loopback(ADMIN_PORT).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_or_more_admin_addresses_with_an_optional_port() {
        for (name, admins, needs_tls) in [
            ("10.0.0.1:9080", "10.0.0.1:9080", false),
            ("q1.example", "q1.example:8080", false),
            ("::1", "[::1]:8080", false),
            ("[::1]", "[::1]:8080", false),
            ("https://[::1]:81/", "[::1]:81", true),
            ("q1, q2:81,", "q1:8080 q2:81", false),
        ] {
            let target = Target::parse(name).unwrap();
            assert_eq!(
                (&*target.admins.join(" "), target.needs_tls),
                (admins, needs_tls),
                "{name}"
            );
        }
    }

    #[test]
    fn a_wrong_name_is_refused_with_its_cause() {
        for (name, cause) in [
            ("", "no node"),
            ("q1:http", "number"),
            ("./no/such/folder", "user.json"),
            ("src", "user.json"),
        ] {
            let failure = Target::parse(name).unwrap_err();
            assert!(failure.kind() == Kind::Usage && failure.cause().contains(cause), "{failure}");
        }
    }
}
