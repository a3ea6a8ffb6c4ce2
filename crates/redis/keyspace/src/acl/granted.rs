//! The permissions of the cluster's users. Log entries carry them in place of a user's name, as
//! `NAME CREDENTIAL PATTERN...`, so every replica reaches the same decision on a command without knowing the
//! users. An ACL user's name cannot contain a space, so the two never clash.
//!
//! Replicas apply these rules to log entries, so a change to them needs a new cluster level, and a
//! mark in the text. With [`OWN_KEYS`] before the patterns, the commands on whole databases act on
//! the user's own keys. Without it, as in older logs, they are refused.

use super::Denial;
use crate::args::is;
use crate::{Args, Command, glob_matches};

/// The commands without keys that neither reveal nor change other users' data.
const KEYLESS: &str = "ping echo select time wait waitaof info role multi exec discard unwatch \
    publish spublish subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe \
    script|load script|exists acl|whoami client|id client|info client|getname client|setname \
    client|setinfo client|reply cluster|info";
/// The commands that [`OWN_KEYS`] adds, apart from those of `CLUSTER`.
const WITH_OWN_KEYS: &str = "keys scan dbsize randomkey flushdb flushall config|get readonly \
    readwrite asking lastsave client|tracking client|trackinginfo client|caching client|getredir \
    client|no-touch pubsub|numsub pubsub|shardnumsub";
/// Marks the current rules. [`Granted::check_pattern`] refuses it, so no user has it as a pattern.
const OWN_KEYS: &str = "__keys:own ";
/// Precedes a pattern that allows only reading. No pattern can start with it.
const READ_ONLY: char = '?';
/// The characters that have a meaning in a pattern.
const SPECIAL: &[u8] = b"*?[\\";
/// The start of the channels that announce changes to all keys.
const NOTIFICATIONS: &str = "__key";

/// A user of the cluster.
#[derive(Clone, Copy)]
pub struct Granted<'a> {
    patterns: &'a str,
    has_own_keys: bool,
}

impl<'a> Granted<'a> {
    /// Builds the text that stands for a user. Without patterns, the user may use all keys.
    pub fn describe(name: &str, credential: &str, patterns: Option<&[String]>) -> String {
        match patterns.map(|all| all.join(" ")).filter(|text| text != "*") {
            Some(scope) => format!("{name} {credential} {OWN_KEYS}{scope}"),
            None => format!("{name} {credential} *"),
        }
    }

    /// Adds the patterns that a user may only read, or else all keys, to the user's other patterns.
    pub fn with_readable(mut patterns: Vec<String>, readable: Option<Vec<String>>) -> Vec<String> {
        let readable = readable.unwrap_or(vec!["*".into()]);
        patterns.extend(readable.iter().map(|pattern| format!("{READ_ONLY}{pattern}")));
        patterns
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
        let text = user.splitn(3, ' ').nth(2)?;
        let marked = text.strip_prefix(OWN_KEYS);
        Some(Self { patterns: marked.unwrap_or(text), has_own_keys: marked.is_some() })
    }

    /// The user's scope, or `None` if the user sees all keys.
    pub(crate) fn scope_of(user: &'a str) -> Option<Self> {
        Self::parse(user).filter(|it| !it.has_all())
    }

    pub(super) fn has_all(self) -> bool {
        self.patterns == "*"
    }

    fn readable(self) -> impl Iterator<Item = &'a str> {
        self.patterns.split(' ').map(|pattern| pattern.strip_prefix(READ_ONLY).unwrap_or(pattern))
    }

    fn writable(self) -> impl Iterator<Item = &'a str> {
        self.patterns.split(' ').filter(|pattern| !pattern.starts_with(READ_ONLY))
    }

    pub(crate) fn may_read(self, name: &[u8]) -> bool {
        self.readable().any(|pattern| pattern == "*" || glob_matches(pattern.as_bytes(), name))
    }

    pub(crate) fn may_write(self, name: &[u8]) -> bool {
        self.writable().any(|pattern| glob_matches(pattern.as_bytes(), name))
    }

    /// Whether the user may read every name that matches `pattern`. If that cannot be determined, the answer
    /// is false.
    fn contains(self, pattern: &[u8]) -> bool {
        let prefix = pattern.split(|byte| SPECIAL.contains(byte)).next().unwrap_or_default();
        let covers = |own: &str| {
            // After `[` or `\`, a star may be an ordinary character.
            let takes_any_suffix = own.ends_with('*') && !own.contains(['[', '\\']);
            (takes_any_suffix || prefix == pattern) && glob_matches(own.as_bytes(), prefix)
        };
        self.readable()
            .any(|own| own == "*" || own.as_bytes() == pattern || self.has_own_keys && covers(own))
    }

    fn may_run(self, command: &Command, args: Args) -> bool {
        // A cluster with users accepts no logins of ACL users, so creating one would only mislead.
        if self.has_all() {
            return command.name != "acl|setuser";
        }
        if matches!(command.name, "flushdb" | "flushall") && self.writable().next().is_none() {
            return false;
        }
        command.key_specs[0].is_some() && !command.is_admin()
            || command.name.starts_with("command")
            || KEYLESS.split(' ').any(|name| name == command.name)
            || self.has_own_keys && is_allowed_with_own_keys(command, args)
    }

    pub(super) fn denial<'b>(self, command: &Command, args: Args<'b>) -> Option<Denial<'b>> {
        if !self.may_run(command, args) {
            return Some(Denial::Command(command.name));
        }
        if self.has_all() {
            return None;
        }
        let mut denied = None;
        let may_use = if command.is_write() { Self::may_write } else { Self::may_read };
        command.for_each_key(args, |key| denied = denied.or((!may_use(self, key)).then_some(key)));
        denied.map(Denial::Key).or_else(|| self.denied_channel(command, args).map(Denial::Channel))
    }

    fn denied_channel<'b>(self, command: &Command, args: Args<'b>) -> Option<&'b [u8]> {
        let mut names = args.iter().skip(1).copied();
        match command.name {
            "publish" | "spublish" => names.next().filter(|name| !self.may_write(name)),
            "subscribe" | "ssubscribe" => names.find(|name| !self.may_read(name)),
            "pubsub|numsub" | "pubsub|shardnumsub" => names.skip(1).find(|it| !self.may_read(it)),
            "psubscribe" => names.find(|pattern| !self.contains(pattern)),
            _ => None,
        }
    }
}

