//! Each voter keeps an administrator user for its host, with the credentials in a folder of its data
//! directory. So an operator can manage the cluster from any voter's host. That grants nothing new: anyone
//! who can read the directory already has the certificate authority's keys.

use quorate_roster::users::{ADMIN, Credential, User, host_user_name};
use quorate_roster::{Change, Edit, MalformedRecord, RecordEdit, Records, Role, Section};

use crate::View;
use crate::stored::{put, read, users};

/// How long a host's certificate lasts. It is renewed after half of that time.
pub const LIFETIME_S: u64 = 90 * 86_400;
/// The maximum number of users that one log entry removes.
const REMOVALS_MAX: usize = 32;

fn own_user(view: View<'_>) -> Result<Option<User>, MalformedRecord> {
    read(view.records, Section::USERS, &host_user_name(view.node))
}

/// Whether this node must issue a credential. `held` is the id of the one in its folder, and `issuer` the CA
/// that signs.
pub fn needs_credential(view: View<'_>, held: Option<&str>, issuer: &str) -> bool {
    let is_fresh = |credential: &Credential| {
        let left_s = credential.expires_unix_s.saturating_sub(view.unix_s);
        Some(&*credential.id) == held
            && credential.issuer == issuer
            && (LIFETIME_S / 2..LIFETIME_S + 3_600).contains(&left_s)
    };
    view.placement.role(view.node) == Some(Role::Voter)
        && own_user(view)
            .is_ok_and(|user| !user.is_some_and(|it| it.credentials.iter().any(is_fresh)))
}

/// The change that makes a new credential valid. The one in the folder stays valid, since the node may stop
/// before it has written the new one. `number` is for a user that does not exist yet. Call it only if
/// [`needs_credential`] returns true. That rules out a malformed record, which this change would overwrite.
pub fn add_credential(view: View<'_>, held: Option<&str>, new: Credential, number: u32) -> Change {
    let name = host_user_name(view.node);
    let grants = [ADMIN.into()].into();
    let mut user = own_user(view).ok().flatten().unwrap_or(User {
        name,
        number,
        grants,
        credentials: Vec::new(),
        ..User::default()
    });
    user.credentials.retain(|credential| Some(&*credential.id) == held);
    user.credentials.push(new);
    view.store(put(view.records, Section::USERS, &user.name, &user))
}

/// The edits that revoke the hosts' credentials from other CAs than `issuer`, with their tokens and S3 keys.
/// A host that has no other credential gets a new user when it next runs.
pub fn revoke_other_issuers(records: &Records, issuer: &str) -> Vec<RecordEdit> {
    let is_current = |credential: &Credential| credential.issuer == issuer;
    let is_affected =
        |user: &User| user.host().is_some() && !user.credentials.iter().all(is_current);
    let revoke = |mut user: User| {
        user.credentials.retain(is_current);
        if user.credentials.is_empty() {
            records.delete(Section::USERS, &user.name)
        } else {
            put(records, Section::USERS, &user.name, &user)
        }
    };
    users(records).filter(is_affected).map(revoke).collect()
}

/// The change that removes the administrators of hosts that do not vote, if there are any.
pub(crate) fn remove_former(view: View<'_>) -> Option<Change> {
    let is_former = |user: &User| {
        user.host().is_some_and(|node| view.placement.role(node) != Some(Role::Voter))
    };
    let edits = removals(view.records, is_former);
    (!edits.is_empty()).then(|| view.change(Edit::Records(edits)))
}

fn removals(records: &Records, is_removed: impl Fn(&User) -> bool) -> Vec<RecordEdit> {
    let removed = users(records).filter(is_removed).take(REMOVALS_MAX);
    removed.map(|user| records.delete(Section::USERS, &user.name)).collect()
}
