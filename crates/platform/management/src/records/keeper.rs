//! Carries out requests about records on a member. A worker passes them to a voter.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::WireFormat;
use quorate_node::rpc::Outcome;
use quorate_runtime::cluster::membership::MembershipHandle;
use quorate_runtime::cluster::records::RecordError::{Refused, Unknown};
use quorate_runtime::cluster::records::{QUEUE_MAX, RecordEdit, Reply, Request, Requests, Section};
use quorate_runtime::members::Links;
use quorate_runtime::threads::tasks::{keep_running, spawn_essential, spawn_local};
use tokio::sync::Semaphore;

use super::lease::is_revocation;
use crate::authority::Authority;
use crate::calls::{Handler, MemberClient, MemberRequest};
use crate::malformed::check_edits;

/// Longer than a member waits for a majority.
const CALL_TIMEOUT: Duration = Duration::from_secs(12);
/// How long a worker waits to see its own change.
const CATCH_UP: Duration = Duration::from_secs(3);

/// The control thread's side of `ClusterRecords`.
pub(crate) struct RecordsDriver {
    pub(crate) client: MemberClient,
    pub(crate) membership: MembershipHandle,
    pub(crate) links: Links,
    pub(crate) is_worker: bool,
}

impl RecordsDriver {
    /// Serves this node's requests, and returns the function that answers workers.
    pub(crate) fn start(self, mut requests: Requests) -> Handler {
        let keeper = Rc::new(self);
        if keeper.client.users.is_enforced() {
            let keeper = keeper.clone();
            keep_running("lease on the users", move || keeper.clone().renew_lease());
        }
        let own = keeper.clone();
        let slots = std::sync::Arc::new(Semaphore::new(QUEUE_MAX));
        spawn_essential("record edits", async move {
            while let (Ok(slot), Some((request, answer))) =
                (slots.clone().acquire_owned().await, requests.recv().await)
            {
                let keeper = own.clone();
                spawn_local(async move { drop((answer.send(keeper.serve(request).await), slot)) });
            }
        });
        Rc::new(move |body| Box::pin(keeper.clone().answer(body)))
    }

    async fn serve(&self, request: Request) -> Reply {
        let records = self.client.members.records();
        match &request {
            Request::Commit(edits) => check_edits(&records, edits)?,
            Request::IssueUser(..) => Authority::check_stored(&records)?,
        }
        match request {
            _ if self.is_worker => self.forward(&request).await,
            Request::Commit(edits) => self.commit(edits).await,
            Request::IssueUser(name, lifetime_s) => {
                let cause = "this node has no certificate authority: it has not caught up yet, or \
                             `quorate init` did not create the cluster";
                let authority = Authority::read(&records).ok_or_else(|| Refused(cause.into()))?;
                let issued = authority.issue_user(&name, Duration::from_secs(lifetime_s));
                issued.map(Some).map_err(|error| Refused(error.to_string()))
            }
        }
    }

    async fn commit(&self, edits: Vec<RecordEdit>) -> Reply {
        let of_users = edits.iter().filter(|edit| edit.section == Section::USERS);
        let user = |name: &str| self.client.users.current().by_name(name).cloned();
        let before = Vec::from_iter(of_users.filter_map(|edit| user(&edit.key)));
        self.membership.edit_records(edits).await?;
        if before.iter().any(|old| is_revocation(old, user(&old.name).as_deref())) {
            self.outlast_leases().await;
        }
        Ok(None)
    }

    async fn forward(&self, request: &Request) -> Reply {
        let voter = self.links.peers().first().copied();
        let voter = voter.ok_or_else(|| Refused("this worker reaches no voter".into()))?;
        let call = self.client.ask(voter, MemberRequest::Records(request.to_bytes()), CALL_TIMEOUT);
        let json = call.await.ok().and_then(Result::ok);
        let answer = json.and_then(|json| serde_json::from_slice::<(u64, Reply)>(&json).ok());
        let (version, reply) =
            answer.ok_or_else(|| Unknown(format!("voter {} did not answer", voter.0)))?;
        let mut records = self.client.members.watch_records();
        _ = tokio::time::timeout(CATCH_UP, records.wait_for(|it| it.version() >= version)).await;
        reply
    }

    /// An empty request asks only for the version of the users. An older build refuses it, and names
    /// the version of all its records, which serves as well.
    async fn answer(self: Rc<Self>, body: Bytes) -> Outcome {
        if body.is_empty() {
            let answer: (u64, Reply) = (self.users_version(), Ok(None));
            return Outcome::Done(serde_json::to_vec(&answer).unwrap_or_default().into());
        }
        let reply = match Request::from_bytes(&body) {
            Ok(Request::Commit(edits)) if edits.iter().any(|it| !it.section.is_shared()) => {
                Err(Refused("a worker cannot change this; ask a voter".into()))
            }
            Ok(request) if !self.is_worker => self.serve(request).await,
            _ => Err(Refused("the voter cannot answer this request".into())),
        };
        let answer = (self.client.members.records().version(), reply);
        Outcome::Done(serde_json::to_vec(&answer).unwrap_or_default().into())
    }
}
