//! The dashboard's sessions and login links. This module does no I/O, and the caller passes in the
//! time and the secrets.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_contracts::Time;

/// The limits on entries per user and in total. At a limit, a new entry evicts the oldest.
const PER_USER_MAX: usize = 32;
const ENTRIES_MAX: usize = 1024;

/// The SHA-256 of a secret. Digests are compared instead of secrets, so that timing reveals nothing about the
/// secrets.
pub(super) type Digest = [u8; 32];

/// A table of expiring secrets, each of which maps to a credential `C`.
pub(super) struct Sessions<C> {
    lifetime: Duration,
    /// The entries, oldest first.
    entries: VecDeque<Entry<C>>,
}

struct Entry<C> {
    secret: Digest,
    user: String,
    credential: C,
    until: Time,
}

impl<C> Sessions<C> {
    pub(super) fn new(lifetime: Duration) -> Self {
        Self { lifetime, entries: VecDeque::new() }
    }

    pub(super) fn insert(&mut self, now: Time, secret: Digest, user: &str, credential: C) {
        self.entries.retain(|entry| now < entry.until);
        let is_own = |entry: &Entry<C>| entry.user == user;
        if self.entries.iter().filter(|entry| is_own(entry)).count() >= PER_USER_MAX {
            self.entries.iter().position(is_own).and_then(|at| self.entries.remove(at));
        } else if self.entries.len() >= ENTRIES_MAX {
            self.entries.pop_front();
        }
        let user = user.to_owned();
        let until = now + self.lifetime;
        self.entries.push_back(Entry { secret, user, credential, until });
    }

    pub(super) fn get(&self, now: Time, secret: Digest) -> Option<&C> {
        Some(&self.entries[self.position(now, secret)?].credential)
    }

    pub(super) fn remove(&mut self, now: Time, secret: Digest) -> Option<C> {
        Some(self.entries.remove(self.position(now, secret)?)?.credential)
    }

    fn position(&self, now: Time, secret: Digest) -> Option<usize> {
        self.entries.iter().position(|entry| entry.secret == secret && now < entry.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn secret(number: usize) -> Digest {
        std::array::from_fn(|at| number.to_le_bytes()[at % 8])
    }

    #[test]
    fn a_secret_works_until_it_expires_or_is_removed() {
        let now = Time::ZERO;
        let mut sessions = Sessions::new(MINUTE);
        sessions.insert(now, secret(1), "ann", 'a');
        assert_eq!(sessions.get(now + MINUTE / 2, secret(1)), Some(&'a'));
        assert_eq!(sessions.get(now, secret(2)), None);
        assert_eq!(sessions.remove(now + MINUTE, secret(1)), None);
        assert_eq!(sessions.remove(now, secret(1)), Some('a'));
        assert_eq!(sessions.remove(now, secret(1)), None);
    }

    #[test]
    fn one_user_displaces_only_its_own_sessions_and_all_are_bounded() {
        let now = Time::ZERO;
        let mut sessions = Sessions::new(MINUTE);
        sessions.insert(now, secret(0), "ann", ());
        (1..=ENTRIES_MAX).for_each(|at| sessions.insert(now, secret(at), "bob", ()));
        assert!(sessions.get(now, secret(0)).is_some());
        assert_eq!(sessions.entries.len(), 1 + PER_USER_MAX);
        (1..=ENTRIES_MAX).for_each(|at| sessions.insert(now, secret(at), &at.to_string(), ()));
        assert_eq!(sessions.entries.len(), ENTRIES_MAX);
    }
}
