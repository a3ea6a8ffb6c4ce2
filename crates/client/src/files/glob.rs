//! Hadoop's path patterns: `*`, `?`, `[a-z]`, `[^a]`, `{a,b}` and `\x`. An unclosed bracket is
//! matched literally.

use super::error::{Error, Result};
use super::path::join;
use super::replies::Status;
use super::transport::Files;

const ALTERNATIVES_MAX: usize = 10_000;

impl Files {
    /// Returns the paths that match an absolute pattern, in order. The pattern may use `*`, `?`,
    /// `[a-z]`, `[^a]`, `{a,b}` and `\x`.
    pub fn glob(&self, pattern: &str) -> Result<Vec<Status>> {
        let mut found = Vec::new();
        for pattern in expand_braces(pattern)? {
            let names = pattern.split('/').filter(|name| !name.is_empty());
            self.collect("/".to_owned(), &names.map(parse).collect::<Vec<_>>(), &mut found)?;
        }
        found.sort_by(|a, b| a.path.cmp(&b.path));
        found.dedup_by(|a, b| a.path == b.path);
        Ok(found)
    }

    fn collect(&self, mut path: String, mut names: &[Name], found: &mut Vec<Status>) -> Result<()> {
        while let Some(name) = names.first().and_then(|name| literal(name)) {
            path = join(&path, &name);
            names = &names[1..];
        }
        let Some((name, below)) = names.split_first() else {
            found.extend(self.find(&path)?);
            return Ok(());
        };
        let entries = match self.list(&path) {
            Err(error) if error.is_not_found() => return Ok(()),
            entries => entries?,
        };
        let is_match = |entry: &Status| entry.path != path && matches(name, entry.name());
        for entry in entries.into_iter().filter(is_match) {
            if below.is_empty() {
                found.push(entry);
            } else if entry.is_directory {
                self.collect(entry.path, below, found)?;
            }
        }
        Ok(())
    }
}

/// The pattern for one component of a path.
type Name = Vec<Token>;

enum Token {
    Literal(char),
    Class { ranges: Vec<(char, char)>, is_negated: bool },
    Star,
}

fn expand_braces(pattern: &str) -> Result<Vec<String>> {
    let mut pending = vec![pattern.to_owned()];
    let mut expanded = Vec::new();
    while let Some(pattern) = pending.pop() {
        let Some(marks) = first_group(&pattern) else {
            expanded.push(pattern);
            continue;
        };
        if pending.len() + expanded.len() + marks.len() - 1 > ALTERNATIVES_MAX {
            let message = format!("the pattern has more than {ALTERNATIVES_MAX} alternatives");
            return Err(Error::invalid(message));
        }
        let before = &pattern[..marks[0]];
        let after = &pattern[marks[marks.len() - 1] + 1..];
        let choices = marks.windows(2).rev().map(|pair| &pattern[pair[0] + 1..pair[1]]);
        pending.extend(choices.map(|choice| format!("{before}{choice}{after}")));
    }
    Ok(expanded)
}

/// Finds the first `{...}` group, and returns the positions of its braces and top-level commas.
fn first_group(pattern: &str) -> Option<Vec<usize>> {
    let mut marks = Vec::new();
    let mut depth = 0;
    let mut bytes = pattern.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        if matches!((byte, depth), (b'{', 0) | (b',' | b'}', 1)) {
            marks.push(at);
        }
        match (byte, depth) {
            (b'\\', _) => _ = bytes.next(),
            (b'{', _) => depth += 1,
            (b'}', 1) => return Some(marks),
            (b'}', 2..) => depth -= 1,
            _ => {}
        }
    }
    None
}

fn parse(pattern: &str) -> Name {
    let mut tokens = Vec::new();
    let mut rest = pattern.chars();
    while let Some(next) = rest.next() {
        tokens.push(match next {
            '*' => Token::Star,
            '?' => Token::Class { ranges: Vec::new(), is_negated: true },
            '\\' => Token::Literal(rest.next().unwrap_or('\\')),
            '[' if rest.as_str().contains(']') => {
                class(&rest.by_ref().take_while(|&next| next != ']').collect::<Vec<_>>())
            }
            other => Token::Literal(other),
        });
    }
    tokens
}

fn class(members: &[char]) -> Token {
    let is_negated = matches!(members.first(), Some('^' | '!'));
    let mut ranges = Vec::new();
    let mut members = &members[usize::from(is_negated)..];
    loop {
        let (range, rest) = match members {
            [first, '-', last, rest @ ..] => ((*first, *last), rest),
            [only, rest @ ..] => ((*only, *only), rest),
            [] => return Token::Class { ranges, is_negated },
        };
        ranges.push(range);
        members = rest;
    }
}

fn literal(tokens: &[Token]) -> Option<String> {
    let character = |token: &Token| if let Token::Literal(it) = token { Some(*it) } else { None };
    tokens.iter().map(character).collect()
}

/// Whether a name matches the pattern. The search backtracks only to the most recent `*`, so it
/// takes at most O(pattern length * name length) time.
fn matches(tokens: &[Token], name: &str) -> bool {
    let name: Vec<char> = name.chars().collect();
    let mut token = 0;
    let mut at = 0;
    let mut star = None;
    while let Some(next) = name.get(at) {
        let fits = match tokens.get(token) {
            Some(Token::Star) => {
                star = Some((token, at));
                token += 1;
                continue;
            }
            Some(Token::Literal(wanted)) => wanted == next,
            Some(Token::Class { ranges, is_negated }) => {
                ranges.iter().any(|(first, last)| (first..=last).contains(&next)) != *is_negated
            }
            None => false,
        };
        (token, at) = match star {
            _ if fits => (token + 1, at + 1),
            Some((star, start)) => (star, start + 1),
            None => return false,
        };
    }
    tokens[token..].iter().all(|token| matches!(token, Token::Star))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_as_in_hadoop() {
        for (pattern, yes, no) in [
            ("part-*", "part-", "_SUCCESS"),
            ("*a*b", "xaxbab", "xaxba"),
            ("?.txt", "é.txt", ".txt"),
            ("[a-cx]1", "x1", "d1"),
            ("[^0-9]", "a", "5"),
            (r"a\*", "a*", "ab"),
            ("a[", "a[", "a"),
        ] {
            assert!(matches(&parse(pattern), yes), "{pattern} must match {yes}");
            assert!(!matches(&parse(pattern), no), "{pattern} must not match {no}");
        }
        assert!(!matches(&parse(&("*a".repeat(50) + "b")), &"a".repeat(255)));
    }

    #[test]
    fn braces_nest_and_may_span_directories() {
        assert_eq!(expand_braces("/{a/b,c{1,}}x").unwrap(), ["/a/bx", "/c1x", "/cx"]);
        assert_eq!(expand_braces(r"/\{a,b}{").unwrap(), [r"/\{a,b}{"]);
        assert!(expand_braces(&"{a,b}".repeat(40)).is_err());
    }
}
