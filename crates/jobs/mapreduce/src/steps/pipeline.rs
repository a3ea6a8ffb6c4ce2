//! Finds the failures that a shell hides: it reports only the last exit code of a pipeline.
//!
//! Not every `sh` has `pipefail`, and that option also fails `grep x | sort` and `sort | head`.
//! Instead, each command before a `|` is wrapped in a subshell that appends its exit code to a
//! file. A script with syntax that this module does not know runs unchanged.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::path::Path;

use crate::storage::name;

/// The environment variable that names the file of exit codes.
pub(super) const VARIABLE: &str = "QUORATE_PIPELINE_EXITS";
/// The exit code after SIGPIPE, which only means that the next command has read enough.
const BROKEN_PIPE: u32 = 141;
/// Commands for which exit code 1 is a result, such as "no match", and not a failure.
const SEARCHES: [&str; 8] = ["grep", "egrep", "fgrep", "zgrep", "bzgrep", "rg", "diff", "cmp"];

/// A shell script with at least one pipeline.
pub(super) struct Pipelines<'a> {
    script: &'a str,
    /// The commands that precede a `|`.
    commands: Vec<Range<usize>>,
}

impl<'a> Pipelines<'a> {
    pub(super) fn find(words: &'a [String]) -> Option<Self> {
        let script = script_of(words)?;
        let commands = piped_commands(script.as_bytes()).filter(|found| !found.is_empty())?;
        Some(Self { script, commands })
    }

    /// The script with the wrappers. They keep each command's exit code.
    pub(super) fn script(&self) -> String {
        let mut inserts = Vec::new();
        for (number, command) in self.commands.iter().enumerate() {
            let trap = format!(
                "quorate_exit=$?; [ $quorate_exit = 0 ] || echo {number} $quorate_exit >>\"${VARIABLE}\""
            );
            inserts.extend([
                (command.start, format!(" ( trap '{trap}' EXIT; ")),
                (command.end, " ) ".into()),
            ]);
        }
        inserts.sort_unstable();
        let mut script = self.script.to_owned();
        inserts.iter().rev().for_each(|(at, text)| script.insert_str(*at, text));
        script
    }

    /// The commands that failed, with their exit codes.
    pub(super) fn failures(&self, exits: &Path) -> BTreeSet<(&'a str, u32)> {
        let parse = |line: String| {
            let (number, code) = line.split_once(' ')?;
            let command = self.commands.get(number.parse::<usize>().ok()?)?;
            Some((self.script[command.clone()].trim(), code.parse().ok()?))
        };
        let searches = |command: &str| {
            let program = command.split_whitespace().find(|word| !word.contains('='));
            program.is_some_and(|it| SEARCHES.contains(&name(it)))
        };
        // The file exists only if a command failed.
        let lines = File::open(exits)
            .into_iter()
            .flat_map(|file| BufReader::new(file).lines().map_while(Result::ok));
        lines
            .filter_map(parse)
            .filter(|&(it, code)| code != BROKEN_PIPE && !(code == 1 && searches(it)))
            .collect()
    }
}

/// Recognises `sh -c SCRIPT`.
fn script_of(words: &[String]) -> Option<&str> {
    let [shell, flag, script, ..] = words else { return None };
    (flag == "-c" && ["sh", "dash", "bash"].contains(&name(shell))).then_some(script)
}

/// Whether a command may have a pipeline that this module cannot check.
pub(crate) fn hides_failures(words: &[String]) -> bool {
    script_of(words).is_some_and(|script| {
        script.replace("||", "").contains('|') && piped_commands(script.as_bytes()).is_none()
    })
}

