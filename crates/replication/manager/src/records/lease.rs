//! Confirms that this node's copy of the users is current, which renews its lease on that copy. A revocation
//! waits until the other nodes have seen it, or their leases have expired.
//!
//! A check asks half of the voters for the version of their users. That needs no leader, so neither an
//! election nor a failure of the system group stops the other services. A voter may have a revocation in its
//! log without having applied it. So a revocation first waits until a majority of the voters has written it
//! to their records files. Any later check overlaps with that majority.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select_all;
use quorate_node::rpc::CALLS_MAX;
use quorate_roster::Section;
use quorate_roster::requests::RecordError;
use quorate_roster::users::User;
use quorate_roster::users::lease::{ACCESS_MAX, Verdict};

use super::keeper::Answer;
use crate::Node;
use crate::calls::Call;

const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(2);
/// The time allowed for a change to propagate from one node to another.
const SPREAD: Duration = Duration::from_millis(250);
const POLL: Duration = Duration::from_millis(10);
/// Longer than an election.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(5);
/// The requests that only ask for a version: that of the users, and that of the stored records. Version 0.2.0
/// refuses the second, but its refusal still carries the version of the records that it has applied.
pub(super) const USERS_VERSION: Bytes = Bytes::new();
pub(super) const STORED_VERSION: Bytes = Bytes::from_static(&[0]);

impl Node {
    /// Checks that this node's users are current. It asks half of the voters, so at least one of them belongs
    /// to the majority that has stored any acknowledged revocation.
    pub async fn check_users(&self) -> Verdict {
        let mut voters = self.placement().roster.voters();
        let mut missing = voters.len().div_ceil(2).max(1);
        if voters.remove(&self.id) && !self.config.is_worker {
            missing -= 1;
        }
        let heard = match self.config.is_worker {
            true => self.observed().linked.clone(),
            false => self.heard_members(),
        };
        let ask = |voter: &_| self.call(*voter, Call::Records(USERS_VERSION), CHECK_TIMEOUT);
        let mut calls = Vec::from_iter(voters.intersection(&heard).map(ask));
        let mut newest = 0;
        while missing > 0 && !calls.is_empty() {
            let (answer, _, others) = select_all(calls).await;
            calls = others;
            if let Some(version) = answer.as_ref().and_then(version_in) {
                newest = newest.max(version);
                missing -= 1;
            }
        }
        match self.timeout(SPREAD, self.until(|| self.records().version() >= newest)).await {
            None => Verdict::Behind,
            Some(()) if missing > 0 => Verdict::Isolated,
            Some(()) => Verdict::Current,
        }
    }

    /// The version of the records with the last change of the users.
    pub(super) fn users_version(&self) -> u64 {
        self.records().section_version(Section::USERS)
    }

    /// Waits until every node has stored the current version of the users, or its lease on an older version
    /// has expired.
    pub(super) async fn wait_for_leases(&self) -> Result<(), RecordError> {
        let wanted = self.users_version();
        let cause = "the change is made, but no majority of the voters has applied it, so the old access may still work";
        let stored = self.timeout(MAJORITY_TIMEOUT, self.until_majority_has(wanted)).await;
        stored.ok_or_else(|| RecordError::Unknown(cause.into()))?;
        let everywhere = async {
            loop {
                let mut others = Vec::from_iter(self.placement().addresses().into_keys());
                others.retain(|node| *node != self.id);
                let mut versions = Vec::new();
                // Call in batches, because all relayed calls count against the limit of one peer.
                for batch in others.chunks(CALLS_MAX / 2) {
                    let answers = self.call_all(
                        batch.to_vec(),
                        Call::Records(STORED_VERSION),
                        REVOCATION_TIMEOUT,
                    );
                    versions.extend(answers.await.values().filter_map(version_in));
                }
                let have_all_answered = versions.len() == others.len();
                if have_all_answered && versions.iter().all(|version| *version >= wanted) {
                    return;
                }
                self.sleep(if have_all_answered { POLL } else { SPREAD }).await;
            }
        };
        self.timeout(ACCESS_MAX + SPREAD, everywhere).await;
        Ok(())
    }

    async fn until_majority_has(&self, version: u64) {
        let until_stored = async |voter| {
            if voter == self.id {
                return self.until(|| self.stored_records.get().version >= version).await;
            }
            loop {
                let answer = self.call(voter, Call::Records(STORED_VERSION), CHECK_TIMEOUT).await;
                match answer.as_ref().and_then(version_in) {
                    Some(stored) if stored >= version => return,
                    Some(_) => self.sleep(POLL).await,
                    None => self.sleep(SPREAD).await,
                }
            }
        };
        let voters = self.placement().roster.voters();
        let mut waiting = Vec::from_iter(voters.iter().map(|it| Box::pin(until_stored(*it))));
        while 2 * waiting.len() >= voters.len() {
            (_, _, waiting) = select_all(waiting).await;
        }
    }
}

fn version_in(json: &Bytes) -> Option<u64> {
    serde_json::from_slice::<Answer>(json).ok().map(|(version, _)| version)
}

/// Whether a change of a user's record may take away any access.
pub(super) fn is_revocation(old: &User, new: Option<&User>) -> bool {
    !new.is_some_and(|new| {
        old.grants.is_subset(&new.grants)
            && new.sessions.upholds(&old.sessions)
            && old.credentials.iter().all(|it| new.credentials.contains(it))
            && old.access_keys.iter().all(|it| new.access_keys.contains(it))
    })
}
