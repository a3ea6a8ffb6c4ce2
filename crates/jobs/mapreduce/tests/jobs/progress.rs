//! A command that reads or writes anything is not idle.

use std::sync::Arc;
use std::time::Duration;

use quorate_jobs::Kind;
use quorate_jobs::task::Report;
use quorate_mapreduce::local::Scratch;
use quorate_mapreduce::task::{self, Progress};

use crate::harness::{Folder, QUIET, streaming};

/// The command waits until the task is idle, acts once, and ends only after that was noticed.
#[test]
fn each_sign_of_life_counts_as_progress() {
    let short = "a\n".repeat(3);
    let long = "a\n".repeat(500_000);
    std::thread::scope(|scope| {
        for (action, input) in
            [("printf . >&2", &short), ("printf .", &short), ("read x", &short), ("read x", &long)]
        {
            scope.spawn(move || {
                assert!(is_noticed(action, input), "{action} with {} bytes", input.len())
            });
        }
    });
}

fn is_noticed(action: &str, input: &str) -> bool {
    let folder = Folder::with_input(input);
    let wait = |name| format!("until [ -e {} ]; do sleep 0.02; done", folder.path(name).display());
    let script = format!(
        "touch {}; {}; {action}; {}",
        folder.path("started").display(),
        wait("act"),
        wait("end")
    );
    let spec = folder.plan(streaming(&format!("-mapper \"sh -c '{script}'\""))).unwrap();
    let scratch = Scratch::new(&spec).unwrap();
    let progress = Arc::<Progress>::default();
    let order = scratch.order(Kind::Map, 0, 0).unwrap();
    let is_active_within = |milliseconds| {
        std::thread::sleep(Duration::from_millis(milliseconds));
        progress.poll().is_some()
    };
    std::thread::scope(|scope| {
        let attempt = scope.spawn(|| task::run(&order, QUIET, progress.clone()));
        while is_active_within(300) || !folder.path("started").exists() {}
        folder.write("act", "");
        let is_noticed = (0..1200).any(|_| is_active_within(50));
        folder.write("end", "");
        assert!(matches!(attempt.join().unwrap(), Report::Done { .. }));
        is_noticed
    })
}
