//! `quorate address` changes a node's address and names in its files. It needs no running cluster.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_cli::data_dir::{as_owner_of, unwritable};
use quorate_cli::failure::{Done, Failure, Kind, print};
use quorate_cli::target::own_node;
use quorate_contracts::NodeId;
use quorate_management::addresses::{
    AddressFiles, check_hosts, is_same_host, read_moves, write_moves,
};
use quorate_runtime::disk::write_atomically;
use quorate_runtime::members::Move;
use quorate_server::{DataDir, ServeConfig, absolute, host_of};
use serde_json::json;

use super::directory::CONFIG;
use super::host::{further_name, host, with_port};
use super::read;
use crate::serve::read_config;

const WHAT: &str = "change the node's address";

/// Show or change the address and the names of this host's node. A change applies at its next start
#[derive(Args)]
#[command(after_help = "Examples:
  quorate address
  quorate address --advertise 10.0.1.3                  this host has a new address
  quorate address --also-named store.example.com        a load balancer's name
  quorate address --renumber 10.0.0.1=10.0.1.1,10.0.0.2=10.0.1.2,10.0.0.3=10.0.1.3

For a whole site, stop all nodes, run the same --renumber on every host, and start them again.")]
pub struct Address {
    /// The node's directory [default: that of this host's node]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,

    #[command(flatten)]
    changes: Changes,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// What to change.
#[derive(Args, Default, PartialEq)]
pub(super) struct Changes {
    /// The new host name or IP address of this host
    #[arg(long, value_name = "HOST", value_parser = host, conflicts_with = "renumber")]
    advertise: Option<String>,

    /// Add names or addresses to the node's certificate, such as a load balancer's or *.s3.example.com
    #[arg(long, value_name = "HOST", value_delimiter = ',', value_parser = further_name)]
    also_named: Vec<String>,

    /// Take such names away
    #[arg(long, value_name = "HOST", value_delimiter = ',', value_parser = further_name)]
    not_named: Vec<String>,

    /// The old and the new name or address of each host that has moved
    #[arg(long, value_name = "OLD=NEW", value_delimiter = ',', value_parser = renumbering)]
    renumber: Vec<Renumbering>,
}

#[derive(Clone, PartialEq)]
struct Renumbering {
    old: String,
    new: String,
}

fn renumbering(text: &str) -> Result<Renumbering, String> {
    let (old, new) = text.split_once('=').ok_or("write OLD=NEW")?;
    Ok(Renumbering { old: host(old.trim())?, new: host(new.trim())? })
}

impl Address {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let directory = match &self.dir {
            Some(directory) => absolute(directory),
            None => own_node()?.ok_or_else(|| {
                let cause = "no node from `quorate init` or `join` was found on this host";
                Failure::new(Kind::Usage, WHAT, cause, "name its directory with --dir")
            })?,
        };
        self.changes.apply(&directory)?;
        let files = files_of(&read_config(&directory.join(CONFIG))?)?;
        let names = files.names();
        let is_pending = files.unannounced().is_some();
        let mut text = format!("address: {}", files.address);
        if !names.is_empty() {
            text += &format!("\nalso named: {}", names.join(", "));
        }
        if is_pending {
            text += "\nThe cluster has not recorded this yet. The node tells it when it starts, and logs a refusal.";
        }
        let value = json!({ "address": files.address, "names": names, "pending": is_pending });
        print(self.json, &value, &text);
        Ok(Done::Yes)
    }
}

fn files_of(config: &ServeConfig) -> Result<AddressFiles, Failure> {
    AddressFiles::of(config).ok_or_else(|| {
        let help = "edit its file and its certificates, and use `quorate node move`";
        Failure::new(Kind::Refused, WHAT, "the node was set up by hand", help)
    })
}

fn refused(cause: String, help: &str) -> Failure {
    Failure::new(Kind::Usage, WHAT, cause, format!("nothing was changed; {help}"))
}

fn moved_to(address: &str, host: &str) -> String {
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    with_port(host, port.unwrap_or_default())
}

impl Changes {
    /// The options of `init` and `join`.
    pub(super) fn of_host(advertise: Option<String>, also_named: Vec<String>) -> Self {
        Self { advertise, also_named, ..Self::default() }
    }

