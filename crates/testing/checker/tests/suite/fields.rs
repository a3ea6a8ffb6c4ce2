//! Tests that the checker either uses each field of a history or rejects the line.

use quorate_checker::formats::{self, Guess, ReadError, Written};
use quorate_checker::models::{HistoryFormat, Kv, Lock, Queue, Register, Set, Txn};
use quorate_checker::{Limits, check};

const VALID: &str = "is valid";
const VIOLATION: &str = "is a violation";

fn is_linearizable(text: &str) -> Result<bool, ReadError> {
    fn judge<M: HistoryFormat>(model: &M, written: Written) -> Result<bool, ReadError> {
        let history = formats::understand(model, written)?;
        Ok(check(model, &history, &Limits::default()).is_linearizable())
    }
    let written = formats::read(text, None)?;
    match formats::guess_model(&written.history) {
        Guess::Register => judge(&Register::default(), written),
        Guess::Kv(missing) => judge(&Kv { missing }, written),
        Guess::Queue => judge(&Queue, written),
        Guess::Set(by_member) => judge(&Set { by_member }, written),
        Guess::Lock => judge(&Lock { may_expire: false }, written),
        Guess::Txn => judge(&Txn, written),
    }
}

/// `expected` is a verdict, or part of a refusal.
fn expect(text: &str, expected: &str) {
    let found = match is_linearizable(text) {
        Ok(true) => VALID.to_owned(),
        Ok(false) => VIOLATION.to_owned(),
        Err(error) => error.reason,
    };
    assert!(found.contains(expected), "{text}\nfound: {found}\nexpected: {expected}");
}

