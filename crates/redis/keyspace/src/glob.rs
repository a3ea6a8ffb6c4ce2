//! Redis' glob patterns: `*`, `?`, `[a-c]`, `[^a]`, and `\` to escape.

/// Whether `pattern` matches the whole of `text`. The matcher backtracks only to the last `*`, so
/// its worst-case time is proportional to the product of the two lengths.
pub fn glob_matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    let mut last_star: Option<(&[u8], &[u8])> = None;
    while let [byte, after @ ..] = text {
        if pattern == b"*" {
            return true;
        } else if let [b'*', rest @ ..] = pattern {
            pattern = rest;
            last_star = Some((rest, text));
        } else if let Some(rest) = match_byte(pattern, *byte) {
            (pattern, text) = (rest, after);
        } else if let Some((rest, [_, retry @ ..])) = last_star {
            pattern = rest;
            text = retry;
            last_star = Some((rest, retry));
        } else {
            return false;
        }
    }
    pattern.iter().all(|byte| *byte == b'*')
}

/// The most steps that matching can take for each byte of the text.
pub(crate) fn steps_per_byte(pattern: &[u8]) -> usize {
    1 + pattern.iter().skip_while(|byte| !matches!(byte, b'*' | b'[')).count()
}

/// Matches the first element of the pattern against `byte`, and returns the rest of the pattern on
/// success.
fn match_byte(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', rest @ ..] => Some(rest),
        [b'[', b'^', class @ ..] => match_class(class, byte, false),
        [b'[', class @ ..] => match_class(class, byte, true),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte).then_some(rest),
    }
}

/// A character class without a closing `]` extends to the end of the pattern.
fn match_class(mut class: &[u8], byte: u8, wanted: bool) -> Option<&[u8]> {
    let mut found = false;
    loop {
        let (from, to, rest) = match class {
            [b']', rest @ ..] | rest @ [] => return (found == wanted).then_some(rest),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [from, b'-', to, rest @ ..] => (from.min(to), from.max(to), rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        found |= (*from..=*to).contains(&byte);
        class = rest;
    }
}
