//! The permissions of the cluster's users. They travel in place of a user's name, as
//! `NAME CREDENTIAL PATTERN...`, so every replica judges a command alike without knowing the users.
//! An ACL user's name cannot contain a space, so the two never clash.
//!
//! Replicas apply these rules to log entries. A change to them needs a new cluster level.

use super::Denial;
use crate::{Args, Command, glob_matches};

/// The commands without keys that reveal or change nothing of other users.
const KEYLESS: &str = "ping echo select time wait waitaof info role multi exec discard unwatch \
    publish spublish subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe \
    script|load script|exists acl|whoami client|id client|info client|getname client|setname \
    client|setinfo client|reply cluster|info";
/// The start of the channels that announce changes to all keys.
const NOTIFICATIONS: &str = "__key";

/// A user of the cluster.
#[derive(Clone, Copy)]
pub struct Granted<'a> {
    patterns: &'a str,
}

impl<'a> Granted<'a> {
    /// Builds the text that stands for a user. Without patterns, the user may use all keys.
    pub fn describe(name: &str, credential: &str, patterns: Option<&[String]>) -> String {
        format!("{name} {credential} {}", patterns.map_or("*".into(), |all| all.join(" ")))
    }

    /// The name of an ACL user or of a user of the cluster.
    pub fn name_of(user: &str) -> &str {
        user.split(' ').next().unwrap_or(user)
    }

    /// Refuses a pattern that cannot be enforced.
    pub fn check_pattern(pattern: &str) -> Result<(), String> {
        let literal = pattern.split(['*', '?', '[', '\\']).next().unwrap_or_default();
        if NOTIFICATIONS.starts_with(literal) || literal.starts_with(NOTIFICATIONS) {
            return Err("a pattern must start with a prefix, as in `app:*`, and not with that of keyspace notifications".into());
        }
        if pattern.contains(' ') { Err("a pattern cannot contain a space".into()) } else { Ok(()) }
    }

    pub(super) fn parse(user: &'a str) -> Option<Self> {
        Some(Self { patterns: user.splitn(3, ' ').nth(2)? })
    }

    pub(super) fn has_all(self) -> bool {
        self.patterns == "*"
    }

    fn matches(self, name: &[u8]) -> bool {
        self.patterns.split(' ').any(|pattern| glob_matches(pattern.as_bytes(), name))
    }

    fn may_run(self, command: &Command) -> bool {
        // Nobody could log in as an ACL user, so creating one would only mislead.
        if self.has_all() {
            return command.name != "acl|setuser";
        }
        command.key_specs[0].is_some() && !command.is_admin()
            || command.name.starts_with("command")
            || KEYLESS.split(' ').any(|name| name == command.name)
    }

    pub(super) fn denial<'b>(self, command: &Command, args: Args<'b>) -> Option<Denial<'b>> {
        if !self.may_run(command) {
            return Some(Denial::Command(command.name));
        }
        if self.has_all() {
            return None;
        }
        let mut denied = None;
        command.for_each_key(args, |key| denied = denied.or((!self.matches(key)).then_some(key)));
        denied.map(Denial::Key).or_else(|| self.denied_channel(command, args).map(Denial::Channel))
    }

    fn denied_channel<'b>(self, command: &Command, args: Args<'b>) -> Option<&'b [u8]> {
        let mut names = args.iter().skip(1).copied();
        match command.name {
            "publish" | "spublish" => names.next().filter(|name| !self.matches(name)),
            "subscribe" | "ssubscribe" => names.find(|name| !self.matches(name)),
            // A pattern could match more channels than the one that it matches.
            "psubscribe" => {
                names.find(|it| self.patterns.split(' ').all(|own| own.as_bytes() != *it))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lookup;

    #[test]
    fn a_pattern_covers_keys_and_channels_and_no_command_on_all_keys() {
        let user = Granted::describe("ann", "1", Some(&["a:*".into(), "b".into()]));
        let is_allowed = |line: &str| {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            Granted::parse(&user).unwrap().denial(lookup(&args).unwrap(), &args).is_none()
        };
        let allowed =
            "MGET a:1 b, EVAL x 0, PUBLISH a:1 c, PSUBSCRIBE a:*, MULTI, SORT a:1 STORE b";
        let denied = "MGET a:1 bb, RENAME b c, EVAL x 1 c, WATCH c, SORT b STORE b STORE c, \
            GEORADIUS b 0 0 1 m STORE b STOREDIST c, GEORADIUS b 0 0 1 m STORE c, XREAD STREAMS c 0, \
            PUBLISH c a:1, PSUBSCRIBE *, SUBSCRIBE b c, KEYS *, SCAN 0, RANDOMKEY, DBSIZE, FLUSHALL, \
            SWAPDB 0 1, MONITOR, CONFIG GET x, CLIENT LIST, PUBSUB CHANNELS, FUNCTION FLUSH, \
            SCRIPT FLUSH, SLOWLOG GET, ACL LIST";
        allowed.split(", ").for_each(|line| assert!(is_allowed(line), "{line}"));
        denied.split(", ").for_each(|line| assert!(!is_allowed(line), "{line}"));
    }

    #[test]
    fn a_pattern_that_matches_notifications_is_refused() {
        assert_eq!(Granted::check_pattern("_kombu*"), Ok(()));
        for pattern in ["*", "*:set", "_*", "__keyevent@0__:*", "[_a]*", "a *"] {
            assert!(Granted::check_pattern(pattern).is_err(), "{pattern}");
        }
    }
}