#[test]
fn every_model_uses_or_refuses_arguments_and_results_in_both_forms() {
    for (f, value, result, expected) in [
        ("read", "null", "null", VALID),
        ("read", "9", "null", "no argument"),
        ("read", "9", "9", VIOLATION),
        ("delete", "9", "null", "no argument"),
        ("write", "1", "1", VALID),
        ("write", "1", "true", VALID),
        ("write", "1", r#""OK""#, VALID),
        ("write", "1", "false", "not a result"),
        ("write", "null", "1", "not a result"),
        ("cas", "[null,1]", "[null,1]", VALID),
        ("cas", "[null,1]", "0", "not a result"),
        ("enqueue", "1", "null", VALID),
        ("enqueue", "1", "false", "not a result"),
        ("dequeue", "9", "null", "no argument"),
        ("add", "1", "1", VALID),
        ("add", "1", "0", "not a result"),
        ("acquire", "null", "7", VALID),
        ("acquire", "7", "null", "no argument"),
        ("acquire", "null", r#""busy""#, "not a result"),
        ("release", "null", "0", "not a result"),
        ("txn", r#"[["r","x",9]]"#, r#"[["r","x",null]]"#, "belongs in the result"),
        ("txn", r#"[["r","x",9]]"#, r#"[["r","x",9]]"#, VIOLATION),
    ] {
        let call = format!(r#""client":1,"f":"{f}","key":"x","value":{value}"#);
        expect(&format!(r#"{{{call},"call":0,"return":1,"result":{result}}}"#), expected);
        let end = format!(r#"{{"type":"ok","client":1,"value":{result}}}"#);
        expect(&format!("{{{call},\"type\":\"invoke\"}}\n{end}"), expected);
    }
}

#[test]
fn no_field_of_a_json_line_is_dropped() {
    for (fields, expected) in [
        (r#""call":0,"result":null"#, VALID),
        (r#""call":0,"result":9"#, "need `return`"),
        (r#""call":0,"type":"ok""#, "needs `return`"),
        (r#""call":0,"return":1,"result":9,"note":"odd""#, VIOLATION),
        (r#""call":0,"return":1,"result":9,"type":"info""#, "only the type `ok`"),
        (r#""call":0,"time":1"#, "not both"),
        (r#""type":"invoke","result":9"#, "only the type `ok`"),
        (r#""type":"invoke","return":1"#, "needs `call`"),
        (r#""type":"invoke","position":1"#, "completion"),
    ] {
        expect(&format!(r#"{{"client":1,"f":"read",{fields}}}"#), expected);
    }
    expect(r#"{"note":"odd","result":9}"#, "no `client`");
    expect("[\n {\"client\":1}\n]", "JSON array");
}

#[test]
fn a_completion_agrees_with_its_call() {
    let call = r#"{"type":"invoke","client":1,"f":"cas","key":"x","value":[null,1]}"#;
    for (fields, expected) in [
        (r#""ok","f":"cas","key":"x","value":[null,1]"#, VALID),
        (r#""fail","value":[null,1]"#, VALID),
        (r#""ok","value":[null,1],"result":false"#, VIOLATION),
        (r#""ok","value":true,"result":false"#, "`value` differs"),
        (r#""info","value":false"#, "`value` differs"),
        (r#""ok","f":"read""#, "`f` differs"),
        (r#""ok","key":"y""#, "`key` differs"),
    ] {
        expect(&format!("{call}\n{{\"client\":1,\"type\":{fields}}}"), expected);
    }
}

#[test]
fn two_queues_are_not_taken_for_one() {
    let text = r#"{"client":1,"f":"enqueue","key":"a","value":1,"call":0,"return":1}
        {"client":1,"f":"dequeue","key":"b","result":1,"call":2,"return":3}"#;
    expect(text, "one object");
    expect(&text.replace(r#""b""#, r#""a""#), VALID);
}

#[test]
fn no_jepsen_operation_is_dropped() {
    for (text, expected) in [
        ("{:process :nemesis :type :invoke :f :kill}", VALID),
        ("{:process :c1 :type :invoke :f :read}", ":process is a number"),
        ("{:process 1 :type :ok :f :read :result 9}", "belongs in :value"),
        ("[] {:process 1 :type :invoke :f :read}", "follows the end"),
        ("1 :invoke :write x 1", "follows the call's value"),
        ("1 :invoke :write 1\n1 :ok :read 1", "`f` differs"),
    ] {
        expect(text, expected);
    }
}

#[test]
fn maelstroms_three_files_get_the_same_verdict() {
    let ok = |f, value| [f, value, "ok", value, ""];
    let read = |value, result| ["read", value, "ok", result, ""];
    let failed = |error| ["cas", "[0 [1 2]]", "fail", "[0 [1 2]]", error];
    for (operations, expected) in [
        (vec![ok("write", "[1 5]"), read("[0 nil]", "[0 1]")], VALID),
        (vec![ok("write", "[1 5]"), read("[0 nil]", "[0 5]")], VIOLATION),
        (vec![read("[0 nil]", "[1 1]")], "its result has 1"),
        (vec![failed("")], VIOLATION),
        (vec![failed("[:unavailable no leader :( \"]")], VALID),
        (vec![ok("cas", "[0 [1 2]]")], VALID),
        (vec![ok("cas", "[0 [3 2]]")], VIOLATION),
        (vec![ok("cas", "[[0 1] [2 3]]")], VALID),
        (vec![ok("cas", "[[0 1] [2 3]]"), read("nil", "[2 3]")], VALID),
        (vec![ok("cas", "[[0 1] [2 3]]"), ok("cas", "[0 [1 2]]")], "ambiguous"),
        (vec![read("[0 1]", "[0 1]")], "ambiguous"),
    ] {
        let [mut edn, mut text, mut log] = [const { String::new() }; 3];
        for [f, argument, end, result, error] in
            [ok("write", "[0 1]")].into_iter().chain(operations)
        {
            for (kind, value, error) in [("invoke", argument, ""), (end, result, error)] {
                let quoted = if error.is_empty() { "nil".to_owned() } else { format!("{error:?}") };
                edn += &format!(
                    "{{:process 0 :type :{kind} :f :{f} :value {value} :error {quoted}}}\n"
                );
                let columns = format!("0\t:{kind}\t:{f}\t{value}\t{error}\n");
                text += &columns;
                log += &format!("10:00:00,000\tINFO\t[jepsen worker 0] jepsen.util: {columns}");
            }
        }
        for file in [edn, text, log] {
            expect(&file, expected);
        }
    }
}
