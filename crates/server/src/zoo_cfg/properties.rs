//! Parses the Java properties format that `zoo.cfg` uses, following the rules of
//! `java.util.Properties.load`.
//!
//! ```text
//! # comment          ! comment
//! key=value          key: value          key value          whitespace around the separator is ignored
//! a\:b=c             \t \n \r \f \u00e4                     escapes; a backslash before anything else is dropped
//! key=one,\
//!     two                                                   a trailing backslash continues the line
//! ```

/// A key/value pair and the number of the line on which it begins.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Property {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) line: usize,
}

/// Parses a file. On failure, returns the line number and the cause of the error.
pub(super) fn parse(text: &str) -> Result<Vec<Property>, (usize, String)> {
    let lines = logical_lines(&text.replace("\r\n", "\n").replace('\r', "\n"));
    let properties = lines.into_iter().map(|(line, text)| {
        let (key, value) = split(&text);
        let unescaped = |text| unescape(text).map_err(|cause| (line, cause));
        Ok(Property { key: unescaped(key)?, value: unescaped(value)?, line })
    });
    properties.collect()
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\x0c')
}

/// Drops comments and joins continuation lines. Returns each line with its number.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let mut lines: Vec<(usize, String)> = Vec::new();
    let mut is_continued = false;
    for (at, line) in text.split('\n').enumerate() {
        let line = line.trim_start_matches(is_blank);
        if !is_continued {
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }
            lines.push((at + 1, String::new()));
        }
        let backslashes = line.chars().rev().take_while(|c| *c == '\\').count();
        is_continued = backslashes % 2 == 1;
        if let Some((_, whole)) = lines.last_mut() {
            whole.push_str(&line[..line.len() - usize::from(is_continued)]);
        }
    }
    lines
}

/// Splits a line into key and value. The key ends at the first unescaped `=`, `:` or whitespace.
fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.find(|c| {
        let ends = !is_escaped && (is_blank(c) || c == '=' || c == ':');
        is_escaped = c == '\\' && !is_escaped;
        ends
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(is_blank);
    (key, rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(is_blank))
}

fn unescape(text: &str) -> Result<String, String> {
    // Java's escapes are UTF-16 code units, so a character above U+FFFF takes two escapes.
    let mut units = Vec::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(c) = rest.next() {
        let c = match c {
            '\\' => match rest.next() {
                Some('u') => {
                    let digits: String = rest.by_ref().take(4).collect();
                    let unit = if digits.len() == 4 {
                        u16::from_str_radix(&digits, 16).ok()
                    } else {
                        None
                    };
                    units.push(unit.ok_or("`\\u` must be followed by four hexadecimal digits")?);
                    continue;
                }
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\x0c',
                Some(c) => c,
                None => continue,
            },
            c => c,
        };
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    Ok(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<(String, String, usize)> {
        let properties = parse(text).unwrap().into_iter();
        properties.map(|Property { key, value, line }| (key, value, line)).collect()
    }

    /// Covers the examples from the documentation of `java.util.Properties.load`, as well as syntax
    /// that is common in generated files.
    #[test]
    fn files_are_read_as_java_reads_them() {
        for (text, key, value) in [
            ("Truth = Beauty", "Truth", "Beauty"),
            (" Truth:Beauty", "Truth", "Beauty"),
            ("Truth                    :Beauty", "Truth", "Beauty"),
            ("tickTime 2000", "tickTime", "2000"),
            ("tickTime\t=\t2000", "tickTime", "2000"),
            ("cheeses", "cheeses", ""),
            ("cheeses=", "cheeses", ""),
            ("a==b", "a", "=b"),
            ("a\\:b\\ c=d", "a:b c", "d"),
            ("server.1=zk1\\:2888\\:3888", "server.1", "zk1:2888:3888"),
            ("server.1: zk1:2888:3888", "server.1", "zk1:2888:3888"),
            (
                "fruits  apple, banana, \\\n      # pear, \\\r\n  ! mango",
                "fruits",
                "apple, banana, # pear, ! mango",
            ),
            ("path=c\\:\\\\data\\\\", "path", "c:\\data\\"),
            ("name=caf\\u00e9 \\uD83D\\uDE00", "name", "caf\u{e9} \u{1f600}"),
            ("tab=a\\tb\\q", "tab", "a\tbq"),
        ] {
            assert_eq!(read(text), [(key.to_owned(), value.to_owned(), 1)], "{text:?}");
        }
    }

    #[test]
    fn line_numbers_count_comments_continuations_and_all_line_endings() {
        let read = read("# a comment \\\na=1\r\n\r\n  ! another\rb=2\\\n  3\nc=4");
        let lines: Vec<_> =
            read.iter().map(|(key, value, line)| (&key[..], &value[..], *line)).collect();
        assert_eq!(lines, [("a", "1", 2), ("b", "23", 5), ("c", "4", 7)]);
        assert_eq!(parse("a=1\nb=\\u12").unwrap_err().0, 2);
    }
}
