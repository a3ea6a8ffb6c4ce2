//! The pages of `docs/reference/` that are generated from the code.

use std::path::Path;

const UPDATE: &str = "UPDATE_GOLDENFILES=1 cargo test --workspace released";

/// The root of the repository.
pub(crate) fn root() -> &'static Path {
    let mut folders = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    folders.find(|folder| folder.join("Cargo.lock").exists()).unwrap()
}

/// Checks that a page has this title and text, or rewrites it.
pub(crate) fn check(file: &str, title: &str, text: &str) {
    let path = root().join("docs/reference").join(file);
    let expected = format!("# {title}\n\n<!-- Generated from the code by: {UPDATE} -->\n\n{text}");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        return std::fs::write(path, expected).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap();
    let difference = found.lines().zip(expected.lines()).find(|(old, new)| old != new);
    assert!(found == expected, "{} is stale; run `{UPDATE}`\n{difference:#?}", path.display());
}
