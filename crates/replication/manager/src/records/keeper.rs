//! Carries out requests about records on a member. A worker passes them to a voter.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::WireFormat;
use quorate_controller::stored::usable;
use quorate_roster::requests::RecordError::{Refused, Unknown};
use quorate_roster::requests::{RecordError, Reply, Request, update};
use quorate_roster::users::User;
use quorate_roster::{Change, Edit, RecordEdit, Records, Section};

use super::lease::{STORED_VERSION, USERS_VERSION, is_revocation};
use crate::Node;
use crate::calls::Call;
use crate::effects::{Effect, Signature};

/// Longer than a member waits for a majority.
const CALL_TIMEOUT: Duration = Duration::from_secs(12);
/// How long a worker waits to see its own change.
const CATCH_UP: Duration = Duration::from_secs(3);

/// The reply to another node's request, with a version of the records that includes all changes of the users.
pub(super) type Answer = (u64, Reply);

impl Node {
    /// Serves a request of this node's services or operators.
    pub async fn serve_records(&self, request: Request) -> Reply {
        let records = self.records();
        match request {
            Request::Commit(edits) => self.commit(edits).await.map(|()| None),
            Request::IssueUser(ref name, lifetime_s) => {
                let issuers = self.lookups.issuers(&records)?;
                if self.config.is_worker {
                    return self.forward(&request).await;
                }
                let cause = "this node has no certificate authority: it has not caught up yet, or \
                             `quorate init` did not create the cluster";
                issuers.ok_or_else(|| Refused(cause.into()))?;
                let lifetime = Duration::from_secs(lifetime_s);
                let issue =
                    |done| Effect::Sign(Signature::User(records, name.clone(), lifetime, done));
                self.ask(issue).await.map(Some).map_err(|error| Refused(error.to_string()))
            }
        }
    }

    /// Applies all edits or none. On return, this node's copy includes them, or the change that they
    /// conflicted with.
    pub async fn commit(&self, edits: Vec<RecordEdit>) -> Result<(), RecordError> {
        Records::check(&edits)?;
        self.lookups.check_edits(&self.records(), &edits)?;
        if self.config.is_worker {
            return self.forward(&Request::Commit(edits)).await.map(drop);
        }
        let of_users = edits.iter().filter(|edit| edit.section == Section::USERS);
        let user = |name: &str| usable::<User>(&self.records(), Section::USERS, name);
        let before = Vec::from_iter(of_users.filter_map(|edit| user(&edit.key)));
        let change = Change { from: None, edit: Edit::Records(edits) };
        self.ask(|done| Effect::Propose(change, done)).await?;
        if before.iter().any(|old| is_revocation(old, user(&old.name).as_ref())) {
            self.wait_for_leases().await?;
        }
        Ok(())
    }

    /// Commits the edits that `plan` derives from the records, and plans again after a conflict.
    pub async fn update(
        &self,
        mut plan: impl FnMut(&Records) -> Result<Vec<RecordEdit>, RecordError>,
    ) -> Result<(), RecordError> {
        update(|| self.records(), |edits| self.commit(edits), |it| Ok((plan(it)?, ()))).await
    }

    async fn forward(&self, request: &Request) -> Reply {
        let voter = self.observed().linked.first().copied();
        let voter = voter.ok_or_else(|| Refused("this worker reaches no voter".into()))?;
        let json = self.call(voter, Call::Records(request.to_bytes()), CALL_TIMEOUT).await;
        let answer = json.and_then(|json| serde_json::from_slice::<Answer>(&json).ok());
        let (version, reply) =
            answer.ok_or_else(|| Unknown(format!("voter {} did not answer", voter.0)))?;
        self.timeout(CATCH_UP, self.until(|| self.records().version() >= version)).await;
        reply
    }

    pub(crate) async fn answer_about_records(&self, body: &Bytes) -> (u64, Reply) {
        if *body == USERS_VERSION {
            return (self.users_version(), Ok(None));
        }
        if *body == STORED_VERSION {
            return (self.stored_records.get().version, Ok(None));
        }
        let reply = match Request::from_bytes(body) {
            Ok(Request::Commit(edits)) if edits.iter().any(|it| !it.section.is_shared()) => {
                Err(Refused("a worker cannot change this; ask a voter".into()))
            }
            Ok(request) if !self.config.is_worker => self.serve_records(request).await,
            _ => Err(Refused("the voter cannot answer this request".into())),
        };
        (self.records().version(), reply)
    }
}
