//! The calls about a user: what each node has refused or has in its files, and preparing the voters' services.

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

    /// What each node's files of credentials have for a name. A node that is down, or has an older
    /// build, gives `None`.
    pub async fn file_credentials(&self, user: &str) -> BTreeMap<NodeId, Option<Vec<String>>> {
        let mut answers = self.ask_others(&MemberRequest::FileCredentials(user.into())).await;
        answers.insert(self.own, Some(self.users.file_credentials(user)));
        answers
    }

    /// What each node has refused a user. A node that is down, or has an older build, gives `None`.
    pub async fn refusals(&self, user: &str) -> BTreeMap<NodeId, Option<Vec<Refusal>>> {
        let mut answers = self.ask_others(&MemberRequest::Refusals(user.into())).await;
        answers.insert(self.own, Some(self.users.refusals().of(user)));
        answers
    }
}
