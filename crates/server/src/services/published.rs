//! Publishes the addresses for clients in the member list. Each member publishes one string per
//! service, and these strings are replicated to all nodes.

use std::collections::BTreeMap;

use quorate_roster::Member;

use super::ALL;
use crate::admin::reachable;
use crate::config::{MemberAddress, check_address};

/// The strings to publish for a configured member, keyed by service.
pub(crate) fn published(member: &MemberAddress) -> BTreeMap<String, String> {
    let of_services =
        ALL.iter().filter_map(|service| Some((service.name(), service.published(member)?)));
    of_services.map(|(name, text)| (name.to_string(), text)).collect()
}

/// Returns a member's client address for each service. A published string either consists of the
/// address alone or ends with `;` followed by the address.
pub(crate) fn client_addresses(member: &Member) -> BTreeMap<String, String> {
    let address = |name: &str| {
        let address = member.published.get(name)?.rsplit(';').next()?;
        check_address(address).ok()?;
        Some((name.to_owned(), reachable(address, &member.address)))
    };
    ALL.iter().filter_map(|service| address(service.name())).collect()
}

/// Returns a copy of the member with the new address. The member's published strings are updated to
/// match.
pub(crate) fn moved(member: &Member, address: &str) -> Member {
    let mut moved = Member { address: address.to_string(), ..member.clone() };
    for service in ALL {
        if let Some(text) = moved.published.get_mut(service.name()) {
            service.moved(text, &member.address, address);
        }
    }
    moved
}

/// Whether the service's clients can edit the published text. If so, nodes do not overwrite it, and
/// each edit creates a new version of the member list.
pub(crate) fn belongs_to_clients(name: &str) -> bool {
    ALL.iter().any(|service| service.name() == name && service.clients_edit_members())
}
