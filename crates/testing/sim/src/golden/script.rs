//! The text format of a script: paragraphs of commands, each followed by `---` and the expected
//! output.
//!
//! ```text
//! # What the script shows (RAFT-5).
//!
//! cluster n1 n2 n3
//! elect n1
//! ---
//! n1  follower 0 → ...
//! ```

use std::fmt;

const SEPARATOR: &str = "---";

/// A script.
pub struct Script {
    /// Blank lines separate them.
    pub paragraphs: Vec<Paragraph>,
}

/// A group of commands and their output.
#[derive(Default)]
pub struct Paragraph {
    /// The comment and command lines, verbatim.
    lines: Vec<String>,
    /// The commands without the comments, each with its line number.
    pub commands: Vec<(usize, String)>,
    /// The lines after `---`.
    pub output: Vec<String>,
}

impl Script {
    /// Parses a script. This cannot fail, because every line is a command, a comment or output.
    pub fn parse(text: &str) -> Self {
        let mut paragraphs = vec![Paragraph::default()];
        let mut in_output = false;
        for (number, line) in (1..).zip(text.lines()) {
            let last = paragraphs.len() - 1;
            if line.trim().is_empty() {
                paragraphs.push(Paragraph::default());
                in_output = false;
            } else if line.trim_end() == SEPARATOR {
                in_output = true;
            } else if in_output {
                paragraphs[last].output.push(line.to_string());
            } else {
                paragraphs[last].add(number, line);
            }
        }
        paragraphs.retain(|paragraph| !paragraph.lines.is_empty());
        Self { paragraphs }
    }
}

impl Paragraph {
    /// The comment above the first command.
    pub fn caption(&self) -> Option<String> {
        let comments = self.lines.iter().map_while(|line| line.trim().strip_prefix('#'));
        let lines: Vec<_> = comments.map(str::trim).collect();
        (!lines.is_empty()).then(|| lines.join("\n"))
    }

    fn add(&mut self, number: usize, line: &str) {
        self.lines.push(line.to_string());
        for command in line.split('#').next().unwrap_or_default().split(';') {
            if !command.trim().is_empty() {
                self.commands.push((number, command.trim().to_string()));
            }
        }
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, paragraph) in self.paragraphs.iter().enumerate() {
            if number > 0 {
                writeln!(f)?;
            }
            paragraph.lines.iter().try_for_each(|line| writeln!(f, "{line}"))?;
            if !paragraph.output.is_empty() {
                writeln!(f, "{SEPARATOR}")?;
            }
            paragraph.output.iter().try_for_each(|line| writeln!(f, "{line}"))?;
        }
        Ok(())
    }
}
