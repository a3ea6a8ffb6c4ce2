//! Tests `quorate lesson`: its exit codes, its files and its errors.

use crate::quorate;

#[test]
fn a_lesson_exits_with_1_only_without_its_rule() {
    let with = quorate(&["lesson", "figure-8"]);
    assert!(with.code == 0 && with.stdout.ends_with("figure-8 --without own-term\n"), "{with:?}");
    let without = quorate(&["lesson", "Figure-8", "--without", "own-term"]);
    assert!(without.code == 1 && without.stdout.contains("WRONG: 2@2 was"), "{without:?}");
}

#[test]
fn a_wrong_name_or_rule_is_refused() {
    let cases: [(&[&str], &str); 6] = [
        (&["figure-9"], "no lesson has this name"),
        (&["figure-8", "--without", "sync"], "quorate lesson power-loss --without sync"),
        (&["read-scaling", "--without", "x"], "it is a measurement"),
        (&["retry", "--script"], "these have one: partition"),
        (&["--without", "sync"], "no lesson is named"),
        (&["--file", "x", "--without", "watch"], "no rule of Raft"),
    ];
    for (arguments, words) in cases {
        let ran = quorate(&[&["lesson"], arguments].concat());
        assert!(ran.code == 64 && ran.stderr.contains(words), "{ran:?}");
    }
}

#[test]
fn a_file_is_run_or_refused_without_a_panic() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("script");
    let script = quorate(&["lesson", "election", "--script"]).stdout;
    // Raft's own assertion stops n2, which knows that the replaced entry was committed.
    let committed = script.replace("deliver 2; drop", "settle");
    let marked = format!("\u{feff}{script}");
    let cases: [(&[u8], i32, &str); 7] = [
        (marked.as_bytes(), 1, "n2 replaces 2@1"),
        (script.as_bytes(), 1, "n2 replaces 2@1"),
        (committed.as_bytes(), 1, "A server's own check stops it"),
        (b"cluster n1\n\ncrash n2\n", 65, "line 3: `crash n2`: there is no n2"),
        (b"cluster n1\n\x1b[2J", 65, "line 2"),
        (b"c\0l\0", 65, "not UTF-8"),
        (&[b'#'; 70_000], 65, "larger than 65536 bytes"),
    ];
    for (content, code, words) in cases {
        std::fs::write(&file, content).unwrap();
        let ran = quorate(&["lesson", "--file", file.to_str().unwrap(), "--without", "up-to-date"]);
        let printed = format!("{}{}", ran.stdout, ran.stderr);
        assert!(ran.code == code && printed.contains(words), "{ran:?}");
        assert!(!printed.contains("panicked") && !printed.contains('\x1b'), "{ran:?}");
    }
}
