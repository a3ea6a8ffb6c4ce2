//! Code that `init` and `join` share: choosing the address of the node, and starting it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, ToSocketAddrs};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use quorate_cli::failure::{Done, Failure, Kind, print_message};
use quorate_management::addresses::check_hosts;
use quorate_management::authority::NodeKey;
use quorate_management::enrolment::{Applicant, Welcome};
use quorate_server::{NewNode, OFFSET_MAX, absolute};

use super::address::Changes;
use super::directory::{self, CONFIG, Unfinished};
use super::package::{self, Package};
use crate::serve::Serve;

pub(super) const DEFAULT_DIRECTORY: &str = "quorate-node";

/// The options that describe this host.
#[derive(Args)]
pub(super) struct Host {
    /// Directory for the node's configuration, keys and data. With it, the node runs in the
    /// foreground [default: /var/lib/quorate for root on a host with the package, else quorate-node]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,

    /// Host name or IP address by which nodes and clients reach this host [default: an address of
    /// this host]
    #[arg(long, value_name = "HOST", value_parser = host)]
    pub(super) advertise: Option<String>,

    /// Further names or addresses for the node's certificate, such as a load balancer's or
    /// *.s3.example.com
    #[arg(long, value_name = "HOST", value_delimiter = ',', value_parser = further_name)]
    also_named: Vec<String>,

    /// Add this number to every port
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u16).range(..=i64::from(OFFSET_MAX)))]
    port_offset: u16,

    /// Listen only on this address (used by `quorate up --secure`)
    #[arg(long, value_name = "IP", hide = true)]
    listen: Option<IpAddr>,

    /// The node's failure domain
    #[arg(long, value_name = "NAME")]
    rack: Option<String>,

    /// Create the node, but do not start it
    #[arg(long)]
    no_start: bool,
}

pub(crate) fn host(text: &str) -> Result<String, String> {
    let host = text.trim_start_matches('[').trim_end_matches(']').to_owned();
    let checked = check_hosts(&with_port(&host, 1), std::slice::from_ref(&host));
    checked.map(|()| host).map_err(|_| "give a host name or an IP address, without a port".into())
}

pub(super) fn further_name(text: &str) -> Result<String, String> {
    if !text.contains('*') {
        return host(text);
    }
    let checked = check_hosts("localhost:1", &["localhost".into(), text.into()]);
    checked.map(|()| text.into()).map_err(|_| "a wildcard has the form *.example.com".into())
}

pub(crate) fn with_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Replaces this process by `quorate serve`. It returns only on failure.
fn become_serve(config: &Path, log_arguments: &[&str]) -> Failure {
    let error = Command::new(std::env::current_exe().unwrap_or_else(|_| "/proc/self/exe".into()))
        .arg0(std::env::args_os().next().unwrap_or_default())
        .args(["serve", "--config"])
        .arg(config)
        .args(log_arguments)
        .exec();
    Failure::new(Kind::Data, "start the node", error, "repeat the command")
}

impl Host {
    pub(super) fn has_rack(&self) -> bool {
        self.rack.is_some()
    }

    /// Creates the node unless it exists, and starts it. `read` runs first, as the caller's user.
    /// `shows_token` says that the command line has a token, which tasks could read in `/proc`.
    pub(super) fn run<T: Send>(
        &self,
        log_arguments: &[&str],
        shows_token: bool,
        read: impl FnOnce() -> Result<T, Failure>,
        create: impl FnOnce(T, &Unfinished) -> Result<(), Failure> + Send,
    ) -> Result<Done, Failure> {
        let package = self.dir.is_none().then(Package::find).flatten();
        let default = if package.is_some() { package::DIRECTORY } else { DEFAULT_DIRECTORY };
        let path = &absolute(self.dir.as_deref().unwrap_or(Path::new(default)));
        let input = if directory::is_complete(path) {
            directory::check_data(path)?;
            print_message(&format!(
                "{} holds a node already, so options other than its address and names are ignored",
                path.display()
            ));
            Changes::of_host(self.advertise.clone(), self.also_named.clone()).apply(path)?;
            None
        } else {
            package.as_ref().map(Package::check_unused).transpose()?;
            self.check_ports()?;
            Some(read()?)
        };
        let prepare = || {
            input.map(|input| create(input, &Unfinished::begin(path)?)).transpose()?;
            directory::release(path)
        };
        match package {
            Some(package) => {
                package.as_its_user(prepare)?;
                package.install(&path.join(CONFIG), !self.no_start).map(|()| Done::Yes)
            }
            None if self.no_start => prepare().map(|()| Done::Yes),
            None if shows_token => {
                prepare().and_then(|()| Err(become_serve(&path.join(CONFIG), log_arguments)))
            }
            None => prepare().and_then(|()| Serve::of(path.join(CONFIG)).run(log_arguments)),
        }
    }

