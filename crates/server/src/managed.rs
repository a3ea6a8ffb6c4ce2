//! The configuration that `quorate init` and `quorate join` write.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use quorate_management::enrolment::{Applicant, TlsFolder, Welcome};
use quorate_runtime::catalog::set_up::SetUp;
use serde_json::{Map, Value, json};

use crate::{CATALOG, MemberAddress};

/// The largest port offset with which every port is valid.
pub const OFFSET_MAX: u16 = 30_000;

const HEAD: &str = "# Written by `quorate init` or `quorate join`. You may edit it: configuration.md lists the keys.";
/// The first line of the files into which `min_replicas = 1` was written for a single voter.
pub(crate) const HEAD_WITH_MINIMUMS: &str =
    "# Written by `quorate init` or `quorate join`. You may edit it; see configuration.md.";

/// A node that has been admitted.
pub struct NewNode<'a> {
    /// Its directory, as an absolute path.
    pub directory: &'a Path,
    /// The paths in the options of `init` or `join` that hold secrets.
    pub secrets: &'a [PathBuf],
    /// Its certificates.
    pub tls: &'a TlsFolder,
    /// Its address and names. The first name is the advertised one.
    pub applicant: &'a Applicant,
    /// The cluster's reply to the join.
    pub welcome: &'a Welcome,
    /// The wildcard address to listen on.
    pub listen: IpAddr,
    /// The offset that is added to each default port.
    pub port_offset: u16,
    /// Its failure domain.
    pub rack: Option<&'a str>,
}

impl NewNode<'_> {
    /// The default member port.
    pub const MEMBER_PORT: u16 = 7400;
    /// The default admin port.
    pub const ADMIN_PORT: u16 = 8080;
    /// The data directory's name in the node's directory.
    pub const DATA: &'static str = "data";

    /// The text of the configuration file.
    pub fn configuration(&self) -> Result<String, toml::ser::Error> {
        let Welcome { node, shape, voters, .. } = self.welcome;
        let mut set_up = SetUp {
            secrets: self.secrets.iter().cloned().chain([self.directory.to_owned()]).collect(),
            listen: self.listen,
            port_offset: self.port_offset,
            min_replicas: (shape.voters > 1).then_some(2),
            certificate: self.tls.server_table(),
            member: Map::new(),
        };
        let is_name = |it: &&String| it.parse::<IpAddr>().is_err() && !it.starts_with('*');
        let names = self.applicant.hosts.iter().filter(is_name);
        let mut file = json!({
            "managed": true,
            "node": node,
            "data_dir": self.directory.join(Self::DATA),
            "replace_dead_voters": true,
            "admin_names": names.collect::<Vec<_>>(),
            "member_tls": self.tls.member_table(),
            // A node that joins or renews has no certificate for this port.
            "admin_tls": set_up.tls("want"),
        });
        if let Some(rack) = self.rack {
            file["rack"] = json!(rack);
        }
        let is_on = |name| shape.services.as_ref().is_none_or(|on| on.iter().any(|it| it == name));
        for service in CATALOG.services().filter(|service| is_on(service.name)) {
            file[service.name] = (service.set_up)(&mut set_up);
        }
        let other = |(id, (member, admin))| json!({ "id": id, "member": member, "admin": admin });
        let others = voters.iter().map(|(id, (member, admin))| other((id, (member, admin))));
        file["members"] = others.chain([self.own_entry(set_up)]).collect();
        Ok(format!("{HEAD}\n{}", toml::to_string(&file)?))
    }

    fn own_entry(&self, set_up: SetUp) -> Value {
        let own = MemberAddress {
            id: self.welcome.node,
            member: self.applicant.address.clone(),
            member_listen: Some(set_up.port(Self::MEMBER_PORT).to_string()),
            admin: set_up.port(Self::ADMIN_PORT),
            clients: set_up
                .member
                .into_iter()
                .filter_map(|(key, at)| Some((key, at.as_str()?.into())))
                .collect(),
            observer: false,
            // The data directory overrides this once the node has been promoted.
            worker: !self.welcome.voters.is_empty(),
        };
        json!(own)
    }
}
