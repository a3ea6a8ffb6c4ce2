//! Sends the requests of `quorate user` to a node that answers.

use std::path::Path;
use std::time::Duration;

use quorate_cli::admin::Address;
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::request;
use quorate_cli::target::{Survey, Target};
use quorate_cli::user_folder::Ports;
use quorate_contracts::admin::Call;
use serde::de::DeserializeOwned;

const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Connection {
    target: &'static Target,
    via: Address,
    pub(super) ports: Ports,
}

impl Connection {
    pub(super) fn open() -> Result<Self, Failure> {
        let help = "pass --cluster with an administrator's folder; `quorate init` has left one in DIR/admin";
        let unnamed = || Failure::new(Kind::Usage, "manage users", "no cluster is named", help);
        let target = Target::selected()?.ok_or_else(unnamed)?;
        let survey: Survey = Survey::take(&target.addresses()?)?;
        let members = survey.cluster.members.values();
        let admin = members.filter_map(|member| member.admin.clone()).collect();
        let mut ports = Ports { admin, ..Ports::default() };
        for (name, port) in survey.cluster.nodes.iter().flat_map(|node| &node.ports) {
            ports.clients.entry(name.clone()).or_default().push(port.address.clone());
        }
        // A member that is down reports no ports, but its address must stay in the user's folder.
        let down =
            survey.cluster.unreachable.iter().filter_map(|id| survey.cluster.members.get(id));
        for (name, address) in down.flat_map(|member| &member.clients) {
            ports.clients.entry(name.clone()).or_default().push(address.clone());
        }
        Ok(Self { target, via: survey.via, ports })
    }

    /// The folder of the user who runs the command.
    pub(super) fn folder(&self) -> Option<&Path> {
        self.target.folder.as_deref()
    }

    /// Sends a request once. `what` names it in an error message.
    pub(super) fn send<T: DeserializeOwned>(
        &self,
        what: &str,
        call: Call<T>,
    ) -> Result<T, Failure> {
        request::send(&self.via, &call, TIMEOUT)
            .map_err(|error| error.explain(what, "see `quorate user --help`", "quorate user list"))
    }
}
