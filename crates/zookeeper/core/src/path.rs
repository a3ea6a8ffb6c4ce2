//! Validation of znode paths, following ZooKeeper's `PathUtils`.

/// Whether a path is valid. A path must start with a slash, and only the root may end with a slash.
/// No path component may be empty, `.` or `..`. Control characters, surrogates, private-use
/// characters and noncharacters are forbidden.
pub(crate) fn is_valid(path: &str) -> bool {
    match path.strip_prefix('/') {
        None => false,
        Some("") => true,
        Some(rest) => rest.split('/').all(is_valid_element),
    }
}

fn is_valid_element(element: &str) -> bool {
    !element.is_empty() && element != "." && element != ".." && element.chars().all(is_allowed)
}

fn is_allowed(c: char) -> bool {
    // Characters outside the Basic Multilingual Plane are also forbidden, because Java represents
    // them as surrogate pairs.
    !matches!(c, '\u{0}'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..)
}

/// A map keyed by path. It is used only for lookups, so its iteration order cannot affect
/// behaviour. The hash function resists collision attacks by clients.
pub(crate) type ByPath<K, V> = hashbrown::HashMap<K, V>;

/// Returns the parent of a path, or `None` for the root.
pub(crate) fn parent(path: &str) -> Option<&str> {
    match path.rsplit_once('/')? {
        (_, "") => None,
        ("", _) => Some("/"),
        (parent, _) => Some(parent),
    }
}

/// Whether `path` is `top`, or lies under it.
pub(crate) fn is_below(path: &str, top: &str) -> bool {
    let rest = path.strip_prefix(top.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the last component of a path.
pub(crate) fn name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_validated_by_zookeepers_rules() {
        for good in ["/", "/a", "/a/b", "/a.b", "/...", "/ü", "/a b"] {
            assert!(is_valid(good), "{good:?}");
        }
        for bad in [
            "",
            "a",
            "/a/",
            "//",
            "/a//b",
            "/.",
            "/a/..",
            "/a\u{0}",
            "/\u{7f}",
            "/\u{f8ff}",
            "/\u{1f600}",
        ] {
            assert!(!is_valid(bad), "{bad:?}");
        }
    }

    #[test]
    fn a_path_splits_into_parent_and_name() {
        assert_eq!((parent("/"), parent("/a"), parent("/a/b")), (None, Some("/"), Some("/a")));
        assert_eq!((name("/a"), name("/a/b")), ("a", "b"));
    }
}
