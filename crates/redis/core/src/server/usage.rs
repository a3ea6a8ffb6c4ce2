//! Collects this server's logins and its load by user, for the node's access log and meters.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use quorate_contracts::Usage;
use quorate_keyspace::Granted;

use super::Server;
use super::connection::Connection;
use super::executor::Turn;

/// Further users count as anonymous.
const USERS_MAX: usize = 1_000;
/// The most login attempts that are kept. The driver reads them several times a second, and can tell from
/// their numbers how many it has missed.
const LOGINS_MAX: usize = 8_192;
const NAME_BYTES_MAX: usize = 64;

/// An attempt to log in.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LoginAttempt {
    /// The client's address.
    pub from: IpAddr,
    /// The user. If the attempt has failed, the name is unverified, and may be a mistyped password.
    pub user: String,
    /// The id of the credential, if the user is one of the cluster.
    pub credential: String,
    /// The identity that requested the session, if the credential is a session.
    pub subject: String,
    /// Why it has failed, if it has.
    pub failure: Option<&'static str>,
}

pub(super) struct UsageTable {
    /// The first row is that of anonymous clients. Each connection has the number of its row.
    rows: Vec<(String, Usage)>,
    numbers: BTreeMap<String, usize>,
    /// The row of the connection whose turn it is.
    pub(super) current: usize,
    logins: VecDeque<LoginAttempt>,
    login_count: u64,
}

impl Default for UsageTable {
    fn default() -> Self {
        let (numbers, current, logins, login_count) = Default::default();
        Self { rows: vec![Default::default()], numbers, current, logins, login_count }
    }
}

impl UsageTable {
    #[inline]
    pub(super) fn of_current(&mut self) -> &mut Usage {
        &mut self.rows[self.current].1
    }

    /// Counts the input that has arrived since the connection's last turn.
    pub(super) fn count_input(&mut self, connection: &mut Connection) {
        let end = connection.requests.end();
        let counted = std::mem::replace(&mut connection.metered_until, end);
        self.rows[connection.usage_row].1.received_bytes += end.saturating_sub(counted);
    }

    fn row_of(&mut self, name: &str) -> usize {
        if !self.numbers.contains_key(name) && self.rows.len() <= USERS_MAX {
            self.numbers.insert(name.into(), self.rows.len());
            self.rows.push((name.into(), Usage::default()));
        }
        self.numbers.get(name).copied().unwrap_or(0)
    }
}

impl Turn<'_> {
    /// Counts the connection for its user from now on.
    pub(super) fn meter_user(&mut self) {
        let table = &mut self.server.statistics.usage;
        table.current = table.row_of(Granted::name_of(&self.connection.user));
        self.connection.usage_row = table.current;
    }

    pub(super) fn note_login(&mut self, claimed: &[u8], verdict: super::Verdict) {
        let known = verdict.user.as_deref().ok();
        let claimed = if verdict.name.is_empty() { claimed } else { verdict.name.as_bytes() };
        // A router repeats its client's login at each shard. If the cluster has users, the node has
        // recorded the first login when it chose the instance.
        let is_first = !std::mem::replace(&mut self.connection.has_tried_login, true);
        let config = &self.server.config;
        if is_first && known.is_some() && config.accounts.is_some() && config.instance.needs_router
        {
            return;
        }
        let claimed = String::from_utf8_lossy(&claimed[..claimed.len().min(NAME_BYTES_MAX)]);
        // Without users, only this server knows which names exist.
        let is_name = config.accounts.is_some() || self.store.keyspace().users().exists(&claimed);
        let mut words = known.unwrap_or_default().split(' ');
        let known_name = words.next();
        let user = if known.is_some() { known_name } else { is_name.then_some(&*claimed) };
        let table = &mut self.server.statistics.usage;
        if table.logins.len() >= LOGINS_MAX {
            table.logins.pop_front();
        }
        table.login_count += 1;
        table.logins.push_back(LoginAttempt {
            from: self.connection.peer.remote.ip(),
            user: user.unwrap_or_default().into(),
            // For a session, the id is followed by `/` and the data that is needed to check it again.
            credential: words.next().and_then(|it| it.split('/').next()).unwrap_or_default().into(),
            failure: verdict.user.as_ref().err().copied(),
            subject: verdict.subject,
        });
    }
}

impl Server {
    /// Each user with the counters since the start, and the number of connections. The order never changes.
    pub fn usage(&self) -> impl Iterator<Item = (&str, &Usage, u64)> {
        let rows = &self.statistics.usage.rows;
        let mut clients = vec![0; rows.len()];
        self.connections.values().for_each(|it| clients[it.usage_row] += 1);
        rows.iter().zip(clients).map(|((user, usage), clients)| (user.as_str(), usage, clients))
    }

    /// The latest attempts to log in, the oldest first, and the number of the first of them.
    pub fn logins(&self) -> (u64, &VecDeque<LoginAttempt>) {
        let UsageTable { logins, login_count, .. } = &self.statistics.usage;
        (login_count - logins.len() as u64, logins)
    }
}
