//! The path of each key. Almost every key is its own path below the bucket.
//!
//! Leading segments that are legal names become directories. If the *rest* is not a legal name, or
//! a directory has that name, the rest is stored as one escaped name. Escaping preserves the order,
//! so a listing only has to merge two sorted runs in each directory.
//!
//! | key | path |
//! | --- | --- |
//! | `a/b` | `a/b` |
//! | `a/` | `a/.s3-directory` |
//! | `a`, beside `a/b` | `~s3~a` |
//! | `a/10:30` | `a/~s3~10;-30` |
//! | `a//b` | `a/~s3~.~~b` |

use crate::error::{Result, ensure};
use crate::resolve::{NAME_BYTES_MAX, SNAPSHOTS};

/// The length of the longest key, as in S3.
pub const KEY_BYTES_MAX: usize = 1_024;

/// The start of every escaped name.
pub(super) const ESCAPED: &str = "~s3~";
/// The file name for a key that ends with a slash, whose rest is empty. It starts with a dot, so that jobs
/// skip it.
pub(super) const MARKER: &str = ".s3-directory";
/// The directory of a bucket's multipart uploads.
pub(super) const UPLOADS: &str = ".s3-uploads";
/// The directory of a bucket's old versions and delete markers.
pub(super) const HISTORY: &str = ".s3:versions";
/// Ends the key in a name of the history. It sorts before everything that can continue a key.
pub(super) const SEPARATOR: &str = "\u{1} ";
/// An empty directory that stores the bucket's policy in an extended attribute.
pub(super) const POLICY: &str = ".s3:policy";

/// The escape sequences. Each sorts in the same position as the character that it replaces. A dot is escaped
/// only before `~` and greater characters, which leaves room for the slash's sequence.
const ESCAPES: [(char, &str); 6] =
    [('\0', "\u{1}0"), ('\u{1}', "\u{1}1"), ('.', ".~-"), ('/', ".~~"), (':', ";-"), (';', ";;")];

/// Whether S3 allows this name for a bucket.
pub fn is_bucket_name(name: &str) -> bool {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    let is_label =
        |it: &str| !it.is_empty() && it.trim_matches('-') == it && it.bytes().all(is_allowed);
    let is_address = name.parse::<std::net::Ipv4Addr>().is_ok();
    (3..=63).contains(&name.len()) && name.split('.').all(is_label) && !is_address
}

/// The common prefix of the keys of all files at or below a path. The path is relative to its bucket.
pub fn key_start(path: &str) -> &str {
    let is_literal = |segment: &&str| is_plain(segment.trim_end_matches('/'));
    &path[..path.split_inclusive('/').take_while(is_literal).map(str::len).sum()]
}

/// The key of the object or the old version at a path, which is relative to its bucket.
pub fn key_at(path: &str) -> String {
    let (parent, name) = path.split_at(path.rfind('/').map_or(0, |at| at + 1));
    match name.split_once(SEPARATOR) {
        Some((key, _)) if parent.starts_with(HISTORY) => unescape_key(key).unwrap_or(path.into()),
        _ if name == MARKER => parent.into(),
        _ => unescape(name).map_or(path.into(), |rest| format!("{parent}{rest}")),
    }
}

/// Whether an entry of a bucket belongs to S3 alone. No key and no other edit can create such a name,
/// because it has a colon.
pub(crate) fn is_hidden(name: &str) -> bool {
    matches!(name, HISTORY | POLICY)
}

pub(super) fn check_key(key: &str) -> Result<()> {
    let fits = (1..=KEY_BYTES_MAX).contains(&key.len());
    ensure!(fits, NameTooLong, "A key has 1 to {KEY_BYTES_MAX} bytes");
    Ok(())
}

/// Whether a name needs no escaping, so that it is the same in the key and in the path.
pub(super) fn is_plain(name: &str) -> bool {
    !matches!(name, "" | "." | ".." | SNAPSHOTS | MARKER | UPLOADS)
        && name.len() <= NAME_BYTES_MAX
        && !name.starts_with(ESCAPED)
        && !name.contains([':', '/', '\0'])
}