    /// Edits a node's files. This is idempotent, so it can be run again after an interruption.
    pub(super) fn apply(&self, directory: &Path) -> Result<(), Failure> {
        if *self == Self::default() {
            return Ok(());
        }
        let file = directory.join(CONFIG);
        let config = read_config(&file)?;
        let files = files_of(&config)?;
        let advertised = self.advertise.as_ref().map(|host| moved_to(&files.address, host));
        let address = advertised.or(self.renumbered(&files.address));
        let address = address.unwrap_or_else(|| files.address.clone());
        let names = self.names(files.names())?;
        let hosts = [vec![host_of(&address).to_owned()], names.clone()].concat();
        check_hosts(&address, &hosts).map_err(|cause| refused(cause, "correct the names"))?;
        let moves = self.moves(&config, &files.address)?;

        let old_text = read(&file)?;
        let mut text = replaced(&old_text, &files.address, &address);
        for member in &config.members {
            if let Some(new) = self.renumbered(&member.member) {
                text = replaced(&text, &member.member, &new);
            }
        }
        if text == old_text && address != files.address {
            let cause = format!("{} does not spell out {}", file.display(), files.address);
            return Err(refused(cause, "edit `member` of the node's own entry by hand"));
        }
        let write = || {
            if !self.renumber.is_empty() {
                write_moves(&config.data_dir, &moves)?;
            }
            if names != files.names() {
                files.set_names(&names)?;
            }
            if text == old_text { Ok(()) } else { write_atomically(&file, text.as_bytes()) }
        };
        as_owner_of(directory, || write().map_err(|error| unwritable(directory, error)))
    }

    fn renumbered(&self, address: &str) -> Option<String> {
        let pair = self.renumber.iter().find(|it| is_same_host(&it.old, host_of(address)))?;
        Some(moved_to(address, &pair.new))
    }

    fn names(&self, mut names: Vec<String>) -> Result<Vec<String>, Failure> {
        for name in &self.not_named {
            let Some(position) = names.iter().position(|it| is_same_host(it, name)) else {
                let help = "`quorate address` lists its further names";
                return Err(refused(format!("the node is not named {name}"), help));
            };
            names.remove(position);
        }
        for name in &self.also_named {
            if !names.iter().any(|it| is_same_host(it, name)) {
                names.push(name.clone());
            }
        }
        Ok(names)
    }

    /// The other members' new addresses. `--renumber` identifies each member by its old address in the member
    /// list.
    fn moves(&self, config: &ServeConfig, own: &str) -> Result<BTreeMap<NodeId, Move>, Failure> {
        for (position, Renumbering { old, new }) in self.renumber.iter().enumerate() {
            if self.renumber.iter().any(|it| is_same_host(&it.old, new)) {
                let help = "leave out hosts that stay, and swap addresses by way of unused ones";
                return Err(refused(format!("{new} is both an old and a new address"), help));
            }
            if self.renumber[..position].iter().any(|it| is_same_host(&it.old, old)) {
                return Err(refused(format!("{old} is listed twice"), "list each host once"));
            }
        }
        let data_dir = &config.data_dir;
        let mut moves = read_moves(data_dir).map_err(|error| unwritable(data_dir, error))?;
        let mut listed: BTreeMap<NodeId, String> = match DataDir::roster_at(data_dir) {
            Some(roster) => roster.members.into_iter().map(|(id, it)| (id, it.address)).collect(),
            None => config.members.iter().map(|it| (it.id, it.member.clone())).collect(),
        };
        listed.remove(&config.node);
        let is_named = |address: &str| {
            let mut hosts = self.renumber.iter().flat_map(|it| [&it.old, &it.new]);
            hosts.any(|host| is_same_host(host, host_of(address)))
        };
        if !self.renumber.is_empty() && !is_named(own) && !listed.values().any(|it| is_named(it)) {
            let known = listed.into_values().chain([own.to_owned()]).collect::<Vec<_>>().join(", ");
            let cause = format!("the list names none of the hosts that this node knows: {known}");
            return Err(refused(cause, "write the hosts as they appear there, without ports"));
        }
        for (id, from) in listed {
            let present = moves.get(&id).filter(|it| it.from == from).map_or(&from, |it| &it.to);
            if let Some(to) = self.renumbered(present) {
                moves.insert(id, Move { from, to });
            }
        }
        Ok(moves)
    }
}

/// Replaces an address in a configuration, and keeps the operator's comments.
fn replaced(text: &str, old: &str, new: &str) -> String {
    let quoted = |quote: char, address: &str| format!("{quote}{address}{quote}");
    let replace = |text: String, quote| text.replace(&quoted(quote, old), &quoted(quote, new));
    ['"', '\''].into_iter().fold(text.to_owned(), replace)
}
