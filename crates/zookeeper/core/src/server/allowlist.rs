//! The allowlist of four-letter commands on the client port (ZooKeeper's `4lw.commands.whitelist`). It does not apply
//! to the HTTP admin interface.

use std::collections::BTreeSet;

/// A four-letter command.
pub type Word = [u8; 4];

/// All supported commands.
const ALL: [&Word; 15] = [
    b"ruok", b"srvr", b"stat", b"mntr", b"envi", b"conf", b"isro", b"cons", b"dump", b"dirs",
    b"wchs", b"srst", b"crst", b"wchc", b"wchp",
];
/// These commands are disabled by default, because they reveal watched paths and their cost grows
/// with the number of watches.
const CLOSED: [&Word; 2] = [b"wchc", b"wchp"];

/// This command is always allowed, because ZooKeeper's `zkServer.sh status` uses it.
const ALWAYS_OPEN: Word = *b"srvr";

/// The four-letter commands that clients may run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenWords(BTreeSet<Word>);

impl Default for OpenWords {
    /// Allows only the safe commands.
    fn default() -> Self {
        Self(ALL.into_iter().filter(|word| !CLOSED.contains(word)).copied().collect())
    }
}

impl OpenWords {
    /// Allows the named commands, or all of them for `*`.
    ///
    /// # Errors
    /// Returns the first unknown name.
    pub fn named<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<Self, String> {
        let mut open = BTreeSet::new();
        for name in names {
            match ALL.into_iter().find(|word| word.as_slice() == name.as_bytes()) {
                Some(word) => drop(open.insert(*word)),
                None if name == "*" => open.extend(ALL.into_iter().copied()),
                None => return Err(name.to_string()),
            }
        }
        Ok(Self(open))
    }

    /// Whether clients may run this command.
    pub fn contains(&self, word: Word) -> bool {
        word == ALWAYS_OPEN || self.0.contains(&word)
    }

    /// The names of the allowed commands.
    pub fn names(&self) -> Vec<String> {
        self.0.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// ZK-18: safe commands are allowed by default, and an explicit list replaces that default.
    #[test]
    fn the_whitelist_decides_which_four_letter_words_are_enabled() {
        let safe = OpenWords::default();
        assert!(safe.contains(*b"ruok") && safe.contains(*b"mntr") && !safe.contains(*b"wchc"));
        let few = OpenWords::named(["ruok", "wchp"]).unwrap();
        assert!(few.contains(*b"wchp") && few.contains(*b"srvr") && !few.contains(*b"mntr"));
        assert!(OpenWords::named(["*"]).unwrap().contains(*b"wchc"));
        assert_eq!(OpenWords::named(["ruok", "boom"]), Err("boom".to_string()));
        assert_eq!(OpenWords::named([]).unwrap().names(), [""; 0]);
    }
}
