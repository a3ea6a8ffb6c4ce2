//! Terminal output: colours, escaping (`escape`), tables (`table`) and live views (`live`).

mod escape;
mod live;
mod progress;
mod table;
mod text;

use std::io::{IsTerminal, Write};

pub use escape::{harmless, printable};
pub use live::{Pace, View, watch};
pub use progress::{Progress, bar};
pub use quorate_runtime::status::{bytes, duration};
pub use table::{Cell, Table, left, right};
pub use text::{counted, minute, parse_noon, parse_past, second};

/// A semantic text style, which determines the colour.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Tone {
    /// Normal text.
    #[default]
    Plain,
    /// A heading.
    Strong,
    /// Less important text.
    Faint,
    /// Healthy.
    Good,
    /// A warning.
    Warning,
    /// An error.
    Bad,
}

impl Tone {
    /// Wraps the text in this tone's escape codes, if `colours` is set.
    pub fn paint(self, text: &str, colours: bool) -> String {
        let code = match self {
            _ if !colours => return text.to_string(),
            Self::Plain => return text.to_string(),
            Self::Strong => "1",
            Self::Faint => "2",
            Self::Good => "32",
            Self::Warning => "33",
            Self::Bad => "1;31",
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }
}

/// Whether to use colours on stdout.
pub fn colours() -> bool {
    shows_colours(&std::io::stdout())
}

/// Whether the stream is a colour terminal and `NO_COLOR` is not set (no-color.org).
pub fn shows_colours(stream: &impl IsTerminal) -> bool {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    stream.is_terminal()
        && set("NO_COLOR").is_none()
        && set("TERM").is_none_or(|term| term != "dumb")
}

/// Replaces the current line of stderr, if that is a terminal. Line wrapping is disabled during the
/// write, so that a narrow window does not scroll.
pub fn redraw(line: &str) {
    if std::io::stderr().is_terminal() {
        let codes = format!("\r\x1b[K\x1b[?7l{}\x1b[?7h", printable(line));
        let _ = std::io::stderr().write_all(codes.as_bytes());
    }
}

/// Prints stored data. It is escaped only on a terminal, so that a script gets the value itself.
pub fn print_value(text: &str) {
    use std::io::{IsTerminal, Write, stdout};
    if stdout().is_terminal() {
        return crate::failure::print_result(&harmless(text, false));
    }
    let _ = writeln!(stdout(), "{text}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escape_codes_are_added_only_when_colours_are_on() {
        assert_eq!(Tone::Bad.paint("down", false), "down");
        assert_eq!(Tone::Bad.paint("down", true), "\x1b[1;31mdown\x1b[0m");
        assert_eq!(Tone::Plain.paint("n1", true), "n1");
    }
}
