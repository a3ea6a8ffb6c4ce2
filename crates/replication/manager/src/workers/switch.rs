//! Finds out that this node's role has changed. The node then stops, stores the role and starts again.
//!
//! A worker learns of its promotion from the roster. A member cannot rely on its log, because the others stop
//! sending it once the member has left, and refuse its control connection. So it asks each member that it
//! does not hear whether it may become a worker, over the kind of connection that workers use.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::select_ok;
use quorate_contracts::{NodeId, WireFormat};
use quorate_roster::{Placement, Roster};

use super::Control;
use super::connection::Connection;
use crate::Node;
use crate::effects::Effect;

const ASK_EVERY: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

impl Node {
    pub(crate) async fn follow_role(&self) {
        let roster =
            if self.config.is_worker { self.promoted().await } else { self.released().await };
        self.emit(Effect::SwitchRole(roster));
    }

    async fn promoted(&self) -> Roster {
        self.until_some(|| {
            let state = self.observed();
            let Placement { roster, table } = &state.placement;
            let row = table.nodes.get(&self.id)?;
            let is_own_row = row.registration.incarnation == state.registration.incarnation;
            (is_own_row && roster.members.contains_key(&self.id)).then(|| roster.clone())
        })
        .await
    }

    async fn released(&self) -> Roster {
        // The newest roster that a former member has redirected this node to.
        let redirected = &RefCell::new(Roster::default());
        loop {
            self.sleep(ASK_EVERY).await;
            let members = self.members_to_ask(redirected.borrow().clone());
            let ask = |(member, address)| {
                Box::pin(async move {
                    self.ask_for_release(member, address, redirected).await.ok_or(())
                })
            };
            if !members.is_empty()
                && let Some(Ok((roster, _))) =
                    self.timeout(ANSWER_TIMEOUT, select_ok(members.into_iter().map(ask))).await
            {
                return roster;
            }
        }
    }

    fn members_to_ask(&self, redirected: Roster) -> BTreeMap<NodeId, String> {
        let own = self.placement().roster;
        let mut members = if redirected.version > own.version { redirected } else { own }.members;
        let connected = self.heard_members();
        let has_left = members.remove(&self.id).is_none();
        members.retain(|id, _| has_left || !connected.contains(id));
        // The configuration may name members that the stored roster lacks.
        let is_alone = connected.is_empty() && !members.is_empty();
        let configured = self.config.configured.members.iter();
        let configured = configured.filter(|(id, _)| is_alone && **id != self.id);
        configured.chain(&members).map(|(id, member)| (*id, member.address.clone())).collect()
    }

    /// Returns a member's roster if that member releases this node.
    async fn ask_for_release(
        &self,
        member: NodeId,
        address: String,
        redirected: &RefCell<Roster>,
    ) -> Option<Roster> {
        let connection = Connection::dial(self, member, &address).await.ok()?;
        let directory = self.observed().registration.incarnation;
        connection.send(&Control::AskRelease(directory));
        match Control::from_bytes(&connection.next().await?) {
            Ok(Control::Released(theirs)) if self.placement().roster.accepts_release(&theirs) => {
                Some(theirs)
            }
            Ok(Control::Redirect(theirs)) if theirs.version > redirected.borrow().version => {
                redirected.replace(theirs);
                None
            }
            _ => None,
        }
    }
}
