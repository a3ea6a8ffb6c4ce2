//! Revokes the grants for an instance, so that its users do not get access to the next instance of that name.

use std::collections::BTreeMap;

use quorate_runtime::cluster::records::{ClusterRecords, RecordError};
use quorate_runtime::cluster::users::{Grant, User, put_user, read_users};

use crate::CHAIN;

/// The most records that one transaction may change.
const USERS_PER_STEP: usize = 64;

/// Returns the grants that each user has lost.
pub(super) async fn revoke_all(
    records: &ClusterRecords,
    instance: &str,
) -> Result<BTreeMap<String, Vec<Grant>>, RecordError> {
    let is_ending = |grant: &Grant| grant.instance_of(CHAIN.name) == Some(instance);
    let mut revoked = BTreeMap::new();
    loop {
        let step = records.update(|records| {
            let users = read_users(records);
            let holders = users.iter().filter(|user| user.grants.iter().any(is_ending));
            let mut edits = Vec::new();
            let mut lost = BTreeMap::<String, Vec<Grant>>::new();
            for holder in holders.take(USERS_PER_STEP) {
                let mut user = User::clone(holder);
                lost.insert(user.name.clone(), user.grants.extract_if(.., is_ending).collect());
                edits.push(put_user(records, &user));
            }
            Ok((edits, lost))
        });
        let lost = step.await?;
        if lost.is_empty() {
            return Ok(revoked);
        }
        revoked.extend(lost);
    }
}
