//! Each lesson's two outputs are golden files in `tests/outputs`, and a mistaken script gets an error.
//! `UPDATE_GOLDENFILES=1 cargo test -p quorate-lessons` overwrites the files.

use std::fs;
use std::path::Path;

use quorate_contracts::Random;
use quorate_lessons::{Lesson, Mistake, Variant, lessons, run_script};
use serde_json::Value;

const CRATE: &str = env!("CARGO_MANIFEST_DIR");

fn variants(lesson: &Lesson) -> impl Iterator<Item = Variant> {
    [Variant::With].into_iter().chain(lesson.rule.map(|_| Variant::Without))
}

fn find(name: &str) -> &'static Lesson {
    lessons().find(|lesson| lesson.name == name).unwrap()
}

#[test]
fn each_lesson_prints_its_golden_output_and_is_wrong_only_without_its_rule() {
    let mut complaints = Vec::new();
    for lesson in lessons() {
        let mut outputs = Vec::new();
        for variant in variants(lesson) {
            let run = lesson.run(variant);
            let text = run.text();
            // The command adds one line.
            let fits =
                text.lines().count() < 40 && text.lines().all(|it| it.chars().count() <= 100);
            if run.is_right() != (variant == Variant::With) || !fits {
                complaints.push(format!("another verdict, or too much text:\n{text}"));
            }
            outputs.push(text + "\n");
        }
        let file = Path::new(CRATE).join(format!("tests/outputs/{}.txt", lesson.name));
        let found = outputs.join("\n====\n\n");
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            fs::write(&file, &found).unwrap();
        } else if fs::read_to_string(&file).unwrap_or_default() != found {
            complaints.push(format!("{} differs from:\n{found}", file.display()));
        }
    }
    assert!(complaints.is_empty(), "{}", complaints.join("\n\n"));
}

#[test]
fn each_rule_names_a_function_that_exists() {
    for rule in lessons().filter_map(|lesson| lesson.rule) {
        let (function, file) = rule.code;
        let code = fs::read_to_string(Path::new(CRATE).join("../../..").join(file)).expect(file);
        let is_defined =
            ["(", "<"].iter().any(|next| code.contains(&format!("fn {function}{next}")));
        assert!(is_defined, "{file} has no {function}");
    }
}

#[test]
fn a_line_shows_the_rule_at_work_unless_it_is_defeated() {
    for lesson in lessons().filter(|lesson| lesson.rule.is_some()) {
        let [with, without] = [Variant::With, Variant::Without].map(|it| lesson.run(it).text());
        assert!(with.contains("\n   * ") && !with.contains("\n   ! "), "{with}");
        assert!(without.contains("\n   ! ") && !without.contains("\n   * "), "{without}");
    }
}

/// The events of each run in a trace.
fn runs(trace: &str) -> Vec<Vec<Value>> {
    let mut runs = Vec::<Vec<Value>>::new();
    for line in trace.lines() {
        let event: Value = serde_json::from_str(line).unwrap();
        if event["e"] == "lesson" {
            runs.push(Vec::new());
        }
        runs.last_mut().unwrap().push(event);
    }
    runs
}

#[test]
fn a_trace_has_both_runs_and_an_arrow_for_each_printed_message() {
    for lesson in lessons().filter(|lesson| lesson.rule.is_some()) {
        let [with, without] = [Variant::With, Variant::Without].map(|variant| lesson.run(variant));
        let runs = runs(&with.trace(Some(&without)));
        assert_eq!(runs.len(), 2, "{}", lesson.name);
        for (events, text) in runs.iter().zip([with.text(), without.text()]) {
            let all = |kind: &'static str| events.iter().filter(move |event| event["e"] == kind);
            let name = |id: &Value| {
                let lane = all("lane").find(|lane| lane["n"] == *id).expect(lesson.name);
                lane["name"].as_str().unwrap()
            };
            let mut labels = Vec::new();
            for sent in all("sent") {
                let [from, to] = [&sent["n"], &sent["to"]].map(name);
                let fate = if sent["arrives"][0].is_null() { "  (lost)" } else { "" };
                let line = format!("{from} → {to}: {}{fate}", sent["about"].as_str().unwrap());
                if let Some([begin, end]) = sent["label"].as_array().map(Vec::as_slice) {
                    labels.push((begin.as_u64(), end.as_u64(), line));
                }
            }
            labels.sort();
            assert!(labels.is_sorted_by(|a, b| a.1 <= b.0), "labels overlap in {text}");
            let mut arrows = labels.iter().map(|(_, _, line)| line);
            for printed in text.lines().filter(|line| line.contains(" → ")) {
                assert!(
                    arrows.any(|arrow| arrow == printed.trim()),
                    "no arrow for {printed} in {text}"
                );
            }
            assert!(all("sent").count() > 1 && all("value").count() > 0, "{text}");
            assert_eq!(all("line").filter(|it| it["kind"] == "parting").count(), 1, "{text}");
        }
    }
}