fn is_allowed_with_own_keys(command: &Command, args: Args) -> bool {
    match command.name {
        // `REDIRECT` would send messages to another user's connection.
        "client|tracking" if args.iter().any(|arg| is(arg, "redirect")) => false,
        "cluster|getkeysinslot" => false,
        name if name.starts_with("cluster|") => !command.is_admin(),
        name => WITH_OWN_KEYS.split(' ').any(|allowed| allowed == name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lookup;

    fn is_allowed(user: &str, line: &str) -> bool {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        Granted::parse(user).unwrap().denial(lookup(&args).unwrap(), &args).is_none()
    }

    #[test]
    fn a_pattern_covers_keys_and_channels() {
        let old = "ann 1 a:* b";
        let new = Granted::describe("ann", "1", Some(&["a:*".into(), "b".into()]));
        let allowed =
            "MGET a:1 b, EVAL x 0, PUBLISH a:1 c, PSUBSCRIBE a:*, MULTI, SORT a:1 STORE b";
        let denied = "MGET a:1 bb, RENAME b c, EVAL x 1 c, WATCH c, SORT b STORE b STORE c, \
            GEORADIUS b 0 0 1 m STORE b STOREDIST c, GEORADIUS b 0 0 1 m STORE c, XREAD STREAMS c 0, \
            PUBLISH c a:1, PSUBSCRIBE *, SUBSCRIBE b c, GET __keys:own, PUBSUB NUMSUB b c, \
            SWAPDB 0 1, MONITOR, CONFIG SET x y, CLIENT LIST, PUBSUB CHANNELS, FUNCTION FLUSH, \
            SCRIPT FLUSH, SLOWLOG GET, ACL LIST, CLUSTER RESET, CLIENT TRACKING ON REDIRECT 1";
        let added = "KEYS *, SCAN 0, RANDOMKEY, DBSIZE, FLUSHDB, FLUSHALL, CONFIG GET x, READONLY, \
            CLUSTER SLOTS, CLIENT TRACKING ON, PSUBSCRIBE a:b*, PUBSUB NUMSUB b";
        for (lines, expected) in
            [(allowed, [true; 2]), (denied, [false; 2]), (added, [false, true])]
        {
            for line in lines.split(", ") {
                assert_eq!(
                    [old, new.as_str()].map(|user| is_allowed(user, line)),
                    expected,
                    "{line}"
                );
            }
        }
    }

    #[test]
    fn a_read_only_pattern_allows_no_write_and_no_message() {
        for (patterns, allowed, denied) in [
            (
                Granted::with_readable(vec!["a:*".into()], Some(vec!["r:*".into()])),
                "MGET r:1 a:1, SET a:1 x, SUBSCRIBE r:1, PSUBSCRIBE r:1*, EVAL x 1 r:1, FLUSHDB",
                "SET r:1 x, GETEX r:1, RENAME r:1 a:1, PUBLISH r:1 x, GET c, SET xr:1 x",
            ),
            (
                Granted::with_readable(Vec::new(), None),
                "GET c, SCAN 0, KEYS *, PSUBSCRIBE c*",
                "DEL c, FLUSHDB, FLUSHALL, SWAPDB 0 1, CONFIG SET x y",
            ),
        ] {
            let user = Granted::describe("ann", "1", Some(&patterns));
            allowed.split(", ").for_each(|line| assert!(is_allowed(&user, line), "{line}"));
            denied.split(", ").for_each(|line| assert!(!is_allowed(&user, line), "{line}"));
        }
    }

    #[test]
    fn a_subscription_must_lie_inside_the_scope() {
        for (own, pattern, expected) in [
            ("a:*", "a:/0.celery.pidbox", true),
            ("a:*", "a:?[bc]*", true),
            ("a:*:b*", "a:1:b?", true),
            ("a:?", "a:1", true),
            ("a:[bc]*", "a:[bc]*", true),
            ("a:*", "a*", false),
            ("a:*", "a?b", false),
            ("a:?", "a:*", false),
            ("a:*:b", "a:1:b*", false),
            ("a:*[b*", "a:b*", false),
        ] {
            let user = Granted::describe("ann", "1", Some(&[own.into()]));
            assert_eq!(is_allowed(&user, &format!("PSUBSCRIBE {pattern}")), expected, "{pattern}");
        }
    }

    #[test]
    fn only_a_scope_is_marked() {
        assert_eq!(Granted::describe("ann", "1", None), "ann 1 *");
        for (pattern, text) in [("*", "ann 1 *"), ("a:*", "ann 1 __keys:own a:*")] {
            assert_eq!(Granted::describe("ann", "1", Some(&[pattern.into()])), text);
        }
        assert!(Granted::check_pattern(OWN_KEYS.trim()).is_err());
    }

    #[test]
    fn a_pattern_that_matches_notifications_is_refused() {
        assert_eq!(Granted::check_pattern("_kombu*"), Ok(()));
        for pattern in ["*", "*:set", "_*", "__keyevent@0__:*", "[_a]*", "a *"] {
            assert!(Granted::check_pattern(pattern).is_err(), "{pattern}");
        }
    }
}
