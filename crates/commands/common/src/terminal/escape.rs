//! Escapes untrusted text, so that it cannot control the terminal.
//!
//! [`printable`] is for one value, such as a file name. [`harmless`] is for finished output, and
//! `print_message`, `print_result` and the live views apply it to all that they print. Escapes
//! have JSON's form, so JSON output keeps its meaning.

use std::borrow::Cow;
use std::fmt::Write;

/// The escape codes of [`Tone`](super::Tone).
const COLOURS: [&str; 6] = ["\x1b[0m", "\x1b[1m", "\x1b[2m", "\x1b[31m", "\x1b[32m", "\x1b[33m"];

/// Whether a character moves the cursor, starts an escape sequence or reorders the line.
fn is_terminal_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn push(out: &mut String, character: char) {
    match character {
        '\n' | '\r' | '\t' => out.extend(character.escape_default()),
        _ if is_terminal_control(character) => _ = write!(out, "\\u{:04x}", u32::from(character)),
        _ => out.push(character),
    }
}

/// Escapes a value so that it stays on its line. Bytes that are not UTF-8 become `\xe9`.
pub fn printable(text: impl AsRef<[u8]>) -> String {
    let mut out = String::with_capacity(text.as_ref().len());
    for part in text.as_ref().utf8_chunks() {
        part.valid().chars().for_each(|character| push(&mut out, character));
        part.invalid().iter().for_each(|byte| _ = write!(out, "\\x{byte:02x}"));
    }
    out
}

/// Escapes output, except for its line ends and tabs. With `colours`, the codes of
/// [`Tone`](super::Tone) also stay.
pub fn harmless(text: &str, colours: bool) -> Cow<'_, str> {
    let is_harmful =
        |character| is_terminal_control(character) && !matches!(character, '\n' | '\t');
    if !text.contains(is_harmful) {
        return text.into();
    }
    let mut out = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        let is_colour = || colours && COLOURS.iter().any(|code| text[at..].starts_with(code));
        if is_harmful(character) && !is_colour() {
            push(&mut out, character);
        } else {
            out.push(character);
        }
    }
    out.into()
}

#[cfg(test)]
mod tests {
    use super::super::Tone;
    use super::*;

    #[test]
    fn a_value_cannot_act_on_the_terminal() {
        for (name, shown) in [
            (&b"a\x1b[31m\x07\x7f"[..], r"a\u001b[31m\u0007\u007f"),
            (b"a\r\n\tb", r"a\r\n\tb"),
            (b"caf\xe9", r"caf\xe9"),
            ("\u{9b}2J \u{202e}txt.exe".as_bytes(), r"\u009b2J \u202etxt.exe"),
            ("é 文 क्\u{200d}ष".as_bytes(), "é 文 क्\u{200d}ष"),
        ] {
            assert_eq!(printable(name), shown);
        }
    }

    #[test]
    fn output_keeps_its_lines_and_only_our_colours() {
        for tone in [Tone::Strong, Tone::Faint, Tone::Good, Tone::Warning, Tone::Bad] {
            let painted = tone.paint("a\tb\n", true);
            assert_eq!(harmless(&painted, true), painted);
            assert!(!harmless(&painted, false).contains('\x1b'));
        }
        assert_eq!(harmless("\x1b[2J\x1b]0;title\x07\r", true), r"\u001b[2J\u001b]0;title\u0007\r");
    }

    #[test]
    fn json_keeps_its_meaning() {
        let value = serde_json::json!({"name": "\x1b\x7f\u{9b}\\\u{202e}\n"});
        let shown = harmless(&value.to_string(), false).into_owned();
        assert!(shown.is_ascii() && !shown.contains(char::is_control), "{shown:?}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&shown).unwrap(), value);
    }
}
