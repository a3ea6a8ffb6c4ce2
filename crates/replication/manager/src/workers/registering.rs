//! Keeps a member's own row in the placement table, and the rows of its groups. This also fills the table of
//! a cluster that was created before the table existed.

use std::time::Duration;

use quorate_roster::{Placement, Registration, RosterVersion, TableEdit};

use crate::Node;
use crate::waiting::first;

const RETRY: Duration = Duration::from_millis(500);

impl Node {
    /// Registers a member, and does so again whenever its row is missing or wrong.
    pub(crate) async fn keep_registered(&self) {
        // A node that has joined gets a roster from the log. One that has lost its data directory never
        // does, and must not replace the row by which the others notice that.
        if self.config.has_joined {
            self.until(|| self.observed().placement.roster.version > RosterVersion(0)).await;
        }
        loop {
            match self.missing_row() {
                Some(edit) => {
                    _ = self.edit_table(edit).await;
                    self.sleep(RETRY).await;
                }
                None => first(self.placement_change(), self.registration_change()).await,
            }
        }
    }

    fn missing_row(&self) -> Option<TableEdit> {
        let Placement { roster, table } = self.placement();
        // The roster may know a better address than this node's configuration.
        let address = roster.members.get(&self.id)?.address.clone();
        let own = Registration { address, ..(*self.observed().registration).clone() };
        let groups = &self.config.groups;
        let is_due = table.nodes.get(&self.id).is_none_or(|row| row.registration != own)
            || groups.keys().any(|group| !table.groups.contains_key(group));
        is_due.then(|| TableEdit::RegisterMember {
            node: self.id,
            registration: Box::new(own),
            groups: groups.clone(),
        })
    }
}
