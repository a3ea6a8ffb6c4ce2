//! Cross-checks the promise ids in `docs/testing/guarantees.md`, such as `RAFT-16` and `KV-3`. Every cited id
//! must be defined there, and every promise must be covered by a test.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::{Source, Workspace};

/// The directories that are searched for promise ids.
const PLACES: [&str; 7] = [".ci", "bench", "crates", "docs", "interop", "mutants", "packaging"];

/// Prefixes that look like promise ids but are not: `SHA-256`, `UTF-8`, and ZooKeeper's issues.
const OTHER_NAMES: [&str; 4] = ["PDF", "SHA", "UTF", "ZOOKEEPER"];

/// How many lines after a comment to search for its test.
const LINES_TO_TEST: usize = 24;

/// Reports each id that is cited but not defined, and each promise that no test cites.
pub(crate) fn complaints(workspace: &Workspace) -> Vec<String> {
    let (defined, shown) = (defined(), shown(workspace));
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

/// The tests in the workspace of `quorate-guest`.
fn guest_tests() -> Vec<PathBuf> {
    let crates = std::fs::read_dir(Workspace::root().join("guest")).expect("guest/ exists");
    let folders = crates.flatten().map(|entry| entry.path().join("tests"));
    let mut files = Vec::new();
    folders.filter(|folder| folder.is_dir()).for_each(|folder| all_files(&folder, &mut files));
    files.retain(|path| path.extension().is_some_and(|extension| extension == "rs"));
    files
}

/// Returns the ids that tests cite. A citation can be in a test's comment, at the top of a test
/// file, or in a golden script.
fn shown(workspace: &Workspace) -> BTreeSet<String> {
    let mut shown = BTreeSet::new();
    let files = workspace
        .crates
        .values()
        .flat_map(|krate| [krate.files("src"), krate.files("tests"), krate.scripts()].concat())
        .chain(Workspace::interop_tests())
        .chain(guest_tests())
        .filter(|path| !path.ends_with("tidy/promises.rs"));
    for path in files {
        let in_tests = path.iter().any(|part| part == "tests" || part == "interop");
        let text = Source::read(&path).text;
        let lines: Vec<&str> = text.lines().collect();
        for (at, line) in lines.iter().enumerate().filter(|(_, line)| line.contains('-')) {
            let following = &lines[at..lines.len().min(at + LINES_TO_TEST)];
            if in_tests || following.iter().any(|line| line.trim() == "#[test]") {
                shown.extend(ids(line));
            }
        }
    }
    shown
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
