//! Terminal output: colours, escaping (`escape`), tables (`table`) and live views (`live`).

mod escape;
mod live;
mod progress;
mod table;
mod text;

use std::io::{IsTerminal, Write, stdout};

use anstream::{AutoStream, ColorChoice};
use anstyle::{AnsiColor, Style};

pub use anstream::stream::RawStream;
pub use escape::{harmless, printable};
pub use indicatif::ProgressBar;
pub use live::{Pace, View, watch};
pub use progress::{Progress, bar, status_line};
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
        let style = match self {
            _ if !colours => Style::new(),
            Self::Plain => Style::new(),
            Self::Strong => Style::new().bold(),
            Self::Faint => Style::new().dimmed(),
            Self::Good => AnsiColor::Green.on_default(),
            Self::Warning => AnsiColor::Yellow.on_default(),
            Self::Bad => AnsiColor::Red.on_default().bold(),
        };
        format!("{style}{text}{style:#}")
    }
}

/// Whether to use colours on stdout.
pub fn colours() -> bool {
    shows_colours(&stdout())
}

/// Whether the stream is a colour terminal. `NO_COLOR` and `CLICOLOR_FORCE` override that.
pub fn shows_colours(stream: &impl RawStream) -> bool {
    AutoStream::choice(stream) != ColorChoice::Never
}

/// Prints stored data. It is escaped only on a terminal, so that a script gets the value itself.
pub fn print_value(text: &str) {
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
        assert_eq!(Tone::Bad.paint("down", true), "\x1b[1m\x1b[31mdown\x1b[0m");
        assert_eq!(Tone::Plain.paint("n1", true), "n1");
    }
}
