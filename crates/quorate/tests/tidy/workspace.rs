//! Loads the workspace's crates and dependencies from `cargo metadata`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// Our crates by folder name (`raft`, not `quorate-raft`).
pub(crate) struct Workspace {
    pub(crate) crates: BTreeMap<String, Krate>,
}

pub(crate) struct Krate {
    folder: PathBuf,
    /// The crate's workspace dependencies, excluding dev-dependencies and the crates in `guest/`.
    pub(crate) uses: BTreeSet<String>,
    /// The crate's external dependencies, excluding dev-dependencies.
    pub(crate) external: BTreeSet<String>,
}

impl Workspace {
    pub(crate) fn root() -> &'static Path {
        Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
    }

    pub(crate) fn load() -> Self {
        let json = cargo(&["metadata", "--no-deps", "--format-version", "1"]);
        let metadata: Value = serde_json::from_str(&json).expect("cargo prints JSON");
        let packages = metadata["packages"].as_array().expect("cargo lists packages");
        Self {
            crates: packages
                .iter()
                .map(|package| (folder_name(package), Krate::from(package)))
                .collect(),
        }
    }

    pub(crate) fn end_to_end_tests() -> Vec<PathBuf> {
        let mut found = Vec::new();
        collect(&Self::root().join("tests"), "py", &mut found);
        found
    }

    /// The packages that `cargo tree` lists with these flags, each with its features.
    pub(crate) fn packages_with_features(flags: &[&str]) -> BTreeSet<String> {
        let tree = cargo(&[&["tree", "--prefix=none", "--format={p} [{f}]"], flags].concat());
        tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    }

    /// The Rust files under this folder of each crate of `quorate-guest`.
    pub(crate) fn guest_files(below: &str) -> Vec<PathBuf> {
        let crates = std::fs::read_dir(Self::root().join("guest")).expect("guest/ exists");
        let mut found = Vec::new();
        crates.flatten().for_each(|entry| collect(&entry.path().join(below), "rs", &mut found));
        found
    }

    /// The files under `src` of all crates, with those of `quorate-guest`.
    pub(crate) fn sources(&self) -> impl Iterator<Item = PathBuf> {
        self.crates.values().flat_map(|krate| krate.files("src")).chain(Self::guest_files("src"))
    }

    /// The crates that must not use sockets, files, clocks, threads or system randomness.
    pub(crate) fn pure(&self) -> impl Iterator<Item = (&String, &Krate)> {
        self.crates.iter().filter(|(name, _)| !super::does_io(name))
    }

    /// The external crates' lines in `[workspace.dependencies]`, with line numbers.
    pub(crate) fn dependency_lines() -> Vec<(usize, String)> {
        let text = std::fs::read_to_string(Self::root().join("Cargo.toml"))
            .expect("the root has a Cargo.toml");
        let numbered = text.lines().enumerate().map(|(i, line)| (i + 1, line.to_owned()));
        numbered
            .skip_while(|(_, line)| line != "[workspace.dependencies]")
            .skip(1)
            .take_while(|(_, line)| !line.starts_with('['))
            .filter(|(_, line)| {
                line.contains('=') && !line.starts_with('#') && !line.starts_with("quorate-")
            })
            .collect()
    }
}

impl Krate {
    fn from(package: &Value) -> Self {
        let manifest =
            Path::new(package["manifest_path"].as_str().expect("a package has a manifest"));
        let dependencies =
            package["dependencies"].as_array().expect("a package has a list of dependencies");
        let is_in_guest = |d: &&Value| {
            let path = d["path"].as_str().map(Path::new);
            path.and_then(Path::parent).is_some_and(|folder| folder.ends_with("guest"))
        };
        let names = dependencies.iter().filter(|d| d["kind"].is_null() && !is_in_guest(d));
        let names = names.filter_map(|d| d["name"].as_str());
        let (ours, external): (Vec<_>, Vec<_>) =
            names.partition(|name| name.starts_with("quorate"));
        Self {
            folder: manifest.parent().expect("a manifest lies in a folder").to_owned(),
            uses: ours.into_iter().map(short).collect(),
            external: external.into_iter().map(str::to_owned).collect(),
        }
    }

    /// The crate's folder, relative to `crates/`.
    pub(crate) fn folder(&self) -> &Path {
        let crates =
            Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("this crate is in `crates`");
        self.folder.strip_prefix(crates).expect("every crate is in `crates`")
    }

    /// A path in the crate.
    pub(crate) fn path(&self, below: &str) -> PathBuf {
        self.folder.join(below)
    }

    /// The Rust files under one of the crate's folders, sorted by name.
    pub(crate) fn files(&self, below: &str) -> Vec<PathBuf> {
        let mut found = Vec::new();
        collect(&self.folder.join(below), "rs", &mut found);
        found.sort();
        found
    }

    /// The golden scripts of the crate.
    pub(crate) fn scripts(&self) -> Vec<PathBuf> {
        let mut found = Vec::new();
        collect(&self.folder.join("tests/scripts"), "txt", &mut found);
        found.sort();
        found
    }
}

fn cargo(arguments: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO"));
    command.args(arguments).args(["--offline", "--color=never"]).current_dir(Workspace::root());
    let output = command.output().expect("cargo runs: it has just built this test");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("cargo prints text")
}

fn folder_name(package: &Value) -> String {
    short(package["name"].as_str().expect("a package has a name"))
}

fn short(name: &str) -> String {
    name.strip_prefix("quorate-").unwrap_or(name).to_owned()
}

fn collect(folder: &Path, extension: &str, found: &mut Vec<PathBuf>) {
    let Ok(entries) = std::fs::read_dir(folder) else { return };
    for path in entries.filter_map(Result::ok).map(|entry| entry.path()) {
        if path.is_dir() {
            collect(&path, extension, found);
        } else if path.extension().is_some_and(|e| e == extension) {
            found.push(path);
        }
    }
}
