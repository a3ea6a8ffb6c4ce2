//! A job that succeeds with a doubtful result says so, or fails if it refuses that flaw.

use quorate_mapreduce::fields::KeyFields;
use quorate_mapreduce::job::{Command, Csv, Flaw, Options, Step};
use quorate_mapreduce::plan::Request;
use quorate_mapreduce::standard;

use crate::harness::{Folder, streaming};

fn shell(script: &str) -> Request {
    let mut request = standard::grep("");
    request.job.mapper = Step::Command(Command::shell(script).unwrap());
    request
}

#[test]
fn a_failure_before_a_pipe_is_a_warning_or_an_error() {
    let folder = Folder::with_input("a\n");
    for (script, output, warning) in [
        ("(cat; exit 3) | cat", "a\n", "`(cat; exit 3)` in a pipeline exited with code 3"),
        ("cat | no-such-program | cat", "", "`no-such-program` in a pipeline exited with code 127"),
        (
            "sh -c 'kill -9 $$' | wc -l",
            "0\n",
            "`sh -c 'kill -9 $$'` in a pipeline exited with code 137",
        ),
        (
            "while read x; do false | echo $x; done 2>&1",
            "a\n",
            "`false` in a pipeline exited with code 1",
        ),
        ("grep x | wc -l", "0\n", ""),
        ("yes | head -1", "y\n", ""),
        ("x=1; echo \"$x|\" | tr '|' 2 && echo 3 | cat", "12\n3\n", ""),
    ] {
        let ran = folder.run(shell(script));
        assert_eq!((ran.text().as_str(), ran.warnings().as_str()), (output, warning), "{script}");
        let mut options = Options::default();
        options.pipefail = true;
        assert_eq!(
            folder.attempt((shell(script), options)).status.cause.is_some(),
            !warning.is_empty()
        );
    }
    assert!(
        folder.run(streaming("-mapper 'sh -c \"false | cat\"'")).warnings().contains("`false`")
    );
}

#[test]
fn a_pipeline_that_cannot_be_checked_needs_consent() {
    let folder = Folder::with_input("a\n");
    let mut options = Options::default();
    options.pipefail = true;
    let unchecked = "f() { cat; }; f | cat";
    let refusal = folder.plan((shell(unchecked), options.clone())).unwrap_err();
    assert!(refusal.to_string().contains("--no-pipefail"), "{refusal}");
    assert_eq!(folder.run(shell(unchecked)).text(), "a\n");
    assert_eq!(folder.run((shell("f() { cat; }; f || true"), options)).text(), "a\n");
}

#[test]
fn keys_that_do_not_fit_the_order_get_a_warning() {
    for (input, warning) in [
        ("a;10\nb;2\n", "no key has the field"),
        ("a,$10\n", "not a plain decimal"),
        ("a,1e3\n", "not a plain decimal"),
        ("a,1 200\n", "not a plain decimal"),
        ("name,n\na,1\n", "not a plain decimal"),
        ("a,-1.5,7\nb,20ms\nc\nd,\n", ""),
    ] {
        let mut request = standard::sort();
        request.job.order = Some(KeyFields::parse("-k2n", ",").unwrap());
        let found = Folder::with_input(input).run(request).warnings();
        assert!(
            found.contains(warning) && found.is_empty() == warning.is_empty(),
            "{input}: {found}"
        );
    }
    let after_the_key = "-D mapred.output.key.comparator.class=KeyFieldBasedComparator -D mapred.text.key.comparator.options=-k2,2nr";
    assert!(
        Folder::with_input("a\t1\n")
            .run(streaming(after_the_key))
            .warnings()
            .contains("no key has")
    );
}

#[test]
fn a_field_or_key_that_no_record_has_gets_a_warning() {
    let folder = Folder::with_input("a,b,c\n");
    let mut keyed = standard::index();
    keyed.job.key_separator = Some("\t".into());
    assert!(folder.run(keyed).warnings().contains("--keyed"));
    assert!(folder.run(standard::wordcount(Some(2))).warnings().contains("--field"));
}

