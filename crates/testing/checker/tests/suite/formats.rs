//! LIN-3: tests of the supported file formats and their error messages.

use quorate_checker::formats::{self, Format, Guess, guess_model, json_lines};
use quorate_checker::models::{Kv, Register};
use quorate_checker::{Answer, HistoryOf, Limits, Value, check};

fn register(text: &str) -> HistoryOf<Register> {
    let written = formats::read(text, None).expect("it can be read");
    assert_eq!(guess_model(&written.history), Guess::Register);
    formats::understand(&Register::default(), written).expect("a register")
}

/// Parsing the same operations from each format yields the same history.
#[test]
fn every_format_parses_to_the_same_history() {
    let log = "INFO  jepsen.util - 0\t:invoke\t:write\t3\n\
               INFO  jepsen.core - something else\n\
               INFO  jepsen.util - 0\t:ok\t:write\t3\n\
               INFO  jepsen.util - 1\t:invoke\t:cas\t[3 4]\n\
               INFO  jepsen.util - 1\t:fail\t:cas\t[3 4]\n";
    let edn = "[{:process 0, :type :invoke, :f :write, :value 3}\n {:process 0, :type :ok, :f :write, :value 3}\n\
               {:process :nemesis, :type :info, :f :kill, :value nil}\n\
               {:process 1, :type :invoke, :f :cas, :value [3 4]} {:process 1, :type :fail, :f :cas, :value [3 4]}]";
    let events = r#"{"type":"invoke","client":0,"time":1,"f":"write","value":3}
        {"type":"ok","client":0,"time":2}
        {"note":"kill","time":2}
        {"type":"invoke","client":1,"time":3,"f":"cas","value":[3,4]}
        {"type":"ok","client":1,"time":4,"value":false}"#;
    let intervals = r#"{"client":1,"f":"cas","value":[3,4],"call":3,"return":4,"result":false}
        {"client":0,"f":"write","value":3,"call":1,"return":2}"#;
    for text in [log, edn, events, intervals] {
        let history = register(text);
        let reported: Vec<_> = history
            .operations()
            .iter()
            .map(|o| (o.client.0, o.input.clone(), o.outcome.clone()))
            .collect();
        assert_eq!(
            format!("{reported:?}"),
            "[(0, Write(Int(3)), Returned(Done)), (1, Cas(Int(3), Int(4)), Returned(Swapped(false)))]",
            "{text}"
        );
        let verdict = check(&Register::default(), &history, &Limits::default());
        assert_eq!(verdict.answer, Answer::NotLinearizable, "{text}");
    }
}

/// A timed-out write may have taken effect. An unanswered read adds no constraint. An operation that failed with an
/// error had no effect.
#[test]
fn a_timed_out_write_may_have_taken_effect() {
    let history = register(
        "INFO  jepsen.util - 0\t:invoke\t:write\t3\nINFO  jepsen.util - 1\t:invoke\t:read\tnil\n\
         INFO  jepsen.util - 0\t:info\t:write\t:timed-out\nINFO  jepsen.util - 1\t:fail\t:read\t:timed-out\n\
         INFO  jepsen.util - 2\t:invoke\t:read\tnil\nINFO  jepsen.util - 2\t:ok\t:read\t3\n",
    );
    assert!(check(&Register::default(), &history, &Limits::default()).is_linearizable());
    let failed = register(
        "{:process 1 :type :invoke :f :cas :value [1 2]}\n{:process 1 :type :fail :f :cas :value [1 2] :error :no-leader}",
    );
    assert_eq!(failed.operations()[0].outcome, quorate_checker::Outcome::Refused);
}

/// The parser recognizes Jepsen's independent keys, where every `:value` is a `[key value]` pair.
#[test]
fn independent_keys_are_recognised() {
    let text = "{:process 0 :type :invoke :f :write :value [7 1]}\n{:process 0 :type :ok :f :write :value [7 1]}\n\
                {:process 0 :type :invoke :f :read :value [8 nil]}\n{:process 0 :type :ok :f :read :value [8 nil]}";
    let written = formats::read(text, None).expect("it can be read");
    assert_eq!(guess_model(&written.history), Guess::Kv(Value::Nil));
    let history = formats::understand(&Kv::default(), written).expect("a map");
    let verdict = check(&Kv::default(), &history, &Limits::default());
    assert!(verdict.is_linearizable() && verdict.parts.len() == 2, "{verdict:?}");
}

