//! LIN-3: a run's client history can be saved on request and checked again from the file.

use quorate_checker::formats::{self, Guess};
use quorate_checker::models::{HistoryFormat, Kv, Register};
use quorate_checker::{Answer, Limits, Verdict, check};
use quorate_scenarios::{CHECKER_STEPS, RunOptions, Scenario, kv, raft, zk};

const SCENARIOS: [(&str, Scenario); 3] = [("raft", raft::run), ("zk", zk::run), ("kv", kv::run)];

fn kept(scenario: Scenario) -> String {
    let options = RunOptions { history: true, ..RunOptions::default() };
    let summary = scenario(3, &options).unwrap_or_else(|report| panic!("\n{report}"));
    summary.history.expect("it was to be kept")
}

fn judged<M: HistoryFormat>(model: &M, written: formats::Written) -> Verdict {
    let history = formats::understand(model, written).expect("the model knows these operations");
    check(model, &history, &Limits::steps(CHECKER_STEPS))
}

fn judge(text: &str) -> Verdict {
    let written = formats::read(text, None).expect("it can be read");
    match formats::guess_model(&written.history) {
        Guess::Register => judged(&Register::default(), written),
        Guess::Kv(missing) => judged(&Kv { missing }, written),
        other => panic!("it is about {other:?}"),
    }
}

#[test]
fn a_recorded_history_passes_the_linearizability_check() {
    for (name, scenario) in SCENARIOS {
        let text = kept(scenario);
        assert!(text.lines().count() > 40, "{name} has clients: {} lines", text.lines().count());
        assert!(judge(&text).is_linearizable(), "{name}");
    }
}

/// Tests the check itself: a read of a value that was never written must be rejected.
#[test]
fn a_history_with_an_impossible_read_is_not_linearizable() {
    for (name, scenario) in SCENARIOS {
        let text = kept(scenario);
        let reader = text.lines().rev().find(|line| line.contains(r#""f":"read""#));
        let key = reader
            .and_then(|line| line.split(r#""key":"#).nth(1))
            .map(|rest| format!(r#","key":{}"#, rest.split([',', '}']).next().unwrap_or_default()));
        let last: u64 = 1 << 60;
        let spoiled = format!(
            "{text}{{\"type\":\"invoke\",\"client\":99,\"time\":{last},\"f\":\"read\"{}}}\n\
             {{\"type\":\"ok\",\"client\":99,\"time\":{last},\"value\":\"never\"}}\n",
            key.unwrap_or_default()
        );
        assert_eq!(judge(&spoiled).answer, Answer::NotLinearizable, "{name}");
    }
}

/// Histories are not kept by default.
#[test]
fn histories_are_not_recorded_by_default() {
    let summary =
        raft::run(3, &RunOptions::default()).unwrap_or_else(|report| panic!("\n{report}"));
    assert_eq!(summary.history, None);
}
