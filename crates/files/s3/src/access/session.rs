//! The policy that narrows a session. It allows nothing by itself, and what it does not allow is refused.

use std::rc::Rc;

use super::policy::{Policy, Subject};
use super::{AccessRequest, Action};
use crate::error::{Result, ensure};

/// The size limit of a session policy, as in AWS. It is small because every request of the session carries
/// the policy in its token.
const PACKED_BYTES_MAX: usize = 2_048;

/// A parsed policy of a session.
#[derive(Clone)]
pub struct SessionPolicy(Rc<Policy>);

impl SessionPolicy {
    /// Reads a document.
    pub fn parse(document: &str) -> Result<Self> {
        let policy = Policy::parse_for(Subject::Session, document.as_bytes())?;
        ensure!(
            !policy.reads_tags(),
            MalformedPolicy,
            "A session's policy cannot depend on an object's tags"
        );
        Ok(Self(Rc::new(policy)))
    }

    /// Checks a document, and returns it without its indentation. No JSON string spans two lines.
    pub(crate) fn pack(document: &str) -> Result<String> {
        Self::parse(document)?;
        let packed = String::from_iter(document.lines().map(|line| line.trim_matches([' ', '\t'])));
        ensure!(
            packed.len() <= PACKED_BYTES_MAX,
            MalformedPolicy,
            "A session's policy has at most {PACKED_BYTES_MAX} bytes"
        );
        Ok(packed)
    }

    /// Whether the policy allows the request, and denies neither the request's action nor its `implied`
    /// action.
    pub(super) fn allows(&self, question: &AccessRequest<'_>, implied: Option<Action>) -> bool {
        let denies = |action| self.0.denial(&AccessRequest { action, ..*question }).is_some();
        self.0.allows(question) && !denies(question.action) && !implied.is_some_and(denies)
    }

    pub(crate) fn may_list_buckets(&self) -> bool {
        self.0.may_list_buckets()
    }
}
