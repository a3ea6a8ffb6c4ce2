//! Stored definitions keep their meaning, and an older worker never gets a job that it would misread.

use quorate_mapreduce::job::{Csv, Job, Options};
use quorate_mapreduce::{local, standard};

use crate::harness::{Folder, QUIET, Work, streaming};

#[test]
fn a_job_is_stored_as_version_1_unless_it_needs_an_option() {
    let cases: [(Work, &str, bool); 4] = [
        (standard::wordcount(None).into(), "b.gz", true),
        (standard::wordcount(None).into(), "b.zst", false),
        (standard::grep("(?i)я").into(), "b", false),
        (streaming("-D textinputformat.record.delimiter=|"), "b", false),
    ];
    for (work, file, is_version_1) in cases {
        let folder = Folder::with_input("");
        folder.write(&format!("in/{file}"), "");
        let definition = folder.plan(work).unwrap().definition;
        assert_eq!(Job::decode(&definition).is_ok(), is_version_1, "{definition}");
    }
}

#[test]
fn version_1_matches_bytes_and_ends_words_at_marks() {
    for (request, input, output) in [
        (standard::grep("^.$"), "é\na\n", "a\n"),
        (standard::index(), "a\u{301}b", "a\t1 F\nb\t1 F\n"),
    ] {
        let folder = Folder::with_input(input);
        let mut spec = folder.plan(request).unwrap();
        let mut stored: serde_json::Value = serde_json::from_str(&spec.definition).unwrap();
        stored.as_object_mut().unwrap().remove("options");
        stored["version"] = 1.into();
        spec.definition = stored.to_string();
        local::run(&spec, QUIET, 1).unwrap();
        assert_eq!(
            folder.parts().concat().replace(folder.path("in/a").to_str().unwrap(), "F"),
            output
        );
    }
}

#[test]
fn a_released_definition_of_version_2_runs() {
    let input = b"Title\nname;city\nAnn;Z\xfcrich\n";
    assert_eq!(run_stored(include_str!("../fixtures/definition-2.json"), input), ["Zürich\t1\n"]);
    let quoting = include_str!("../fixtures/definition-2-quoting.json");
    assert_eq!(run_stored(quoting, b"title\n\"Heroes\n"), ["\"Heroes\t1\n"]);
    let flaws = include_str!("../fixtures/definition-2-flaws.json");
    assert_eq!(run_stored(flaws, b"a b\n"), ["a\t1\n"]);
    assert!(run_stored(flaws, b"caf\xe9\n").is_empty());
}

#[test]
fn a_table_without_a_quoting_option_is_stored_as_workers_of_level_14_read_it() {
    let stored = serde_json::to_string(&Csv::default()).unwrap();
    assert_eq!(
        stored,
        r#"{"delimiter":null,"has_no_header":false,"skipped_lines":0,"columns":[]}"#
    );
    assert!(!serde_json::to_string(&Options::default()).unwrap().contains("refused_flaws"));
}

fn run_stored(definition: &str, input: &[u8]) -> Vec<String> {
    let folder = Folder::with_input(input);
    let mut spec = folder.plan(standard::sort()).unwrap();
    let planned: serde_json::Value = serde_json::from_str(&spec.definition).unwrap();
    let mut stored: serde_json::Value = serde_json::from_str(definition).unwrap();
    for place in ["output", "temporary", "staging_id"] {
        stored[place] = planned[place].clone();
    }
    spec.definition = stored.to_string();
    assert!(Job::decode(&spec.definition).is_err(), "the reader of version 1 must refuse it");
    local::run(&spec, QUIET, 1).unwrap();
    folder.parts()
}
