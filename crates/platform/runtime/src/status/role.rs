//! A replica's role in its Raft group, as the status reports it.

use quorate_raft::RoleName;
use serde::{Deserialize, Serialize};

/// A replica's role in its Raft group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RaftRole {
    /// The replica leads the group.
    Leader,
    /// The replica votes, and follows a leader or waits for one.
    Follower,
    /// The replica is asking for votes or pre-votes.
    Candidate,
    /// The replica receives the log, but does not vote.
    Learner,
    /// The group has not reported a role, or this build does not know that role.
    #[default]
    #[serde(rename = "", other)]
    Unknown,
}

impl RaftRole {
    /// The role's name in JSON and in tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
            Self::Unknown => "",
        }
    }

    /// Whether the replica leads its group.
    pub fn is_leader(self) -> bool {
        self == Self::Leader
    }

    /// Whether the replica receives the log without a vote.
    pub fn is_learner(self) -> bool {
        self == Self::Learner
    }
}

impl From<RoleName> for RaftRole {
    fn from(role: RoleName) -> Self {
        match role {
            RoleName::Leader => Self::Leader,
            RoleName::Follower => Self::Follower,
            RoleName::PreCandidate | RoleName::Candidate => Self::Candidate,
            RoleName::Learner => Self::Learner,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::RaftRole::{self, Candidate, Follower, Leader, Learner, Unknown};

    #[test]
    fn a_role_is_its_name_in_json() {
        for role in [Leader, Follower, Candidate, Learner, Unknown] {
            assert_eq!(json!(role), role.name());
            assert_eq!(from_value::<RaftRole>(json!(role.name())).unwrap(), role);
        }
        assert_eq!(from_value::<RaftRole>(json!("witness")).unwrap(), Unknown);
    }
}
