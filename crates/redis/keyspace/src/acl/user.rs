//! An ACL user's passwords and selectors. A command is allowed only if one selector permits the
//! command together with all its keys and channels.

use quorate_contracts::hex;
use sha2::{Digest, Sha256};

use super::{Applied, Denial, Selector};
use crate::args::{Keyword, shown};
use crate::error::Result;
use crate::{Args, Command};

#[derive(Clone, Default)]
pub(crate) struct User {
    enabled: bool,
    accepts_any_password: bool,
    /// The payload sanitization flag. It is displayed but has no effect, because RESTORE always
    /// validates its payload.
    sanitizing: Option<&'static str>,
    /// The SHA-256 hashes of the passwords, in hexadecimal.
    pub(crate) passwords: Vec<String>,
    pub(crate) root: Selector,
    /// The additional selectors, which appear in parentheses in ACL rules.
    pub(crate) selectors: Vec<Selector>,
}

impl User {
    pub(super) fn unrestricted() -> Self {
        Self {
            enabled: true,
            accepts_any_password: true,
            root: Selector::unrestricted(),
            ..Self::default()
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.enabled && self.accepts_any_password
    }

    pub(super) fn accepts(&self, password: &[u8]) -> bool {
        let given = hash(password);
        // Compare every byte, so that timing reveals nothing about the stored hash.
        let matches = |known: &String| {
            known.bytes().zip(given.bytes()).fold(0, |bits, (a, b)| bits | a ^ b) == 0
        };
        self.is_open() || self.enabled && self.passwords.iter().any(matches)
    }

    /// If every selector denies the command, returns the error of the one that came closest to allowing it.
    pub(super) fn denial<'a>(&self, command: &Command, args: Args<'a>) -> Option<Denial<'a>> {
        let mut furthest = self.root.denial(command, args)?;
        for selector in &self.selectors {
            furthest =
                std::cmp::max_by_key(furthest, selector.denial(command, args)?, |(passed, _)| {
                    *passed
                });
        }
        Some(furthest.1)
    }

    pub(super) fn all_selectors(&self) -> impl Iterator<Item = &Selector> {
        std::iter::once(&self.root).chain(&self.selectors)
    }

    pub(crate) fn flags(&self) -> Vec<&'static str> {
        let state = if self.enabled { "on" } else { "off" };
        [Some(state), self.accepts_any_password.then_some("nopass"), self.sanitizing]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Returns the ACL rules that would recreate this user from scratch.
    pub(crate) fn rules(&self) -> Vec<Vec<u8>> {
        let mut rules: Vec<_> = self.flags().into_iter().map(Vec::from).collect();
        rules.extend(self.passwords.iter().map(|hash| format!("#{hash}").into_bytes()));
        rules.extend(self.root.rules());
        rules.extend(
            self.selectors
                .iter()
                .map(|selector| [b"(", &selector.rules().join(&b' ')[..], b")"].concat()),
        );
        rules
    }

    pub(super) fn apply_all(&mut self, mut words: Args) -> Result {
        while let Some(first) = words.first() {
            // Look for the closing parenthesis, because a selector can span several arguments.
            let last =
                words.iter().position(|word| !first.starts_with(b"(") || word.ends_with(b")"));
            let last = last.ok_or_else(|| {
                format!("ERR Unmatched parenthesis in acl selector starting at '{}'.", shown(first))
            })?;
            let rule = words[..=last].join(&b' ');
            self.apply(&rule).map_err(|why| {
                format!("ERR Error in ACL SETUSER modifier '{}': {why}", shown(&rule))
            })?;
            words = &words[last + 1..];
        }
        Ok(())
    }

    fn apply(&mut self, rule: &[u8]) -> Applied {
        match (Keyword::new(rule).as_str(), rule) {
            (_, []) => {}
            (word @ ("on" | "off"), _) => self.enabled = word == "on",
            (word @ ("nopass" | "resetpass"), _) => {
                self.accepts_any_password = word == "nopass";
                self.passwords = vec![];
            }
            ("sanitize-payload", _) => self.sanitizing = Some("sanitize-payload"),
            ("skip-sanitize-payload", _) => self.sanitizing = Some("skip-sanitize-payload"),
            ("reset", _) => {
                *self = Self { sanitizing: Some("sanitize-payload"), ..Self::default() }
            }
            ("clearselectors", _) => self.selectors.clear(),
            (_, [b'>', password @ ..]) => self.add_password(hash(password)),
            (_, [b'#', digits @ ..]) => self.add_password(parse_hash(digits)?),
            (_, [b'<', password @ ..]) => self.remove_password(&hash(password))?,
            (_, [b'!', digits @ ..]) => self.remove_password(&parse_hash(digits)?)?,
            (_, [b'(', rules @ .., b')']) => self.selectors.push(Selector::parse(rules)?),
            _ => self.root.apply(rule)?,
        }
        Ok(())
    }

    fn add_password(&mut self, hash: String) {
        self.accepts_any_password = false;
        if !self.passwords.contains(&hash) {
            self.passwords.push(hash);
        }
    }

    fn remove_password(&mut self, hash: &str) -> Applied {
        let position = self.passwords.iter().position(|known| known == hash);
        self.passwords.remove(
            position.ok_or("The password you are trying to remove from the user does not exist")?,
        );
        Ok(())
    }
}

fn hash(password: &[u8]) -> String {
    hex(&Sha256::digest(password))
}

fn parse_hash(digits: &[u8]) -> Applied<String> {
    if digits.len() != 64 || !digits.iter().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
    {
        return Err(
            "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters",
        );
    }
    Ok(String::from_utf8_lossy(digits).into_owned())
}
