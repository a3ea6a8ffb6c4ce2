//! Keeps a member's own row in the placement table, and the rows of its groups. So a cluster that is
//! older than the table gets one that describes it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId};
use quorate_roster::{GroupRow, Placement, Registration, RosterVersion, TableEdit};
use quorate_runtime::cluster::membership::MembershipHandle;
use quorate_runtime::members::PlacementWatch;
use quorate_runtime::threads::tasks::spawn_essential;
use tokio::sync::watch;

const RETRY: Duration = Duration::from_millis(500);

/// Follows a node's registration together with what its services publish.
pub(crate) fn with_published(
    fixed: Registration,
    mut published: watch::Receiver<BTreeMap<String, String>>,
) -> watch::Receiver<Registration> {
    let complete = move |published: &BTreeMap<String, String>| {
        let mut registration = fixed.clone();
        registration.published.extend(published.clone());
        registration
    };
    let (sender, receiver) = watch::channel(complete(&published.borrow_and_update()));
    spawn_essential("published addresses", async move {
        while published.changed().await.is_ok() {
            sender.send_replace(complete(&published.borrow_and_update()));
        }
    });
    receiver
}

/// Registers a member, and does so again whenever its row is missing or wrong.
pub(crate) async fn keep_registered(
    node: NodeId,
    mut own: watch::Receiver<Registration>,
    groups: BTreeMap<GroupId, GroupRow>,
    mut placement: PlacementWatch,
    has_joined: bool,
    membership: MembershipHandle,
) {
    // A node that has joined gets a roster from the log. One that has lost its data directory never
    // does, and must not replace the row by which the others notice that.
    _ = placement.wait_for(|it| !has_joined || it.roster.version > RosterVersion(0)).await;
    loop {
        let mut registration = own.borrow_and_update().clone();
        let is_due = |Placement { roster, table }: &Placement| {
            let Some(member) = roster.members.get(&node) else { return false };
            // The roster may know a better address than this node's configuration.
            registration.address.clone_from(&member.address);
            table.nodes.get(&node).is_none_or(|row| row.registration != registration)
                || groups.keys().any(|group| !table.groups.contains_key(group))
        };
        tokio::select! {
            due = placement.wait_for(is_due) => if due.is_err() { return },
            Ok(()) = own.changed() => continue,
        }
        let registration = Box::new(registration.clone());
        let groups = groups.clone();
        _ = membership.edit_table(TableEdit::RegisterMember { node, registration, groups }).await;
        tokio::time::sleep(RETRY).await;
    }
}
