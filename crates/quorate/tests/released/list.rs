//! Lists of the names that users' scripts, configurations and dashboards depend on, one per line. Every
//! name must be listed, so that its removal is noticed. A name leaves a list by hand, with its upgrade
//! step in CHANGELOG.md.
//! `UPDATE_GOLDENFILES=1 cargo test --workspace released` adds new names to the lists.

use std::collections::BTreeSet;
use std::path::Path;

/// Checks that exactly the names in a list exist.
pub(crate) fn check(file: &str, found: BTreeSet<String>) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(file);
    let place = path.display();
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{place}: {error}"));
    let released: BTreeSet<String> = text.lines().map(str::to_owned).collect();
    let gone = lines(released.difference(&found));
    assert!(
        gone.is_empty(),
        "users depend on the names in {place}; restore these, or delete them there and give the upgrade step in CHANGELOG.md:\n{gone}"
    );
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        return std::fs::write(&path, lines(found.iter())).unwrap();
    }
    let new = lines(found.difference(&released));
    assert!(
        new.is_empty(),
        "these names are not in {place}; to add them, run this test with UPDATE_GOLDENFILES=1:\n{new}"
    );
}

fn lines<'a>(names: impl Iterator<Item = &'a String>) -> String {
    names.map(|name| format!("{name}\n")).collect()
}
