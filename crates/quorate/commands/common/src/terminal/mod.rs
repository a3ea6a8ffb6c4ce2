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
pub use table::{Cell, Table, left, right};
pub use text::{counted, minute, parse_noon, parse_past, parse_size, second};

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
    Odd,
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
            Self::Odd => "33",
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

/// Formats a byte count with a binary unit, such as `1.5 K` or `20 M`.
pub fn bytes(count: u64) -> String {
    let units = ["B", "K", "M", "G", "T", "P"];
    let at = (count.max(1).ilog2() / 10) as usize;
    let value = count as f64 / (1_u64 << (10 * at)) as f64;
    let decimals = usize::from(at > 0 && value < 9.95);
    format!("{value:.decimals$} {}", units[at.min(units.len() - 1)])
}

/// Formats a duration using at most its two most significant units.
pub fn duration(ms: u64) -> String {
    let s = ms / 1_000;
    match s {
        0..60 => format!("{s} s"),
        60..3_600 => format!("{} min", s / 60),
        3_600..86_400 => format!("{} h {} min", s / 3_600, s / 60 % 60),
        _ => format!("{} d {} h", s / 86_400, s / 3_600 % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_durations_are_formatted_compactly() {
        let sizes = [0, 1_023, 1_024, 11 << 20, 1_500 << 20, 3 << 40].map(bytes);
        assert_eq!(sizes, ["0 B", "1023 B", "1.0 K", "11 M", "1.5 G", "3.0 T"]);
        let durations = [999, 61_000, 7_260_000, 90_000_000].map(duration);
        assert_eq!(durations, ["0 s", "1 min", "2 h 1 min", "1 d 1 h"]);
    }

    #[test]
    fn escape_codes_are_added_only_when_colours_are_on() {
        assert_eq!(Tone::Bad.paint("down", false), "down");
        assert_eq!(Tone::Bad.paint("down", true), "\x1b[1;31mdown\x1b[0m");
        assert_eq!(Tone::Plain.paint("n1", true), "n1");
    }
}
