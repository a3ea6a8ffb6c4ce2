//! Checks that each service in `server` is referenced only from its own folder and from the few
//! files that wire the services together.

use std::path::{Path, PathBuf};

use super::{Source, Workspace};

/// The files under `src` that may refer to any service, each with the reason.
const MEETINGS: [(&str, &str); 3] = [
    ("services/mod.rs", "has the list"),
    ("lib.rs", "says what the binary may use of each"),
    (
        "config/members.rs",
        "has the ports of the first two, which stood there before services had tables",
    ),
];

/// Other names for a service in code, besides its folder's name.
const OTHER_NAMES: [(&str, &[&str]); 2] = [
    ("zookeeper", &["quorate_zk", "COORDINATION", "zookeeper", "ZooKeeper"]),
    ("etcd", &["KEY_VALUE", "etcd", "Etcd", "kv"]),
];

/// Reports each line that refers to a service from a file that is not allowed to. Tests are exempt.
pub(crate) fn complaints(workspace: &Workspace) -> Vec<String> {
    let root = workspace.crates["server"].path("src");
    let services: Vec<String> = folders(&root.join("services"));
    let files = workspace.crates["server"].files("src");
    let files =
        files.iter().filter(|file| !MEETINGS.iter().any(|(path, _)| **file == root.join(path)));
    let mut complaints = Vec::new();
    for file in files {
        for service in
            services.iter().filter(|name| !file.starts_with(root.join("services").join(name)))
        {
            let source = Source::read(file).without_tests();
            let in_other_service =
                services.iter().any(|name| file.starts_with(root.join("services").join(name)));
            for word in names(service, in_other_service) {
                complaints.extend(source.lines_with_word(&word).map(|at| {
                    format!(
                        "{at}: `{word}` outside of services/{service}: give the trait `Service` or `Running` a method with a \
                         default, and answer it there; ARCHITECTURE.md, \"Adding a service\", shows how"
                    )
                }));
            }
        }
    }
    complaints
}

/// Returns the identifiers that count as references to a service. Inside another service,
/// `OTHER_NAMES` are allowed, but the service's module, field and crate are not.
fn names(service: &str, in_other_service: bool) -> Vec<String> {
    let mut names = vec![
        format!("services::{service}"),
        format!("services.{service}"),
        format!("quorate_{service}"),
    ];
    let others = OTHER_NAMES.iter().filter(|(name, _)| *name == service && !in_other_service);
    names.extend(others.flat_map(|(_, names)| *names).map(|name| name.to_string()));
    names
}

fn folders(of: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(of).unwrap_or_else(|e| panic!("{}: {e}", of.display()));
    let paths = entries.filter_map(Result::ok).map(|entry| entry.path());
    let folders = paths.filter(|path: &PathBuf| path.is_dir());
    folders.filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect()
}
