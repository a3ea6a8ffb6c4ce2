//! Decides who may do what. [`Rules::decide`] is the only place that does.
//!
//! 1. A statement of the bucket's policy that denies a request wins, except that an administrator
//!    can always read, replace and remove the policy.
//! 2. Otherwise a grant of the key, a statement that allows the request, or an ACL suffices.
//! 3. The block on public access switches off public policies and ACLs.
//! 4. A session's policy must allow the request too, whoever its user is.
//!
//! | file | what it holds |
//! | --- | --- |
//! | `actions` | the actions, and the grants that allow each |
//! | `policy`, `conditions`, `json` | a bucket's policy |
//! | `session` | the policy of a session |
//! | `block` | the block on public access |
//! | `exposure` | whether an object would be more public in another place |
//! | `cache` | the policies that a node has read |

mod actions;
mod block;
mod cache;
mod conditions;
mod exposure;
mod json;
mod policy;
mod session;

use std::net::IpAddr;
use std::rc::Rc;

pub(crate) use actions::{Action, HOMES};
pub use actions::{KeyGrant, Verbs};
pub(crate) use block::Block;
pub use cache::PolicyCache;
pub(crate) use exposure::Place;
pub(crate) use policy::Policy;
pub use policy::check_policy;
use quorate_namespace::objects::{Lock, Object, Settings, Tags, VersionId, Versioning};
pub use session::SessionPolicy;

use crate::acl::{self, Access, BucketAcl};
use crate::host::AccessKey;
use crate::request::Request;

/// The sender of a request, with its address and the time.
#[derive(Clone, Copy)]
pub(crate) struct Client<'a> {
    /// `None` for an anonymous request.
    pub(crate) key: Option<&'a AccessKey>,
    pub(crate) address: IpAddr,
    pub(crate) has_tls: bool,
    pub(crate) unix_ms: i64,
    pub(crate) request: &'a Request,
}

/// Whether a client may take one action.
#[derive(Clone, Copy)]
pub(crate) struct AccessRequest<'a> {
    pub(crate) client: Client<'a>,
    pub(crate) action: Action,
    pub(crate) bucket: &'a str,
    /// The object's key, or the prefix of a listing.
    pub(crate) key: &'a str,
    pub(crate) version: Option<VersionId>,
    /// The object that exists, if the answer can depend on it.
    pub(crate) existing: Option<&'a Object>,
    /// The headers of what is written. Those of a form are its fields.
    pub(crate) headers: &'a Request,
    pub(crate) new_tags: Option<&'a Tags>,
    pub(crate) new_lock: Lock,
}

impl AccessRequest<'_> {
    pub(crate) fn is_granted(&self) -> bool {
        let mut grants = self.client.key.iter().flat_map(|key| &key.grants);
        grants.any(|grant| grant.allows(self.action, self.bucket, self.key))
            && self.is_in_session(None)
    }

    fn is_in_session(&self, implied: Option<Action>) -> bool {
        self.client
            .key
            .and_then(|key| key.policy.as_ref())
            .is_none_or(|it| it.allows(self, implied))
    }
}

/// Why a request is refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Denial {
    /// Nothing allows it.
    Ungranted,
    /// The statement with this name denies this action.
    Statement(String, Action),
    /// Only the block on public access keeps a policy or an ACL from allowing it.
    Blocked,
    /// The session's policy does not allow it.
    Narrowed,
}

/// A bucket's access rules: its settings and its policy.
#[derive(Clone, Copy)]
pub(crate) struct Rules<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) policy: Option<&'a Policy>,
}

/// An owned version of [`Rules`], which a request keeps while it runs.
#[derive(Default)]
pub(crate) struct BucketRules {
    pub(crate) settings: Settings,
    pub(crate) policy: Option<Rc<Policy>>,
}

impl BucketRules {
    pub(crate) fn get(&self) -> Rules<'_> {
        Rules { settings: &self.settings, policy: self.policy.as_deref() }
    }
}

impl Rules<'_> {
    pub(crate) fn decide(self, question: &AccessRequest<'_>) -> Result<(), Denial> {
        if !question.is_in_session(self.implied_action(question)) {
            return Err(Denial::Narrowed);
        }
        let repairs = question.action.manages_policy()
            && question.client.key.is_some_and(AccessKey::is_administrator);
        if !repairs && let Some(policy) = self.policy {
            for action in std::iter::once(question.action).chain(self.implied_action(question)) {
                if let Some(name) = policy.denial(&AccessRequest { action, ..*question }) {
                    return Err(Denial::Statement(name.into(), action));
                }
            }
        }
        if question.is_granted() {
            return Ok(());
        }
        let block = Block::of(self.settings).unwrap_or_default();
        let by_policy = self.policy.filter(|policy| policy.allows(question));
        let by_acl = self.acl_allows(question);
        if by_policy.is_some_and(|policy| !(block.restricts_policy && policy.is_public()))
            || (by_acl && !block.ignores_acls)
        {
            return Ok(());
        }
        Err(if by_policy.is_some() || by_acl { Denial::Blocked } else { Denial::Ungranted })
    }

    /// A second action that the request also performs in effect. It needs no permission of its own, but an
    /// explicit denial of it refuses the request.
    fn implied_action(self, question: &AccessRequest<'_>) -> Option<Action> {
        let has_tags = question.new_tags.is_some_and(|tags| !tags.is_empty());
        match question.action {
            Action::PutObject | Action::CopyObject if has_tags => Some(Action::PutObjectTagging),
            Action::GetObjectAttributes => Some(Action::GetObject),
            Action::GetObjectVersionAttributes => Some(Action::GetObjectVersion),
            Action::DeleteObject if !self.settings.contains_key(Versioning::SETTING) => {
                Some(Action::DeleteObjectVersion)
            }
            _ => None,
        }
    }

    fn acl_allows(self, question: &AccessRequest<'_>) -> bool {
        let Ok(BucketAcl { access, .. }) = BucketAcl::of(self.settings) else { return false };
        let least_to_read =
            if question.client.key.is_some() { Access::ReadWithKey } else { Access::Read };
        match question.action {
            Action::GetObject => question.existing.is_some_and(|it| {
                acl::is_public(it.attributes.is_public, self.settings) == Ok(true)
            }),
            // A bucket's ACL never grants access to versions that have been replaced or deleted.
            Action::GetObjectVersion => {
                question.existing.is_some_and(|it| it.attributes.is_public == Some(true))
            }
            Action::HeadBucket | Action::ListBucket | Action::ListBucketVersions => {
                access >= least_to_read
            }
            action => action.is_open_to_writers() && access == Access::Write,
        }
    }

    /// The version that a request names. In a bucket without versions, `null` is the object itself.
    pub(crate) fn version(self, named: Option<VersionId>) -> Option<VersionId> {
        named.filter(|id| *id != VersionId::Null || self.settings.contains_key(Versioning::SETTING))
    }
}
