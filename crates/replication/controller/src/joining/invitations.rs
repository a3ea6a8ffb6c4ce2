//! Invitations: the stored records of join tokens.

use quorate_roster::users::MEMBERS;
use quorate_roster::{MalformedRecord, RecordEdit, Records, Section};
use serde::{Deserialize, Serialize};

use crate::Refusal;
use crate::stored::{put, read, usable, users};

/// How long a spent or expired token is kept, so that a refusal can name the cause.
const KEPT_S: u64 = 86_400;
/// The maximum number of old tokens that are deleted when a new one is created.
const PRUNED_MAX: usize = 32;

/// What a node becomes after it has joined.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JoinRole {
    /// A voter while the cluster has too few, and a worker otherwise.
    Auto,
    /// A voter.
    Voter,
    /// A worker.
    Worker,
}

/// The limits of a join token.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Terms {
    /// The role of the nodes that use it.
    pub role: JoinRole,
    /// How many more nodes may use it, or `None` for any number.
    pub uses: Option<u32>,
    /// For how many seconds it is valid, or `None` for ever.
    pub valid_s: Option<u64>,
}

/// The id and digest of a token. The cluster never stores the secret itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TokenKey {
    /// The public name of the token.
    pub id: String,
    /// The digest of the secret.
    pub digest: String,
}

/// A token's record, under its id.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Invitation {
    /// The digest of its secret.
    pub key: String,
    /// The role of the nodes that use it.
    pub role: JoinRole,
    /// How many more nodes may use it.
    pub uses: Option<u32>,
    /// When it expires.
    pub expires_unix_s: Option<u64>,
    /// The number of the user who has created it. The token is valid only while that user has the grant
    /// `members`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inviter: Option<u32>,
}

impl Invitation {
    /// The edits that make a token valid, and delete some old ones.
    pub fn create(
        records: &Records,
        token: &TokenKey,
        terms: Terms,
        inviter: Option<u32>,
        now_s: u64,
    ) -> Vec<RecordEdit> {
        let expires_unix_s = terms.valid_s.map(|it| now_s.saturating_add(it));
        let Terms { role, uses, .. } = terms;
        let new = Self { key: token.digest.clone(), role, uses, expires_unix_s, inviter };
        let is_old = |it: &Self| {
            it.expires_unix_s.map_or(it.uses == Some(0), |at| at < now_s.saturating_sub(KEPT_S))
        };
        let old = Self::all(records).filter(|(_, it)| is_old(it)).take(PRUNED_MAX);
        let pruned = old.map(|(id, _)| records.delete(Section::TOKENS, id));
        pruned.chain([put(records, Section::TOKENS, &token.id, &new)]).collect()
    }

    /// Reads a token's record.
    pub fn read(records: &Records, id: &str) -> Result<Option<Self>, MalformedRecord> {
        read(records, Section::TOKENS, id)
    }

    /// The tokens that can still be used, with their ids.
    pub fn valid(records: &Records, now_s: u64) -> impl Iterator<Item = (&str, Self)> {
        Self::all(records).filter(move |(_, it)| it.check(records, now_s).is_ok())
    }

    /// Checks a token, and returns its role and the edit that counts one use.
    pub(super) fn redeem(
        records: &Records,
        token: &TokenKey,
        now_s: u64,
    ) -> Result<(JoinRole, RecordEdit), Refusal> {
        let denied = |cause: &str| Refusal::Denied(cause.to_owned());
        let found = Self::read(records, &token.id)?.filter(|it| it.key == token.digest);
        let found = found.ok_or_else(|| denied("the token is revoked, or unknown here"))?;
        found.check(records, now_s).map_err(denied)?;
        let used = Self { uses: found.uses.map(|uses| uses - 1), ..found };
        Ok((used.role, put(records, Section::TOKENS, &token.id, &used)))
    }

    fn check(&self, records: &Records, now_s: u64) -> Result<(), &'static str> {
        let may_invite = |number| users(records).any(|it| it.number == number && it.has(MEMBERS));
        Err(if self.expires_unix_s.is_some_and(|it| it <= now_s) {
            "the token has expired"
        } else if !self.inviter.is_none_or(may_invite) {
            "the user who created the token has lost the grant `members`"
        } else if self.uses == Some(0) {
            "the token is used up"
        } else {
            return Ok(());
        })
    }

    fn all(records: &Records) -> impl Iterator<Item = (&str, Self)> {
        let all = records.list(Section::TOKENS);
        all.filter_map(|(id, _)| Some((id, usable(records, Section::TOKENS, id)?)))
    }
}
