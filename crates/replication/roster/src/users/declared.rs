//! Updates a user to match its declaration in a file.

use std::collections::BTreeMap;

use super::{Credential, Grant, GrantKind, User, Users, digest};

/// Checks an access key that its user has chosen. The error does not quote the secret.
pub fn check_access_key(id: &str, secret: &str) -> Result<(), String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !(3..=128).contains(&id.len()) || !id.bytes().all(is_plain) {
        return Err("a key's id has 3 to 128 letters, digits, `-`, `_` or `.`".into());
    }
    if !(8..=128).contains(&secret.len()) || !secret.bytes().all(|it| it.is_ascii_graphic()) {
        return Err(format!(
            "the secret of {id} must have 8 to 128 ASCII characters, and no space"
        ));
    }
    Ok(())
}

impl User {
    /// Replaces the grants and the further access keys, and lists the differences. `keys` has the
    /// secret of each id.
    pub fn declare(
        &mut self,
        grants: &[Grant],
        keys: &BTreeMap<String, String>,
        kinds: &[GrantKind],
        all: &Users,
    ) -> Result<Vec<String>, String> {
        let old_grants = std::mem::take(&mut self.grants);
        let old_keys = std::mem::take(&mut self.access_keys);
        self.grant(grants, kinds)?;
        if all.is_last_admin(&self.name) && !self.is_admin() {
            return Err(format!("{} is the last user with the grant `admin`", self.name));
        }
        let mut differences = Vec::new();
        differences.extend(self.grants.difference(&old_grants).map(|it| format!("grant {it}")));
        differences.extend(old_grants.difference(&self.grants).map(|it| format!("revoke {it}")));
        for (id, secret) in keys {
            check_access_key(id, secret)?;
            let old = old_keys.iter().find(|it| it.access_key == *id);
            match old {
                None if all.by_access_key(id).is_some() => {
                    return Err(format!("the key {id} is in use; remove it from its user first"));
                }
                None => differences.push(format!("add the key {id}")),
                Some(old) if old.secret_key == *secret => {}
                Some(_) => differences.push(format!("change the secret of {id}")),
            }
            let kept = old.filter(|it| it.secret_key == *secret).cloned();
            self.add_access_key(kept.unwrap_or_else(|| Credential {
                // Derive a new credential id, which ends the logins that used the old secret.
                id: digest(format!("{id} {}", old.map_or("", |it| &it.id)).as_bytes())[..16].into(),
                access_key: id.clone(),
                secret_key: secret.clone(),
                ..Credential::default()
            }))?;
        }
        let ended = old_keys.iter().filter(|it| !keys.contains_key(&it.access_key));
        differences.extend(ended.map(|it| format!("remove the key {}", it.access_key)));
        Ok(differences)
    }
}
