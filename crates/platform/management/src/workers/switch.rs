//! Finds out that this node's role has changed. The node then stops, stores the role and starts again.
//!
//! A worker learns of its promotion from the roster. A member cannot rely on its log, because the
//! others stop sending it once the member has left, and refuse its control connection. So it asks
//! each member that it does not hear whether it may go, on the lane that is open to workers.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, WireFormat};
use quorate_roster::{Placement, Roster};
use quorate_runtime::members::{Connection, Connector, KnownMembers, Links};
use tokio::task::JoinSet;

use super::Control;

const ASK_EVERY: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Waits for a roster that gives this node the other role.
pub(crate) struct Switch {
    pub(crate) is_worker: bool,
    pub(crate) known: KnownMembers,
    /// Connects on the lane for links.
    pub(crate) connector: Connector,
    /// The members in the configuration. It may name some that the stored roster lacks.
    pub(crate) configured: Roster,
}

impl Switch {
    pub(crate) async fn wait(self) -> Roster {
        if self.is_worker { self.promoted().await } else { self.released().await }
    }

    async fn promoted(&self) -> Roster {
        let own = self.connector.identity();
        let is_listed = |Placement { roster, table }: &Placement| {
            let row = table.nodes.get(&own.node);
            roster.members.contains_key(&own.node)
                && row.is_some_and(|row| row.registration.incarnation == own.incarnation)
        };
        _ = self.known.watch().wait_for(is_listed).await;
        self.known.roster()
    }

    async fn released(&self) -> Roster {
        loop {
            tokio::time::sleep(ASK_EVERY).await;
            let mut asked = JoinSet::new();
            for (member, address) in self.to_ask() {
                let answer = ask(self.connector.clone(), member, address);
                asked.spawn_local(tokio::time::timeout(ANSWER_TIMEOUT, answer));
            }
            while let Some(answer) = asked.join_next().await {
                if let Ok(Ok(Some(theirs))) = answer
                    && self.known.roster().accepts_release(&theirs)
                {
                    return theirs;
                }
            }
        }
    }

    fn to_ask(&self) -> BTreeMap<NodeId, String> {
        let own = self.connector.identity().node;
        let mut members = self.known.roster().members;
        let connected = self.known.heard();
        let has_left = members.remove(&own).is_none();
        members.retain(|id, _| has_left || !connected.contains(id));
        let is_alone = connected.is_empty() && !members.is_empty();
        let configured = self.configured.members.iter().filter(|(id, _)| is_alone && **id != own);
        configured.chain(&members).map(|(id, member)| (*id, member.address.clone())).collect()
    }
}

/// Returns a member's roster if that member releases this node.
async fn ask(connector: Connector, member: NodeId, address: String) -> Option<Roster> {
    let channel = connector.connect(member, &address).await.ok()?;
    let mut rejection = [0];
    channel.read_exact(&mut rejection).await.ok().filter(|()| rejection == [0])?;
    let connection = Connection::new(member, channel);
    let released = Cell::new(None);
    connection.send(&Control::AskRelease(connector.identity().incarnation));
    let receive = |body| {
        if let Ok(Control::Released(roster)) = Control::from_bytes(&body) {
            released.set(Some(roster));
        }
    };
    Links::default().run(&connection, &receive).await;
    released.take()
}
