//! Sends an operation on a node, such as a drain, to an admin port of its cluster.

use std::time::Duration;

use clap::Args;
use quorate_contracts::NodeId;
use quorate_contracts::admin::Call;
use quorate_management::api;
use quorate_management::roles::Operation;
use quorate_runtime::status::NodeStatus;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::admin::{self, Address};
use crate::cluster::ask_status_within;
use crate::failure::{Failure, Kind};
use crate::nodes::{admin_addresses, is_led};
use crate::request;
use crate::target::Survey;

const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The node that a command acts on.
#[derive(Args)]
pub struct Subject {
    /// Node ID
    #[arg(value_name = "ID")]
    node: u64,
}

impl Subject {
    /// The node's id.
    pub fn id(&self) -> NodeId {
        NodeId(self.node)
    }

    /// Sends a request, and returns its reply. `what` names the action for an error
    /// message, and `help` is the advice after a refusal.
    pub fn send<R: DeserializeOwned>(
        &self,
        call: Call<R>,
        what: &str,
        help: &str,
    ) -> Result<R, Failure> {
        Self::send_to(choose(&admin_addresses()?, Some(self.id()), what)?, call, what, help)
    }

    /// Like [`Self::send`], for a request that a worker cannot answer.
    pub fn send_to_member<R: DeserializeOwned>(
        &self,
        call: Call<R>,
        what: &str,
        help: &str,
    ) -> Result<R, Failure> {
        let survey: Survey = Survey::take(&admin_addresses()?)?;
        let asked = ask_status_within::<Services>(survey.via.clone(), STATUS_TIMEOUT);
        let member = match asked.is_ok_and(|status| status.is_worker()) {
            true => survey.cluster.nodes.iter().find_map(|node| survey.admin_of(node.id)),
            false => None,
        };
        Self::send_to(member.unwrap_or(survey.via), call, what, help)
    }

    fn send_to<R: DeserializeOwned>(
        to: Address,
        call: Call<R>,
        what: &str,
        help: &str,
    ) -> Result<R, Failure> {
        request::send(&to, &call, Operation::TIMEOUT + STATUS_TIMEOUT).map_err(|error| {
            let is_missing = error.status == Some(404);
            let help = if is_missing { "`quorate status` lists the nodes" } else { help };
            error.explain(what, help, "quorate status")
        })
    }
}

/// Like [`Subject::send`], for a request that concerns no single node.
pub fn send_to_cluster<R: DeserializeOwned>(
    call: Call<R>,
    what: &str,
    help: &str,
) -> Result<R, Failure> {
    Subject::send_to(choose(&admin_addresses()?, None, what)?, call, what, help)
}

/// Chooses a node that is in contact with the cluster. It avoids the node that the operation targets, which
/// may be about to restart.
pub fn choose(
    addresses: &[Address],
    subject: Option<NodeId>,
    what: &str,
) -> Result<Address, Failure> {
    let mut fallback = None;
    let mut errors = Vec::new();
    for address in admin::silent_last(addresses) {
        let status = request::send::<NodeStatus<Services>>(
            &address,
            &api::NODE_STATUS.read_as(),
            STATUS_TIMEOUT,
        );
        let status = status.map_err(|error| errors.push(error));
        let Some(status) = status.ok().filter(|it| it.id != NodeId(0)) else { continue };
        if !is_led(&status) && status.links.is_empty() {
            fallback.get_or_insert(address);
        } else if Some(status.id) == subject {
            fallback = Some(address);
        } else {
            return Ok(address);
        }
    }
    let help = "is the cluster running? name it with --cluster";
    fallback.ok_or_else(|| match errors.iter().find(|it| it.is_failed_login) {
        Some(error) => error.explain(what, help, "quorate status"),
        None => Failure::new(Kind::Unreachable, what, "no node answers", help),
    })
}

/// The services' parts of a status, which do not matter here.
pub type Services = std::collections::BTreeMap<String, IgnoredAny>;
