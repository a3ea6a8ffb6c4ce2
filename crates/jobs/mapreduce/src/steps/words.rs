//! Defines how `index` splits text into words.

use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

/// Longer words are left out, because they are usually encoded data.
const LENGTH_MAX: usize = 100;

/// Soft hyphens, joiners and direction marks do not end a word (UAX #29, rule WB4).
fn is_invisible(c: char) -> bool {
    matches!(c, '\u{ad}' | '\u{200c}'..='\u{200f}' | '\u{2060}')
}

#[derive(Clone, Copy)]
pub(super) struct Words {
    /// If this is false, words are as in definitions of version 1: any mark that is not alphabetic
    /// ends a word, and the length is limited in bytes.
    pub(super) is_unicode: bool,
}

impl Words {
    pub(super) fn split(self, text: &str) -> impl Iterator<Item = &str> {
        let extends = move |c: char| {
            self.is_unicode && !c.is_ascii() && (is_combining_mark(c) || is_invisible(c))
        };
        text.split(move |c: char| !c.is_alphanumeric() && !extends(c))
            .map(|word| {
                word.trim_start_matches(|c: char| !c.is_alphanumeric())
                    .trim_end_matches(is_invisible)
            })
            .filter(|word| !word.is_empty())
    }

    pub(super) fn is_too_long(self, word: &str) -> bool {
        word.len() > LENGTH_MAX && (!self.is_unicode || word.chars().count() > LENGTH_MAX)
    }

    /// Replaces `out` with the word in lower case and in composed form (NFC). Of the invisible
    /// characters, only the joiners stay, because they are part of the spelling.
    pub(super) fn normalize(self, word: &str, out: &mut Vec<u8>) {
        if word.is_ascii() {
            word.as_bytes().clone_into(out);
            return out.make_ascii_lowercase();
        }
        let mut lower = word.to_lowercase();
        if self.is_unicode {
            let stays = |c: &char| !is_invisible(*c) || matches!(c, '\u{200c}' | '\u{200d}');
            lower = lower.chars().filter(stays).nfc().collect();
        }
        *out = lower.into_bytes();
    }
}