fn piped_commands(script: &[u8]) -> Option<Vec<Range<usize>>> {
    // `start` is where the current command starts, and `open` has the starts of the compound
    // commands around it.
    let mut found = Vec::new();
    let mut open = Vec::new();
    let mut start = None;
    let mut at = 0;
    while at < script.len() {
        let end = token_end(script, at)?;
        match (&script[at..end], start) {
            (b" " | b"\t" | b"\\\n" | [b'#', ..], _) => {}
            (b"||" | b"&&" | b";" | b"&" | b"\n", _) => start = None,
            (b"|", _) => found.push(start.take()?..at),
            (b"(" | b"{" | b"if" | b"while" | b"until", None) => open.push(at),
            (b")", _) | (b"}" | b"fi" | b"done", None) => start = Some(open.pop()?),
            (b"(", _) | (b"case" | b"[[" | b"function" | b"select" | b"time", None) => return None,
            (b"then" | b"elif" | b"else" | b"do" | b"!", None) | (_, Some(_)) => {}
            (word, None) => {
                open.extend((word == b"for").then_some(at));
                start = Some(at);
            }
        }
        at = end;
    }
    open.is_empty().then_some(found)
}

/// The end of the operator, comment or word at `start`. A redirection counts as part of a word.
fn token_end(script: &[u8], start: usize) -> Option<usize> {
    const OPERATORS: &[u8] = b" \t\n;&|()";
    match script[start..] {
        [b'|', b'&', ..] | [b'&', b'>', ..] | [b'(', b'(', ..] => return None,
        [b'|', b'|', ..] | [b'&', b'&', ..] | [b'\\', b'\n', ..] => return Some(start + 2),
        [b'#', ..] => {
            return Some(
                memchr::memchr(b'\n', &script[start..]).map_or(script.len(), |it| start + it),
            );
        }
        [byte, ..] if OPERATORS.contains(&byte) => return Some(start + 1),
        _ => {}
    }
    let mut at = start;
    while script.get(at).is_some_and(|byte| !OPERATORS.contains(byte)) {
        at = match script[at..] {
            [b'<', b'<', ..] => return None,
            [b'<' | b'>', b'&' | b'|', ..] => at + 2,
            _ => skip(script, at, false)?,
        };
    }
    Some(at)
}

/// Skips one character, or the whole quotation or substitution that starts with it.
fn skip(script: &[u8], at: usize, is_quoted: bool) -> Option<usize> {
    let (mut inside, closer) = match script[at..] {
        [] | [b'\\'] => return None,
        [b'$', b'\'', ..] if !is_quoted => return None,
        [b'\\', ..] => return Some(at + 2),
        [b'\'', ..] if !is_quoted => {
            return Some(at + 2 + memchr::memchr(b'\'', &script[at + 1..])?);
        }
        [b'(', ..] if !is_quoted => (at + 1, b')'),
        [b'$', b'(', ..] => (at + 2, b')'),
        [b'$', b'{', ..] => (at + 2, b'}'),
        [quote @ (b'"' | b'`'), ..] => (at + 1, quote),
        _ => return Some(at + 1),
    };
    while *script.get(inside)? != closer {
        inside = skip(script, inside, closer == b'"')?;
    }
    Some(inside + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_before_a_pipe_are_found_or_the_script_is_left_alone() {
        let cases: &[(&str, Option<&[&str]>)] = &[
            ("a 1 | b|c", Some(&["a 1", "b"])),
            ("a || b && c 2>&1 | d; e & f >| x | g", Some(&["c 2>&1", "f >| x"])),
            (r#"a '|' "| $(b "|" | c)" \| `d | e` ${f:-|} $((1|2))"#, Some(&[])),
            ("while read x; do a | b; done | c", Some(&["a", "while read x; do a | b; done"])),
            ("for x in do done; do a; done | b", Some(&["for x in do done; do a; done"])),
            ("if ! a | b; then (c) | d; fi", Some(&["a", "(c)"])),
            ("{ a; } |\n b \\\n | c", Some(&["{ a; }", "b \\"])),
            ("case $x in a|b) c;; esac", None),
            ("cat <<E | a\n|\nE", None),
            ("f() { a | b; }; f", None),
            ("a # it's | b\nc#d | # e\n f", Some(&["c#d"])),
            ("a 'b | c", None),
        ];
        for (script, expected) in cases {
            let found = piped_commands(script.as_bytes());
            let found: Option<Vec<_>> =
                found.map(|all| all.into_iter().map(|it| script[it].trim()).collect());
            assert_eq!(found.as_deref(), *expected, "{script}");
        }
    }
}