    /// The offset cannot be changed once the cluster knows the node's address.
    fn check_ports(&self) -> Result<(), Failure> {
        for port in [NewNode::MEMBER_PORT, NewNode::ADMIN_PORT].map(|it| it + self.port_offset) {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).map_err(|error| {
                let help = "stop the process that uses it, or add --port-offset";
                Failure::new(Kind::Unreachable, format!("listen on port {port}"), error, help)
            })?;
        }
        Ok(())
    }

    pub(super) fn applicant(&self, key: &NodeKey, found: IpAddr) -> Applicant {
        let host = self.advertise.clone().unwrap_or_else(|| found.to_string());
        let address = with_port(&host, NewNode::MEMBER_PORT + self.port_offset);
        let hosts = [host].into_iter().chain(self.also_named.clone()).collect();
        Applicant { public_key: key.public_key(), address, hosts }
    }

    pub(super) fn admin_address(&self, applicant: &Applicant) -> String {
        with_port(&applicant.hosts[0], NewNode::ADMIN_PORT + self.port_offset)
    }

    /// Completes the node's directory. `secrets` are the paths in the options that tasks must not read.
    pub(super) fn finish(
        &self,
        directory: &Unfinished,
        applicant: &Applicant,
        welcome: &Welcome,
        secrets: &[Option<&Path>],
    ) -> std::io::Result<()> {
        let mut found = applicant.address.to_socket_addrs().into_iter().flatten();
        let is_v6 = found.any(|it| it.is_ipv6()) && TcpListener::bind("[::]:0").is_ok();
        directory.finish(&NewNode {
            directory: &directory.path,
            secrets: &Vec::from_iter(secrets.iter().flatten().map(|path| absolute(path))),
            tls: &directory.tls(),
            applicant,
            welcome,
            listen: self.listen.unwrap_or(if is_v6 {
                Ipv6Addr::UNSPECIFIED.into()
            } else {
                Ipv4Addr::UNSPECIFIED.into()
            }),
            port_offset: self.port_offset,
            rack: self.rack.as_deref(),
        })
    }
}

/// This host's only IPv4 address, or the one in the network of its default route.
pub(crate) fn own_address() -> Option<Ipv4Addr> {
    let read = |name| std::fs::read_to_string(Path::new("/proc/net").join(name)).ok();
    choose_address(&read("fib_trie")?, &read("route")?)
}

fn choose_address(trie: &str, routes: &str) -> Option<Ipv4Addr> {
    let pairs = trie.lines().zip(trie.lines().skip(1));
    let local = pairs.filter(|(_, kind)| kind.trim() == "/32 host LOCAL");
    let all = local.filter_map(|(line, _)| line.split_whitespace().last()?.parse().ok());
    let mut all: Vec<Ipv4Addr> = all.filter(|it: &Ipv4Addr| !it.is_loopback()).collect();
    all.sort_unstable();
    all.dedup();
    // Each route's interface, network and mask.
    let routes = routes.lines().filter_map(|line| {
        let words: Vec<_> = line.split_whitespace().collect();
        let number = |at| u32::from_str_radix(words.get(at).copied()?, 16).ok().map(u32::from_be);
        Some((*words.first()?, number(1)?, number(7)?))
    });
    let default = routes.clone().find(|(_, _, mask)| *mask == 0).map(|(interface, ..)| interface);
    let routes = routes.filter(|(interface, _, mask)| Some(*interface) == default && *mask != 0);
    if all.len() > 1 {
        all.retain(|it| routes.clone().any(|(_, network, mask)| it.to_bits() & mask == network));
    }
    if all.len() == 1 { all.first().copied() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_is_the_only_one_or_that_of_the_default_route() {
        let bridge = "docker0 000011AC 00000000 0001 0 0 0 0000FFFF 0 0 0\n";
        let default = "eth0 00000000 0100000A 0003 0 0 0 00000000 0 0 0\n\
                       eth0 0000000A 00000000 0001 0 0 0 00FFFFFF 0 0 0\n";
        for (addresses, routes, expected) in [
            (&["127.0.0.1"][..], String::new(), None),
            (&["127.0.0.1", "10.0.0.7", "10.0.0.7"], String::new(), Some("10.0.0.7")),
            (&["172.17.0.1", "10.0.0.7"], format!("{bridge}{default}"), Some("10.0.0.7")),
            (&["172.17.0.1", "10.0.0.7"], bridge.to_owned(), None),
        ] {
            let entry = |address: &&str| format!("  |-- {address}\n     /32 host LOCAL\n");
            let found = choose_address(&addresses.iter().map(entry).collect::<String>(), &routes);
            assert_eq!(found.map(|it| it.to_string()).as_deref(), expected, "{addresses:?}");
        }
    }
}
