//! Golden scripts: readable scenarios for a small cluster (`tests/scripts/*.txt`).
//!
//! A script consists of paragraphs of commands, each followed by its expected output. The output
//! comes from typed events, never from log lines.
//! `UPDATE_GOLDENFILES=1 cargo test -p quorate-raft golden` overwrites the expected output.
//! Use it only if you can explain the difference. The runner is `quorate_sim::golden`, and
//! its `commands.txt` lists the commands.
//!
//! Faults happen only when a script asks for them. The simulator (`sim`) covers random faults.

mod chance;

use std::fs;
use std::path::{Path, PathBuf};

use quorate_sim::golden::{Runner, Script};

#[test]
fn scripts_match_their_golden_output() {
    let update = std::env::var_os("UPDATE_GOLDENFILES").is_some();
    let mut differing = Vec::new();
    for path in scripts() {
        let expected = fs::read_to_string(&path).expect("a script is readable");
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let found = play(&name, &expected);
        if found != expected {
            if update {
                fs::write(&path, &found).expect("a script is writable");
            } else {
                differing.push(difference(&name, &expected, &found));
            }
        }
    }
    assert!(
        differing.is_empty(),
        "\n{}\nIf that is what should happen: UPDATE_GOLDENFILES=1 cargo test -p quorate-raft golden",
        differing.join("\n")
    );
}

fn scripts() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let entries = fs::read_dir(folder).expect("there is a folder of scripts");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("readable").path()).collect();
    paths.sort();
    paths
}

/// Runs a script and returns its text with the actual output.
fn play(name: &str, text: &str) -> String {
    let mut script = Script::parse(text);
    let mut runner = Runner::default();
    for paragraph in &mut script.paragraphs {
        paragraph.output.clear();
        for (line, command) in &paragraph.commands {
            if let Err(problem) = runner.run(command) {
                panic!("{name}:{line}: `{command}`: {problem}");
            }
        }
        paragraph.output = runner.take_output();
    }
    script.to_string()
}

/// The first lines that differ.
fn difference(name: &str, expected: &str, found: &str) -> String {
    let mut was = expected.lines();
    let mut is = found.lines();
    for number in 1.. {
        match (was.next(), is.next()) {
            (None, None) => break,
            (was, is) if was != is => {
                let was = was.unwrap_or("(end)");
                let is = is.unwrap_or("(end)");
                return format!("{name}:{number}\n  expected {was}\n  found    {is}");
            }
            _ => {}
        }
    }
    format!("{name} differs in its line ends")
}
