//! Client addresses in the member list. Each member publishes one text per service, which is replicated to all nodes.

use std::collections::BTreeMap;

use quorate_roster::Member;

use super::ALL;
use crate::config::MemberAddress;

/// The texts to publish for a member in the configuration, by service.
pub(crate) fn published(member: &MemberAddress) -> BTreeMap<String, String> {
    let of_services =
        ALL.iter().filter_map(|service| Some((service.name(), service.published(member)?)));
    of_services.map(|(name, text)| (name.to_string(), text)).collect()
}

/// Returns the member with a new address, and its published texts updated to match.
pub(crate) fn moved(member: &Member, address: &str) -> Member {
    let mut moved = Member { address: address.to_string(), ..member.clone() };
    for service in ALL {
        if let Some(text) = moved.published.get_mut(service.name()) {
            service.moved(text, &member.address, address);
        }
    }
    moved
}

/// Whether the service's clients can edit the published text. If so, nodes do not overwrite it, and each edit creates a
/// new version of the list.
pub(crate) fn belongs_to_clients(name: &str) -> bool {
    ALL.iter().any(|service| service.name() == name && service.clients_edit_members())
}
