//! Maps between the ids and names of this machine's users and groups. An id without a name is shown as a
//! number.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Mutex;

/// One of the system's account databases, with a cache of its lookups.
pub(super) struct Accounts {
    database: &'static str,
    known: Mutex<BTreeMap<String, Option<(String, u32)>>>,
}

pub(super) static USERS: Accounts = Accounts::new("passwd");
pub(super) static GROUPS: Accounts = Accounts::new("group");

impl Accounts {
    const fn new(database: &'static str) -> Self {
        Self { database, known: Mutex::new(BTreeMap::new()) }
    }

    pub(super) fn name(&self, id: u32) -> String {
        self.account(&id.to_string()).map_or(id.to_string(), |(name, _)| name)
    }

    pub(super) fn id(&self, name: &str) -> Option<u32> {
        // The maximum id is excluded, because `chown` takes it to mean "leave unchanged".
        self.account(name).map(|(_, id)| id).or(name.parse().ok()).filter(|id| *id != u32::MAX)
    }

    /// Looks up a name or a number. `getent` also knows the accounts of a directory service.
    fn account(&self, key: &str) -> Option<(String, u32)> {
        let mut known = self.known.lock().expect("no thread has panicked");
        let listed = || find(&std::fs::read(format!("/etc/{}", self.database)).ok()?, key);
        let asked = || {
            find(
                &Command::new("getent").args(["--", self.database, key]).output().ok()?.stdout,
                key,
            )
        };
        known.entry(key.to_owned()).or_insert_with(|| listed().or_else(asked)).clone()
    }
}

fn find(lines: &[u8], key: &str) -> Option<(String, u32)> {
    String::from_utf8_lossy(lines).lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let id = fields.nth(1)?;
        if name != key && id != key {
            return None;
        }
        Some((name.to_owned(), id.parse().ok()?))
    })
}
