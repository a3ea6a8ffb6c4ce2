//! Paths in the file system.

/// Splits a location into its `HOST[:PORT]`, which may be empty, and its path.
pub(super) fn split_host(location: &str) -> (&str, &str) {
    let schemes = ["hdfs:", "webhdfs:", "swebhdfs:"];
    let Some(rest) = schemes.iter().find_map(|scheme| location.strip_prefix(scheme)) else {
        return ("", location);
    };
    match rest.strip_prefix("//") {
        Some(rest) => rest.find('/').map_or((rest, "/"), |at| rest.split_at(at)),
        None => ("", rest),
    }
}

/// Returns the absolute path for a URI such as `hdfs:///a`, or for a path relative to `/user/USER`.
///
/// A URI with a host may name another cluster, so it is returned as it is, and is no valid path.
/// [`Files::resolve`](super::Files::resolve) also accepts the hosts of its own cluster.
pub fn resolve(location: &str, user: &str) -> String {
    let ("", path) = split_host(location) else { return location.to_owned() };
    let mut names = if path.starts_with('/') { Vec::new() } else { vec!["user", user] };
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => names.truncate(names.len().saturating_sub(1)),
            name => names.push(name),
        }
    }
    format!("/{}", names.join("/"))
}

/// Returns the path of an entry in a directory. An empty name stands for the directory itself.
pub fn join(directory: &str, name: &str) -> String {
    match name {
        "" => directory.to_owned(),
        name => format!("{}/{name}", directory.trim_end_matches('/')),
    }
}

/// Returns the directory that contains an absolute path. The root is its own parent.
pub fn parent(path: &str) -> &str {
    match path.rfind('/') {
        None | Some(0) => "/",
        Some(at) => &path[..at],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_become_absolute_paths() {
        for (location, path) in [
            ("/a//b/", "/a/b"),
            ("a/./b", "/user/ann/a/b"),
            ("", "/user/ann"),
            ("../../../x", "/x"),
            ("hdfs:///a", "/a"),
            ("hdfs:/a", "/a"),
            ("hdfs://", "/"),
            ("webhdfs:///a b#c", "/a b#c"),
            ("hdfs://host:8020/a", "hdfs://host:8020/a"),
        ] {
            assert_eq!(resolve(location, "ann"), path, "{location}");
        }
    }
}
