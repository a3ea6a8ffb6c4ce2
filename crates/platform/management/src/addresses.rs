//! A node's address and host names, as stored in its own files. `quorate address` edits these files, and the
//! node tells the cluster when it starts (`quorate_manager::enrolment`).
//!
//! - The configuration has the address.
//! - `tls/names` lists the additional names, one per line. Without it, they are those that the cluster knows.
//! - `tls/announced` holds the address and names that the cluster last recorded.
//! - `moves.json` in the data directory says where the members are after a renumbering, until the
//!   roster says so.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use quorate_contracts::NodeId;
pub use quorate_manager::enrolment::{Claim, is_same_host};
use quorate_runtime::config::NodeConfig;
use quorate_runtime::config::address::{check_address, host_of};
use quorate_runtime::disk::write_atomically;
use quorate_runtime::members::{Move, Moves, PlacementWatch};
use quorate_runtime::threads::tasks::{spawn_blocking, spawn_essential};
use rustls::pki_types::ServerName;

use crate::authority::{LOOPBACK, names_of};

const NAMES: &str = "names";
const ANNOUNCED: &str = "announced";
const MOVES: &str = "moves.json";
const HOSTS_MAX: usize = 16;

/// Checks a node's address, and the names for its certificates.
pub fn check_hosts(address: &str, hosts: &[String]) -> Result<(), String> {
    check_address(address)?;
    let is_further_name = |it: &str| it != host_of(address);
    let is_invalid = |it: &&String| !(is_host(it) || (is_wildcard(it) && is_further_name(it)));
    if let Some(host) = hosts.iter().find(is_invalid) {
        return Err(format!("{host:?} is not a host name or an address that others can dial"));
    }
    let is_named = hosts.iter().any(|it| it == host_of(address));
    if !is_named || hosts.len() > HOSTS_MAX {
        return Err(format!("a node has at most {HOSTS_MAX} names, including its address"));
    }
    Ok(())
}

fn is_host(name: &str) -> bool {
    ServerName::try_from(name).is_ok() && !name.parse().is_ok_and(|it: IpAddr| it.is_unspecified())
}

/// Whether a name has the form `*.DOMAIN`. Clients accept no wildcard below a top-level domain.
fn is_wildcard(name: &str) -> bool {
    let is_domain = |it: &str| matches!(ServerName::try_from(it), Ok(ServerName::DnsName(_)));
    name.strip_prefix("*.").is_some_and(|domain| domain.contains('.') && is_domain(domain))
}

/// The files of a node that `quorate init` or `join` has created.
#[derive(Clone, Debug)]
pub struct AddressFiles {
    /// The address in the configuration.
    pub address: String,
    tls: PathBuf,
    member_certificate: PathBuf,
    server_certificate: PathBuf,
}

impl AddressFiles {
    /// Locates the node's files, or returns `None` if the node was configured by hand.
    pub fn of(config: &NodeConfig) -> Option<Self> {
        if !config.managed {
            return None;
        }
        let member = config.member_tls.as_ref()?;
        let tls = member.certificate.parent()?.to_owned();
        Some(Self {
            address: config.own_address()?.member.clone(),
            member_certificate: member.certificate.clone(),
            server_certificate: tls.join("server.pem"),
            tls,
        })
    }

    fn claim(&self) -> Claim {
        let text = fs::read_to_string(self.tls.join(NAMES)).ok();
        let names = text.map(|text| text.split_whitespace().map(str::to_owned).collect());
        Claim { address: self.address.clone(), names }
    }

    /// The node's additional host names.
    pub fn names(&self) -> Vec<String> {
        self.claim().names.unwrap_or_else(|| {
            let certificate = fs::read_to_string(&self.server_certificate).unwrap_or_default();
            let names = names_of(&certificate).into_iter().skip(1);
            names.filter(|name| !LOOPBACK.contains(&name.as_str())).collect()
        })
    }

    /// The host names under which clients may reach the admin port.
    pub fn admin_names(&self) -> impl Iterator<Item = String> + use<> {
        let names = self.claim().names.unwrap_or_default().into_iter();
        let all = names.chain([host_of(&self.address).to_owned()]);
        all.filter(|name| name.parse::<IpAddr>().is_err() && !name.starts_with('*'))
    }

