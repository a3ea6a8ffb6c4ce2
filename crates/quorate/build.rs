//! Embeds the profile and the git commit hash in the binary, for `--version` and the reports of
//! `quorate sim`. The hash is omitted if the sources are not in a git checkout.

use std::path::Path;
use std::process::Command;

fn main() {
    let sources = sources();
    // Rerun only when a source file changes, so that unrelated commits do not change the binary.
    sources.iter().for_each(|path| println!("cargo::rerun-if-changed={path}"));
    println!("cargo::rustc-env=QUORATE_PROFILE={}", std::env::var("PROFILE").unwrap_or_default());
    if let Some(commit) = commit(&sources) {
        println!("cargo::rustc-env=QUORATE_COMMIT={commit}");
    }
}

/// The binary's source paths, relative to this crate.
fn sources() -> Vec<String> {
    let mut sources = Vec::new();
    add_source_folders(Path::new(".."), &mut sources);
    sources.push("../../Cargo.lock".to_string());
    sources.sort_unstable();
    sources
}

/// Adds the `src` folder of each crate under `parent`.
fn add_source_folders(parent: &Path, sources: &mut Vec<String>) {
    for entry in parent.read_dir().into_iter().flatten().flatten() {
        match entry.file_name().to_str() {
            Some("src") => sources.push(entry.path().display().to_string()),
            Some("tests") => {}
            _ => add_source_folders(&entry.path(), sources),
        }
    }
}

/// Returns the short commit hash, such as `1c0ffee123`. A `+` is appended if the sources have
/// uncommitted changes.
fn commit(sources: &[String]) -> Option<String> {
    // Ignore an unrelated repository that contains a copy of the sources.
    if git(&["rev-parse", "--show-prefix"])? != "crates/quorate/" {
        return None;
    }
    let commit = git(&["rev-parse", "--short=10", "HEAD"])?;
    let asked = ["status", "--porcelain", "--"].into_iter();
    let changed = git(&asked.chain(sources.iter().map(String::as_str)).collect::<Vec<_>>())?;
    Some(if changed.is_empty() { commit } else { commit + "+" })
}

fn git(arguments: &[&str]) -> Option<String> {
    // Do not lock the index: a commit may be in progress.
    let mut command = Command::new("git");
    let output = command.args(arguments).env("GIT_OPTIONAL_LOCKS", "0").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_string())
}