#[test]
fn a_printed_script_runs_as_its_lesson_however_it_was_saved() {
    let body = |text: String| text.split_once("\n\n").unwrap().1.to_string();
    for (lesson, script) in lessons().filter_map(|lesson| Some((lesson, lesson.script()?))) {
        let windows = script.replace('\n', " \r\n");
        let shouted = script.replace("\ncluster n1", "\nCLUSTER\tN1").replace('\n', "\r");
        for saved in [script, windows, shouted] {
            for variant in variants(lesson) {
                let without = (variant == Variant::Without).then_some(lesson);
                let run = run_script("", &saved, without).unwrap();
                assert_eq!(body(run.text()), body(lesson.run(variant).text()));
            }
        }
    }
}

#[test]
fn a_mistake_is_reported_with_its_line() {
    let three = |rest: &str| format!("cluster n1 n2 n3\n\n{rest}");
    let cases = [
        (String::new(), 1, "no `cluster` command"),
        ("settle".into(), 1, "start the servers first"),
        ("cluster".into(), 1, "each server once"),
        ("cluster n1 n1".into(), 1, "each server once"),
        ("cluster n1 n10".into(), 1, "n1 to n9"),
        ("given\ncluster n1".into(), 1, "which server?"),
        ("given n1 log=2,1".into(), 1, "never fall"),
        ("given n1 log=1*999999".into(), 1, "at most 2000 entries"),
        ("given n4 log=1\ncluster n1".into(), 2, "n4"),
        (three("given n1 log=1\nstatus"), 3, "before `cluster`"),
        (three("elekt n1"), 3, "no such command"),
        (three("crash n4"), 3, "there is no n4"),
        (three("cut n1 n4"), 3, "there is no n4"),
        (three("crash n1 n2"), 3, "one word too many"),
        (three("partition n1 n2"), 3, "both sides"),
        (three("crash n1\npropose n1 a"), 4, "n1 is down"),
        (three("propose n1"), 3, "expected `propose"),
        (three("await n1 7"), 3, "no such entry"),
        (three("expect more"), 3, "`expect leader` or"),
        (three("explain watch"), 3, "no Raft lesson has this rule"),
        (three("deliver 99999999999"), 3, "no number from 0"),
        (three("crash n2; crash n3; elect n1"), 3, "n1 is PreCandidate"),
        (three("wait 1000000"), 3, "too long"),
        (three(&format!("campaign n1\n{}", "double;".repeat(60))), 4, "in flight"),
        (three(&"quietly ".repeat(8_000)), 3, "an empty command"),
    ];
    for (script, expected_line, words) in cases {
        let Err(Mistake { line, cause }) = run_script("", &script, None) else {
            panic!("this runs: {script}");
        };
        assert!(line == expected_line && cause.contains(words), "{script:.80}: {line}: {cause}");
    }
}

#[test]
fn a_students_script_can_find_the_harm_with_another_schedule() {
    let script = "cluster n1 n2 n3\npartition n1 | n2 n3\nelect n2\ncampaign n1\npropose n1 a\npropose n2 b\nsettle";
    assert!(run_script("", script, None).unwrap().is_right());
    let text = run_script("", script, Some(find("partition"))).unwrap().text();
    assert!(text.contains("n1 commits 2@1(a) and n2 commits 2@1(b)."), "{text}");
}

/// Mixes the words of all scripts. No run may panic or hang.
#[test]
fn random_edits_give_a_run_or_a_mistake() {
    let scripted: Vec<_> =
        lessons().filter_map(|lesson| Some((lesson, lesson.script()?))).collect();
    let is_command = |line: &&str| !line.is_empty() && !line.starts_with('#');
    let lines: Vec<_> = scripted.iter().flat_map(|it| it.1.lines().filter(is_command)).collect();
    let odd = "0 7 n0 n9 | = * , é ; # double reset wipe rot change snapshot bytes=0 reads=0 transfer read";
    let words: Vec<_> =
        lines.iter().flat_map(|line| line.split(' ')).chain(odd.split(' ')).collect();
    let mut runs = 0;
    for seed in 1..=300 {
        let mut random = Random::new(seed);
        let mut below = |bound: usize| random.below(bound as u64) as usize;
        let (lesson, script) = &scripted[below(scripted.len())];
        let mut edited: Vec<_> = script.lines().filter(is_command).map(String::from).collect();
        for _ in 0..=below(3) {
            let at = below(edited.len());
            match below(3) {
                0 => edited.insert(at, lines[below(lines.len())].into()),
                1 => edited[at] = String::new(),
                _ => {
                    let mut line: Vec<_> = edited[at].split(' ').collect();
                    let place = below(line.len());
                    line[place] = words[below(words.len())];
                    edited[at] = line.join(" ");
                }
            }
        }
        match run_script("", &edited.join("\n"), (seed % 2 == 0).then_some(*lesson)) {
            Ok(_) => runs += 1,
            Err(mistake) => assert!((1..=edited.len()).contains(&mistake.line), "seed {seed}"),
        }
    }
    assert!(runs > 60, "only {runs} scripts ran");
}
