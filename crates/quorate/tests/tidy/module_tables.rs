//! Checks the tables of files and modules in `//!` comments.

use std::path::Path;

use super::Source;

/// The headings of the columns that name files.
const HEADINGS: [&str; 5] = ["file", "files", "module", "modules", "here"];

/// Reports each name in a file's tables for which there is no file or folder beside it, and
/// each of its modules that the tables leave out.
pub(crate) fn complaints(path: &Path) -> Vec<String> {
    let file = Source::read(path);
    let folders = [path.with_file_name(""), path.with_extension("")];
    let exists = |name: &&str| {
        let mut places = folders.iter().map(|folder| folder.join(name.replace("::", "/")));
        places.any(|place| place.is_dir() || place.with_extension("rs").is_file())
    };
    let listed = names(&file.text);
    let missing = listed.iter().copied().filter(|name| !exists(name));
    let missing =
        missing.map(|name| format!("{file}: its table names `{name}`, which does not exist"));
    let unlisted = unlisted(&file.text, &listed).into_iter();
    missing.chain(unlisted.map(|name| format!("{file}: add `{name}` to its table"))).collect()
}

/// The modules that have their own files but are not listed. Tests need no row, and a file needs no table.
fn unlisted<'a>(text: &'a str, listed: &[&str]) -> Vec<&'a str> {
    if listed.is_empty() {
        return Vec::new();
    }
    let declarations = text.lines().zip(text.lines().skip(1));
    let declarations = declarations.filter(|(above, _)| *above != "#[cfg(test)]");
    let modules = declarations.filter_map(|(_, line)| {
        let (visibility, name) = line.strip_suffix(';')?.split_once("mod ")?;
        (visibility.is_empty() || visibility.starts_with("pub")).then_some(name)
    });
    let is_listed =
        |module| listed.iter().any(|name| name.split([':', '/', '.']).next() == Some(module));
    modules.filter(|module| !is_listed(*module)).collect()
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

#[test]
fn a_module_without_a_row_is_found() {
    let text = "\nmod a;\npub mod b;\npub(crate) mod c;\n#[cfg(test)]\nmod tests;\n";
    assert_eq!(unlisted(text, &["a", "b/"]), ["c"]);
}
