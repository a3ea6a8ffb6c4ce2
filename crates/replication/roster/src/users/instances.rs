//! The instance that a login reaches if it names none. It follows from the user's grants, so a change of
//! grants could send a running application to other data.

use std::collections::BTreeSet;

use super::User;

/// The instance that a service's plain grant is for.
const DEFAULT: &str = "default";

impl User {
    /// The instance of a login that names none: `default`, or else the only one that the user may use.
    pub fn implied_instance(&self, service: &str) -> Option<&str> {
        if self.may_enter(service) {
            return Some(DEFAULT);
        }
        let named =
            BTreeSet::from_iter(self.grants.iter().filter_map(|it| it.instance_of(service)));
        if named.len() == 1 { named.first().copied() } else { None }
    }

    /// Refuses a change from `old` after which a login that names no instance would reach a different one.
    pub fn check_logins_stay(&self, old: &Self) -> Result<(), String> {
        let grants = old.grants.iter().chain(&self.grants);
        for (service, _) in grants.filter_map(|it| it.service().split_once('@')) {
            if let Some(before) = old.implied_instance(service)
                && let Some(after) = self.implied_instance(service)
                && before != after
            {
                let name = &self.name;
                return Err(format!(
                    "a {service} login of {name} that names no instance would lead to `{after}` instead \
                     of `{before}`. Make its applications log in as `{name}.INSTANCE`, and then pass \
                     --move-login to `quorate user grant` or `quorate user revoke`"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_that_leads_a_login_to_other_data_is_refused() {
        let user = |grants: &str| User {
            name: "ann".into(),
            number: 0,
            grants: grants.split(' ').map(Into::into).collect(),
            credentials: Vec::new(),
            ..User::default()
        };
        for (old, new, is_allowed) in [
            ("db@a", "db@a db", false),
            ("db@a", "db@a read:db:x*", false),
            ("db@a", "db@a admin", false),
            ("read:db@a", "db@b", false),
            ("db db@a", "db@a", false),
            ("db", "db db@a", true),
            ("db@a:x*", "db@a jobs", true),
            ("db@a", "db@a db@b", true),
            ("db@a db@b", "db@b", true),
            ("jobs", "db@a", true),
            ("db@a", "jobs", true),
        ] {
            assert_eq!(
                user(new).check_logins_stay(&user(old)).is_ok(),
                is_allowed,
                "{old} to {new}"
            );
        }
    }
}
