//! Reports the denials of the replica's process to the node's list of refusals.

use std::cell::RefCell;
use std::collections::BTreeMap;

use quorate_redis::{Granted, Server};
use quorate_runtime::cluster::users::{Grant, Refusals};
use serde::{Deserialize, Serialize};

use super::CHAIN;

/// The most denials in one report. The others follow in the next ones.
const REPORTED_MAX: usize = 16;

/// An entry of `ACL LOG`, with the count since it was last reported.
#[derive(Serialize, Deserialize)]
pub(super) struct Denied {
    user: String,
    /// `command`, `key` or `channel`.
    reason: String,
    object: String,
    count: u64,
}

/// The reported count of each entry, by its id.
#[derive(Default)]
pub(super) struct Reported(RefCell<BTreeMap<i64, i64>>);

impl Reported {
    /// The denials that have not been reported yet.
    pub(super) fn unreported(&self, server: &Server) -> Vec<Denied> {
        let old = self.0.take();
        let mut unreported = Vec::new();
        // Skip failed logins, because their user names are unverified.
        for (id, count, what) in server.denials().filter(|(.., what)| what[0] != b"auth") {
            let mut reported = old.get(&id).copied().unwrap_or(0);
            if count > reported && unreported.len() < REPORTED_MAX {
                let [reason, _, object, user] =
                    what.each_ref().map(|text| String::from_utf8_lossy(text).into_owned());
                unreported.push(Denied { user, reason, object, count: count.abs_diff(reported) });
                reported = count;
            }
            self.0.borrow_mut().insert(id, reported);
        }
        unreported
    }
}

impl Denied {
    pub(super) fn record(&self, grant: &str, refusals: &Refusals) {
        let Self { user, reason, object, count } = self;
        // No grant allows this command.
        if reason != "command" || object != "acl|setuser" {
            let grant = Grant::narrowed(grant, pattern(reason, object).as_deref());
            refusals.record_times(*count, user, CHAIN.name, &format!("{reason} {object}"), grant);
        }
    }
}

/// The pattern that allows a key or a channel, and the others with the same first part.
fn pattern(reason: &str, object: &str) -> Option<String> {
    let is_odd = |it: char| it.is_control() || " ?[\\\u{fffd}".contains(it);
    let plain = object.split(|it| is_odd(it) || it == '*').next()?;
    let pattern = match (reason, plain.find(':')) {
        ("command", _) => return None,
        (_, Some(colon)) => format!("{}*", &plain[..=colon]),
        _ if plain == object => object.into(),
        _ => format!("{plain}*"),
    };
    Granted::check_pattern(&pattern).is_ok().then_some(pattern)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_denial_names_a_pattern_that_can_be_granted() {
        for (reason, object, expected) in [
            ("key", "shop:cart:1", Some("shop:*")),
            ("key", "dramatiq", Some("dramatiq")),
            ("key", "a b", Some("a*")),
            ("key", "*", None),
            ("channel", "shop:/0.events.*", Some("shop:*")),
            ("channel", "news.*.eu", Some("news.*")),
            ("channel", "__keyevent@0__:set", None),
            ("command", "swapdb", None),
        ] {
            assert_eq!(super::pattern(reason, object).as_deref(), expected, "{object}");
        }
    }
}
