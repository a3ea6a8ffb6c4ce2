//! What the cluster knows about a token, and the operations on tokens.

use quorate_runtime::level::SAFEGUARDS;
use quorate_runtime::records::{RecordEdit, RecordError, Records, Section};
use quorate_runtime::users::{MEMBERS, Users, read_users};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::token::{id_of, key_of, prove};
use super::{EnrolError, Enrolment, Token, unix_s};
use crate::authority::{Trust, put, read};

/// How long a spent or expired token is kept, so that a refusal can name the cause.
const KEPT_S: u64 = 86_400;
/// The number of old tokens that each new one deletes.
const PRUNED_MAX: usize = 32;
/// The number of voters that a token names.
const ADDRESSES_MAX: usize = 3;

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

/// What a token allows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Terms {
    /// The role of the nodes that use it.
    pub role: JoinRole,
    /// How many more nodes may use it, or `None` for any number.
    pub uses: Option<u32>,
    /// For how many seconds it is valid, or `None` for ever.
    pub valid_s: Option<u64>,
}

/// A token's record, under its id.
#[derive(Clone, Serialize, Deserialize)]
pub struct Invitation {
    key: String,
    pub(super) role: JoinRole,
    uses: Option<u32>,
    expires_unix_s: Option<u64>,
    /// The number of the user who has created it. It is valid only while that user may invite.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    inviter: Option<u32>,
}

impl Invitation {
    /// The edit that makes a token valid.
    pub(super) fn create(
        records: &Records,
        token: &Token,
        terms: Terms,
        inviter: Option<u32>,
        now_s: u64,
    ) -> RecordEdit {
        let expires_unix_s = terms.valid_s.map(|it| now_s.saturating_add(it));
        let Terms { role, uses, .. } = terms;
        let new = Self { key: key_of(&token.secret), role, uses, expires_unix_s, inviter };
        put(records, Section::TOKENS, &token.id(), &new)
    }

    /// Checks a secret, and returns the edit that counts one use.
    pub(super) fn redeem(
        records: &Records,
        secret: &str,
        now_s: u64,
    ) -> Result<(Self, RecordEdit), EnrolError> {
        let denied = |cause: &str| EnrolError::Denied(cause.to_owned());
        let (key, id) = (key_of(secret), id_of(&key_of(secret)));
        let found = read::<Self>(records, Section::TOKENS, &id).filter(|it| it.key == key);
        let mut found = found.ok_or_else(|| denied("the token is revoked, or unknown here"))?;
        if found.expires_unix_s.is_some_and(|it| it <= now_s) {
            return Err(denied("the token has expired"));
        }
        if !found.is_upheld(&read_users(records)) {
            return Err(denied("the user who created the token has lost the grant `members`"));
        }
        if let Some(uses) = &mut found.uses {
            *uses = uses.checked_sub(1).ok_or_else(|| denied("the token is used up"))?;
        }
        let edit = put(records, Section::TOKENS, &id, &found);
        Ok((found, edit))
    }

    fn is_upheld(&self, users: &Users) -> bool {
        self.inviter
            .is_none_or(|number| users.iter().any(|it| it.number == number && it.has(MEMBERS)))
    }

    fn all(records: &Records) -> impl Iterator<Item = (&str, Self)> {
        let all = records.list(Section::TOKENS);
        all.filter_map(|(id, it)| Some((id, serde_json::from_slice(&it.value).ok()?)))
    }

    fn describe(&self, id: &str) -> Value {
        json!({ "id": id, "role": self.role, "uses": self.uses, "expires_unix_s": self.expires_unix_s })
    }
}

/// The answer to `GET /authority`: the CAs, and a proof for the holder of the token with this id.
pub fn describe_authority(records: &Records, token: Option<&str>) -> Option<Value> {
    let Trust { clients, parents, generation, .. } = Trust::read(records)?;
    let invitation = token.and_then(|id| read::<Invitation>(records, Section::TOKENS, id));
    let proof = invitation.map(|it| prove(&it.key, &clients));
    Some(json!({ "ca": clients, "parents": parents, "generation": generation, "proof": proof }))
}

impl Enrolment {
    /// Creates a token for the user with the number `inviter`. Only this answer holds its text.
    pub async fn invite(&self, terms: Terms, inviter: Option<u32>) -> Result<Value, EnrolError> {
        let inviter = inviter.filter(|_| self.roles.level.get() >= SAFEGUARDS);
        let ((_, authority), now_s) = (self.authority()?, unix_s());
        let addresses = self.admin_addresses().into_iter().take(ADDRESSES_MAX).collect();
        let token = Token::generate(authority.fingerprint(), addresses)?;
        let plan = |records: &Records| {
            let is_old = |it: &Invitation| {
                it.expires_unix_s.map_or(it.uses == Some(0), |at| at < now_s - KEPT_S)
            };
            let old = Invitation::all(records).filter(|(_, it)| is_old(it)).take(PRUNED_MAX);
            let pruned = old.map(|(id, _)| records.delete(Section::TOKENS, id));
            let created = Invitation::create(records, &token, terms, inviter, now_s);
            Ok((pruned.chain([created]).collect(), ()))
        };
        self.records.update(plan).await?;
        Ok(json!({ "token": token.text(), "id": token.id() }))
    }

    /// Lists the tokens that can still be used.
    pub fn invitations(&self) -> Result<Value, EnrolError> {
        let ((records, _), now_s) = (self.authority()?, unix_s());
        let valid = Invitation::all(&records)
            .filter(|(_, it)| it.uses != Some(0) && it.expires_unix_s.is_none_or(|at| at > now_s));
        let users = read_users(&records);
        let valid = valid.filter(|(_, it)| it.is_upheld(&users));
        Ok(valid.map(|(id, it)| it.describe(id)).collect())
    }

    /// Revokes a token. The nodes that have used it stay.
    pub async fn revoke_invitation(&self, id: &str) -> Result<Value, EnrolError> {
        self.authority()?;
        let plan = |records: &Records| match records.get(Section::TOKENS, id) {
            Some(_) => Ok((vec![records.delete(Section::TOKENS, id)], ())),
            None => Err(RecordError::Refused("the cluster has no token with this id".into())),
        };
        self.records.update(plan).await?;
        Ok(json!({ "revoked": id }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::users::{User, put_user};

    /// A token's record of level 5.
    const RECORD: &str =
        r#"{"key":"KEY","role":"worker","uses":null,"expires_unix_s":null,"inviter":7}"#;

    #[test]
    fn a_token_ends_with_the_grant_of_its_inviter() {
        let (key, mut records) = (key_of("secret"), Records::default());
        let record = RECORD.replace("KEY", &key);
        records.apply(vec![records.put(Section::TOKENS, &id_of(&key), record)]).unwrap();
        // The number 8 is a later user of the same name.
        for (number, grant, is_valid) in
            [(7, "members", true), (7, "admin", true), (7, "status", false), (8, "admin", false)]
        {
            let grants = [grant.into()].into();
            let user = User { name: "ann".into(), number, grants, credentials: Vec::new() };
            records.apply(vec![put_user(&records, &user)]).unwrap();
            let redeemed = Invitation::redeem(&records, "secret", 0);
            assert_eq!(redeemed.is_ok(), is_valid, "user {number} with {grant}");
        }
    }
}
