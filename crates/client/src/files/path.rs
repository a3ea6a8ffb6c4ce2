//! Paths in the file system.

/// Returns the absolute path for a URI such as `hdfs://host/a`, or for a path relative to `/user/USER`.
pub fn resolve(location: &str, user: &str) -> String {
    let schemes = ["hdfs:", "webhdfs:", "swebhdfs:"];
    let path = match schemes.iter().find_map(|scheme| location.strip_prefix(scheme)) {
        Some(rest) => match rest.strip_prefix("//") {
            Some(rest) => rest.find('/').map_or("/", |at| &rest[at..]),
            None => rest,
        },
        None => location,
    };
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
            ("hdfs://host:8020", "/"),
            ("webhdfs://host:9870/a b#c", "/a b#c"),
        ] {
            assert_eq!(resolve(location, "ann"), path, "{location}");
        }
    }
}
