//! Tests of failing user code, bad records, damaged map output, and repeated attempts.

use std::fs;
use std::sync::Arc;

use quorate_jobs::task::{Report, Segment, TaskOrder};
use quorate_jobs::{AttemptId, Kind};
use quorate_mapreduce::job::Job;
use quorate_mapreduce::local::Scratch;
use quorate_mapreduce::{Error, standard, task};

use crate::harness::{Folder, QUIET, streaming};

fn run(order: &TaskOrder) -> Report {
    task::run(order, QUIET, Arc::default())
}

fn succeeds(order: &TaskOrder) -> bool {
    matches!(run(order), Report::Done { .. })
}

/// MR-9
#[test]
fn a_failed_job_reports_its_cause_and_leaves_no_files() {
    let folder = Folder::with_input("a\n");
    folder.write("in/_dos", "#!/bin/sh\r\ncat\r\n");
    for (options, message) in [
        ("-mapper false", "the mapper `false` exited with code 1"),
        ("-combiner false", "the combiner `false` exited with code 1"),
        ("-reducer 'sh -c \"cat; kill -9 $$\"'", "was killed by signal 9"),
        ("-mapper absent.py", "neither among the job's files nor installed"),
        ("-file in/_dos -mapper in/_dos", "Windows line ends"),
        ("-mapper 'echo LongValueSum:a' -reducer aggregate", "is not a 64-bit integer"),
    ] {
        let ran = folder.attempt(streaming(options));
        assert!(ran.message().contains(message), "{}", ran.message());
        assert_eq!(folder.names(""), ["in"]);
    }
}

/// MR-9
#[test]
fn a_job_that_cannot_work_is_refused_before_it_starts() {
    let folder = Folder::with_input("a\n");
    assert!(matches!(folder.plan(standard::grep("(")), Err(Error::Invalid(_))));
    assert!(matches!(folder.plan(streaming("-files in/a#../a")), Err(Error::Invalid(_))));
    fs::remove_dir_all(folder.path("in")).unwrap();
    assert!(matches!(folder.plan(standard::sort()), Err(Error::Missing(_))));
    folder.write("out/old", "");
    assert!(matches!(folder.plan(standard::sort()), Err(Error::OutputExists(_))));
    assert_eq!(folder.names(""), ["out"]);
}

/// MR-7
#[test]
fn exactly_the_bad_records_are_skipped_and_counted() {
    let folder = Folder::with_input("bad1\na\nb\nbad2\nbad2\nc\n");
    let picky = "\"awk '/bad/ {exit 1} {print}'\"";
    let mut mapping = streaming(&format!("-mapper {picky} -D mapreduce.map.skip.maxrecords=1"));
    let ran = folder.run(mapping.clone());
    assert_eq!((ran.text().as_str(), ran.counter("Map skipped records")), ("a\t\nb\t\nc\t\n", 3));
    let ran =
        folder.run(streaming(&format!("-reducer {picky} -D mapreduce.reduce.skip.maxgroups=1")));
    assert_eq!((ran.text().as_str(), ran.counter("Reduce skipped groups")), ("a\t\nb\t\nc\t\n", 2));

    mapping.request.policy.map.skips_max = 2;
    assert!(folder.attempt(mapping).message().ends_with("on the record \"bad2\""));
}

#[test]
fn code_that_always_fails_is_not_blamed_on_records() {
    let folder = Folder::with_input("a\nb\n");
    for options in [
        "-mapper false -D mapreduce.map.skip.maxrecords=1",
        "-reducer false -D mapreduce.reduce.skip.maxgroups=1",
    ] {
        assert!(folder.attempt(streaming(options)).message().ends_with("exited with code 1"));
    }
}

#[test]
fn released_map_output_is_readable_and_any_damage_is_blamed_on_its_map() {
    let good = include_bytes!("../fixtures/run-1");
    let folder = Folder::with_input("");
    let spec = folder.plan(standard::sort()).unwrap();
    let scratch = Scratch::new(&spec).unwrap();
    let map = AttemptId { job: 0, kind: Kind::Map, task: 7, number: 1 };
    let mut reduce = scratch.order(Kind::Reduce, 0, 0).unwrap();
    reduce.segments =
        vec![Segment { map, path: folder.path("run"), offset: 0, length: good.len() as u64 }];
    for at in 0..good.len() {
        let mut flipped = good.to_vec();
        flipped[at] ^= 1 << (at % 8);
        for damaged in [&flipped, &good[..at]] {
            folder.write("run", damaged);
            assert_eq!(run(&reduce), Report::BadSegment(map), "byte {at}");
        }
    }
    folder.write("run", good);
    assert!(succeeds(&reduce) && succeeds(&commit_of(&scratch, &reduce)));
    assert_eq!(folder.parts(), ["a\t1\nbbbbbbbbbbbb\t2\n"]);
}

fn commit_of(scratch: &Scratch<'_>, winner: &TaskOrder) -> TaskOrder {
    let mut commit = scratch.order(Kind::Commit, 0, 0).unwrap();
    commit.assignment.winners = vec![winner.assignment.id];
    commit
}

/// Runs two attempts of a map task. Then calls `test` with two task orders: one that commits the
/// second attempt, and one that cleans up.
fn after_two_attempts(test: impl Fn(&Folder, &TaskOrder, &TaskOrder)) {
    let folder = Folder::with_input("");
    let spec = folder.plan(streaming("-reducer NONE -mapper 'printenv mapred_task_id'")).unwrap();
    let scratch = Scratch::new(&spec).unwrap();
    let attempts = [0, 1].map(|number| scratch.order(Kind::Map, 0, number).unwrap());
    assert!(attempts.iter().all(succeeds));
    test(&folder, &commit_of(&scratch, &attempts[1]), &scratch.order(Kind::Cleanup, 0, 0).unwrap());
}

/// MR-3
#[test]
fn concurrent_and_repeated_commits_publish_only_the_winner() {
    after_two_attempts(|folder, commit, cleanup| {
        std::thread::scope(|scope| {
            scope.spawn(|| assert!(succeeds(commit)));
            assert!(succeeds(commit));
        });
        assert!(succeeds(commit));
        assert!(matches!(run(cleanup), Report::Done { is_published: true, .. }));
        assert_eq!(folder.parts(), ["attempt_0_0000_m_000000_1\t\n"]);
        assert_eq!(
            [folder.names(""), folder.names("out")],
            [["in", "out"], ["_SUCCESS", "part-00000"]]
        );
    });
}

#[test]
fn a_commit_after_the_cleanup_publishes_nothing() {
    after_two_attempts(|folder, commit, cleanup| {
        assert!(succeeds(cleanup) && !succeeds(commit));
        assert_eq!(folder.names(""), ["in"]);
    });
}

#[test]
fn an_output_made_by_someone_else_is_neither_replaced_nor_claimed() {
    after_two_attempts(|folder, commit, cleanup| {
        folder.write("out/_SUCCESS", "");
        assert!(matches!(run(commit), Report::Failed(failure) if failure.is_permanent));
        assert!(matches!(run(cleanup), Report::Done { is_published: false, .. }));
        assert_eq!(folder.names("out"), ["_SUCCESS"]);
    });
}

#[test]
fn a_definition_from_a_newer_version_is_refused() {
    assert!(Job::decode(r#"{"version": 1, "mapper": {"builtin": {"words": 7}}}"#).is_ok());
    assert!(Job::decode(r#"{"version": 2}"#).is_err());
    assert!(Job::decode(r#"{"version": 1, "new": true}"#).is_err());
}
