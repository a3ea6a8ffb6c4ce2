//! The calls that concern one user. They collect each node's denied requests and file credentials, and
//! prepare the voters' services for the user.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_node::rpc::{Failure, Outcome};
use quorate_runtime::cluster::users::{Refusal, User};
use quorate_runtime::service::Services;

use super::{Handler, MemberClient, MemberRequest};

const PREPARE_TIMEOUT: Duration = Duration::from_secs(10);

/// Answers [`MemberRequest::Prepare`].
pub(crate) fn preparer(services: Services) -> Handler {
    Rc::new(move |json| {
        let services = services.clone();
        Box::pin(async move {
            let prepared = async { services.prepare_for(&serde_json::from_slice(&json)?).await };
            match prepared.await {
                Ok(()) => Outcome::Done(Default::default()),
                Err(error) => Outcome::Failed(error.to_string()),
            }
        })
    })
}

impl MemberClient {
    /// Lets a voter prepare the services that a worker does not run.
    pub async fn prepare_on_voter(&self, user: &User) -> Result<(), String> {
        let voter = self.relay.get().ok_or("this worker reaches no voter")?;
        let user = User { credentials: Vec::new(), access_keys: Vec::new(), ..user.clone() };
        let request = MemberRequest::Prepare(serde_json::json!(user).to_string().into());
        match self.ask(voter, request, PREPARE_TIMEOUT).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(Failure::Failed(cause))) => Err(format!("{voter}: {cause}")),
            _ => Err(format!("{voter} did not answer")),
        }
    }

    /// The credentials that each node's credential files hold for a name. The result is `None` for a node
    /// that is down or runs an older build.
    pub async fn file_credentials(&self, user: &str) -> BTreeMap<NodeId, Option<Vec<String>>> {
        let mut answers = self.ask_others(&MemberRequest::FileCredentials(user.into())).await;
        answers.insert(self.own, Some(self.users.file_credentials(user)));
        answers
    }

    /// The requests of a user that each node has denied. The result is `None` for a node that is down or runs
    /// an older build.
    pub async fn refusals(&self, user: &str) -> BTreeMap<NodeId, Option<Vec<Refusal>>> {
        let mut answers = self.ask_others(&MemberRequest::Refusals(user.into())).await;
        answers.insert(self.own, Some(self.users.refusals().of(user)));
        answers
    }
}