    /// Replaces the additional host names.
    pub fn set_names(&self, names: &[String]) -> io::Result<()> {
        let lines: String = names.iter().flat_map(|name| [name, "\n"]).collect();
        write_atomically(&self.tls.join(NAMES), lines.as_bytes())
    }

    /// Whether the certificate of the member port is valid for a host.
    fn is_certified(&self, host: &str) -> bool {
        let certificate = fs::read_to_string(&self.member_certificate).unwrap_or_default();
        names_of(&certificate).iter().any(|name| is_same_host(name, host))
    }

    /// The node's address and names, if the cluster has not recorded them yet.
    pub fn unannounced(&self) -> Option<Claim> {
        let claim = self.claim();
        let is_announced = match fs::read(self.tls.join(ANNOUNCED)) {
            Ok(text) => serde_json::from_slice(&text).is_ok_and(|it: Claim| it == claim),
            Err(_) => claim.names.is_none() && self.is_certified(host_of(&claim.address)),
        };
        (!is_announced).then_some(claim)
    }

    /// Stores the address and names that the cluster has recorded. `None` means that the cluster's record is
    /// out of date.
    pub(crate) fn set_announced(&self, claim: Option<&Claim>) -> io::Result<()> {
        write_atomically(&self.tls.join(ANNOUNCED), &serde_json::to_vec(&claim)?)
    }
}

/// Reads the members' address changes from a data directory.
pub fn read_moves(data_dir: &Path) -> io::Result<BTreeMap<NodeId, Move>> {
    let path = data_dir.join(MOVES);
    match fs::read(&path) {
        Ok(text) => serde_json::from_slice(&text)
            .map_err(|error| io::Error::other(format!("{}: {error}", path.display()))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(error),
    }
}

/// Replaces the members' address changes in a data directory.
pub fn write_moves(data_dir: &Path, moves: &BTreeMap<NodeId, Move>) -> io::Result<()> {
    write_atomically(&data_dir.join(MOVES), &serde_json::to_vec(moves)?)
}

/// Makes the node dial moved members at their new addresses. Each override lasts until the roster changes
/// that member's address.
pub(crate) fn follow_moves(
    data_dir: &Path,
    shared: Moves,
    mut placement: PlacementWatch,
) -> io::Result<()> {
    let mut stored = read_moves(data_dir)?;
    shared.update(|moves| moves.clone_from(&stored));
    let data_dir = data_dir.to_owned();
    spawn_essential("address moves", async move {
        while placement.changed().await.is_ok() {
            let members = placement.borrow_and_update().roster.members.clone();
            let is_pending = |id: &NodeId, moved: &mut Move| {
                members.get(id).is_some_and(|member| member.address == moved.from)
            };
            shared.update(|moves| moves.retain(is_pending));
            if stored.extract_if(.., |id, moved| !is_pending(id, moved)).count() > 0 {
                let data_dir = data_dir.clone();
                let left = stored.clone();
                // Ignore errors. An obsolete move that stays in the file is dropped again after the next
                // start.
                _ = spawn_blocking(move || write_moves(&data_dir, &left)).await;
            }
        }
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_level_6_keep_their_meaning() {
        let scratch = tempfile::tempdir().unwrap();
        let tls = scratch.path();
        for (name, text) in [
            (MOVES, r#"{"2":{"from":"old:7400","to":"new:7400"}}"#),
            (NAMES, "store.example\r\n*.s3.example\n"),
            (ANNOUNCED, r#"{"address":"a:7400","names":["store.example","*.s3.example"]}"#),
        ] {
            fs::write(tls.join(name), text).unwrap();
        }
        let moved = Move { from: "old:7400".into(), to: "new:7400".into() };
        assert_eq!(read_moves(tls).unwrap(), [(NodeId(2), moved)].into());
        let at = |address: &str| AddressFiles {
            address: address.into(),
            member_certificate: tls.join("member.pem"),
            server_certificate: tls.join("server.pem"),
            tls: tls.into(),
        };
        assert_eq!(at("a:7400").unannounced(), None);
        assert_eq!(at("b:7400").unannounced().unwrap().address, "b:7400");
        assert!(at("a:7400").admin_names().eq(["store.example", "a"]));
    }
}
