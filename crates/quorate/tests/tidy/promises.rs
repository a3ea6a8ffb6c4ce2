//! Cross-checks the promise ids in `docs/testing/guarantees.md`, such as `RAFT-16` and `KV-3`. Every cited id
//! must be defined there, and every promise must be covered by a test.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::{Source, Workspace};

/// The directories that are searched for promise ids.
const PLACES: [&str; 6] = [".ci", "bench", "crates", "docs", "packaging", "tests"];

/// Prefixes that look like promise ids but are not: `SHA-256`, `UTF-8`, and ZooKeeper's issues.
const OTHER_NAMES: [&str; 4] = ["PDF", "SHA", "UTF", "ZOOKEEPER"];

/// The delimiter of a Python docstring.
const QUOTES: &str = "\"\"\"";

/// Reports each id that is cited but not defined, and each promise that no test cites.
pub(crate) fn complaints(workspace: &Workspace) -> Vec<String> {
    let defined = defined();
    let shown = shown(workspace);
    let cited = cited().into_iter().filter(|(id, _)| !defined.contains(id));
    let undefined = cited.map(|(id, path)| {
        format!(
            "{}: cites `{id}`, which is not in docs/testing/guarantees.md: write there in one sentence what is promised. If it is no \
             promise's id, add its first word to `OTHER_NAMES` in tidy/promises.rs",
            path.display()
        )
    });
    let untested = defined.difference(&shown).map(|id| {
        format!(
            "docs/testing/guarantees.md: no test cites {id}: write `/// {id}: ...` above the one that shows it, or write that test"
        )
    });
    undefined.chain(untested).collect()
}

/// Returns the ids in the first column of the tables in `docs/testing/guarantees.md`.
fn defined() -> BTreeSet<String> {
    let page = Source::read(&Workspace::root().join("docs/testing/guarantees.md")).text;
    let rows = page.lines().filter_map(|line| line.strip_prefix("| ")?.split(" |").next());
    rows.flat_map(ids).collect()
}

/// Every cited id, with one file that cites it.
fn cited() -> BTreeMap<String, PathBuf> {
    let root = Workspace::root();
    let mut files = Vec::new();
    PLACES.iter().for_each(|place| all_files(&root.join(place), &mut files));
    let mut cited = BTreeMap::new();
    for path in files {
        // Skip binary files.
        let Ok(text) = std::fs::read_to_string(&path) else { continue };
        let path = path.strip_prefix(root).unwrap_or(&path);
        cited.extend(ids(&text).map(|id| (id, path.to_owned())));
    }
    cited
}

fn all_files(folder: &Path, found: &mut Vec<PathBuf>) {
    let entries = std::fs::read_dir(folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    for path in entries.filter_map(Result::ok).map(|entry| entry.path()) {
        if path.is_dir() {
            all_files(&path, found);
        } else {
            found.push(path);
        }
    }
}

/// Returns the ids that tests cite in their own descriptions. A mention elsewhere in a file would
/// outlive the test.
fn shown(workspace: &Workspace) -> BTreeSet<String> {
    let files = workspace
        .crates
        .values()
        .flat_map(|krate| [krate.files("src"), krate.files("tests"), krate.scripts()].concat())
        .chain(Workspace::end_to_end_tests())
        .chain(Workspace::guest_files("tests"));
    let mut shown = BTreeSet::new();
    for path in files {
        let text = Source::read(&path).text;
        let descriptions = match path.extension().and_then(|it| it.to_str()) {
            Some("rs") => comments_of_tests(&text),
            Some("py") => docstrings_of_cases(&text),
            _ => text.lines().take_while(|line| line.starts_with('#')).collect(),
        };
        shown.extend(descriptions.into_iter().flat_map(ids));
    }
    shown
}

/// The lines of the comments directly above `#[test]`, unless the test is ignored.
fn comments_of_tests(rust: &str) -> Vec<&str> {
    let lines: Vec<&str> = rust.lines().map(str::trim).collect();
    let is_header = |line: &&str| line.starts_with("///") || line.starts_with("#[");
    let headers = lines.split(|line| !is_header(line));
    let runs = |header: &&[&str]| {
        header.contains(&"#[test]") && !header.iter().any(|line| line.starts_with("#[ignore"))
    };
    headers.filter(runs).flatten().copied().collect()
}

/// The docstrings of the top-level functions that pytest runs.
fn docstrings_of_cases(python: &str) -> Vec<&str> {
    let tests = python.split("\ndef test_").skip(1);
    let bodies = tests.filter_map(|test| Some(test.split_once(":\n")?.1.trim_start()));
    bodies.filter_map(|body| body.strip_prefix(QUOTES)?.split(QUOTES).next()).collect()
}

/// Extracts promise ids, such as `RAFT-16`, from text.
fn ids(text: &str) -> impl Iterator<Item = String> + '_ {
    let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || c == '-' || c == '_'));
    let is_id = |word: &&str| {
        word.split_once('-').is_some_and(|(kind, number)| {
            kind.len() > 1
                && kind.bytes().all(|b| b.is_ascii_uppercase())
                && !OTHER_NAMES.contains(&kind)
                && number.bytes().all(|b| b.is_ascii_digit())
                && !number.is_empty()
        })
    };
    words.filter(is_id).map(str::to_string)
}

#[test]
fn promise_ids_are_extracted_from_comments() {
    let found: Vec<String> =
        ids("/// RAFT-16, RPC-3: by SHA-256; a half-written RAFT- is none, nor is X-1").collect();
    assert_eq!(found, ["RAFT-16", "RPC-3"]);
}

#[test]
fn only_the_description_of_a_test_that_runs_counts() {
    let rust = "//! file\n/// helper\nfn a() {}\n/// runs\n#[test]\nfn b() {\n// body\n}\n/// off\n#[test]\n#[ignore]\n";
    assert_eq!(comments_of_tests(rust), ["/// runs", "#[test]"]);
    let python = "'file'\ndef test_it():\n    'runs'\ndef helper():\n    'off'\n";
    assert_eq!(docstrings_of_cases(&python.replace('\'', QUOTES)), ["runs"]);
}
