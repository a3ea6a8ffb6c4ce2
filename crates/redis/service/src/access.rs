//! Reports the logins and the load of a replica's process to the node's access log and meters.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;

use quorate_contracts::Usage;
use quorate_redis::Server;
use quorate_runtime::cluster::access::{Access, Clients};
use quorate_runtime::cluster::users::UserWatch;
use serde::{Deserialize, Serialize};

/// The most distinct logins, and the most users, in one report. The others follow in the next ones.
const LOGINS_MAX: usize = 128;
const USERS_MAX: usize = 32;

/// The logins and the load since the last report.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Activity {
    logins: Vec<Logins>,
    missed_logins: u64,
    /// Each user whose load has changed: the increase of its counters, and its connections.
    usage: Vec<(String, Usage, u64)>,
}

/// A group of identical login attempts.
#[derive(Serialize, Deserialize)]
struct Logins {
    from: IpAddr,
    user: String,
    credential: String,
    subject: String,
    failure: Option<String>,
    count: u64,
}

/// The state of the process's reporting so far.
#[derive(Default)]
pub(super) struct Reported {
    next_login: u64,
    usage: Vec<(Usage, u64)>,
    /// The user with which the next report begins, so that busy users cannot starve the others.
    next_user: usize,
}

impl Reported {
    pub(super) fn activity(&mut self, server: &Server) -> Activity {
        let (first, attempts) = server.logins();
        let missed_logins = first.saturating_sub(self.next_login);
        self.next_login += missed_logins;
        let mut counts = BTreeMap::new();
        for attempt in attempts.range((self.next_login - first) as usize..) {
            if counts.len() >= LOGINS_MAX {
                break;
            }
            *counts.entry(attempt).or_default() += 1;
            self.next_login += 1;
        }
        let logins = counts.into_iter().map(|(attempt, count)| {
            let quorate_redis::LoginAttempt { from, user, credential, subject, failure } =
                attempt.clone();
            Logins { from, user, credential, subject, failure: failure.map(Into::into), count }
        });
        Activity { logins: logins.collect(), missed_logins, usage: self.changed_usage(server) }
    }

    fn changed_usage(&mut self, server: &Server) -> Vec<(String, Usage, u64)> {
        let rows = Vec::from_iter(server.usage());
        self.usage.resize(rows.len(), Default::default());
        let mut changed = Vec::new();
        for _ in 0..rows.len() {
            self.next_user = (self.next_user + 1) % rows.len();
            let (user, usage, clients) = rows[self.next_user];
            let old = std::mem::replace(&mut self.usage[self.next_user], (*usage, clients));
            if old != (*usage, clients) {
                changed.push((user.to_owned(), usage.since(&old.0), clients));
            }
            if changed.len() >= USERS_MAX {
                break;
            }
        }
        changed
    }
}

/// Records the reports of one replica in the node.
pub(crate) struct Recorder {
    pub(super) users: UserWatch,
    /// The name of the instance's grant, which is also its service in the log.
    pub(super) grant: String,
    clients: RefCell<BTreeMap<String, Clients>>,
}

impl Recorder {
    pub(crate) fn new(users: UserWatch, grant: String) -> Self {
        Self { users, grant, clients: RefCell::default() }
    }

    pub(super) fn record(&self, Activity { logins, missed_logins, usage }: Activity) {
        let log = self.users.access();
        if missed_logins > 0 {
            log.count_dropped(missed_logins);
        }
        for Logins { from, user, credential, subject, failure, count } in logins {
            let exists = !self.users.is_enforced() || self.users.current().by_name(&user).is_some();
            let user = if failure.is_none() || exists { user.into() } else { "".into() };
            let mut line = Access {
                user,
                credential: credential.into(),
                subject: subject.into(),
                count,
                ..Access::login(&self.grant, from)
            };
            match failure {
                None => log.record(&mut line),
                Some(cause) => log.record_failed_login(Access { detail: cause.into(), ..line }),
            }
        }
        for (user, added, clients) in usage {
            let meter = log.meters().of(&self.grant, &user);
            meter.update(|usage| *usage = usage.plus(&added));
            self.clients.borrow_mut().insert(user, meter.connect(clients));
        }
    }

    /// Clears the counts of connections, because the process has ended.
    pub(super) fn reset(&self) {
        self.clients.take();
    }
}
