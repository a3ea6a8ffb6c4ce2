//! The `dump` command, which lists when sessions and connections will expire. It also lists the
//! ephemeral znodes of each session.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use quorate_contracts::Time;
use time::UtcDateTime;

use super::Server;
use crate::tree::Tree;

/// Items grouped by expiry time, rounded up to whole seconds.
type Expiries<T> = BTreeMap<u64, Vec<T>>;

impl Server {
    /// Groups sessions by their expiry time, in milliseconds on the session clock. The result is
    /// empty unless this server is the leader.
    pub(super) fn session_expiries(&self) -> Expiries<i64> {
        let mut expiries = Expiries::new();
        for (session, at) in self.liveness.expiries() {
            expiries.entry(whole_seconds(at)).or_default().push(session.0);
        }
        expiries
    }

    fn connection_expiries(&self) -> Expiries<String> {
        let mut expiries = Expiries::new();
        for connection in self.connections.values() {
            let session = connection.session().map_or(0, |session| session.0);
            let peer = connection.peer;
            let port = connection.port;
            let line = format!("ip: /{peer}:{port} sessionId: 0x{session:x}");
            expiries.entry(whole_seconds(connection.silent_at())).or_default().push(line);
        }
        expiries
    }

    pub(super) fn dump(&self, tree: &Tree) -> String {
        let mut text = String::from("SessionTracker dump:\n");
        if self.leads() {
            let sessions = self.session_expiries();
            let sessions = sessions.into_iter().map(|(at, ids)| {
                (at, ids.into_iter().map(|id| format!("0x{id:x}")).collect::<Vec<_>>())
            });
            self.sets("Session", &sessions.collect(), &mut text);
        } else {
            let _ = writeln!(text, "Global Sessions({}):", tree.sessions().len());
            for (id, session) in tree.sessions() {
                let _ = writeln!(text, "0x{:x}\t{}ms", id.0, session.timeout_ms);
            }
        }
        text.push_str("ephemeral nodes dump:\n");
        let owners: Vec<_> = tree.sessions().filter(|(_, own)| own.ephemerals() > 0).collect();
        let _ = writeln!(text, "Sessions with Ephemerals ({}):", owners.len());
        for (id, _) in owners {
            let _ = writeln!(text, "0x{:x}:", id.0);
            for path in tree.ephemerals_of(id, "") {
                let _ = writeln!(text, "\t{path}");
            }
        }
        text.push_str("Connections dump:\n");
        self.sets("Connections", &self.connection_expiries(), &mut text);
        text
    }

    /// Writes the heading `NAME Sets (times)/(items):`, followed by the items for each expiry time.
    fn sets(&self, name: &str, expiries: &Expiries<impl Display>, text: &mut String) {
        let all: usize = expiries.values().map(Vec::len).sum();
        let _ = writeln!(text, "{name} Sets ({})/({all}):", expiries.len());
        let ahead_ms = self.unix_ms - (self.liveness.steady().as_nanos() / 1_000_000) as i64;
        for (at, things) in expiries {
            let date = date(ahead_ms + *at as i64);
            let _ = writeln!(text, "{} expire at {date}:", things.len());
            things.iter().for_each(|thing| {
                let _ = writeln!(text, "\t{thing}");
            });
        }
    }
}

/// The time in milliseconds, rounded up to a whole second.
fn whole_seconds(at: Time) -> u64 {
    at.as_nanos().div_ceil(1_000_000_000) * 1_000
}

/// Formats a UTC timestamp as Java does, for example `Thu Dec 24 01:28:51 UTC 2026`.
fn date(unix_ms: i64) -> String {
    let at = UtcDateTime::from_unix_timestamp(unix_ms.div_euclid(1_000));
    let at = at.unwrap_or(UtcDateTime::MAX);
    let weekday = at.weekday().to_string();
    let (year, month, day) = at.to_calendar_date();
    let month = month.to_string();
    let (hour, minute, second) = at.as_hms();
    format!("{weekday:.3} {month:.3} {day:02} {hour:02}:{minute:02}:{second:02} UTC {year}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_use_javas_format() {
        for (unix_ms, expected) in [
            (0, "Thu Jan 01 00:00:00 UTC 1970"),
            (951_782_400_000, "Tue Feb 29 00:00:00 UTC 2000"),
            (951_868_799_999, "Tue Feb 29 23:59:59 UTC 2000"),
            (1_798_075_731_000, "Thu Dec 24 01:28:51 UTC 2026"),
            (4_107_542_400_000, "Mon Mar 01 00:00:00 UTC 2100"),
        ] {
            assert_eq!(date(unix_ms), expected);
        }
    }
}
