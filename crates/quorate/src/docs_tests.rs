//! Tests for the README and `docs/`. They check that example commands parse, that links resolve,
//! and that the summary lists every page. The commands are actually executed by the tests in
//! `tests/`.

use std::path::{Path, PathBuf};

use clap::CommandFactory;

use crate::Arguments;

fn root() -> PathBuf {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")).to_path_buf()
}

/// Returns the path and contents of the README and of every page in `docs/`.
fn pages() -> Vec<(PathBuf, String)> {
    let docs = root().join("docs");
    let list = |folder: &Path| std::fs::read_dir(folder).unwrap().map(|it| it.unwrap().path());
    let folders = list(&docs).filter(|path| path.is_dir());
    let files = list(&docs).chain(folders.flat_map(|folder| list(&folder)));
    let pages = files.filter(|path| path.extension().is_some_and(|end| end == "md"));
    let pages = pages.chain([root().join("README.md")]);
    pages.map(|path| (path.clone(), std::fs::read_to_string(path).unwrap())).collect()
}

/// Joins each line that ends with a backslash to the next.
fn with_whole_lines(page: &str) -> String {
    page.split("\\\n").map(str::trim_start).collect()
}

/// Returns the lines that run `quorate`. In a `console` block, a line without a prompt is output.
fn commands(page: &str) -> impl Iterator<Item = &str> {
    let mut is_console = false;
    let lines = page.lines().filter_map(move |line| {
        if line.starts_with("```") {
            is_console = line == "```console";
        }
        if is_console { line.strip_prefix("$ ") } else { Some(line) }
    });
    lines.filter(|line| line.starts_with("quorate "))
}

/// Splits a command line into arguments, ignoring any trailing comment, pipe or explanation.
fn words(line: &str) -> Vec<String> {
    let words = shlex::Shlex::new(line.split("   ").next().unwrap_or_default());
    words
        .take_while(|word| !word.starts_with(['|', '>', '<', '&']) && !word.starts_with("2>"))
        .collect()
}

#[test]
fn every_documented_command_parses() {
    let mut taken = 0;
    let mut errors = Vec::new();
    for (path, text) in pages() {
        for line in commands(&with_whole_lines(&text)) {
            let parsed = Arguments::command().try_get_matches_from(words(line));
            // Clap returns the text of `--version` and `--help` as an error too.
            if let Some(error) = parsed.err().filter(clap::Error::use_stderr) {
                errors.push(format!("{}: {line}\n{error}", path.display()));
            }
            taken += 1;
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(taken > 30, "only {taken} commands were found");
}

#[test]
fn every_file_link_resolves() {
    for (path, text) in pages() {
        for (at, _) in text.match_indices("](") {
            let rest = &text[at + 2..];
            let target = &rest[..rest.find(')').unwrap_or(rest.len())];
            let file = target.split('#').next().unwrap_or_default();
            if file.is_empty() || file.contains("://") {
                continue;
            }
            let found = path.parent().unwrap().join(file).canonicalize();
            let docs = root().join("docs").canonicalize().unwrap();
            // Pages must not link to files outside `docs/`, because those files are not part of the
            // published site.
            let leads = found
                .is_ok_and(|at| !path.starts_with(root().join("docs")) || at.starts_with(docs));
            assert!(leads, "{}: nothing is at {target}", path.display());
        }
    }
}

#[test]
fn the_summary_names_every_page() {
    let summary = std::fs::read_to_string(root().join("docs/SUMMARY.md")).unwrap();
    for (path, _) in pages() {
        let Ok(name) = path.strip_prefix(root().join("docs")) else { continue };
        let named = summary.contains(&format!("]({})", name.display()));
        assert!(named || name == Path::new("SUMMARY.md"), "{}", name.display());
    }
}

/// `docs/internals/wire.md` lists every Raft message, and its message numbers match those in the code.
#[test]
fn every_raft_message_is_documented() {
    let code = std::fs::read_to_string(root().join("crates/replication/raft/src/wire.rs")).unwrap();
    let page = std::fs::read_to_string(root().join("docs/internals/wire.md")).unwrap();
    let tags = code.split_once("wire_format!(enum Body {").unwrap().1.split_once("});").unwrap().0;
    let page = page.replace('_', "");
    let mut found = 0;
    for (number, rest) in tags.lines().filter_map(|line| line.trim().split_once(" => ")) {
        let name = rest.split([' ', ',']).next().unwrap().to_uppercase();
        assert!(
            page.contains(&format!("\n| {number} | {name} |")),
            "{name} is not in docs/internals/wire.md"
        );
        found += 1;
    }
    assert!(found > 10, "only {found} messages were found");
}
