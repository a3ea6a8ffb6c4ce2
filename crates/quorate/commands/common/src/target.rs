//! The cluster that `--cluster` or `QUORATE_CLUSTER` names. The name gives admin addresses, and a
//! user's folder also gives credentials. The cluster tells its other ports (`ports`).

mod ports;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use quorate_runtime::address::check_address;
use serde::Deserialize;

use crate::admin::Address;
use crate::cluster::ports::ADMIN_PORT;
use crate::cluster::{ClusterFile, Role, ask_status_within};
use crate::failure::{Failure, Kind};
use crate::operate::Services;
use crate::servers::host_and_port;

pub(crate) use ports::is_reachable;
pub use ports::{Api, Survey};

/// The variable that names a cluster.
pub const VARIABLE: &str = "QUORATE_CLUSTER";
/// The file that marks a user's folder.
const USER_FILE: &str = "user.json";
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

static SELECTED: OnceLock<Selected> = OnceLock::new();

struct Selected {
    name: String,
    is_flag: bool,
    target: Result<Target, Failure>,
}

/// Sets the cluster for this process, from the flag or else from the environment. A wrong name is
/// reported when a command needs the cluster.
pub fn select(flag: Option<String>) {
    let is_flag = flag.is_some();
    if let Some(name) = flag.or_else(|| std::env::var(VARIABLE).ok().filter(|it| !it.is_empty())) {
        SELECTED.get_or_init(|| Selected { target: Target::parse(&name), name, is_flag });
    }
}

/// The selected cluster's name, in a form that is valid in every working directory.
pub fn absolute_name() -> Option<String> {
    let name = &SELECTED.get()?.name;
    Some(std::fs::canonicalize(name).map_or_else(|_| name.clone(), |it| it.display().to_string()))
}

/// Reads a variable that lists the addresses of one service. It takes precedence over
/// `QUORATE_CLUSTER`, but not over `--cluster`.
pub fn service_variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?.trim().to_owned();
    (!value.is_empty() && !SELECTED.get().is_some_and(|it| it.is_flag)).then_some(value)
}

/// A cluster, as a user has named it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// `HOST:PORT` of some admin ports. Never empty.
    admins: Vec<String>,
    /// The user's folder, if the name is one.
    pub folder: Option<PathBuf>,
    /// Whether the name asks for TLS.
    pub(crate) needs_tls: bool,
}

impl Target {
    /// The cluster that was selected, if any.
    pub fn selected() -> Result<Option<&'static Self>, Failure> {
        SELECTED.get().map(|it| it.target.as_ref().map_err(Failure::clone)).transpose()
    }

    /// Reads a name: admin addresses, a user's folder, or the directory of `quorate up`.
    pub fn parse(name: &str) -> Result<Self, Failure> {
        let is_path = Path::new(name).is_dir() || name.contains('/') && !name.contains("://");
        let target = if is_path { Self::of_folder(Path::new(name)) } else { Self::of_list(name) };
        let target = target.and_then(|it| match it.admins.is_empty() {
            true => Err("it names no node".to_owned()),
            false => Ok(it),
        });
        target.map_err(|cause| {
            let help = format!(
                "--cluster and {VARIABLE} take the HOST[:PORT] of any node's admin port, a user's folder, or the directory of `quorate up`"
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
        #[derive(Deserialize)]
        struct User {
            admin: Vec<String>,
        }
        if ClusterFile::path(folder).exists() {
            let mut nodes = ClusterFile::read(folder).map_err(|it| it.cause().to_owned())?.nodes;
            nodes.sort_by_key(|node| node.role == Role::Worker);
            let admins = nodes.iter().map(|node| node.admin.to_string()).collect();
            return Ok(Self { admins, folder: None, needs_tls: false });
        }
        let path = folder.join(USER_FILE);
        let user = std::fs::read(&path).and_then(|text| Ok(serde_json::from_slice::<User>(&text)?));
        let admins = user.map_err(|error| format!("{}: {error}", path.display()))?.admin;
        Ok(Self { admins, folder: Some(folder.to_owned()), needs_tls: true })
    }

    /// The named admin ports. A host that does not resolve is left out, unless all fail.
    pub fn addresses(&self) -> Result<Vec<Address>, Failure> {
        let found: Vec<_> = self.admins.iter().map(|admin| Address::resolve(admin)).collect();
        let is_any_found = found.iter().any(Result::is_ok);
        found.into_iter().filter(|it| it.is_ok() || !is_any_found).collect()
    }

    /// The first named admin port that answers, or else the first one.
    fn any_admin(&self) -> Result<String, Failure> {
        let addresses = self.addresses()?;
        let answers = |at: &&Address| {
            addresses.len() == 1
                || ask_status_within::<Services>((*at).clone(), STATUS_TIMEOUT).is_ok()
        };
        Ok(addresses.iter().find(answers).unwrap_or(&addresses[0]).to_string())
    }
}

/// The admin port for a command that needs one node: the given one, one of the selected cluster, or
/// the default port of this machine.
pub fn one_admin(given: Option<&str>) -> Result<String, Failure> {
    if let Some(given) = given {
        return Ok(given.to_owned());
    }
    Target::selected()?.map_or(Ok(format!("127.0.0.1:{ADMIN_PORT}")), Target::any_admin)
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
