//! Tests the output and the exit codes of `quorate check`, and of the checker in `quorate sim`.

use std::fmt::Write as _;

use tempfile::{NamedTempFile, TempPath};

use crate::{Ran, quorate};

/// A history stored in a temporary file.
struct HistoryFile(TempPath);

impl HistoryFile {
    fn new(history: &[u8]) -> Self {
        let path = NamedTempFile::new().expect("a file can be made").into_temp_path();
        std::fs::write(&path, history).expect("a file can be written");
        Self(path)
    }

    fn check(&self, arguments: &[&str]) -> Ran {
        quorate(&[&["check", self.0.to_str().expect("a plain path")], arguments].concat())
    }
}

const GOOD: &str = r#"{"client":1,"f":"write","key":"x","value":1,"call":0,"return":10}
{"client":2,"f":"read","key":"x","call":20,"return":30,"result":1}
"#;
const STALE: &str = r#"{"client":1,"f":"write","key":"x","value":1,"call":0,"return":10}
{"client":1,"f":"write","key":"x","value":2,"call":11,"return":12}
{"client":2,"f":"read","key":"x","call":20,"return":30,"result":1}
"#;

/// Builds a history that is expensive to check. It has many overlapping writes of a few values, and
/// ends with a read of a value that was never written.
fn hard() -> String {
    let mut lines = String::new();
    for client in 0..40 {
        let value = client % 3;
        let ret = 1000 + client;
        writeln!(
            lines,
            r#"{{"client":{client},"f":"write","value":{value},"call":{client},"return":{ret}}}"#
        )
        .expect("a String takes everything");
        let reader = 100 + client;
        let call = 500 + client;
        writeln!(
            lines,
            r#"{{"client":{reader},"f":"cas","value":[{value},{}],"call":{call},"return":{ret}}}"#,
            client % 2
        )
        .expect("a String takes everything");
    }
    lines + r#"{"client":999,"f":"read","call":2000,"return":2001,"result":9}"#
}

/// LIN-2, LIN-3: the exit code gives the verdict, and a violation is located and explained.
#[test]
fn each_verdict_has_its_own_exit_code() {
    let good = HistoryFile::new(GOOD.as_bytes()).check(&[]);
    assert_eq!(good.code, 0, "{good:?}");
    assert!(good.stdout.contains(": linearizable\n  2 operations of 1 key, kv model"), "{good:?}");

    let stale = HistoryFile::new(STALE.as_bytes());
    let no = stale.check(&[]);
    assert_eq!(no.code, 1, "{no:?}");
    assert!(no.stdout.contains("key x: A stale read: c2 saw 1"), "{no:?}");
    let report: serde_json::Value =
        serde_json::from_str(&stale.check(&["--json"]).stdout).expect("one JSON object");
    assert_eq!(report["answer"], "not linearizable");
    assert_eq!(report["parts"][0]["breach"]["stuck"]["client"], 2);

    let hard = HistoryFile::new(hard().as_bytes());
    for limit in [["--timeout", "0"], ["--memory", "0"]] {
        let undecided = hard.check(&limit);
        assert_eq!(undecided.code, 2, "{limit:?}: {undecided:?}");
        assert!(undecided.stdout.contains("unknown"), "{limit:?}: {undecided:?}");
    }
}

/// Runs the `zk` scenario, whose counter has a history that the checker must search.
fn simulate(arguments: &[&str]) -> Ran {
    quorate(&[&["sim", "zk"], arguments].concat())
}

/// LIN-3: a simulated run does not pass if the checker cannot decide its history.
#[test]
fn an_undecided_simulation_is_counted_and_exits_with_2() {
    let replay = "quorate sim zk --checker-steps 1 --seed 1";
    let text = simulate(&["--seeds", "2", "--checker-steps", "1"]);
    assert_eq!(text.code, 2, "{text:?}");
    assert!(text.stdout.starts_with("seeds 1 to 2: 2 undecided\n"), "{text:?}");
    assert!(text.stdout.contains(replay), "{text:?}");

    let json = simulate(&["--checker-steps", "1", "--json"]);
    assert_eq!(json.code, 2, "{json:?}");
    let parse = |line: &str| serde_json::from_str(line).expect("each line is JSON");
    let lines: Vec<serde_json::Value> = json.stdout.lines().map(parse).collect();
    let [run, summary] = &lines[..] else { panic!("{json:?}") };
    assert_eq!(run["kind"], "undecided");
    assert_eq!(run["replay"], replay);
    assert_eq!(summary["passed"], false);
    assert_eq!(summary["failed"], 0);
    assert_eq!(summary["undecided"], 1);

    let decided = simulate(&[]);
    assert_eq!(decided.code, 0, "the default budget is enough: {decided:?}");
}

