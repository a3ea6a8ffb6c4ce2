//! Lists of the names that users' scripts, configurations and dashboards depend on, one per line. A
//! listed name must never be removed. Before a release,
//! `UPDATE_GOLDENFILES=1 cargo test -p quorate released` adds any new names to the lists.

use std::collections::BTreeSet;
use std::path::Path;

/// Checks that every name in a list still exists.
pub(crate) fn check(file: &str, found: BTreeSet<String>) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(file);
    let text = std::fs::read_to_string(&path).unwrap_or_default();
    let released: BTreeSet<String> = text.lines().map(str::to_owned).collect();
    let gone: Vec<&str> = released.difference(&found).map(String::as_str).collect();
    assert!(
        gone.is_empty(),
        "users depend on the names in {}; restore these, as aliases if necessary:\n{}",
        path.display(),
        gone.join("\n")
    );
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        let lines: String = found.iter().map(|name| format!("{name}\n")).collect();
        std::fs::write(path, lines).unwrap();
    }
}
