//! Renews this node's lease on its users, and lets a revocation wait for the other nodes' leases.
//!
//! Both ask nodes for the version of their users with an empty request about records. That needs no
//! leader, so neither an election nor a failure of the system group stops the other services.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_roster::users::lease::{ACCESS_MAX, Verdict};
use quorate_runtime::cluster::records::{Reply, Section};
use quorate_runtime::cluster::users::User;
use quorate_runtime::os::boot_clock;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::RecordsDriver;
use crate::calls::MemberRequest;

/// An idle node checks this often, so that its users are recent when it is cut off.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a change may take to get from one node to the next.
const SPREAD: Duration = Duration::from_millis(250);
const POLL: Duration = Duration::from_millis(10);

/// The answer to a request about records. The number is a version that has all changes of the users.
type Answer = (u64, Reply);

impl RecordsDriver {
    pub(super) async fn renew_lease(self: Rc<Self>) {
        let lease = self.client.users.lease();
        loop {
            let began = boot_clock();
            lease.record(began, self.check_users().await);
            _ = timeout(IDLE_INTERVAL, lease.wanted()).await;
        }
    }

    /// Asks half of the voters, of which one belongs to the majority that has stored any revocation.
    async fn check_users(&self) -> Verdict {
        let members = &self.client.members;
        let mut voters = members.roster().voters();
        let mut missing = voters.len().div_ceil(2).max(1);
        if voters.remove(&self.client.own) && !self.is_worker {
            missing -= 1;
        }
        let heard = match self.is_worker {
            true => self.links.peers().into_iter().collect(),
            false => members.heard(),
        };
        let mut calls = JoinSet::new();
        for voter in voters.intersection(&heard) {
            let request = MemberRequest::Records(Bytes::new());
            calls.spawn_local(self.client.ask(*voter, request, CALL_TIMEOUT));
        }
        let mut newest = 0;
        while missing > 0
            && let Some(ended) = calls.join_next().await
        {
            if let Ok(Ok(Ok(json))) = ended
                && let Ok((version, _)) = serde_json::from_slice::<Answer>(&json)
            {
                newest = newest.max(version);
                missing -= 1;
            }
        }
        let mut records = members.watch_records();
        match timeout(SPREAD, records.wait_for(|it| it.version() >= newest)).await.is_ok() {
            false => Verdict::Behind,
            true if missing > 0 => Verdict::Isolated,
            true => Verdict::Current,
        }
    }

    /// The version of the records with the last change of the users.
    pub(super) fn users_version(&self) -> u64 {
        self.client.members.records().section_version(Section::USERS)
    }

    /// Waits until every node has this node's users, or has no lease on earlier ones.
    pub(super) async fn outlast_leases(&self) {
        let wanted = self.users_version();
        let everywhere = async {
            loop {
                let request = MemberRequest::Records(Bytes::new());
                let answers = self.client.ask_others::<Answer>(&request).await;
                if answers.values().all(|it| it.as_ref().is_some_and(|it| it.0 >= wanted)) {
                    return;
                }
                sleep(if answers.values().all(Option::is_some) { POLL } else { SPREAD }).await;
            }
        };
        _ = timeout(ACCESS_MAX + SPREAD, everywhere).await;
    }
}

/// Whether a change of a user's record may end some access.
pub(super) fn is_revocation(old: &User, new: Option<&User>) -> bool {
    !new.is_some_and(|new| {
        old.grants.is_subset(&new.grants)
            && old.credentials.iter().all(|it| new.credentials.contains(it))
            && old.access_keys.iter().all(|it| new.access_keys.contains(it))
    })
}
