//! Checks the tables of files and modules in `//!` comments.

use std::path::Path;

use super::Source;

/// The headings of the columns that name files.
const HEADINGS: [&str; 5] = ["file", "files", "module", "modules", "here"];

/// Reports each name in a file's tables for which there is no file or folder beside it.
pub(crate) fn complaints(path: &Path) -> Vec<String> {
    let file = Source::read(path);
    let folders = [path.with_file_name(""), path.with_extension("")];
    let exists = |name: &&str| {
        let mut places = folders.iter().map(|folder| folder.join(name.replace("::", "/")));
        places.any(|place| place.is_dir() || place.with_extension("rs").is_file())
    };
    let missing = names(&file.text).into_iter().filter(|name| !exists(name));
    missing.map(|name| format!("{file}: its table names `{name}`, which does not exist")).collect()
}

/// The words in backticks in the columns that name files. Types, which have capitals, are left out.
fn names(text: &str) -> Vec<&str> {
    let lines: Vec<&str> = text.lines().collect();
    let mut names = Vec::new();
    for table in lines.split(|line| !line.starts_with("//! |")) {
        let Some((headings, rows)) = table.split_first() else { continue };
        let names_files = |heading: &str| HEADINGS.contains(&&*heading.trim().to_lowercase());
        for row in rows {
            let cells = headings.split('|').zip(row.split('|'));
            let cells = cells.filter(|(heading, _)| names_files(heading));
            names.extend(cells.flat_map(|(_, cell)| cell.split('`').skip(1).step_by(2)));
        }
    }
    names.retain(|name| !name.contains(char::is_uppercase));
    names
}

#[test]
fn only_columns_of_files_are_read() {
    let text = "\
//! | file | what it does |
//! | --- | --- |
//! | `a`, [`b`], `Type` | uses `c` |
//!
//! | path | response |
//! | --- | --- |
//! | `/d` | `e` |
";
    assert_eq!(names(text), ["a", "b"]);
}
