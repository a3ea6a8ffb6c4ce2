//! Parses permissions in `chmod` syntax and formats them like `ls`.

use std::str::FromStr;

use quorate_client::files::Status;

const ALL: u16 = 0o1777;
const STICKY: u16 = 0o1000;
const EXECUTE: u16 = 0o111;

/// A permission change in octal or symbolic notation.
#[derive(Clone, Debug)]
pub(crate) struct Mode(Vec<Clause>);

#[derive(Clone, Copy, Debug)]
struct Clause {
    who: u16,
    operator: char,
    bits: u16,
    /// `X`: execute permission for directories, and for files that already have an execute bit set.
    searches: bool,
}

impl Mode {
    /// Returns the new permissions of a file.
    pub(crate) fn applied_to(&self, status: &Status) -> u16 {
        self.0.iter().fold(status.permission, |old, clause| {
            let executes = clause.searches && (status.is_directory || old & EXECUTE != 0);
            let bits = (clause.bits | if executes { EXECUTE } else { 0 }) & clause.who;
            match clause.operator {
                '+' => old | bits,
                '-' => old & !bits,
                _ => (old & !clause.who) | bits,
            }
        })
    }
}

impl FromStr for Mode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let clauses = match u16::from_str_radix(text, 8) {
            Ok(bits @ 0..=ALL) if !text.starts_with('+') => {
                Some(vec![Clause { who: ALL, operator: '=', bits, searches: false }])
            }
            _ => text.split(',').map(clause).collect(),
        };
        clauses.map(Self).ok_or("a mode is octal, such as 640, or symbolic, such as go-w")
    }
}

fn clause(text: &str) -> Option<Clause> {
    let (who, what) = text.split_once(['+', '-', '='])?;
    let operator = text[who.len()..].chars().next()?;
    let mask = |given: &str, letters: &str, bits: &[u16]| {
        given.chars().try_fold(0, |mask, letter| Some(mask | bits[letters.find(letter)?]))
    };
    let who = if who.is_empty() { ALL } else { mask(who, "ugoa", &[0o700, 0o70, 0o1007, ALL])? };
    let bits = mask(what, "rwxtX", &[0o444, 0o222, EXECUTE, STICKY, 0])?;
    Some(Clause { who, operator, bits, searches: what.contains('X') })
}

/// Formats the type and permissions as `drwxr-xr-x`.
pub(crate) fn letters(status: &Status) -> String {
    let letter = |(at, letter): (usize, char)| {
        let is_sticky = at == 8 && status.permission & STICKY != 0;
        match (status.permission & (0o400 >> at) != 0, is_sticky) {
            (true, false) => letter,
            (false, false) => '-',
            (true, true) => 't',
            (false, true) => 'T',
        }
    };
    let kind = if status.is_directory { 'd' } else { '-' };
    std::iter::once(kind).chain("rwxrwxrwx".char_indices().map(letter)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_work_as_in_chmod() {
        for (mode, expected) in [
            ("750", "-rwxr-x---"),
            ("1777", "drwxrwxrwt"),
            ("go-r,u+x", "-rwx------"),
            ("g=w", "-rw--w-r--"),
            ("a+X", "-rw-r--r--"),
            ("+X", "drwxr-xr-x"),
        ] {
            let mut status = Status::default();
            status.permission = 0o644;
            status.is_directory = expected.starts_with('d');
            status.permission = mode.parse::<Mode>().unwrap().applied_to(&status);
            assert_eq!(letters(&status), expected, "{mode}");
        }
        for mode in ["", "8", "2755", "+7", "u", "é+r", "u+r,"] {
            assert!(mode.parse::<Mode>().is_err(), "{mode}");
        }
    }
}
