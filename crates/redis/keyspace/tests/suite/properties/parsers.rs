//! Tests of glob matching, and of number parsing and formatting.

use quorate_keyspace::{Protocol, Reply, glob_matches};

use super::{for_seeds, pick};
use crate::support::Session;

#[test]
fn globs_have_classes_and_escapes() {
    for (pattern, matching, other) in [
        ("h[ae]llo", "hallo", "hillo"),
        ("h[^e]llo", "hallo", "hello"),
        ("[c-a]", "b", "d"),
        (r"[\]]", "]", r"\"),
        (r"a\*", "a*", "ab"),
        (r"a\", r"a\", "a"),
        ("[ab", "b", "["),
    ] {
        assert_eq!(
            [matching, other].map(|text| glob_matches(pattern.as_bytes(), text.as_bytes())),
            [true, false],
            "{pattern}"
        );
    }
}

#[test]
fn many_stars_do_not_take_exponential_time() {
    assert!(!glob_matches(("a*".repeat(500) + "b").as_bytes(), &[b'a'; 2000]));
}

#[test]
fn globs_agree_with_exhaustive_search() {
    fn search(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern, text) {
            ([b'*', rest @ ..], _) => {
                (0..=text.len()).any(|skipped| search(rest, &text[skipped..]))
            }
            ([wanted, rest @ ..], [byte, text @ ..]) => {
                [b'?', *byte].contains(wanted) && search(rest, text)
            }
            _ => pattern.is_empty() && text.is_empty(),
        }
    }
    for_seeds(5000, |random| {
        let [pattern, text] = [b"ab*?", b"aaab"]
            .map(|letters| Vec::from_iter((0..random.below(8)).map(|_| *pick(random, letters))));
        assert_eq!(glob_matches(&pattern, &text), search(&pattern, &text));
    });
}

fn written(value: f64) -> String {
    let mut reply = Reply::new(Protocol::Resp3);
    reply.double(value);
    str::from_utf8(&reply.bytes[1..]).unwrap().trim_end().to_owned()
}

#[test]
fn doubles_have_the_fewest_digits_and_read_back_exactly() {
    for text in ["3", "-0", "1.5", "0.1", "0.0001", "1.5e-7", "10000000000000000", "1e+19", "-inf"]
    {
        assert_eq!(written(text.parse().unwrap()), text);
    }
    for_seeds(2000, |random| {
        let value = f64::from_bits(random.next_u64());
        assert!(value.is_nan() || written(value).parse() == Ok(value));
    });
}

#[test]
fn decimal_increments_do_not_drift() {
    let mut session = Session::new();
    let mut total = 0;
    let decimal = |cents: i64| (cents as f64 / 100.0).to_string();
    for_seeds(500, |random| {
        let cents = random.below(20_000) as i64 - 10_000;
        total += cents;
        assert_eq!(session.strings(&format!("INCRBYFLOAT k {}", decimal(cents))), [decimal(total)]);
    });
}
