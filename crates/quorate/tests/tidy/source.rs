//! Reads a source file and searches its code for words. Comments are ignored.

use std::fmt;
use std::path::{Path, PathBuf};

use super::Workspace;

pub(crate) struct Source {
    path: PathBuf,
    pub(crate) text: String,
}

impl Source {
    pub(crate) fn read(path: &Path) -> Self {
        let text =
            std::fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        let root = Workspace::root().canonicalize().expect("the root exists");
        let path = path.canonicalize().expect("the file exists");
        Self { path: path.strip_prefix(root).map(Path::to_owned).unwrap_or(path), text }
    }

    /// Strips the test module from the end of the file.
    pub(crate) fn without_tests(self) -> Self {
        let code = self.text.split("\nmod tests {").next().unwrap_or_default();
        Self { text: code.to_owned(), ..self }
    }

    pub(crate) fn lines(&self) -> usize {
        self.text.lines().count()
    }

    /// The first line and the length of each function, excluding tests. Relies on rustfmt's indentation.
    pub(crate) fn functions(&self) -> Vec<(usize, usize)> {
        let code = self.text.split("\nmod tests {").next().unwrap_or_default();
        let lines: Vec<&str> = code.lines().collect();
        let starts = lines.iter().enumerate().filter(|(_, line)| begins_function(line));
        starts
            .filter_map(|(at, line)| Some((at + 1, lines_of_function(line, &lines[at..])?)))
            .collect()
    }

    /// The code, line by line, without comments.
    pub(crate) fn code(&self) -> impl Iterator<Item = &str> {
        self.text.lines().map(code_of)
    }

    /// The occurrences of a word in code, as `file:line`.
    pub(crate) fn lines_with_word<'a>(
        &'a self,
        word: &'a str,
    ) -> impl Iterator<Item = String> + 'a {
        let numbered = self.text.lines().enumerate();
        numbered
            .filter(move |(_, line)| has_word(code_of(line), word))
            .map(move |(i, _)| format!("{}:{}", self.path.display(), i + 1))
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.path.display())
    }
}

fn begins_function(line: &str) -> bool {
    let words = line.trim_start().split(' ');
    let mut words = words
        .skip_while(|word| word.starts_with("pub") || ["const", "async", "unsafe"].contains(word));
    words.next() == Some("fn")
}

/// Counts a function's lines, from `fn` to the closing brace. Returns `None` for a declaration
/// without a body.
fn lines_of_function(first: &str, rest: &[&str]) -> Option<usize> {
    if first.ends_with(';') {
        return None;
    }
    if first.contains('{') && first.ends_with('}') {
        return Some(1);
    }
    let indent = &first[..first.len() - first.trim_start().len()];
    // The function ends at its own indentation level, with either a closing brace or the semicolon
    // of a multi-line declaration.
    let at_end = |line: &&str| {
        let text = line.strip_prefix(indent).filter(|text| !text.starts_with(' '));
        text.is_some_and(|text| text == "}" || text.ends_with(';'))
    };
    let last = rest.iter().position(at_end)?;
    rest[last].ends_with('}').then_some(last + 1)
}

/// A line without its comment.
fn code_of(line: &str) -> &str {
    line.split("//").next().unwrap_or_default()
}

/// Matches whole words only: `Instant` does not match `Instantly` or `InstantX`.
fn has_word(code: &str, word: &str) -> bool {
    code.match_indices(word).any(|(at, _)| {
        let before = code[..at].chars().next_back();
        let after = code[at + word.len()..].chars().next();
        let part_of_name = |c: Option<char>| c.is_some_and(|c| c.is_alphanumeric() || c == '_');
        !part_of_name(before) && (word.ends_with('!') || !part_of_name(after))
    })
}

#[test]
fn words_are_found_in_code_only() {
    assert!(has_word(code_of("let t = Instant::now();"), "Instant"));
    assert!(!has_word(code_of("// Instant::now() is forbidden"), "Instant"));
    assert!(!has_word(code_of("struct InstantReplay;"), "Instant"));
    assert!(!has_word(code_of("eprintln!(\"x\")"), "println!"));
}

#[test]
fn functions_are_measured_from_signature_to_brace() {
    let text = "\
trait T {
    fn declared(&self);
    fn short(&self) -> u8 { 7 }
}
pub(crate) async fn long(
    a: u8,
) {
    if a > 1 {
        a();
    }
}
mod tests {
    fn not_counted() {}
}
";
    let source = Source { path: PathBuf::new(), text: text.to_owned() };
    assert_eq!(source.functions(), [(3, 1), (5, 7)]);
}