#[test]
fn a_no_break_space_in_a_word_gets_a_warning() {
    assert!(
        Folder::with_input("a\u{a0}b\n")
            .run(standard::wordcount(None))
            .warnings()
            .contains("not ASCII")
    );
}

const FLAWS: [Flaw; 4] = [Flaw::TotalRow, Flaw::MissingField, Flaw::OddNumber, Flaw::NotUtf8];

/// Input with a `;` is a table.
fn refusing(flaws: impl IntoIterator<Item = Flaw>, input: &[u8]) -> Options {
    let mut options = Options::default();
    options.csv = input.contains(&b';').then(Csv::default);
    options.refused_flaws.extend(flaws);
    options
}

fn sort_by_number() -> Request {
    let mut request = standard::sort();
    request.job.order = Some(KeyFields::parse("-k2,2n", "\t").unwrap());
    request.reduces = Some(2);
    request
}

fn in_small_splits(mut request: Request) -> Request {
    request.splitting.bytes_min = Some(6);
    request.splitting.bytes_max = Some(6);
    request
}

#[test]
fn a_refused_flaw_fails_the_job_with_its_line() {
    let mut keyed = standard::index();
    keyed.job.key_separator = Some("\t".into());
    let latin = b"tea\r\n\nmilk\nwater\ncaf\xe9\n";
    let numbers = b"a\t1\nb\t2\nc\t3\nd\t4\ne\t1,200\n";
    let cases: [(Request, &[u8], Flaw, u64); 12] = [
        (standard::top(Some(1), 3), b"a;n\n\nx;1\nTotal;1\n\n", Flaw::TotalRow, 4),
        (shell("cat"), b"a;n\nx;1\nTotal;1\n", Flaw::TotalRow, 3),
        (standard::wordcount(Some(2)), b"\na,b\nc,d\n", Flaw::MissingField, 2),
        (sort_by_number(), b"a,1\nb,2\n", Flaw::MissingField, 1),
        (keyed, b"a b\n", Flaw::MissingField, 1),
        (sort_by_number(), numbers, Flaw::OddNumber, 5),
        (in_small_splits(sort_by_number()), numbers, Flaw::OddNumber, 5),
        (in_small_splits(standard::wordcount(None)), latin, Flaw::NotUtf8, 5),
        (standard::wordcount(Some(2)), b"a;b\n\xe9;x\nx;\xe9\n", Flaw::NotUtf8, 3),
        (standard::index(), latin, Flaw::NotUtf8, 5),
        (standard::grep("é"), latin, Flaw::NotUtf8, 5),
        (standard::grep(r"caf\w"), latin, Flaw::NotUtf8, 5),
    ];
    for (request, input, flaw, line) in cases {
        let folder = Folder::with_input(input);
        let failed = folder.attempt((request.clone(), refusing(FLAWS, input)));
        let place = format!("line {line} of file:{}", folder.path("in/a").display());
        let message = failed.message();
        assert!(message.starts_with(&place) && message.contains("--accept"), "{message}");
        let others = FLAWS.into_iter().filter(|it| *it != flaw);
        assert_ne!(folder.run((request, refusing(others, input))).warnings(), "", "{message}");
    }
}

#[test]
fn odd_input_that_leaves_the_result_right_is_no_flaw() {
    let cases: [(Request, &[u8]); 7] = [
        (standard::sort(), b"caf\xe9\n"),
        (standard::sort(), b"a;b\ncaf\xe9;1\n"),
        (standard::grep("^t.a"), b"tea\ncaf\xe9\n"),
        (standard::grep("x"), b"a;n\nx;1\nTotal;1\n"),
        (standard::wordcount(Some(2)), b"caf\xe9 au\nlait\n"),
        (in_small_splits(standard::wordcount(Some(2))), b"a b\nc d\ne\nf\ng\nh\ni\nj\n"),
        (standard::wordcount(Some(1)), b"a;n\nTotal;1\nx;1\n"),
    ];
    for (request, input) in cases {
        assert_ne!(Folder::with_input(input).run((request, refusing(FLAWS, input))).text(), "");
    }
}
