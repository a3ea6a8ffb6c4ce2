//! Decides whether moving or copying an object would make it readable by more clients. Policy conditions
//! depend on future requests, so the check is conservative: in case of doubt, the source counts as private
//! and the destination as public.

use super::policy::Reading;
use super::{Block, Policy, Rules};
use crate::acl;

/// A key, with the rules of its bucket. In the methods, `own` is what the object's own ACL says.
pub(crate) struct Place<'a> {
    rules: Rules<'a>,
    reading: Reading,
}

impl<'a> Rules<'a> {
    pub(crate) fn place(self, bucket: &str, key: &str) -> Place<'a> {
        Place {
            rules: self,
            reading: self.policy.map(|it| it.reading(bucket, key)).unwrap_or_default(),
        }
    }

    pub(crate) fn ignores_acls(self) -> bool {
        Block::of(self.settings).is_some_and(|it| it.ignores_acls)
    }

    /// Whether these rules can deny access to an object that has a public ACL.
    pub(crate) fn may_override_acls(self) -> bool {
        self.ignores_acls() || self.policy.is_some_and(Policy::may_close)
    }

    fn ignores_policy(self) -> bool {
        Block::of(self.settings).is_some_and(|it| it.restricts_policy)
            && self.policy.is_some_and(Policy::is_public)
    }
}

impl Place<'_> {
    fn overrides_acl(&self) -> bool {
        self.reading.may_close || self.rules.ignores_acls()
    }

    fn has_public_acl(&self, own: Option<bool>) -> bool {
        acl::is_public(own, self.rules.settings) == Ok(true)
    }

    fn is_open(&self, own: Option<bool>) -> bool {
        let by_policy =
            self.reading.opens && !self.reading.may_close && !self.rules.ignores_policy();
        by_policy || (self.has_public_acl(own) && !self.overrides_acl())
    }

    /// Whether the object has a public ACL that a policy or a block on public access overrides.
    pub(crate) fn has_overridden_acl(&self, own: Option<bool>) -> bool {
        self.has_public_acl(own) && !self.is_open(own)
    }

    fn has_statements_of(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|it| it.rules.policy.map(|policy| &policy.digest));
        own == others && self.reading.statements == other.reading.statements
    }

    /// Whether an ACL would make the object at `to` readable by clients that cannot read it here.
    pub(crate) fn is_exposed_by_acl(&self, to: &Self, own: Option<bool>) -> bool {
        let is_in_force = |it: &Self| it.has_public_acl(own) && !it.rules.ignores_acls();
        let is_alike = is_in_force(self) && self.has_statements_of(to);
        is_in_force(to) && !(to.reading.closes || is_alike || self.is_open(own))
    }

    /// Whether the policy at `to` would make the object readable by clients that cannot read it here.
    pub(crate) fn is_exposed_by_policy(&self, to: &Self, own: Option<bool>) -> bool {
        let is_in_force = |it: &Self| it.reading.may_open && !it.rules.ignores_policy();
        let is_alike = is_in_force(self) && self.has_statements_of(to);
        is_in_force(to) && !(to.reading.closes || is_alike || self.is_open(own))
    }
}
