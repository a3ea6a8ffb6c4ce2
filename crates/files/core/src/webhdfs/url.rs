//! Percent-encoding. Java sends `+ ; = & ,` and UTF-8 unescaped in paths, so `+` is decoded as a
//! space only in the query string.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// The characters to escape in a name or a value: all but the unreserved ones.
pub(crate) const COMPONENT: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
pub(crate) const PATH: &AsciiSet = &COMPONENT.remove(b'/');
pub(crate) const HOST: &AsciiSet = &COMPONENT.remove(b':').remove(b'[').remove(b']');

/// Decodes each `%XX` once. A stray `%` is kept, and invalid UTF-8 becomes U+FFFD, as in HDFS.
pub(crate) fn decode_path(text: &str) -> Cow<'_, str> {
    percent_decode_str(text).decode_utf8_lossy()
}

/// Joins each run of slashes into one, as HDFS does when it looks up a path.
pub(crate) fn single_slashes(mut path: String) -> String {
    let mut previous = '\0';
    if path.contains("//") {
        path.retain(|next| (std::mem::replace(&mut previous, next), next) != ('/', '/'));
    }
    path
}

/// Resolves `//`, `.` and `..` in an absolute path. A `..` above the root stays, and is refused later.
pub(crate) fn normalized(path: &str) -> String {
    let mut names = Vec::new();
    for name in path.split('/').filter(|name| !matches!(*name, "" | ".")) {
        if names.pop_if(|last| name == ".." && *last != "..").is_none() {
            names.push(name);
        }
    }
    format!("/{}", names.join("/"))
}

/// Appends text, escaping the characters in `escaped` and all that are not ASCII.
pub(crate) fn encode(text: &str, escaped: &'static AsciiSet, out: &mut String) {
    out.extend(utf8_percent_encode(text, escaped));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::webhdfs::Request;

    #[test]
    fn stray_percent_signs_stay_and_plus_is_a_space_only_in_values() {
        assert_eq!(decode_path("a+%2b%%41%2541%+5%ff%4"), "a++%A%41%+5\u{fffd}%4");
        assert_eq!(Request::parse("GET", "/?&x&doas=a+%2B%=%ff").doas(), Some("a +%=\u{fffd}"));
    }
}
