//! Checks that the runtime knows no service, and that services do not depend on each other's I/O.

use std::collections::BTreeSet;

use super::{Source, Workspace};

/// The folders under `crates/` that the runtime may depend on.
const BELOW_SERVICES: [&str; 2] = ["replication", "platform"];

/// Parts of identifiers and strings that refer to a service, in lower case.
const SERVICE_WORDS: [&str; 10] = [
    "zookeeper",
    "znode",
    "coordination",
    "etcd",
    "key_value",
    "redis",
    "webhdfs",
    "chunkserver",
    "mapreduce",
    "guest",
];

/// Reports where a crate in `crates/platform` refers to a service. Comments and tests are exempt.
pub(crate) fn named_in_the_runtime(workspace: &Workspace) -> Vec<String> {
    let mut complaints = Vec::new();
    for (name, krate) in
        workspace.crates.iter().filter(|(_, it)| it.folder().starts_with("platform"))
    {
        let is_below = |used: &&String| {
            BELOW_SERVICES.iter().any(|folder| workspace.crates[*used].folder().starts_with(folder))
        };
        complaints.extend(
            krate
                .uses
                .iter()
                .filter(|used| !is_below(used))
                .map(|used| format!("`{name}` depends on `{used}`, which belongs to a service")),
        );
        for file in krate.files("src").iter().map(|path| Source::read(path).without_tests()) {
            for (line, code) in (1..).zip(file.code().map(str::to_lowercase)) {
                complaints.extend(SERVICE_WORDS.iter().filter(|word| code.contains(*word)).map(|word| {
                    format!("{file}:{line}: `{word}` in the runtime: let the service answer through its `Descriptor`, `NodeService` or `Running`")
                }));
            }
        }
    }
    complaints
}

/// Reports each service that uses `management`, or that depends, also indirectly, on a crate of I/O
/// in another service's folder.
pub(crate) fn coupled(workspace: &Workspace) -> Vec<String> {
    let services: Vec<_> =
        workspace.crates.iter().filter(|(name, _)| name.ends_with("-service")).collect();
    assert!(services.len() > 1, "the names of the services' crates end with `-service`");
    let mut complaints = Vec::new();
    for (name, krate) in &services {
        if krate.uses.contains("management") {
            complaints.push(format!(
                "`{name}` uses `management`: pass what it needs through `StartContext`"
            ));
        }
        for used in all_used_by(workspace, name).into_iter().filter(|used| super::does_io(used)) {
            let system = workspace.crates[used].folder().parent();
            if services.iter().any(|(other, it)| other != name && it.folder().parent() == system) {
                complaints.push(format!("`{name}` depends on `{used}`: declare a narrow trait in a pure crate, and pass it through `StartContext::exports`"));
            }
        }
    }
    complaints
}

fn all_used_by<'a>(workspace: &'a Workspace, name: &'a str) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    let mut unvisited = vec![name];
    while let Some(name) = unvisited.pop() {
        let used = workspace.crates[name].uses.iter().map(String::as_str);
        unvisited.extend(used.filter(|used| found.insert(*used)));
    }
    found
}
