//! Access control lists: users, their passwords, and the commands, keys and channels that they may use.
//!
//! Users are replicated state. A snapshot stores each user as a list of rules, in the format of ACL
//! LIST.

mod command_rules;
mod granted;
mod selector;
mod user;

use std::collections::BTreeMap;

pub use granted::Granted;
use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};
pub(crate) use selector::Selector;
pub(crate) use user::User;

use crate::error::Result;
use crate::{Args, Bounds, Command};

pub(crate) const DEFAULT_USER: &str = "default";

/// The result of applying one rule. The error text is appended to the error message of ACL SETUSER.
type Applied<T = ()> = Result<T, &'static str>;

const SYNTAX: &str = "Syntax error";

/// All users by name. The user `default` always exists.
pub struct Users {
    by_name: BTreeMap<String, User>,
    /// The sum of [`user_bytes`].
    bytes: usize,
}

/// The command, key or channel that a user is not permitted to use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Denial<'a> {
    /// The command with this name.
    Command(&'static str),
    /// A key.
    Key(&'a [u8]),
    /// A channel or a pattern of channels.
    Channel(&'a [u8]),
}

impl<'a> Denial<'a> {
    /// The kind of object and its name, as ACL LOG shows them.
    pub fn parts(self) -> (&'static str, &'a [u8]) {
        match self {
            Self::Command(name) => ("command", name.as_bytes()),
            Self::Key(key) => ("key", key),
            Self::Channel(channel) => ("channel", channel),
        }
    }

    /// The error reply.
    pub fn message(self) -> String {
        let action = match self {
            Self::Command(name) => format!("run the '{name}' command"),
            _ => format!("access one of the {}s used as arguments", self.parts().0),
        };
        format!("NOPERM this user has no permissions to {action}")
    }
}

impl Default for Users {
    fn default() -> Self {
        let user = User::unrestricted();
        let bytes = user_bytes(DEFAULT_USER.as_bytes(), &user);
        Self { by_name: BTreeMap::from([(DEFAULT_USER.to_owned(), user)]), bytes }
    }
}

impl Users {
    /// Whether the user is enabled and the password is valid for that user.
    pub fn authenticate(&self, name: &[u8], password: &[u8]) -> bool {
        self.get(name).is_some_and(|user| user.accepts(password))
    }

    /// Whether a new connection is logged in as the default user without sending AUTH.
    pub fn is_open(&self) -> bool {
        self.by_name.get(DEFAULT_USER).is_some_and(User::is_open)
    }

    /// Whether there is such a user.
    pub fn exists(&self, name: &str) -> bool {
        self.by_name.contains_key(name)
    }

    /// Checks that the user may run a command. On failure, returns the error message for the
    /// client.
    pub fn check(&self, user: &str, command: &Command, args: Args) -> Result<(), String> {
        self.denial(user, command, args).map_or(Ok(()), |denial| Err(denial.message()))
    }

    /// The reason why the user may not run a command, if any. If the user has been deleted, the
    /// client may only re-authenticate.
    pub fn denial<'a>(&self, user: &str, command: &Command, args: Args<'a>) -> Option<Denial<'a>> {
        match self.by_name.get(user) {
            _ if command.allows_no_auth() => None,
            Some(user) => user.denial(command, args),
            None => match Granted::parse(user) {
                Some(granted) => granted.denial(command, args),
                None => Some(Denial::Command(command.name)),
            },
        }
    }

    /// Whether the command may read keys that are not among its arguments, as SORT does with BY and
    /// GET.
    pub(crate) fn may_read_any_key(&self, user: &str, command: &Command, args: Args) -> bool {
        let mut selectors = self.by_name.get(user).into_iter().flat_map(User::all_selectors);
        selectors
            .any(|selector| selector.reads_any_key() && selector.denial(command, args).is_none())
            || Granted::parse(user).is_some_and(Granted::has_all)
    }

    /// Whether the user's permissions cover reading every key.
    pub fn may_read_all_keys(&self, user: &str) -> bool {
        self.by_name
            .get(user)
            .into_iter()
            .flat_map(User::all_selectors)
            .any(Selector::reads_any_key)
            || Granted::parse(user).is_some_and(Granted::has_all)
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&User> {
        self.by_name.get(str::from_utf8(name).ok()?)
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&String, &User)> {
        self.by_name.iter()
    }

    /// Creates or changes a user. If a rule is invalid, nothing changes.
    pub(crate) fn set(&mut self, name: &[u8], rules: Args, bounds: Bounds) -> Result {
        if has_separator(name) {
            return Err("ERR Usernames can't contain spaces or null characters".into());
        }
        let mut user = self.get(name).cloned().unwrap_or_default();
        user.apply_all(rules)?;
        let old = self.get(name).map_or(0, |old| user_bytes(name, old));
        let bytes = self.bytes - old + user_bytes(name, &user);
        if bytes > self.bytes {
            bounds.check_definitions("ACL users", bytes)?;
        }
        self.by_name.insert(
            str::from_utf8(name).map_err(|_| "ERR Usernames must be UTF-8")?.to_owned(),
            user,
        );
        self.bytes = bytes;
        Ok(())
    }

    /// Deletes the named users, and returns how many of them existed.
    pub(crate) fn remove(&mut self, names: Args) -> Result<usize> {
        if names.contains(&DEFAULT_USER.as_bytes()) {
            return Err("ERR The 'default' user cannot be removed".into());
        }
        let remove = |name: &&[u8]| {
            let user = self.by_name.remove(str::from_utf8(name).ok()?)?;
            self.bytes -= user_bytes(name, &user);
            Some(())
        };
        Ok(names.iter().filter_map(remove).count())
    }

    /// Applies the `requirepass` setting by making `password` the default user's only password. An
    /// empty value means that no password is required.
    pub(crate) fn require_password(&mut self, password: &[u8]) -> Result {
        let rule = if password.is_empty() { b"nopass".to_vec() } else { [b">", password].concat() };
        self.set(DEFAULT_USER.as_bytes(), &[b"resetpass", &rule], Bounds::default())
    }
}

impl WireFormat for Users {
    fn encode(&self, out: &mut WireWriter) {
        out.u32(self.by_name.len() as u32);
        for (name, user) in &self.by_name {
            let rules = user.rules();
            out.bytes(name.as_bytes());
            out.u32(rules.len() as u32);
            rules.iter().for_each(|rule| out.bytes(rule));
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let mut users = Self { by_name: BTreeMap::new(), bytes: 0 };
        for _ in 0..input.u32()? {
            let name = input.bytes()?;
            let rules: Vec<_> =
                (0..input.u32()?).map(|_| input.bytes()).collect::<Result<_, _>>()?;
            users
                .set(name, &rules, Bounds::default())
                .map_err(|_| Malformed("an ACL rule is invalid"))?;
        }
        Ok(users)
    }
}

/// Estimates a user's memory from its rules, which a snapshot preserves.
fn user_bytes(name: &[u8], user: &User) -> usize {
    let rules: usize = user.rules().iter().map(|rule| 64 + rule.len()).sum();
    name.len() + rules + 256 * (1 + user.selectors.len())
}

/// Whether `text` contains a separator, which would prevent it from being written as a single word
/// in a rule.
fn has_separator(text: &[u8]) -> bool {
    text.iter().any(|byte| byte.is_ascii_whitespace() || *byte == 0)
}
