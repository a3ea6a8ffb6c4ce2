//! Parses ARCHITECTURE.md: the diagram of the crates, and their tables.
//!
//! ```text
//!  runtime    admin -> runtime    client                  rows from top to bottom; arrows hold within a row
//!
//!  | `raft` | `replication/raft` | what it is | why apart |
//! ```

use std::collections::BTreeSet;

use super::Workspace;

pub(crate) struct Architecture {
    rows: Vec<Row>,
    /// Each crate's name and its folder under `crates/`, in the order of the table.
    pub(crate) folders: Vec<(String, String)>,
}

#[derive(Default)]
struct Row {
    names: BTreeSet<String>,
    arrows: BTreeSet<(String, String)>,
}

impl Architecture {
    pub(crate) fn load() -> Self {
        let path = Workspace::root().join("ARCHITECTURE.md");
        let text = std::fs::read_to_string(&path).expect("the project has an ARCHITECTURE.md");
        Self { rows: picture(&text), folders: folders(&text) }
    }

    pub(crate) fn row_of(&self, name: &str) -> Option<usize> {
        self.rows.iter().position(|row| row.names.contains(name))
    }

    /// Whether the diagram allows the crate `name` to depend on `used`.
    pub(crate) fn may_use(&self, name: &str, used: &str) -> bool {
        match (self.row_of(name), self.row_of(used)) {
            (Some(from), Some(to)) if from == to => {
                self.rows[from].arrows.contains(&(name.to_owned(), used.to_owned()))
            }
            (Some(from), Some(to)) => from < to,
            _ => false,
        }
    }
}

/// Parses the diagram, which is the code block under "The crates". Each line has a row's title, followed
/// by its crates.
fn picture(text: &str) -> Vec<Row> {
    let lines = text
        .lines()
        .skip_while(|line| *line != "## The crates")
        .skip_while(|line| *line != "```text")
        .skip(1)
        .take_while(|line| *line != "```");
    lines.filter(|line| !line.trim().is_empty()).map(row).collect()
}

fn row(line: &str) -> Row {
    let mut row = Row::default();
    let mut words = line.split_whitespace().skip(1).peekable();
    while let Some(word) = words.next() {
        row.names.insert(word.to_owned());
        while words.next_if_eq(&"->").is_some() {
            if let Some(to) = words.peek() {
                row.arrows.insert((word.to_owned(), (*to).to_owned()));
            }
        }
    }
    row
}

/// Parses the tables of crates. Their rows have four cells, and begin with a name and a folder in
/// backticks.
fn folders(text: &str) -> Vec<(String, String)> {
    let rows = text.lines().filter(|line| line.starts_with("| `"));
    rows.filter_map(|line| {
        let cells: Vec<_> = line.trim_matches('|').split('|').map(str::trim).collect();
        let [name, folder, what, why_apart] = cells[..] else { return None };
        let is_complete = !what.is_empty() && !why_apart.is_empty();
        is_complete.then(|| (name.trim_matches('`').into(), folder.trim_matches('`').into()))
    })
    .collect()
}

#[test]
fn a_row_holds_its_crates_and_arrows() {
    let row = row(" worlds    server   scenarios -> sim");
    assert_eq!(row.names.len(), 3);
    assert!(row.arrows.contains(&("scenarios".to_owned(), "sim".to_owned())));
    assert!(!row.arrows.contains(&("server".to_owned(), "sim".to_owned())));
}
