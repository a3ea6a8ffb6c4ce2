//! Checks that a node starts no thread, and no obviously permanent task, without supervision.

use super::{Source, Workspace};

/// The files that start threads themselves: the supervision, and the programs around a job's task.
const EXEMPT: [&str; 2] = ["/supervision/", "/sandbox/"];

pub(crate) fn complaints(workspace: &Workspace) -> Vec<String> {
    let is_in_node = |name: &str| {
        name.ends_with("-service") || ["runtime", "management", "admin"].contains(&name)
    };
    let crates = workspace.crates.iter().filter(|(name, _)| is_in_node(name));
    let mut complaints = Vec::new();
    for path in crates.flat_map(|(_, krate)| krate.files("src")) {
        if path.ends_with("tests.rs") || EXEMPT.iter().any(|it| path.to_string_lossy().contains(it))
        {
            continue;
        }
        let file = Source::read(&path).without_tests();
        let lines = Vec::from_iter(file.code());
        for (index, line) in lines.iter().enumerate() {
            let advice = if line.contains("thread::spawn(") || line.contains("thread::Builder") {
                "start a thread with `quorate_runtime::threads::supervision` or `event_loop`"
            } else if starts_a_loop(&lines[index..]) {
                "start a permanent task with `spawn_essential` or `keep_running`; give the loop of \
                 one connection a function of its own"
            } else {
                continue;
            };
            complaints.push(format!("{file}:{}: {advice}", index + 1));
        }
    }
    complaints
}

/// Whether the first line starts an unsupervised block that has a loop among its own statements.
/// Relies on rustfmt's indentation.
fn starts_a_loop(lines: &[&str]) -> bool {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let depth = indent(lines[0]);
    let block = lines[1..].iter().take_while(|it| it.trim().is_empty() || indent(it) > depth);
    let mut statements = block.filter(|it| indent(it) == depth + 4).map(|it| it.trim_start());
    ["spawn_local(async", "tokio::spawn(async"].iter().any(|it| lines[0].contains(it))
        && statements.any(|it| it.starts_with("loop ") || it.starts_with("while "))
}

#[test]
fn only_a_loop_directly_in_an_unsupervised_task_counts() {
    assert!(starts_a_loop(&["spawn_local(async move {", "    a();", "    loop {", "    }", "});"]));
    assert!(!starts_a_loop(&["spawn_essential(\"a\", async move {", "    loop {", "    }", "});"]));
    assert!(!starts_a_loop(&["spawn_local(async move {", "    a();", "});", "loop {"]));
}
