//! Generates random commands. Random words alone rarely get past a parser, so most commands are
//! mutations of the golden scripts.

use std::cell::Cell;

use quorate_contracts::Random;
use quorate_keyspace::{Command, commands, lookup};

use super::{below, pick};
use crate::support::{Words, command_on, scripts, split};

const BOUNDARIES: &str = r#""" "\x00\xff\r\n" 0 1 2 3 -1 -2 -0 15 16 63 64 255 256 65536 2147483647 -2147483648 4294967295
    4294967296 4611686018427387904 9223372036854775 9223372036854775807 -9223372036854775807 -9223372036854775808
    18446744073709551615 0.5 1e308 -1e308 5e-324 inf -inf nan 180 -180 85.05112878 - + ( [ (1 (inf * $ > ~ # 0-0 (0-0 1-*
    18446744073709551615-18446744073709551615 18446744073709551615-* i64 u63 i1 #9223372036854775807"#;

pub(crate) struct Generator {
    pub(crate) scripts: Vec<Vec<Words>>,
    boundaries: Words,
    table: Vec<&'static Command>,
    invented: Cell<usize>,
}

pub(crate) fn command_of(words: &Words) -> Option<&'static Command> {
    lookup(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()).ok()
}

impl Generator {
    pub(crate) fn new() -> Self {
        Self {
            scripts: scripts()
                .iter()
                .map(|(_, text)| text.lines().filter_map(command_on).collect())
                .collect(),
            boundaries: BOUNDARIES
                .lines()
                .flat_map(split)
                .chain([vec![b'x'; 255], vec![b'7'; 1100]])
                .collect(),
            table: commands().filter(|command| command.has_handler()).collect(),
            invented: Cell::new(0),
        }
    }

    /// Returns a variation of the script. Each command is followed by a mutated copy, and sometimes
    /// by a generated command from the command table.
    pub(crate) fn vary(&self, script: &[Words], random: &mut Random) -> Vec<Words> {
        let mut varied = Vec::new();
        for (at, words) in script.iter().enumerate() {
            let recent = &script[at.saturating_sub(8)..=at];
            varied.extend([words.clone(), self.mutate(words.clone(), recent, random)]);
            if random.below(2) == 0 {
                varied.push(self.invent(recent, random));
            }
        }
        varied
    }

    fn mutate(&self, mut words: Words, recent: &[Words], random: &mut Random) -> Words {
        for _ in 0..=random.below(2) {
            let at = 1 + below(random, words.len() - 1).max(below(random, words.len() - 1));
            match random.below(8) {
                0 => words.truncate(at),
                2.. if at < words.len() => words[at] = self.word(recent, random),
                _ => words.insert(words.len().min(at + 1), self.word(recent, random)),
            }
        }
        words
    }

    /// Generates the next command in the table, with a valid number of arguments. The first
    /// argument is likely to be an existing key.
    fn invent(&self, recent: &[Words], random: &mut Random) -> Words {
        let mut words: Words = self.table[self.invented.get() % self.table.len()]
            .name
            .split('|')
            .map(Vec::from)
            .collect();
        self.invented.update(|count| count + 1);
        let name = words.len();
        words.extend(pick(random, recent).get(1).cloned());
        words.extend((0..8).map(|_| self.word(recent, random)));
        let prefixes = (name..words.len()).map(|length| words[..length].to_vec());
        let valid = prefixes.filter(|prefix| command_of(prefix).is_some());
        valid.take(1 + below(random, 3)).last().unwrap_or(words)
    }

    fn word(&self, recent: &[Words], random: &mut Random) -> Vec<u8> {
        let source = if random.below(3) == 0 { pick(random, recent) } else { &self.boundaries };
        pick(random, source).clone()
    }
}