/// Splits a key into its directories, each followed by a slash, and the rest.
fn split(key: &str) -> (&str, &str) {
    let is_directory = |segment: &&str| segment.strip_suffix('/').is_some_and(is_plain);
    key.split_at(key.split_inclusive('/').take_while(is_directory).map(str::len).sum())
}

pub(super) fn escape(rest: &str) -> String {
    let mut name = String::from(ESCAPED);
    let mut characters = rest.chars().peekable();
    while let Some(character) = characters.next() {
        let stays = character == '.' && characters.peek().is_none_or(|next| *next < '~');
        match ESCAPES.iter().find(|(escaped, _)| *escaped == character && !stays) {
            Some((_, replacement)) => name.push_str(replacement),
            None => name.push(character),
        }
    }
    name
}

/// Decodes an escaped name into the rest of its key. Returns `None` if no key would be stored under that
/// name.
pub(super) fn unescape(name: &str) -> Option<String> {
    unescape_key(name).filter(|rest| split(rest).0.is_empty())
}

/// Undoes [`escape`].
pub(super) fn unescape_key(name: &str) -> Option<String> {
    let mut rest = String::new();
    let mut unread = name.strip_prefix(ESCAPED)?;
    while let Some(first) = unread.chars().next() {
        let escape = ESCAPES.iter().find(|(_, replacement)| unread.starts_with(replacement));
        rest.push(escape.map_or(first, |(character, _)| *character));
        unread = &unread[escape.map_or(first.len_utf8(), |(_, replacement)| replacement.len())..];
    }
    (!rest.is_empty() && escape(&rest) == name).then_some(rest)
}

/// The paths at which a key may be stored. If files exist at both, the plain one is the object.
pub(crate) struct Paths {
    pub(super) plain: Option<String>,
    pub(super) escaped: String,
}

impl Paths {
    pub(crate) fn of(bucket: &str, key: &str) -> Result<Self> {
        check_key(key)?;
        let (directories, rest) = split(key);
        let name = if rest.is_empty() { MARKER.to_owned() } else { escape(rest) };
        let plain = is_plain(rest).then(|| format!("{bucket}/{key}"));
        Ok(Self { plain, escaped: format!("{bucket}/{directories}{name}") })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &String> {
        self.plain.iter().chain([&self.escaped])
    }
}

/// The least string that is greater than all strings with this prefix.
pub(super) fn past(prefix: &str) -> Option<String> {
    let mut past = prefix.trim_end_matches(char::MAX).to_owned();
    let last = past.pop()?;
    past.extend((last..=char::MAX).nth(1));
    Some(past)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_keep_their_paths() {
        for (key, plain, escaped) in [
            ("a/b.txt", Some("/b/a/b.txt"), "/b/a/~s3~b.txt"),
            ("a/", None, "/b/a/.s3-directory"),
            ("a/10:30;", None, "/b/a/~s3~10;-30;;"),
            ("a//b", None, "/b/a/~s3~.~~b"),
            ("../.~\0", None, "/b/~s3~...~~.~-~\u{1}0"),
            (".s3-uploads/x", None, "/b/~s3~.s3-uploads.~~x"),
        ] {
            let paths = Paths::of("/b", key).unwrap();
            assert_eq!((paths.plain.as_deref(), &*paths.escaped), (plain, escaped));
            assert!(paths.iter().all(|path| key.starts_with(key_start(&path["/b/".len()..]))));
        }
    }

    #[test]
    fn escaping_preserves_the_order_and_can_be_undone() {
        let alphabet = ["", "\0", "\u{1}", "-", ".", "/", "0", "1", ":", ";", "~", "é"];
        let extend = |start: String| alphabet.map(|next| format!("{start}{next}"));
        let rests = extend(":".into()).into_iter().flat_map(extend).flat_map(extend);
        let rests = std::collections::BTreeSet::from_iter(rests);
        assert!(rests.iter().map(|rest| escape(rest)).is_sorted_by(|a, b| a < b));
        assert!(rests.iter().all(|rest| unescape(&escape(rest)).as_ref() == Some(rest)));
    }
}
