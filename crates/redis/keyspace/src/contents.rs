//! Lists the contents of a keyspace, so that a client can copy it to a running server.

use crate::Keyspace;
use crate::acl::Users;
use crate::rdb::{Record, payload};
use crate::settings::{Parameter, Settings};

impl Keyspace {
    /// The function libraries and the keys, including those that have expired.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let libraries = self.scripts.libraries.iter();
        let keys = self.databases.iter().enumerate().flat_map(|(db, database)| {
            database.iter().map(move |entry| Record::Key {
                db,
                key: entry.key().to_vec(),
                deadline_ms: database.deadline(entry),
                payload: payload::from_value(entry.value(), usize::MAX).expect("there is no limit"),
            })
        });
        libraries.map(|library| Record::Library(library.script.text.clone())).chain(keys)
    }

    /// The parameters that differ from their defaults, with their values.
    pub fn changed_settings(&self) -> Vec<(&'static str, String)> {
        let defaults = Settings::default();
        let is_alias =
            |name: &str| Parameter::named(name.as_bytes()).is_some_and(|it| it.name != name);
        Parameter::names()
            .filter(|name| !is_alias(name) && self.settings.get(name) != defaults.get(name))
            .filter_map(|name| Some((name, self.settings.get(name)?.to_owned())))
            .collect()
    }

    /// The ACL users that have been added or changed, with their rules.
    pub fn changed_users(&self) -> Vec<(String, Vec<Vec<u8>>)> {
        let defaults = Users::default();
        let all = self.users.iter().map(|(name, user)| (name.clone(), user.rules()));
        all.filter(|(name, rules)| {
            defaults.get(name.as_bytes()).is_none_or(|it| it.rules() != *rules)
        })
        .collect()
    }
}