#[test]
fn histories_round_trip_through_json_lines() {
    let text = r#"{"client":1,"f":"write","key":"x","value":"a","call":1,"return":5}
        {"client":2,"f":"read","key":"x","call":2,"return":6,"result":"a","server":"n2"}
        {"client":3,"f":"cas","key":"y","value":[null,"b"],"call":3}"#;
    let read = |text: &str| {
        formats::understand(&Kv::default(), formats::read(text, None).expect("read")).expect("kv")
    };
    let first = read(text);
    let again = read(&json_lines::write(&Kv::default(), &first));
    let reported = |history: &HistoryOf<Kv>| format!("{:?}", history.operations());
    assert_eq!(reported(&first), reported(&again));
}

/// Each error names the line and says what is wrong.
#[test]
fn errors_name_the_line_and_the_reason() {
    for (text, line, reason) in [
        ("{\"type\":\"invoke\",\"client\":1,\"f\":\"read\"}\n{\"type\":\"ok\"", 2, "EOF"),
        ("{\"type\":\"ok\",\"client\":1}", 1, "never began"),
        (
            "{\"type\":\"invoke\",\"client\":1,\"f\":\"read\"}\n\n{\"type\":\"invoke\",\"client\":1,\"f\":\"read\"}",
            3,
            "line 1 has not ended",
        ),
        (
            "{\"type\":\"invoke\",\"client\":1,\"f\":\"read\",\"time\":5}\n{\"type\":\"ok\",\"client\":1,\"time\":4}",
            2,
            "order of their times",
        ),
        ("{\"client\":1,\"f\":\"read\",\"call\":5,\"return\":4}", 1, "before `call`"),
        ("{\"client\":1,\"colour\":\"red\"}", 1, "colour"),
        ("{:process 0, :type :invoke, :f :read}\n{:process 0, :type :ok :f}", 2, "without a value"),
        ("{:process 0, :type :done, :f :read}", 1, ":type"),
        ("hello\nworld", 1, "no Jepsen log"),
    ] {
        let error = formats::read(text, None).expect_err(text);
        assert_eq!(error.line, line, "{text}: {error}");
        assert!(error.reason.contains(reason), "{text}: {error}");
    }
    let written =
        formats::read("{\"type\":\"invoke\",\"client\":1,\"f\":\"cas\",\"value\":3}", None)
            .expect("it can be read");
    let error = formats::understand(&Register::default(), written).expect_err("3 is no pair");
    assert!(error.line == 1 && error.reason.contains("[from to]"), "{error}");
}

/// In every format, an empty file is parsed as an empty history, which is linearizable.
#[test]
fn blank_input_is_a_valid_history_in_every_format() {
    for format in [None, Some(Format::JepsenLog), Some(Format::Edn), Some(Format::JsonLines)] {
        let written = formats::read("\n \n", format).expect("nothing is wrong with it");
        let history =
            formats::understand(&Register::default(), written).expect("nothing to understand");
        assert!(check(&Register::default(), &history, &Limits::default()).is_linearizable());
    }
}

#[test]
fn equal_numbers_are_equal_however_they_are_written() {
    let json = |number: &str| format!(r#"{{"client":1,"f":"write","value":{number},"call":0}}"#);
    let edn = |number: &str| {
        format!("#history.Op {{:process 1 :type :invoke :f :write :value {number}}}")
    };
    let value = |text: String| {
        formats::read(&text, None).map(|it| it.history.operations()[0].input.value.clone())
    };
    for (number, expected) in [
        ("100", Value::Int(100)),
        ("100.0", Value::Int(100)),
        ("1.0E2", Value::Int(100)),
        ("-0.0", Value::Int(0)),
        ("0.50", "0.5".into()),
        ("5e-1", "0.5".into()),
        ("[1.0]", vec![Value::Int(1)].into()),
    ] {
        assert_eq!(value(json(number)).as_ref(), Ok(&expected), "{number}");
        assert_eq!(value(edn(number)), Ok(expected), "{number}");
    }
    assert_eq!(value(edn("9007199254740993.00M")), value(json("9007199254740993")));
    for inexact in ["9007199254740993.0", "123456789012345678901234567890"] {
        let error = value(format!("# line 1\n{}", json(inexact))).expect_err(inexact);
        assert!(error.line == 2 && error.reason.contains("too large"), "{error}");
    }
}
