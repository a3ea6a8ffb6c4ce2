//! An ACL selector, which allows a set of commands to access certain keys and channels.

use super::command_rules::CommandRules;
use super::{Applied, Denial, SYNTAX, has_separator};
use crate::args::Keyword;
use crate::command::Access;
use crate::{Args, Command, glob_matches};

const AFTER_ALL_KEYS: &str = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not \
    have any effect. Try 'resetkeys' to start with an empty list of patterns";
const AFTER_ALL_CHANNELS: &str = "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and \
    does not have any effect. Try 'resetchannels' to start with an empty list of channels";

/// Invariant: if `keys` or `channels` contains a pattern that allows everything, it contains no
/// other pattern.
#[derive(Clone, Default)]
pub(crate) struct Selector {
    commands: CommandRules,
    keys: Vec<KeyPattern>,
    channels: Vec<Vec<u8>>,
}

#[derive(Clone)]
struct KeyPattern {
    glob: Vec<u8>,
    read: bool,
    write: bool,
}

impl Selector {
    pub(super) fn unrestricted() -> Self {
        Self {
            commands: CommandRules::all(true),
            keys: vec![KeyPattern::full(b"*")],
            channels: vec![b"*".to_vec()],
        }
    }

    pub(super) fn parse(rules: &[u8]) -> Applied<Self> {
        let mut selector = Self::default();
        let mut rules = rules.split(u8::is_ascii_whitespace).filter(|rule| !rule.is_empty());
        rules.try_for_each(|rule| selector.apply(rule))?;
        Ok(selector)
    }

    /// Returns the first denied command, key or channel, and the number of checks that passed
    /// before it.
    pub(super) fn denial<'a>(
        &self,
        command: &Command,
        args: Args<'a>,
    ) -> Option<(usize, Denial<'a>)> {
        if !self.commands.allows(command, args) {
            return Some((0, Denial::Command(command.name)));
        }
        self.denied_key(command, args).or_else(|| self.denied_channel(command, args))
    }

    pub(super) fn reads_any_key(&self) -> bool {
        self.keys.iter().any(|pattern| pattern.read && pattern.glob == b"*")
    }

    pub(super) fn apply(&mut self, rule: &[u8]) -> Applied {
        match (Keyword::new(rule).as_str(), rule) {
            _ if has_separator(rule) => return Err(SYNTAX),
            ("allkeys", _) => self.add_keys(KeyPattern::full(b"*"))?,
            ("resetkeys", _) => self.keys.clear(),
            ("allchannels" | "&*", _) => self.channels = vec![b"*".to_vec()],
            ("resetchannels", _) => self.channels.clear(),
            ("allcommands" | "+@all", _) => self.commands = CommandRules::all(true),
            ("nocommands" | "-@all", _) => self.commands = CommandRules::all(false),
            (_, [b'~', glob @ ..]) => self.add_keys(KeyPattern::full(glob))?,
            (_, [b'%', rest @ ..]) => self.add_keys(KeyPattern::parse(rest)?)?,
            (_, [b'&', ..]) if self.has_all_channels() => return Err(AFTER_ALL_CHANNELS),
            (_, [b'&', glob @ ..]) if self.channels.iter().any(|known| known == glob) => {}
            (_, [b'&', glob @ ..]) => self.channels.push(glob.to_vec()),
            (_, [sign @ (b'+' | b'-'), target @ ..]) => self.commands.add(*sign == b'+', target)?,
            _ => return Err(SYNTAX),
        }
        Ok(())
    }

    pub(super) fn rules(&self) -> Vec<Vec<u8>> {
        let [(_, commands), (_, keys), (_, channels)] = self.rules_by_kind();
        let reset = if self.has_all_channels() { vec![] } else { vec![b"resetchannels".to_vec()] };
        [keys, reset, channels, commands].concat()
    }

    pub(crate) fn rules_by_kind(&self) -> [(&'static str, Vec<Vec<u8>>); 3] {
        [
            ("commands", self.commands.rules()),
            ("keys", self.keys.iter().map(KeyPattern::rule).collect()),
            ("channels", self.channels.iter().map(|glob| [b"&", &glob[..]].concat()).collect()),
        ]
    }

    fn has_all_keys(&self) -> bool {
        self.keys.first().is_some_and(KeyPattern::allows_everything)
    }

    fn has_all_channels(&self) -> bool {
        self.channels == [b"*"]
    }

    fn add_keys(&mut self, added: KeyPattern) -> Applied {
        if self.has_all_keys() && !added.allows_everything() {
            return Err(AFTER_ALL_KEYS);
        }
        match self.keys.iter_mut().find(|known| known.glob == added.glob) {
            Some(known) => {
                known.read |= added.read;
                known.write |= added.write;
            }
            None => self.keys.push(added),
        }
        if self.keys.iter().any(KeyPattern::allows_everything) {
            self.keys.retain(KeyPattern::allows_everything);
        }
        Ok(())
    }

    fn denied_key<'a>(&self, command: &Command, args: Args<'a>) -> Option<(usize, Denial<'a>)> {
        if self.has_all_keys() {
            return None;
        }
        let mut passed = 0;
        let mut denied = None;
        command.for_each_access(args, |key, access| {
            passed += 1;
            if denied.is_none() && !self.keys.iter().any(|pattern| pattern.allows(key, access)) {
                denied = Some((passed, Denial::Key(key)));
            }
        });
        denied
    }

    fn denied_channel<'a>(&self, command: &Command, args: Args<'a>) -> Option<(usize, Denial<'a>)> {
        let channels = match command.name {
            _ if self.has_all_channels() => return None,
            "publish" | "spublish" => args.get(1..2)?,
            "subscribe" | "ssubscribe" | "psubscribe" => args.get(1..)?,
            _ => return None,
        };
        // A PSUBSCRIBE pattern must equal an allowed pattern. A glob match is not enough: `a?`
        // matches the text `a*`, but `a*` covers more channels.
        let covers = |glob: &[u8], channel: &[u8]| {
            if command.name == "psubscribe" { glob == channel } else { glob_matches(glob, channel) }
        };
        let denied = channels
            .iter()
            .position(|channel| !self.channels.iter().any(|glob| covers(glob, channel)))?;
        Some((1 + denied, Denial::Channel(channels[denied])))
    }
}

impl KeyPattern {
    fn full(glob: &[u8]) -> Self {
        Self { glob: glob.to_vec(), read: true, write: true }
    }

    /// Parses the text after the `%` in `%RW~glob`.
    fn parse(text: &[u8]) -> Applied<Self> {
        let mut parts = text.splitn(2, |&byte| byte == b'~');
        let letters = parts.next().unwrap_or_default().to_ascii_uppercase();
        if letters.is_empty() || !letters.iter().all(|letter| b"RW".contains(letter)) {
            return Err(SYNTAX);
        }
        let glob = parts.next().unwrap_or_default().to_vec();
        Ok(Self { glob, read: letters.contains(&b'R'), write: letters.contains(&b'W') })
    }

    fn allows(&self, key: &[u8], access: Access) -> bool {
        (self.read || !access.reads())
            && (self.write || !access.writes())
            && glob_matches(&self.glob, key)
    }

    fn allows_everything(&self) -> bool {
        self.read && self.write && self.glob == b"*"
    }

    fn rule(&self) -> Vec<u8> {
        let prefix = match (self.read, self.write) {
            (true, true) => "~",
            (true, false) => "%R~",
            (false, _) => "%W~",
        };
        [prefix.as_bytes(), &self.glob].concat()
    }
}