/// LIN-5: a stale read does not violate any of the weaker guarantees.
#[test]
fn weaker_promises_have_the_same_exit_codes() {
    let stale = HistoryFile::new(STALE.as_bytes());
    let kept =
        stale.check(&["--promise", "linearizable-writes,fifo,monotonic-reads,read-your-writes"]);
    assert_eq!(kept.code, 0, "{kept:?}");
    let both = stale.check(&["--promise", "fifo,linearizable"]);
    assert_eq!(both.code, 1, "the answer is that of the strictest: {both:?}");
    let other = stale.check(&["--promise", "serializable"]);
    assert_eq!(other.code, 65, "{other:?}");
}

#[test]
fn a_history_without_a_successful_operation_is_no_pass() {
    for (history, flags) in [
        ("", &[][..]),
        ("\n", &["--model", "txn"]),
        ("# nothing yet\n", &["--format", "edn"]),
        (r#"{"note":"kill -9 n2"}"#, &["--promise", "fifo"]),
        (r#"{"client":1,"f":"write","value":1,"call":0}"#, &[]),
    ] {
        let answer = HistoryFile::new(history.as_bytes()).check(flags);
        assert!(answer.code == 65 && answer.stderr.contains("proves nothing"), "{answer:?}");
    }
}

#[test]
fn a_byte_order_mark_and_a_comment_may_start_any_format() {
    let edn = "{:process 0 :type :invoke :f :write :value 1}\n{:process 0 :type :ok :f :write}";
    for history in [GOOD, edn, "0 :invoke :write 1\n0 :ok :write 1\n"] {
        for start in ["\u{feff}", "\u{feff}# run 7\r\n", "#run 7\n\n; by ann\n// today\n"] {
            let file = HistoryFile::new(format!("{start}{history}").as_bytes());
            let answer = file.check(&[]);
            assert_eq!(answer.code, 0, "{start:?}{history}: {answer:?}");
        }
    }
}

#[test]
fn a_jepsen_log_need_not_be_utf8() {
    let start = b"Good! \xa9c\n0 :invoke :write \xa1\n0 :ok :write \xa1\n0 :invoke :read nil\n";
    for (seen, code) in [(0xa1, 0), (0xa2, 1)] {
        let log = [start.as_slice(), b"0 :ok :read ", &[seen]].concat();
        assert_eq!(HistoryFile::new(&log).check(&[]).code, code);
    }
}

/// LIN-3: a parse error reports the line number and the reason.
#[test]
fn bad_input_is_named_by_line_and_reason() {
    let cut = &STALE[..STALE.len() - 20];
    let huge =
        format!("{GOOD}{{\"client\":1,\"f\":\"write\",\"value\":\"{}", "x".repeat(5_000_000));
    let cases: [(&str, &[u8], &str); 5] = [
        ("cut", cut.as_bytes(), "line 3: "),
        ("huge", huge.as_bytes(), "line 3: "),
        ("foreign", b"once upon a time\n", "line 1: no line tells of an operation"),
        ("binary", b"{\"client\":1}\n\xff\xfe", "line 2: this is not UTF-8 text"),
        (
            "other",
            b"{\"client\":1,\"f\":\"jump\",\"call\":0,\"return\":1}",
            "line 1: the register model has no operation `jump`",
        ),
    ];
    for (name, history, reason) in cases {
        let answer = HistoryFile::new(history).check(&[]);
        assert_eq!(answer.code, 65, "{name}: {:?} {}", answer.code, answer.stdout);
        assert!(answer.stderr.contains(reason), "{name}: {}", answer.stderr);
        assert!(answer.stderr.contains("docs/testing/histories.md"), "{name}: a next step");
        assert!(answer.stderr.len() < 1000, "{name}: the message is short");
        assert!(answer.stdout.is_empty(), "{name}: data goes to stdout, and there is none");
    }
    let missing = quorate(&["check", "/nowhere/history.edn"]);
    assert_eq!(missing.code, 74, "{missing:?}");
    let usage = HistoryFile::new(b"").check(&["--model", "bicycle"]);
    assert_eq!(usage.code, 64, "{usage:?}");
    assert!(usage.stderr.contains("register, kv, queue"), "{usage:?}");
}

/// A line of several megabytes is accepted.
#[test]
fn a_huge_line_is_read() {
    let value = "x".repeat(3_000_000);
    let history = format!(
        "{{\"client\":1,\"f\":\"write\",\"value\":\"{value}\",\"call\":0,\"return\":1}}\n\
         {{\"client\":2,\"f\":\"read\",\"call\":2,\"return\":3,\"result\":\"{value}\"}}\n"
    );
    let kept = HistoryFile::new(history.as_bytes());
    let page = kept.0.with_extension("html");
    let answer = kept.check(&["--html", page.to_str().expect("a plain path")]);
    let drawn = std::fs::read_to_string(&page).expect("there is a picture");
    let _ = std::fs::remove_file(&page);
    assert_eq!(answer.code, 0, "{}", answer.stderr);
    assert!(drawn.len() < 100_000, "long texts are cut in pictures");
}
